//! Updates that wait at their proposer, and the groups in which they are proposed: a plain state machine.
//!
//! A key is in one group at a time. An update enters the queues of all its keys at the same moment, so there is no
//! deadlock, and it never overtakes an earlier one with which it shares a key. When keys become free, the first waiting
//! update is taken, and with it every further one whose keys are free or already in the group. Updates that would not
//! have waited for each other are in different groups.

use std::collections::VecDeque;
use std::collections::hash_map::Entry;

use bytes::Bytes;
use foldhash::HashMap;
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::time::Instant;

use super::queued_update::{Company, QueuedUpdate};
use super::{Action, Keys};

/// The most updates of a group, and the most bytes of their arguments. A single update may have more.
const MEMBERS_MAX: usize = 1024;
const BYTES_MAX: usize = 1 << 20;
/// How many keys are taken or released under the lock at a time, so that a large transaction does not stop other updates.
const LOCKED_KEYS_MAX: usize = 4096;
/// A table with room for more keys gives it back when they are released.
const CAPACITY_KEPT: usize = 1 << 16;

/// Updates that are proposed together, in their order. The keys are in use until [`KeyQueues::release`].
pub(super) struct UpdateGroup {
    /// Sorted, without duplicates.
    pub(super) keys: Keys,
    pub(super) updates: SmallVec<[QueuedUpdate; 1]>,
}

/// The updates that wait for each key.
#[derive(Default)]
pub(super) struct KeyQueues(Mutex<QueueState>);

/// Orders the updates that have a key in common.
type Ticket = i64;

#[derive(Default)]
struct QueueState {
    /// Updates of this node's sessions that are not queued yet.
    incoming: Vec<QueuedUpdate>,
    /// The keys that are in use or waited for.
    keys: HashMap<Bytes, KeyQueue>,
    waiting: HashMap<Ticket, Waiting>,
    /// The updates that have come to the front of a queue, or whose key has become free.
    candidates: Vec<Ticket>,
    /// The tickets that were given out so far are `first..next`.
    first: Ticket,
    next: Ticket,
    /// How often groups were formed.
    pass: u64,
}

#[derive(Default)]
struct KeyQueue {
    tickets: VecDeque<Ticket>,
    user: User,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum User {
    #[default]
    Nobody,
    /// The group with this number among those that are being formed.
    Forming(usize),
    Running,
}

struct Waiting {
    update: QueuedUpdate,
    /// Sorted, without duplicates.
    keys: Keys,
    /// A pass, and how many of the keys are known to be its turn in that one.
    checked: (u64, usize),
}

/// A group that is being formed.
#[derive(Default)]
struct Forming {
    /// The group that has taken this one in.
    merged_into: Option<usize>,
    keys: Keys,
    members: SmallVec<[(Ticket, QueuedUpdate); 1]>,
    load: Load,
}

/// What decides whether updates fit into one group.
#[derive(Clone, Copy, Default)]
struct Load {
    members: usize,
    keys: usize,
    bytes: usize,
    has_loner: bool,
    /// Whether one of them repairs or refreshes its key, which is not done by a transaction.
    has_upkeep: bool,
    /// How many of them decide requests. They share a group with no others, since these may be the very requests that they fence.
    decisions: usize,
}

impl Load {
    fn of(update: &QueuedUpdate, new_keys: usize) -> Self {
        Self {
            members: 1,
            keys: new_keys,
            bytes: update.command.argument_bytes(),
            has_loner: matches!(update.company, Company::Alone | Company::Slow),
            has_upkeep: matches!(update.command.action, Action::Repair | Action::Refresh),
            decisions: matches!(update.command.action, Action::Decide(_)).into(),
        }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            members: self.members + other.members,
            keys: self.keys + other.keys,
            bytes: self.bytes + other.bytes,
            has_loner: self.has_loner || other.has_loner,
            has_upkeep: self.has_upkeep || other.has_upkeep,
            decisions: self.decisions + other.decisions,
        }
    }

    fn fits(self, keys_max: usize) -> bool {
        let keys_max = if self.has_upkeep { 1 } else { keys_max };
        self.members <= MEMBERS_MAX
            && self.keys <= keys_max
            && self.bytes <= BYTES_MAX
            && !self.has_loner
            && (self.decisions == 0 || self.decisions == self.members)
    }
}

impl KeyQueues {
    /// Adds updates of this node's own sessions.
    pub(super) fn submit(&self, updates: Vec<QueuedUpdate>) {
        self.0.lock().incoming.extend(updates);
    }

    /// Queues all new updates and `more`, and returns the groups that can start. One of several updates has at most
    /// `keys_max` keys.
    pub(super) fn next(&self, more: impl Iterator<Item = QueuedUpdate>, keys_max: usize) -> Vec<UpdateGroup> {
        let more: Vec<QueuedUpdate> = more.collect();
        let mut state = self.0.lock();
        for update in std::mem::take(&mut state.incoming).into_iter().chain(more) {
            let ticket = state.next;
            state.next += 1;
            state.enqueue(update, ticket, VecDeque::push_back);
            state.candidates.push(ticket);
        }
        state.form_groups(keys_max)
    }

    /// Puts members of a running group back, before all that wait. The group has all their keys.
    pub(super) fn put_back(&self, updates: impl DoubleEndedIterator<Item = QueuedUpdate>) {
        let mut state = self.0.lock();
        for update in updates.rev() {
            state.first -= 1;
            let ticket = state.first;
            state.enqueue(update, ticket, VecDeque::push_front);
        }
    }

    /// Takes further keys for a running group until [`Self::release`], unless another group has one of them or an update that
    /// has arrived before `arrived_at` waits for it. It never waits itself.
    pub(super) fn try_acquire(&self, keys: &[Bytes], arrived_at: Instant) -> bool {
        let taken = keys.chunks(LOCKED_KEYS_MAX).take_while(|keys| self.try_acquire_at_once(keys, arrived_at));
        let taken: usize = taken.map(<[Bytes]>::len).sum();
        if taken < keys.len() {
            self.release(&keys[..taken]);
        }
        taken == keys.len()
    }

    fn try_acquire_at_once(&self, keys: &[Bytes], arrived_at: Instant) -> bool {
        let state = &mut *self.0.lock();
        let is_earlier =
            |ticket: &Ticket| state.waiting.get(ticket).is_some_and(|first| first.update.arrived_at < arrived_at);
        let is_taken = |queue: &KeyQueue| queue.user != User::Nobody || queue.tickets.front().is_some_and(is_earlier);
        let are_free = !keys.iter().filter_map(|key| state.keys.get(key)).any(is_taken);
        for key in keys.iter().filter(|_| are_free) {
            state.keys.entry(key.clone()).or_default().user = User::Running;
        }
        are_free
    }

    /// Releases keys. Returns whether an update waits for one of them.
    pub(super) fn release(&self, keys: &[Bytes]) -> bool {
        let mut is_awaited = false;
        for keys in keys.chunks(LOCKED_KEYS_MAX) {
            is_awaited |= self.release_at_once(keys);
        }
        is_awaited
    }

    fn release_at_once(&self, keys: &[Bytes]) -> bool {
        let state = &mut *self.0.lock();
        for key in keys {
            let Some(queue) = state.keys.get_mut(key) else { continue };
            queue.user = User::Nobody;
            match queue.tickets.front() {
                Some(&ticket) => state.candidates.push(ticket),
                None => drop(state.keys.remove(key)),
            }
        }
        if state.keys.capacity() > CAPACITY_KEPT && state.keys.len() < CAPACITY_KEPT / 16 {
            state.keys.shrink_to_fit();
        }
        !state.candidates.is_empty()
    }
}

impl QueueState {
    fn enqueue(&mut self, update: QueuedUpdate, ticket: Ticket, push: fn(&mut VecDeque<Ticket>, Ticket)) {
        let mut keys = update.command.keys.clone();
        keys.sort_unstable();
        keys.dedup();
        for key in &keys {
            push(&mut self.keys.entry(key.clone()).or_default().tickets, ticket);
        }
        self.waiting.insert(ticket, Waiting { update, keys, checked: (0, 0) });
    }

    fn form_groups(&mut self, keys_max: usize) -> Vec<UpdateGroup> {
        self.pass += 1;
        let (mut forming, mut next) = (Vec::new(), 0);
        while let Some(&ticket) = self.candidates.get(next) {
            next += 1;
            self.try_take(ticket, &mut forming, keys_max);
        }
        self.candidates.clear();
        let start = |Forming { mut keys, mut members, .. }| {
            for key in &keys {
                self.keys.get_mut(key).expect("a group's keys have queues").user = User::Running;
            }
            keys.sort_unstable();
            members.sort_unstable_by_key(|(ticket, _)| *ticket);
            UpdateGroup { keys, updates: members.into_iter().map(|(_, update)| update).collect() }
        };
        forming.into_iter().filter(|group| group.merged_into.is_none()).map(start).collect()
    }

    /// Adds an update to a group if it is its turn at all its keys, and it fits in with the groups that have some of them.
    fn try_take(&mut self, ticket: Ticket, forming: &mut Vec<Forming>, keys_max: usize) {
        let Entry::Occupied(mut entry) = self.waiting.entry(ticket) else { return };
        let (Waiting { update, keys, checked }, queues) = (entry.get_mut(), &mut self.keys);
        let is_its_turn = |key: &&Bytes| queues[*key].user != User::Running && queues[*key].tickets[0] == ticket;
        let known = if checked.0 == self.pass { checked.1 } else { 0 };
        *checked = (self.pass, known + keys[known..].iter().take_while(is_its_turn).count());
        if checked.1 < keys.len() {
            return;
        }
        let (mut groups, mut new_keys) = (SmallVec::<[usize; 2]>::new(), 0);
        for key in &*keys {
            match queues[key].user {
                User::Forming(group) => groups.push(last_of(forming, group)),
                User::Nobody | User::Running => new_keys += 1,
            }
        }
        groups.sort_unstable();
        groups.dedup();
        let load = groups.iter().fold(Load::of(update, new_keys), |load, &group| load.plus(forming[group].load));
        if !(groups.is_empty() || load.fits(keys_max) && update.company == Company::Any) {
            return;
        }
        let number = groups.first().copied().unwrap_or_else(|| {
            forming.push(Forming::default());
            forming.len() - 1
        });
        for &other in groups.iter().skip(1) {
            let merged = Forming { merged_into: Some(number), ..Forming::default() };
            let Forming { keys, members, .. } = std::mem::replace(&mut forming[other], merged);
            forming[number].keys.extend(keys);
            forming[number].members.extend(members);
        }
        let (Waiting { update, keys, .. }, group) = (entry.remove(), &mut forming[number]);
        for key in keys {
            let queue = queues.get_mut(&key).expect("it has waited there");
            queue.tickets.pop_front();
            self.candidates.extend(queue.tickets.front());
            if std::mem::replace(&mut queue.user, User::Forming(number)) == User::Nobody {
                group.keys.push(key);
            }
        }
        group.members.push((ticket, update));
        group.load = load;
    }
}

/// The group that has the members of this one by now.
fn last_of(forming: &[Forming], group: usize) -> usize {
    std::iter::successors(Some(group), |&group| forming[group].merged_into).last().unwrap_or(group)
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::queued_update::ReplyTo;
    use super::*;
    use crate::codec::Protocol;
    use crate::coordinator::{Traits, Update};
    use crate::ring::NodeNumber;

    const KEYS_MAX: usize = 4;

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
        let groups = queue.next(more.iter().map(|&(number, keys)| update(number, keys)), KEYS_MAX);
        let number = |update: &QueuedUpdate| if let ReplyTo::Peer(_, number) = update.reply_to { number } else { 0 };
        groups.iter().map(|group| group.updates.iter().map(number).collect()).collect()
    }

    fn release(queue: &KeyQueues, keys: &'static str) -> bool {
        queue.release(&keys.split(' ').map(Bytes::from).collect::<Vec<_>>())
    }

    const NONE: [[u64; 0]; 0] = [];

    #[test]
    fn updates_of_one_key_share_its_next_group_and_others_do_not_wait_for_it() {
        let queue = KeyQueues::default();
        assert_eq!(next(&queue, &[(1, "a"), (2, "b"), (3, "a")]), [vec![1, 3], vec![2]]);
        assert_eq!(next(&queue, &[(4, "a"), (5, "c"), (6, "a")]), [vec![5]]);
        assert!(!release(&queue, "b") && !release(&queue, "c"));
        assert_eq!(next(&queue, &[(7, "b")]), [vec![7]]);
        assert!(release(&queue, "a"));
        assert_eq!(next(&queue, &[]), [vec![4, 6]]);
    }

    #[test]
    fn updates_that_would_wait_for_each_other_form_one_group() {
        let queue = KeyQueues::default();
        assert_eq!(next(&queue, &[(1, "a")]), [[1]]);
        assert_eq!(next(&queue, &[(2, "a b"), (3, "b"), (4, "d"), (5, "c b"), (6, "c c")]), [[4]]);
        assert!(release(&queue, "a"));
        assert_eq!(next(&queue, &[(7, "x"), (8, "y"), (9, "y x"), (10, "a d")]), [vec![2, 3, 5, 6], vec![7, 8, 9]]);
        assert!(release(&queue, "a b c x y"));
        assert_eq!(next(&queue, &[(11, "a")]), NONE, "none overtakes one that waits for another key");
        release(&queue, "d");
        assert_eq!(next(&queue, &[]), [[10, 11]]);
        release(&queue, "a d");
        let state = queue.0.lock();
        assert!(state.keys.is_empty() && state.waiting.is_empty(), "nothing is left behind");
    }

    #[test]
    fn decisions_are_grouped_only_with_each_other() {
        let queue = KeyQueues::default();
        let doubt = crate::ledger::Doubt { id: crate::version::Version::default(), is_plain_write: false };
        let decision = |number| QueuedUpdate { command: Update::decision("a".into(), doubt), ..update(number, "a") };
        queue.submit(vec![update(1, "a"), decision(2), decision(3), update(4, "a")]);
        for group in [&[1][..], &[2, 3], &[4]] {
            assert_eq!(next(&queue, &[]), [group]);
            release(&queue, "a");
        }
    }

    #[test]
    fn a_group_is_bounded_and_a_single_update_is_not() {
        let queue = KeyQueues::default();
        assert_eq!(next(&queue, &[(1, "a b c"), (2, "a d"), (3, "a e f g h"), (4, "a")]), [[1, 2]]);
        release(&queue, "a b c d");
        assert_eq!(next(&queue, &[]), [[3]]);
        release(&queue, "a e f g h");
        assert_eq!(next(&queue, &vec![(5, "a"); MEMBERS_MAX])[0].len(), MEMBERS_MAX);
    }

    #[test]
    fn members_that_are_put_back_keep_their_places_and_their_company() {
        let queue = KeyQueues::default();
        let mut members =
            queue.next([1, 2, 3, 4, 5].map(|number| update(number, "a")).into_iter(), 1).remove(0).updates;
        assert_eq!(next(&queue, &[(6, "a")]), NONE);
        (members[1].company, members[3].company) = (Company::Slow, Company::NoneBefore);
        queue.put_back(members.into_iter());
        for group in [&[1][..], &[2], &[3], &[4, 5, 6]] {
            release(&queue, "a");
            assert_eq!(next(&queue, &[]), [group]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_group_takes_no_further_key_for_which_an_earlier_update_waits() {
        let (queue, before) = (KeyQueues::default(), Instant::now());
        assert_eq!(next(&queue, &[(1, "a")]), [[1]]);
        assert_eq!(next(&queue, &[(2, "a b")]), NONE);
        tokio::time::advance(std::time::Duration::from_millis(1)).await;
        assert!(!queue.try_acquire(&["a".into()], before) && !queue.try_acquire(&["b".into()], Instant::now()));
        assert!(queue.try_acquire(&["b".into(), "c".into()], before));
    }
}
