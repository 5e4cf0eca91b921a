//! Updates that are forwarded between coordinators and proposers.
//!
//! A proposer accepts a forwarded update at once and runs it later; the reply comes back as a request of its own. Here
//! this node's own updates wait for their replies, and keys wait for the proposer's upkeep. What no session waits for any more is dropped.

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use fnv::{FnvBuildHasher, FnvHashMap};
use parking_lot::Mutex;
use ringkv_base::codec::Protocol;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::phases::PhaseTimes;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::util::wakeups::BatchSizes;
use ringkv_base::version::{Incarnation, Version};
use ringkv_peer::{PeerReply, UpdateResult};
use tokio::sync::{Notify, oneshot};

/// Ids that are remembered, so that an update that arrives twice runs once.
const SEEN_MAX: usize = 1 << 16;
/// Keys that can wait for a refresh, and as many transactions. Others come again when replicas compare.
const REFRESHES_MAX: usize = 1024;
/// Keys that can wait for a repair. Others come again with their next delta.
const REPAIRS_MAX: usize = 4096;
/// Values that are asked for at a time.
const RUNNING_REPAIRS_MAX: usize = 16;
/// Ids start at the incarnation shifted by this: 2^16 for each millisecond of a process's life.
const IDS_PER_MS_BITS: u32 = 16;

/// The result of an update, and where its time has gone at its proposer.
pub(crate) type TimedResult = (UpdateResult, PhaseTimes);

/// An update that a peer has forwarded to this node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForwardedUpdate {
    /// The coordinator, which gets the reply.
    pub(crate) from: NodeNumber,
    /// The coordinator's id for the update.
    pub(crate) id: u64,
    /// The RESP version of the reply.
    pub(crate) protocol: Protocol,
    /// The client's command.
    pub(crate) command: Vec<Bytes>,
}

/// The ids of the updates that arrived lately.
#[derive(Default)]
struct SeenUpdates {
    known: HashSet<(NodeNumber, u64), FnvBuildHasher>,
    /// In the order of arrival.
    order: VecDeque<(NodeNumber, u64)>,
}

impl SeenUpdates {
    /// Adds an id. False if it was known already.
    fn insert(&mut self, id: (NodeNumber, u64)) -> bool {
        if !self.known.insert(id) {
            return false;
        }
        self.order.push_back(id);
        if self.order.len() > SEEN_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
        true
    }
}

/// The repair of a key whose deltas this node cannot apply.
#[derive(Clone, Copy)]
pub(crate) struct Repair {
    /// A version that this node has missed.
    pub(crate) lacking: Version,
    /// The node that has last proposed the key.
    pub(crate) proposer: NodeNumber,
}

/// Why keys are to be settled. Of two causes for the same keys, the later one in this list counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum SettleCause {
    /// This node has intents of them all, and takes these for abandoned.
    AbandonedIntent,
    /// An update of this node has left them undecided.
    OwnUpdate,
    /// A peer has asked this node, and has found that none with a lower number can do it for that peer.
    PeerRequest,
}

/// A proposer's announcement that it stops.
struct AnnouncedStop {
    incarnation: Incarnation,
    /// No update with this id or a later one is sent to it.
    first_unsent_id: u64,
}

/// Updates that peers have forwarded here, and those that this node has forwarded.
pub struct ForwardedUpdates {
    seen: Mutex<SeenUpdates>,
    /// Single keys that have to be written again, as this node has refused a copy. Sorted, since the simulation relies on the same order in every run.
    needs_refresh: Mutex<BTreeSet<Bytes>>,
    /// The same for all keys of a transaction that its proposer has left.
    needs_settling: Mutex<BTreeMap<Vec<Bytes>, SettleCause>>,
    /// `None` for a repair that is under way.
    needs_repair: Mutex<BTreeMap<Bytes, Option<Repair>>>,
    /// Notified when there is something to drain.
    pub(crate) arrived: Notify,
    /// This node's forwarded updates that wait for their replies, by id, each with its proposer.
    pending: Mutex<FnvHashMap<u64, Awaited>>,
    /// How many were pending when each of the last ones began.
    pending_counts: BatchSizes,
    next_id: AtomicU64,
    stops: Mutex<VecMap<NodeNumber, AnnouncedStop>>,
}

impl ForwardedUpdates {
    pub(in crate::replica) fn new(incarnation: Incarnation) -> Self {
        let next_id = AtomicU64::new(incarnation.get() << IDS_PER_MS_BITS);
        Self {
            seen: Mutex::default(),
            needs_refresh: Mutex::default(),
            needs_settling: Mutex::default(),
            needs_repair: Mutex::default(),
            arrived: Notify::new(),
            pending: Mutex::default(),
            pending_counts: BatchSizes::default(),
            next_id,
            stops: Mutex::default(),
        }
    }

    /// Goes on with the ids of this incarnation. A proposer would take those of an earlier process for duplicates.
    pub(in crate::replica) fn raise_ids(&self, incarnation: Incarnation) {
        if !is_on(Mutation::ForwardIdsAreReused) {
            self.next_id.fetch_max(incarnation.get() << IDS_PER_MS_BITS, Ordering::Relaxed);
        }
    }

    /// Notes the arrival of an update that a peer has forwarded. False if it has arrived before.
    pub(crate) fn note_arrival(&self, from: NodeNumber, id: u64) -> bool {
        self.seen.lock().insert((from, id))
    }

    /// Refuses an update for good, because there is no link on which its result could be returned, unless it has arrived before.
    pub fn refuse(&self, from: NodeNumber, id: u64) -> PeerReply {
        if self.note_arrival(from, id) { PeerReply::no_link_to_sender() } else { PeerReply::Ok }
    }

    /// Has this node's coordinator write these keys again unchanged, all at once.
    pub(crate) fn refresh(&self, keys: Vec<Bytes>) {
        self.refresh_for(keys, SettleCause::OwnUpdate);
    }

    /// The same, with the cause, which matters if they are several.
    pub(super) fn refresh_for(&self, mut keys: Vec<Bytes>, cause: SettleCause) {
        keys.sort_unstable();
        keys.dedup();
        let is_new = if let [key] = &keys[..] {
            let mut waiting = self.needs_refresh.lock();
            waiting.len() < REFRESHES_MAX && waiting.insert(key.clone())
        } else {
            let mut waiting = self.needs_settling.lock();
            let cause = waiting.get(&keys).map_or(cause, |&known| cause.max(known));
            waiting.len() < REFRESHES_MAX && waiting.insert(keys, cause).is_none()
        };
        if is_new {
            self.arrived.notify_one();
        }
    }

    /// Takes the next so many single keys at most. One whose refresh `is_running` waits, since that may have too low a ballot.
    pub(crate) fn drain_refreshes(&self, count: usize, is_running: impl Fn(&Bytes) -> bool) -> Vec<Bytes> {
        self.needs_refresh.lock().extract_if(.., |key| !is_running(key)).take(count).collect()
    }

    /// Takes the keys of one transaction after the other. Those that the caller does not ask for go on waiting.
    pub(crate) fn drain_unsettled(&self) -> impl Iterator<Item = (Vec<Bytes>, SettleCause)> {
        std::iter::from_fn(|| self.needs_settling.lock().pop_first()).take(REFRESHES_MAX)
    }

    /// Has this node's coordinator repair a key, unless that is under way.
    pub(crate) fn repair(&self, key: &[u8], repair: Repair) {
        let mut needs_repair = self.needs_repair.lock();
        if needs_repair.len() < REPAIRS_MAX && !needs_repair.contains_key(key) {
            needs_repair.insert(Bytes::copy_from_slice(key), Some(repair));
            self.arrived.notify_one();
        }
    }

    /// Takes the repairs to begin. Each is under way until [`Self::end_repair`].
    pub(crate) fn begin_repairs(&self) -> Vec<(Bytes, Repair)> {
        let mut needs_repair = self.needs_repair.lock();
        let running = needs_repair.values().filter(|repair| repair.is_none()).count();
        let waiting =
            needs_repair.iter_mut().filter_map(|(key, repair)| repair.take().map(|repair| (key.clone(), repair)));
        waiting.take(RUNNING_REPAIRS_MAX - running).collect()
    }

    pub(crate) fn end_repair(&self, key: &[u8]) {
        self.needs_repair.lock().remove(key);
    }

    /// Begins forwarding an update of this node. The receiver gets the reply.
    pub(crate) fn begin(
        &self,
        proposer: NodeNumber,
        is_query: bool,
    ) -> (PendingForward<'_>, oneshot::Receiver<TimedResult>) {
        let (sender, receiver) = oneshot::channel();
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let mut pending = self.pending.lock();
        pending.insert(id, Awaited { proposer, is_query, sender });
        self.pending_counts.note(pending.len());
        (PendingForward { updates: self, id }, receiver)
    }

    /// Whether each of the last updates has been the only pending one, so that no other is likely to share the message of the next.
    pub(crate) fn come_alone(&self) -> bool {
        !self.pending_counts.is_worth_waiting()
    }

    /// Whether the update with this id only reads, so that it can still be refused when its reply arrives.
    pub(super) fn is_query(&self, id: u64) -> bool {
        self.pending.lock().get(&id).is_some_and(|awaited| awaited.is_query)
    }

    /// Notes that an incarnation of a proposer stops. Returns how many of the updates that it may have been sent still wait for
    /// their results.
    pub(super) fn note_stop(&self, proposer: NodeNumber, incarnation: Incarnation) -> usize {
        let mut stops = self.stops.lock();
        let first_unsent_id = match stops.get(&proposer) {
            Some(known) if known.incarnation >= incarnation => known.first_unsent_id,
            _ => {
                let first_unsent_id = self.next_id.load(Ordering::Relaxed);
                stops.insert(proposer, AnnouncedStop { incarnation, first_unsent_id });
                first_unsent_id
            }
        };
        self.pending
            .lock()
            .iter()
            .filter(|&(&id, awaited)| awaited.proposer == proposer && id < first_unsent_id)
            .count()
    }

    /// Whether this incarnation of a proposer has announced that it stops. Ask after [`Self::begin`]: then each update is either
    /// counted by [`Self::note_stop`] or not sent.
    pub(crate) fn is_stopping(&self, proposer: NodeNumber, incarnation: Incarnation) -> bool {
        self.stops.lock().get(&proposer).is_some_and(|stop| stop.incarnation == incarnation)
    }

    /// Delivers the reply to an update that this node has forwarded.
    pub(in crate::replica) fn complete(&self, id: u64, result: UpdateResult, times: PhaseTimes) {
        let sender = self.pending.lock().remove(&id);
        if let Some(Awaited { sender, .. }) = sender {
            // The session may have stopped waiting just now.
            let _ = sender.send((result, times));
        }
    }
}

/// Where the result of a forwarded update comes from, and where it goes.
#[derive(Debug)]
struct Awaited {
    proposer: NodeNumber,
    is_query: bool,
    sender: oneshot::Sender<TimedResult>,
}

/// An update that this node has forwarded. Dropping it gives up the reply.
pub(crate) struct PendingForward<'a> {
    updates: &'a ForwardedUpdates,
    /// The proposer returns it with the reply.
    pub(crate) id: u64,
}

impl Drop for PendingForward<'_> {
    fn drop(&mut self) {
        self.updates.pending.lock().remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_that_comes_twice_is_new_once() {
        let updates = ForwardedUpdates::new(Incarnation::FIRST);
        let are_new = [(1, 7), (1, 8), (1, 7), (2, 7)].map(|(from, id)| updates.note_arrival(NodeNumber(from), id));
        assert_eq!(are_new, [true, true, false, true]);
    }

    #[test]
    fn only_a_few_repairs_run_at_a_time() {
        let updates = ForwardedUpdates::new(Incarnation::FIRST);
        let keys: Vec<Bytes> = (0..RUNNING_REPAIRS_MAX + 3).map(|number| format!("{number:02}").into()).collect();
        for key in &keys {
            updates.repair(key, Repair { lacking: Version::default(), proposer: NodeNumber(1) });
        }
        let begin = || updates.begin_repairs().into_iter().map(|(key, _)| key).collect::<Vec<_>>();
        let (first, [next, _, _]) = keys.split_last_chunk().unwrap();
        assert_eq!((begin(), begin()), (first.to_vec(), Vec::new()));
        updates.end_repair(&first[0]);
        assert_eq!(begin(), [next]);
    }

    #[test]
    fn a_proposer_that_stops_is_told_only_of_the_updates_that_it_may_have_got() {
        let (updates, proposer, old) = (ForwardedUpdates::new(Incarnation::FIRST), NodeNumber(1), Incarnation::new(7));
        let ((sent, _result), _elsewhere) = (updates.begin(proposer, false), updates.begin(NodeNumber(2), false));
        assert!(!updates.is_stopping(proposer, old));
        assert_eq!(updates.note_stop(proposer, old), 1);
        let _later = updates.begin(proposer, false);
        updates.complete(sent.id, UpdateResult::unchanged(Bytes::new()), PhaseTimes::default());
        assert_eq!(updates.note_stop(proposer, old), 0);
        assert!(updates.is_stopping(proposer, old) && !updates.is_stopping(proposer, old.next()));

        // A late message of the earlier process does not undo the announcement of the next one.
        assert_eq!(updates.note_stop(proposer, old.next()), 1);
        updates.note_stop(proposer, old);
        assert!(updates.is_stopping(proposer, old.next()));
    }

    #[tokio::test]
    async fn a_reply_reaches_only_the_receiver_that_waits_for_it() {
        let updates = ForwardedUpdates::new(Incarnation::FIRST);
        let ((first, one), (second, other)) =
            (updates.begin(NodeNumber(1), false), updates.begin(NodeNumber(1), false));
        let (first_id, second_id) = (first.id, second.id);
        drop(first);
        let result = |number| UpdateResult::unchanged(format!(":{number}\r\n"));
        updates.complete(first_id, result(1), PhaseTimes::default());
        updates.complete(second_id, result(2), PhaseTimes::default());
        updates.complete(second_id, result(3), PhaseTimes::default());
        assert!(one.await.is_err());
        assert_eq!(other.await, Ok((result(2), PhaseTimes::default())));
    }
}
