//! The hints for one peer, in order: a plain state machine without links, locks or clocks.
//!
//! The delivery takes a batch from the front, sends it and reports the replies. Hints that were answered are gone, the
//! others return to the front. A hint's age is checked when it is taken, because tombstones are dropped on the promise
//! that no hint is sent after `hint_ttl_ms`. So the age is measured by a monotonic clock.

use std::collections::VecDeque;

use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;
use ringkv_peer::{PeerMessage, PeerReply};

/// A write that the peer missed.
#[derive(Debug)]
pub(super) struct Hint {
    /// Its encoded `RCOPY` request.
    request: Box<[u8]>,
    version: Version,
    /// When the hint was made; its age counts from then.
    since: UnixMs,
    /// How often a promise was in its way.
    conflicts: u8,
}

/// A hint that meets a promise is sent so many times at most. That outlasts a promise that is not used.
const CONFLICTS_MAX: u8 = 40;

/// Memory of a hint besides its request: its place in a queue that may be half empty, and the allocator's overhead.
const HINT_BYTES: usize = 2 * size_of::<Hint>() + 16;

impl Hint {
    /// A hint that is made now.
    pub(super) fn new(request: Box<[u8]>, version: Version, now: UnixMs) -> Self {
        Self { request, version, since: now, conflicts: 0 }
    }

    /// Memory of the hint in bytes. The size classes of allocators are up to an eighth apart.
    pub(super) fn bytes(&self) -> usize {
        self.request.len() + self.request.len() / 8 + HINT_BYTES
    }

    fn age_ms(&self, now: UnixMs) -> u64 {
        now.0.saturating_sub(self.since.0)
    }
}

/// The state of the hints for one peer, for INFO.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HintStatus {
    /// Writes that the peer has missed and not received yet.
    pub count: u64,
    /// Memory of the hints, in bytes.
    pub bytes: u64,
    /// The age of the oldest, in milliseconds; 0 if there is none.
    pub oldest_age_ms: u64,
    /// How many were dropped since this node's start: no room, too old, or refused by the peer.
    pub dropped: u64,
}

/// Which hints may still be sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Validity {
    /// The present time, by a monotonic clock.
    pub(super) now: UnixMs,
    /// Hints of this age are not sent any more.
    pub(super) ttl_ms: u64,
    /// The newest flush marker: what is older must not come back.
    pub(super) flush_marker: Version,
}

/// The hints for one peer.
#[derive(Debug, Default)]
pub(super) struct HintQueue {
    waiting: VecDeque<Hint>,
    /// Hints that were taken and not answered yet, older than all that wait.
    in_flight: VecDeque<Hint>,
    /// Memory of all hints, in bytes.
    bytes: usize,
    dropped: u64,
}

impl HintQueue {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether no hint waits to be sent.
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Adds a hint if it fits into `room` bytes; otherwise it is dropped and counted.
    pub(super) fn push(&mut self, hint: Hint, room: usize) {
        if hint.bytes() > room {
            self.dropped += 1;
            return;
        }
        self.bytes += hint.bytes();
        self.waiting.push_back(hint);
    }

    /// Takes the next hints, at most `budget` bytes but always one, and puts their requests into a message, which is
    /// empty if there are none. To be followed by [`Self::acknowledge`].
    pub(super) fn next_batch(&mut self, validity: Validity, budget: usize) -> PeerMessage {
        debug_assert!(self.in_flight.is_empty(), "one batch at a time");
        let mut batch = PeerMessage::new();
        while let Some(hint) = self.waiting.front() {
            if !batch.is_empty() && batch.bytes().len() + hint.request.len() > budget {
                break;
            }
            let Some(hint) = self.waiting.pop_front() else { break };
            if self.is_sendable(&hint, validity) {
                batch.push_hint(&hint.request);
                self.in_flight.push_back(hint);
            }
        }
        self.shrink();
        batch
    }

    /// Takes the replies to the last batch, in order. Hints without a reply return to the front, and those that have
    /// met a promise to the back. Returns how many the peer accepted.
    pub(super) fn acknowledge(&mut self, replies: &[PeerReply]) -> u64 {
        let mut delivered = 0;
        for reply in replies {
            let Some(hint) = self.in_flight.pop_front() else { break };
            if reply.has_conflict() && hint.conflicts + 1 < CONFLICTS_MAX {
                self.waiting.push_back(Hint { conflicts: hint.conflicts + 1, ..hint });
                continue;
            }
            self.bytes -= hint.bytes();
            match reply {
                PeerReply::Ok | PeerReply::Syncing | PeerReply::Unstable(_) => delivered += 1,
                // The peer has a newer record.
                PeerReply::Stale(_) => {}
                // The peer would refuse the hint again, and nothing behind it would ever be sent.
                _ => self.dropped += 1,
            }
        }
        while let Some(hint) = self.in_flight.pop_back() {
            self.waiting.push_front(hint);
        }
        self.shrink();
        delivered
    }

    /// Drops hints from the front that are too old, so that they take no memory while the peer is unreachable.
    pub(super) fn expire(&mut self, now: UnixMs, ttl_ms: u64) {
        while let Some(hint) = self.waiting.pop_front_if(|hint| hint.age_ms(now) >= ttl_ms) {
            self.bytes -= hint.bytes();
            self.dropped += 1;
        }
        self.shrink();
    }

    /// Drops hints older than a FLUSHALL. Those in flight are refused by the peer, or not sent again.
    pub(super) fn drop_older_than(&mut self, flush_marker: Version) {
        let bytes = &mut self.bytes;
        self.waiting.retain(|hint| {
            let is_newer = hint.version > flush_marker;
            if !is_newer {
                *bytes -= hint.bytes();
            }
            is_newer
        });
        self.shrink();
    }

    pub(super) fn status(&self, now: UnixMs) -> HintStatus {
        let oldest = self.in_flight.front().or(self.waiting.front());
        HintStatus {
            count: (self.waiting.len() + self.in_flight.len()) as u64,
            bytes: self.bytes as u64,
            oldest_age_ms: oldest.map_or(0, |hint| hint.age_ms(now)),
            dropped: self.dropped,
        }
    }

    /// Whether a hint that was taken off the queue may be sent; if not, it is dropped.
    fn is_sendable(&mut self, hint: &Hint, validity: Validity) -> bool {
        let Validity { now, ttl_ms, flush_marker } = validity;
        let (is_expired, is_flushed) = (hint.age_ms(now) >= ttl_ms, hint.version <= flush_marker);
        if is_expired || is_flushed {
            self.bytes -= hint.bytes();
            self.dropped += u64::from(is_expired);
            return false;
        }
        true
    }

    /// Frees memory if the queue is mostly empty.
    fn shrink(&mut self) {
        if self.waiting.len() < self.waiting.capacity() / 4 {
            self.waiting.shrink_to(2 * self.waiting.len());
        }
        if self.in_flight.is_empty() && self.waiting.is_empty() {
            self.in_flight = VecDeque::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::record::Record;
    use ringkv_base::ring::NodeNumber;
    use ringkv_base::version::{Hlc, Incarnation};
    use ringkv_peer::PeerRequest;

    use super::*;

    const ROOM: usize = usize::MAX;
    const TTL_MS: u64 = 1000;

    fn version(at_ms: u64) -> Version {
        Version::new(Hlc::first_of(UnixMs(at_ms)), NodeNumber(0), Incarnation::FIRST)
    }

    /// The request of a hint for a write that was stamped at this time.
    fn request(at_ms: u64) -> Vec<u8> {
        let mut out = Vec::new();
        let key = at_ms.to_string();
        PeerRequest::Copy { record: Record::new(key.as_bytes(), None, None), version: version(at_ms) }.encode(&mut out);
        out
    }

    fn hint(at_ms: u64) -> Hint {
        Hint::new(request(at_ms).into(), version(at_ms), UnixMs(at_ms))
    }

    fn queue_of(stamps_ms: &[u64]) -> HintQueue {
        let mut queue = HintQueue::default();
        for &at_ms in stamps_ms {
            queue.push(hint(at_ms), ROOM);
        }
        queue
    }

    fn valid_at(now_ms: u64) -> Validity {
        Validity { now: UnixMs(now_ms), ttl_ms: TTL_MS, flush_marker: Version::default() }
    }

    fn sent(stamps_ms: &[u64]) -> Vec<u8> {
        stamps_ms.iter().flat_map(|&at_ms| request(at_ms)).collect()
    }

    #[test]
    fn hints_leave_in_order_and_within_the_budget() {
        let mut queue = queue_of(&[1, 2, 3]);
        let batch = queue.next_batch(valid_at(3), 2 * request(1).len());
        assert_eq!(batch.bytes(), sent(&[1, 2]));
        assert_eq!(queue.acknowledge(&[PeerReply::Ok, PeerReply::Ok]), 2);

        assert_eq!(queue.next_batch(valid_at(3), 1).bytes(), sent(&[3]), "one that is too large goes alone");
        assert_eq!(queue.acknowledge(&[PeerReply::Ok]), 1);
        assert!(queue.next_batch(valid_at(3), 1).is_empty());
        assert_eq!(queue.status(UnixMs(3)), HintStatus::default());
    }

    #[test]
    fn what_was_not_answered_is_sent_again_first() {
        let mut queue = queue_of(&[1, 2, 3]);
        assert_eq!(queue.next_batch(valid_at(3), ROOM).len(), 3);
        queue.push(hint(4), ROOM);
        assert_eq!(queue.status(UnixMs(11)).oldest_age_ms, 10, "on its way is still owed");

        assert_eq!(queue.acknowledge(&[PeerReply::Ok]), 1);
        assert_eq!(queue.status(UnixMs(12)).count, 3);
        assert_eq!(queue.next_batch(valid_at(4), ROOM).bytes(), sent(&[2, 3, 4]));
        assert_eq!(queue.acknowledge(&[]), 0, "the link broke");
        assert_eq!(queue.next_batch(valid_at(4), ROOM).bytes(), sent(&[2, 3, 4]));
    }

    #[test]
    fn only_accepted_hints_are_repairs_and_a_refused_one_blocks_nothing() {
        let mut queue = queue_of(&[1, 2, 3, 4]);
        assert_eq!(queue.next_batch(valid_at(4), ROOM).len(), 4);
        let refused = PeerReply::Refused("ERR".to_owned());
        let replies = [PeerReply::Ok, PeerReply::Stale(version(9)), PeerReply::Syncing, refused];
        assert_eq!(queue.acknowledge(&replies), 2);
        assert_eq!(queue.status(UnixMs(4)), HintStatus { dropped: 1, ..HintStatus::default() });
    }

    #[test]
    fn a_hint_that_meets_a_promise_is_sent_again_but_not_for_ever() {
        let mut queue = queue_of(&[5]);
        for _ in 0..CONFLICTS_MAX {
            assert_eq!(queue.next_batch(valid_at(5), usize::MAX).bytes(), sent(&[5]));
            assert_eq!(queue.acknowledge(&[PeerReply::Promised(Version::default())]), 0);
        }
        assert_eq!(queue.status(UnixMs(5)), HintStatus { dropped: 1, ..HintStatus::default() });
    }

    #[test]
    fn a_hint_without_room_is_dropped_and_counted() {
        let mut queue = queue_of(&[1]);
        queue.push(hint(2), hint(2).bytes() - 1);
        assert_eq!((queue.status(UnixMs(2)).count, queue.status(UnixMs(2)).dropped), (1, 1));
        queue.push(hint(2), hint(2).bytes());
        assert_eq!((queue.status(UnixMs(2)).count, queue.bytes()), (2, hint(1).bytes() + hint(2).bytes()));
    }

    #[test]
    fn no_hint_is_sent_once_it_has_expired_wherever_it_stands() {
        let mut queue = queue_of(&[50, 1, 60]);
        assert_eq!(queue.next_batch(valid_at(1000), ROOM).len(), 3, "one millisecond is left");
        queue.acknowledge(&[]);
        assert_eq!(queue.next_batch(valid_at(1001), ROOM).bytes(), sent(&[50, 60]));
        queue.acknowledge(&[]);
        queue.expire(UnixMs(1055), TTL_MS);
        assert_eq!(queue.status(UnixMs(1055)).count, 1);
        assert!(queue.next_batch(valid_at(1060), ROOM).is_empty());
        assert_eq!(queue.status(UnixMs(1060)), HintStatus { dropped: 3, ..HintStatus::default() });
    }

    #[test]
    fn age_counts_from_when_a_hint_is_made_whatever_its_stamp() {
        for stamp_ms in [10, 500, 9000] {
            assert_eq!(Hint::new(request(stamp_ms).into(), version(stamp_ms), UnixMs(500)).age_ms(UnixMs(510)), 10);
        }
    }

    #[test]
    fn a_flush_drops_older_hints_even_those_in_flight() {
        let mut queue = queue_of(&[1, 2, 3, 4]);
        assert_eq!(queue.next_batch(valid_at(4), 1).bytes(), sent(&[1]));
        queue.drop_older_than(version(3));
        assert_eq!(queue.status(UnixMs(4)).count, 2, "1 is on its way");
        queue.acknowledge(&[]);
        let flushed = Validity { flush_marker: version(3), ..valid_at(4) };
        assert_eq!(queue.next_batch(flushed, ROOM).bytes(), sent(&[4]));
        queue.acknowledge(&[PeerReply::Ok]);
        assert_eq!(queue.status(UnixMs(4)), HintStatus::default(), "that is no loss");
    }

    #[test]
    fn memory_is_given_back_with_the_hints() {
        let mut queue = HintQueue::default();
        (0..10_000).for_each(|at_ms| queue.push(hint(at_ms), ROOM));
        assert!(queue.bytes() >= queue.waiting.capacity() * size_of::<Hint>());
        while !queue.next_batch(valid_at(0), 1000).is_empty() {
            let replies = vec![PeerReply::Ok; queue.in_flight.len()];
            queue.acknowledge(&replies);
        }
        assert_eq!((queue.bytes(), queue.waiting.capacity(), queue.in_flight.capacity()), (0, 0, 0));
    }
}
