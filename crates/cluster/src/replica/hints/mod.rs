//! Hints: writes that a replica has missed, kept by their coordinator until it can deliver them.
//!
//! A write is answered at its W-th ack, so a replica may well lack it: its link was down or broke, it did not reply in
//! time, or it has refused the write because another update still had its promise. Anti-entropy would find that out
//! eventually; the coordinator knows it at once and has the record at hand.
//!
//! If all replicas reply, this costs nothing. A link keeps the bytes of a message until it is answered instead of
//! freeing them earlier, and returns them if it is not. Only then are they parsed again, and their writes become copies
//! to send. A coordinator stores no hints for writes that it has not acknowledged: see `coordinator/writes/hint_collector.rs`.
//!
//! Hints are bounded in bytes, for each peer and in total, and in age. What is dropped is counted and left to
//! anti-entropy. Hints are lost with the process, too.

mod delivery;
mod missed_writes;
mod queue;

use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, NodeTable};
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;
use ringkv_peer::{PeerMessage, PeerReply};
use tokio::sync::Notify;

use super::Replica;
use queue::{Hint, HintQueue, Validity};

pub(crate) use delivery::run;
pub(crate) use missed_writes::MissedWrites;
pub use queue::HintStatus;

/// The limit for all peers together is so many times the limit for one.
const PEERS_AT_BOUND_MAX: usize = 4;
/// The default limit for one peer, in bytes.
const BYTES_MAX: usize = 64 << 20;

/// The hints that this node keeps for its peers.
#[derive(Debug)]
pub(crate) struct Hints {
    /// By node.
    peers: NodeTable<PeerHints>,
    /// The limit for one peer, in bytes; 0 disables hints.
    peer_bytes_max: usize,
    /// What `maxmemory` leaves for all hints together, in bytes.
    room: AtomicUsize,
    /// Memory of all hints, in bytes. Changed under the lock of the queue that changes.
    bytes: AtomicUsize,
    /// No hint up to this version is sent any more: a tombstone that deletes its value may be gone.
    floor: Mutex<Version>,
}

#[derive(Debug, Default)]
struct PeerHints {
    /// Locked to add a hint, or to take or acknowledge a batch; never across an await.
    queue: Mutex<HintQueue>,
    /// Notifies the delivery that the queue is not empty any more.
    added: Notify,
}

impl Replica {
    /// The same node, keeping at most so many bytes of hints for each peer; 0 disables hints.
    #[must_use]
    pub fn with_hint_bytes_max(mut self, bytes: usize) -> Self {
        self.hints.peer_bytes_max = bytes;
        self
    }

    /// Whether hints are on. A node expects the same of its peers.
    pub(super) fn keeps_hints(&self) -> bool {
        self.hints.peer_bytes_max > 0
    }

    /// The state of the hints for `peer`.
    #[must_use]
    pub(crate) fn hint_status(&self, peer: NodeNumber) -> HintStatus {
        self.hints.status(peer, self.clocks.monotonic_now())
    }

    /// Stores hints for `peer`: those of `copies` whose version `should_store` accepts.
    pub(crate) fn store_hints(&self, peer: NodeNumber, copies: &MissedWrites, should_store: impl Fn(Version) -> bool) {
        self.hints.add(peer, copies, self.hint_validity(), should_store);
    }

    /// Which hints may be stored and sent now.
    fn hint_validity(&self) -> Validity {
        let ttl_ms = if is_on(Mutation::HintsOutliveTombstones) { u64::MAX } else { self.config.hint_ttl_ms };
        let flush_marker = self.store.flush_marker().max(*self.hints.floor.lock());
        Validity { now: self.clocks.monotonic_now(), ttl_ms, flush_marker }
    }
}

impl Hints {
    /// No hints yet, for a cluster of so many nodes.
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            peers: NodeTable::new(nodes),
            peer_bytes_max: BYTES_MAX,
            room: AtomicUsize::new(usize::MAX),
            bytes: AtomicUsize::new(0),
            floor: Mutex::default(),
        }
    }

    /// Gives up the hints up to `version`, and those that come later with such a version.
    pub(crate) fn raise_floor(&self, version: Version) {
        let mut floor = self.floor.lock();
        *floor = version.max(*floor);
        drop(floor);
        self.drop_older_than(version);
    }

    /// Lets all hints together grow to `bytes` at most.
    pub(crate) fn set_room(&self, bytes: usize) {
        self.room.store(bytes, Ordering::Relaxed);
    }

    /// Whether this node keeps hints.
    pub(crate) fn is_enabled(&self) -> bool {
        self.peer_bytes_max > 0
    }

    fn add(&self, peer: NodeNumber, copies: &MissedWrites, validity: Validity, should_store: impl Fn(Version) -> bool) {
        if !self.is_enabled() {
            return;
        }
        let peer_hints = &self.peers[peer.as_usize()];
        for (version, copy) in copies.iter() {
            if version > validity.flush_marker && should_store(version) {
                let hint = Hint::new(copy.into(), version, validity.now);
                self.change(peer_hints, |queue, room| queue.push(hint, room));
            }
        }
        peer_hints.added.notify_one();
    }

    fn status(&self, peer: NodeNumber, now: UnixMs) -> HintStatus {
        self.peers[peer.as_usize()].queue.lock().status(now)
    }

    pub(super) fn drop_older_than(&self, flush_marker: Version) {
        for peer_hints in self.peers.entries() {
            self.change(peer_hints, |queue, _| queue.drop_older_than(flush_marker));
        }
    }

    /// Drops the hints for a peer that is no member any more.
    pub(super) fn clear(&self, peer: NodeNumber) {
        self.change(&self.peers[peer.as_usize()], |queue, _| *queue = HintQueue::default());
    }

    /// Drops the hints for `peer` that are too old.
    fn expire(&self, peer: NodeNumber, validity: Validity) {
        self.change(&self.peers[peer.as_usize()], |queue, _| queue.expire(validity.now, validity.ttl_ms));
    }

    async fn wait_for_any(&self, peer: NodeNumber) {
        let peer_hints = &self.peers[peer.as_usize()];
        while peer_hints.queue.lock().is_empty() {
            peer_hints.added.notified().await;
        }
    }

    fn next_batch(&self, peer: NodeNumber, validity: Validity, budget: usize) -> PeerMessage {
        self.change(&self.peers[peer.as_usize()], |queue, _| queue.next_batch(validity, budget))
    }

    fn acknowledge(&self, peer: NodeNumber, replies: &[PeerReply]) -> u64 {
        self.change(&self.peers[peer.as_usize()], |queue, _| queue.acknowledge(replies))
    }

    /// Changes a queue, given its free room in bytes, and updates the total.
    fn change<T>(&self, peer_hints: &PeerHints, action: impl FnOnce(&mut HintQueue, usize) -> T) -> T {
        let mut queue = peer_hints.queue.lock();
        let before = queue.bytes();
        let all_max = self.peer_bytes_max.saturating_mul(PEERS_AT_BOUND_MAX).min(self.room.load(Ordering::Relaxed));
        let left = all_max.saturating_sub(self.bytes.load(Ordering::Relaxed));
        let result = action(&mut queue, self.peer_bytes_max.saturating_sub(before).min(left));
        let after = queue.bytes();
        if after >= before {
            self.bytes.fetch_add(after - before, Ordering::Relaxed);
        } else {
            self.bytes.fetch_sub(before - after, Ordering::Relaxed);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::record::Record;
    use ringkv_base::version::{Hlc, Incarnation};

    use super::*;

    const PEER: NodeNumber = NodeNumber(1);

    fn version(at_ms: u64) -> Version {
        Version::new(Hlc::first_of(UnixMs(at_ms)), NodeNumber(0), Incarnation::FIRST)
    }

    fn validity() -> Validity {
        Validity { now: UnixMs(100), ttl_ms: 1000, flush_marker: version(2) }
    }

    /// Copies of writes that were stamped at these times.
    fn copies(stamps_ms: &[u64]) -> MissedWrites {
        let mut copies = MissedWrites::default();
        for &at_ms in stamps_ms {
            copies.push(Record::new(b"k", None, None), version(at_ms));
        }
        copies
    }

    pub(crate) fn copy(at_ms: u64) -> Vec<u8> {
        copies(&[at_ms]).iter().flat_map(|(_, copy)| copy.to_vec()).collect()
    }

    #[test]
    fn hints_are_kept_for_their_peer_alone() {
        let hints = Hints::new(3);
        hints.add(PEER, &copies(&[4, 5, 6]), validity(), |candidate| candidate != version(5));
        assert_eq!(hints.status(PEER, UnixMs(104)).count, 2, "5 was not acknowledged");
        assert_eq!(hints.status(NodeNumber(2), UnixMs(104)), HintStatus::default());
        let sent = hints.next_batch(PEER, validity(), usize::MAX);
        assert_eq!(sent.bytes(), [copy(4), copy(6)].concat());
        assert_eq!(hints.acknowledge(PEER, &[PeerReply::Ok, PeerReply::Ok]), 2);
        assert_eq!(hints.bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn what_a_flush_has_dropped_leaves_no_hint() {
        let hints = Hints::new(3);
        hints.add(PEER, &copies(&[1, 2, 3]), validity(), |_| true);
        assert_eq!(hints.status(PEER, UnixMs(100)).count, 1);
        hints.drop_older_than(version(3));
        assert_eq!(hints.status(PEER, UnixMs(100)), HintStatus::default());
        assert_eq!(hints.bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn memory_is_bounded_for_each_peer_and_in_all() {
        let one = Hint::new(copy(4).into(), version(4), UnixMs(100)).bytes();
        let hints = Hints { peer_bytes_max: 3 * one, ..Hints::new(10) };
        for node in 0..10 {
            hints.add(NodeNumber(node), &copies(&[4, 5, 6, 7]), validity(), |_| true);
        }
        let counts = (0..10).map(|node| hints.status(NodeNumber(node), UnixMs(100)).count);
        assert_eq!(counts.collect::<Vec<_>>(), [3, 3, 3, 3, 0, 0, 0, 0, 0, 0]);
        let dropped: u64 = (0..10).map(|node| hints.status(NodeNumber(node), UnixMs(100)).dropped).sum();
        assert_eq!(dropped, 28);
        let bytes: u64 = (0..10).map(|node| hints.status(NodeNumber(node), UnixMs(100)).bytes).sum();
        assert_eq!(hints.bytes.load(Ordering::Relaxed) as u64, bytes);
        assert!(bytes <= 12 * one as u64, "{bytes}");
    }

    #[test]
    fn with_a_bound_of_zero_nothing_is_kept() {
        let hints = Hints { peer_bytes_max: 0, ..Hints::new(3) };
        hints.add(PEER, &copies(&[5]), validity(), |_| true);
        assert_eq!(hints.status(PEER, UnixMs(100)), HintStatus::default());
    }
}
