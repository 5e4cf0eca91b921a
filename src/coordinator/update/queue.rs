//! Updates that wait at their proposer: one round at a time for each key.
//!
//! Updates of different keys are independent. Updates of one key that wait for its round to end share the next one. An
//! update of several keys waits until it has them all, and later updates of any of these wait behind it. It enters the
//! queues of all its keys at the same moment, so there is no deadlock.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::RandomState;
use parking_lot::Mutex;
use smallvec::{SmallVec, smallvec};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::result::failed;
use super::{KeyListings, Update};
use crate::coordinator::QuorumError;
use crate::peer::{Reason, UpdateResult};
use crate::replica::ForwardResult;
use crate::ring::NodeNumber;

/// While these exist, further updates of their keys at this node take two rounds: see `one_round/schedule.rs`.
pub(super) type KeyClaims = SmallVec<[Arc<()>; 1]>;

/// An update at its proposer.
pub(super) struct QueuedUpdate {
    pub(super) command: Update,
    pub(super) reply_to: ReplyTo,
    pub(super) arrived_at: Instant,
    /// Whether another node is its preferred proposer, which carries it out if other updates are in its way here.
    pub(super) may_forward: bool,
    /// Whether an attempt has left an abandoned write on a replica. Unless a later one covers it, that may take effect.
    pub(super) has_left_write: bool,
    pub(super) listings: KeyListings,
    pub(super) claims: KeyClaims,
}

impl QueuedUpdate {
    pub(super) fn new(command: Update, reply_to: ReplyTo) -> Self {
        Self {
            command,
            reply_to,
            arrived_at: Instant::now(),
            may_forward: false,
            has_left_write: false,
            listings: KeyListings::default(),
            claims: KeyClaims::new(),
        }
    }

    /// The same update, which holds these claims until it is answered.
    pub(super) fn holding(mut self, claims: KeyClaims) -> Self {
        self.claims = claims;
        self
    }

    /// Its result if its latest attempt has failed in this way. `needed` is the write quorum.
    pub(super) fn failure(&self, latest: UpdateResult, needed: u16) -> UpdateResult {
        if !self.has_left_write {
            return latest;
        }
        let reason = Some("an earlier attempt could not be reverted".to_owned());
        failed(&QuorumError::Indeterminate { acks: 0, needed, reason }, Reason::Refused)
    }
}

/// Where the reply is sent.
pub(super) enum ReplyTo {
    /// A session of this node.
    Session(oneshot::Sender<ForwardResult>),
    /// The node that has forwarded the update, and its id there.
    Peer(NodeNumber, u64),
    /// Nowhere: the node itself has started the update.
    Discard,
}

/// Updates that are proposed together: those of one key, or one of several keys. The keys are in use until
/// [`KeyQueues::release`].
pub(super) struct UpdateGroup {
    /// Sorted, without duplicates.
    pub(super) keys: SmallVec<[Bytes; 1]>,
    pub(super) updates: SmallVec<[QueuedUpdate; 1]>,
}

/// The updates that wait for each key.
#[derive(Default)]
pub(super) struct KeyQueues(Mutex<QueueState>);

#[derive(Default)]
struct QueueState {
    /// Updates of this node's sessions that are not queued yet.
    incoming: Vec<QueuedUpdate>,
    /// The groups that can start.
    ready: Vec<UpdateGroup>,
    /// The keys in use, each with the updates that wait for it. An update of several keys uses those that it has.
    busy: HashMap<Bytes, VecDeque<QueueEntry>, RandomState>,
    /// Updates of several keys.
    multi_key: HashMap<u64, MultiKeyUpdate, RandomState>,
    next_id: u64,
}

enum QueueEntry {
    /// An update of this key alone.
    Single(QueuedUpdate),
    /// The id of an update in [`QueueState::multi_key`].
    MultiKey(u64),
}

struct MultiKeyUpdate {
    update: QueuedUpdate,
    keys: SmallVec<[Bytes; 1]>,
    /// How many of its keys it still waits for.
    missing_keys: usize,
}

impl KeyQueues {
    /// Adds updates of this node's own sessions.
    pub(super) fn submit(&self, updates: Vec<QueuedUpdate>) {
        self.0.lock().incoming.extend(updates);
    }

    /// Queues all new updates and `more`, and returns the groups that can start.
    pub(super) fn next(&self, more: impl Iterator<Item = QueuedUpdate>) -> Vec<UpdateGroup> {
        let more: Vec<QueuedUpdate> = more.collect();
        let mut state = self.0.lock();
        let (mut free, incoming) = (Vec::new(), std::mem::take(&mut state.incoming));
        for update in incoming.into_iter().chain(more) {
            state.enqueue(update, &mut free);
        }
        for key in &free {
            state.advance_key(key);
        }
        std::mem::take(&mut state.ready)
    }

    /// Takes keys until [`Self::release`] if all are free. It never waits, so a group may hold others meanwhile.
    pub(super) fn try_acquire(&self, keys: &[Bytes]) -> bool {
        let busy = &mut self.0.lock().busy;
        let are_free = !keys.iter().any(|key| busy.contains_key(key));
        if are_free {
            busy.extend(keys.iter().map(|key| (key.clone(), VecDeque::new())));
        }
        are_free
    }

    /// Releases keys. Returns whether a group can start.
    pub(super) fn release(&self, keys: &[Bytes]) -> bool {
        let mut state = self.0.lock();
        for key in keys {
            state.advance_key(key);
        }
        !state.ready.is_empty()
    }
}

impl QueueState {
    /// Queues an update for its keys. Those that were free are added to `free`.
    fn enqueue(&mut self, update: QueuedUpdate, free: &mut Vec<Bytes>) {
        if let [key] = &update.command.keys[..] {
            let key = key.clone();
            return self.enqueue_for(key, QueueEntry::Single(update), free);
        }
        let mut keys = update.command.keys.clone();
        keys.sort_unstable();
        keys.dedup();
        let id = self.next_id;
        self.next_id += 1;
        self.multi_key.insert(id, MultiKeyUpdate { update, missing_keys: keys.len(), keys: keys.clone() });
        keys.into_iter().for_each(|key| self.enqueue_for(key, QueueEntry::MultiKey(id), free));
    }

    fn enqueue_for(&mut self, key: Bytes, entry: QueueEntry, free: &mut Vec<Bytes>) {
        match self.busy.entry(key) {
            Entry::Occupied(mut queue) => queue.get_mut().push_back(entry),
            Entry::Vacant(vacant) => {
                free.push(vacant.key().clone());
                vacant.insert(VecDeque::from([entry]));
            }
        }
    }

    /// Gives a key to the next updates in its queue. If there are none, the key is free.
    fn advance_key(&mut self, key: &Bytes) {
        let Some(queue) = self.busy.get_mut(key) else { return };
        let single_count = queue.iter().take_while(|entry| matches!(entry, QueueEntry::Single(_))).count();
        if single_count > 0 {
            let update = |entry| if let QueueEntry::Single(update) = entry { Some(update) } else { None };
            let updates = queue.drain(..single_count).filter_map(update).collect();
            self.ready.push(UpdateGroup { keys: smallvec![key.clone()], updates });
            return;
        }
        let Some(QueueEntry::MultiKey(id)) = queue.pop_front() else {
            self.busy.remove(key);
            return;
        };
        if let Entry::Occupied(mut multi_key) = self.multi_key.entry(id) {
            multi_key.get_mut().missing_keys -= 1;
            if multi_key.get().missing_keys == 0 {
                let MultiKeyUpdate { update, keys, .. } = multi_key.remove();
                self.ready.push(UpdateGroup { keys, updates: smallvec![update] });
            }
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::codec::Protocol;
    use crate::coordinator::{Action, Traits};

    /// An update of these keys that does nothing.
    pub(in crate::coordinator::update) fn command(keys: &'static str) -> Update {
        Update::new(
            Action::Command(Vec::new()),
            keys.split(' ').map(Bytes::from).collect(),
            Traits::empty(),
            Protocol::Resp2,
        )
    }

    /// An update of these keys, known by its number.
    fn update(number: u64, keys: &'static str) -> QueuedUpdate {
        QueuedUpdate::new(command(keys), ReplyTo::Peer(NodeNumber(1), number))
    }

    /// The groups that can start after these updates have come, by the numbers of their updates.
    fn next(queue: &KeyQueues, more: &[(u64, &'static str)]) -> Vec<Vec<u64>> {
        let groups = queue.next(more.iter().map(|&(number, keys)| update(number, keys)));
        let number = |update: &QueuedUpdate| if let ReplyTo::Peer(_, number) = update.reply_to { number } else { 0 };
        groups.iter().map(|group| group.updates.iter().map(number).collect()).collect()
    }

    fn release(queue: &KeyQueues, keys: &'static str) -> bool {
        queue.release(&keys.split(' ').map(Bytes::from).collect::<Vec<_>>())
    }

    #[test]
    fn updates_of_one_key_share_its_next_round_and_others_do_not_wait_for_it() {
        let queue = KeyQueues::default();
        assert_eq!(next(&queue, &[(1, "a"), (2, "b"), (3, "a")]), [vec![1, 3], vec![2]]);
        assert_eq!(next(&queue, &[(4, "a"), (5, "c"), (6, "a")]), [vec![5]]);
        assert!(!release(&queue, "b") && !release(&queue, "c"));
        assert_eq!(next(&queue, &[(7, "b")]), [vec![7]]);
        assert!(release(&queue, "a"));
        assert_eq!(next(&queue, &[]), [vec![4, 6]]);
    }

    #[test]
    fn an_update_of_several_keys_waits_for_all_and_later_updates_wait_for_it() {
        let queue = KeyQueues::default();
        assert_eq!(next(&queue, &[(1, "a")]), [vec![1]]);
        assert_eq!(next(&queue, &[(2, "a b"), (3, "b"), (4, "c b"), (5, "c")]), Vec::<Vec<u64>>::new());
        assert!(release(&queue, "a"));
        assert_eq!(next(&queue, &[]), [vec![2]]);
        assert!(release(&queue, "a b"));
        assert_eq!(next(&queue, &[]), [vec![3]]);
        assert!(release(&queue, "b"));
        assert_eq!(next(&queue, &[]), [vec![4]]);
        assert!(release(&queue, "b c"));
        assert_eq!(next(&queue, &[]), [vec![5]]);
        assert!(!release(&queue, "c"));
        assert_eq!(next(&queue, &[(6, "a a"), (7, "b c")]), [vec![6], vec![7]]);
        release(&queue, "a");
        release(&queue, "b c");
        let state = queue.0.lock();
        assert!(state.busy.is_empty() && state.multi_key.is_empty(), "nothing is left behind");
    }
}
