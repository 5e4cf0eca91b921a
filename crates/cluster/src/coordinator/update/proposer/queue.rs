//! Updates that wait at their proposer, and the groups in which they are proposed: a plain state machine.
//!
//! A key is in one group at a time, until that is decided or may have a child (`one_round/overlap.rs`). An update enters the queues of all its keys at the same moment, so there is no
//! deadlock, and it never overtakes an earlier one with which it shares a key. When keys become free, the first waiting
//! update is taken, and with it every further one whose keys are free or already in the group. Updates that would not
//! have waited for each other are in different groups.

use std::collections::VecDeque;
use std::collections::hash_map::Entry;

use bytes::Bytes;
use foldhash::HashMap;
use parking_lot::Mutex;
use ringkv_base::util::admission;
use smallvec::SmallVec;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;

use super::queued_update::{Company, QueuedUpdate};
use crate::coordinator::update::compute::key_set::KeySet;
use crate::coordinator::update::{Action, Keys};

/// The most updates of a group, and the most bytes of their arguments. A single update may have more.
const MEMBERS_MAX: usize = 1024;
const BYTES_MAX: usize = 1 << 20;
/// How many keys are taken or released under the lock at a time, so that a large transaction does not stop other updates.
const LOCKED_KEYS_MAX: usize = 4096;
/// A group that takes more keys than this at once has no queues for them until somebody waits.
const QUEUED_KEYS_MAX: usize = 1024;
/// A table with room for more keys gives it back when they are released.
const CAPACITY_KEPT: usize = 1 << 16;

/// Updates that are proposed together, in their order. The keys are in use until [`KeyQueues::release`].
#[derive(Default)]
pub(in crate::coordinator::update) struct UpdateGroup {
    /// Sorted, without duplicates.
    pub(in crate::coordinator::update) keys: Keys,
    pub(in crate::coordinator::update) updates: SmallVec<[QueuedUpdate; 1]>,
    /// Set once a limit of keys has let it begin.
    pub(in crate::coordinator::update) charge: Option<admission::Ticket>,
}

/// The updates that wait for each key, and the signal of [`Self::finishing_is_queued`].
#[derive(Default)]
pub(in crate::coordinator::update) struct KeyQueues(Mutex<QueueState>, Notify);

/// Orders the updates that have a key in common.
type Ticket = u64;

#[derive(Default)]
struct QueueState {
    /// The batches of updates that are not queued yet.
    incoming: Vec<Vec<QueuedUpdate>>,
    /// Whether somebody has undertaken to ask for the next groups.
    is_scheduled: bool,
    /// The keys that are in use or waited for, unless they are in `unqueued`.
    keys: HashMap<Bytes, KeyQueue>,
    /// Keys of large running groups for which nobody waits.
    unqueued: KeySet,
    waiting: HashMap<Ticket, Waiting>,
    /// How many of these finish other requests.
    finishing: usize,
    /// Whether one of those has come since the last groups.
    has_new_finishing: bool,
    /// The updates that have come to the front of a queue, or whose key has become free.
    candidates: Vec<Ticket>,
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
    /// The group with this number among those of this pass. In later passes it is running.
    Group { pass: u64, number: u32 },
    /// A running group, which has taken the key as a further one or without a queue.
    Running,
}

impl KeyQueue {
    fn is_running(&self, current: u64) -> bool {
        match self.user {
            User::Nobody => false,
            User::Group { pass, .. } => pass < current,
            User::Running => true,
        }
    }
}

struct Waiting {
    update: QueuedUpdate,
    /// Sorted, without duplicates.
    keys: Keys,
    /// The last pass that has looked at it, and at how many of its first keys it was then the next.
    checked: (u64, usize),
}

/// A group that is being formed.
#[derive(Default)]
struct Forming {
    /// The group that has taken this one in.
    merged_into: Option<u32>,
    load: Load,
}

/// The groups of one pass, by their numbers.
struct Pass {
    groups: Vec<UpdateGroup>,
    forming: Vec<Forming>,
    keys_max: usize,
}

/// The groups that an update would join into one, and the load of that.
struct Place {
    groups: SmallVec<[u32; 4]>,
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
    /// That of an update without its keys.
    fn of(update: &QueuedUpdate) -> Self {
        Self {
            members: 1,
            keys: 0,
            bytes: update.command.argument_bytes(),
            has_loner: matches!(update.company, Company::Alone | Company::Slow),
            has_upkeep: update.command.action == Action::Repair,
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
    /// Adds updates behind all others.
    pub(in crate::coordinator::update) fn submit(&self, updates: Vec<QueuedUpdate>) {
        if !updates.is_empty() {
            self.0.lock().incoming.push(updates);
        }
    }

    /// Whether no update waits or has its keys.
    pub(in crate::coordinator::update) fn is_empty(&self) -> bool {
        let state = self.0.lock();
        state.incoming.is_empty() && state.keys.is_empty() && state.unqueued.is_empty()
    }

    /// How often updates were added since the last groups.
    pub(in crate::coordinator::update) fn submitted(&self) -> usize {
        self.0.lock().incoming.len()
    }

    /// Whether the caller has to ask for the [next](Self::next) groups: some may be able to start, and nobody else is going to.
    pub(in crate::coordinator::update) fn schedule(&self) -> bool {
        let mut state = self.0.lock();
        let has_news = !state.incoming.is_empty() || !state.candidates.is_empty();
        has_news && !std::mem::replace(&mut state.is_scheduled, true)
    }

    /// Queues all new updates, and returns the groups that can start. One of several updates has at most `keys_max` keys.
    pub(in crate::coordinator::update) fn next(&self, keys_max: usize) -> Vec<UpdateGroup> {
        let mut state = self.0.lock();
        let mut groups = state.form_groups(keys_max);
        let has_new_finishing = std::mem::take(&mut state.has_new_finishing);
        drop(state);
        if has_new_finishing {
            self.1.notify_waiters();
        }
        groups.retain_mut(|group| {
            if group.updates.len() > 1 {
                group.keys.sort_unstable();
                group.updates.sort_unstable_by_key(|update| update.ticket);
            }
            !group.updates.is_empty()
        });
        groups
    }

    /// Whether an update that finishes other requests may be waiting for these keys, itself or behind one with further keys.
    pub(in crate::coordinator::update) fn hold_up_finishing<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> bool {
        let state = self.0.lock();
        let may_be_needed = |ticket: &Ticket| {
            let Waiting { update, keys, .. } = &state.waiting[ticket];
            keys.len() > 1 || update.command.action.finishes_others()
        };
        state.finishing > 0
            && keys.filter_map(|key| state.keys.get(key)).any(|queue| queue.tickets.iter().any(may_be_needed))
    }

    /// Ends when a further such update has to wait.
    pub(super) fn finishing_is_queued(&self) -> Notified<'_> {
        self.1.notified()
    }

    /// Puts members of a group back, in the places that they have had.
    pub(in crate::coordinator::update) fn put_back(&self, updates: impl DoubleEndedIterator<Item = QueuedUpdate>) {
        let mut state = self.0.lock();
        for update in updates.rev() {
            let keys = sorted_keys(&update);
            state.add_queues(&keys);
            // A group whose keys were released for its children has no later release.
            if !keys.iter().any(|key| state.keys.get(key).is_some_and(|queue| queue.user != User::Nobody)) {
                state.candidates.push(update.ticket);
            }
            state.enqueue(update, keys);
        }
    }

    /// Takes further keys for a running group until [`Self::release`], unless another group has one of them or an update that
    /// has arrived before `arrived_at` waits for it. It never waits itself.
    pub(in crate::coordinator::update) fn try_acquire(&self, keys: &[Bytes], arrived_at: Instant) -> bool {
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
        let are_free =
            !keys.iter().any(|key| state.keys.get(key).map_or_else(|| state.unqueued.contains(key), is_taken));
        if are_free {
            for key in keys {
                if keys.len() > QUEUED_KEYS_MAX && !state.keys.contains_key(key) {
                    state.unqueued.insert(key);
                } else {
                    state.keys.entry(key.clone()).or_default().user = User::Running;
                }
            }
        }
        are_free
    }

    /// Releases keys. Returns whether an update waits for one of them.
    pub(in crate::coordinator::update) fn release(&self, keys: &[Bytes]) -> bool {
        let mut is_awaited = false;
        for keys in keys.chunks(LOCKED_KEYS_MAX) {
            is_awaited |= self.release_at_once(keys);
        }
        is_awaited
    }

    /// The same for a few.
    pub(in crate::coordinator::update) fn release_at_once<'k>(
        &self,
        keys: impl IntoIterator<Item = &'k Bytes>,
    ) -> bool {
        let state = &mut *self.0.lock();
        for key in keys {
            let Some((key, KeyQueue { tickets, .. })) = state.keys.remove_entry(key) else {
                state.unqueued.remove(key);
                continue;
            };
            if let Some(&ticket) = tickets.front() {
                state.candidates.push(ticket);
                state.keys.insert(key, KeyQueue { tickets, user: User::Nobody });
            }
        }
        if state.keys.capacity() > CAPACITY_KEPT && state.keys.len() < CAPACITY_KEPT / 16 {
            state.keys.shrink_to_fit();
        }
        !state.candidates.is_empty()
    }
}

/// The keys that an update names, sorted and without duplicates.
#[inline]
fn sorted_keys(update: &QueuedUpdate) -> Keys {
    if let [only] = &update.command.keys[..] {
        return Keys::from_buf([only.clone()]);
    }
    let mut keys = update.command.keys.clone();
    keys.sort_unstable();
    keys.dedup();
    keys
}

impl QueueState {
    /// Gives a queue to those of these keys that are in use without one.
    #[inline]
    fn add_queues(&mut self, keys: &[Bytes]) {
        if self.unqueued.is_empty() {
            return;
        }
        for key in keys {
            if self.unqueued.remove(key) {
                self.keys.insert(key.clone(), KeyQueue { tickets: VecDeque::new(), user: User::Running });
            }
        }
    }

    fn enqueue(&mut self, mut update: QueuedUpdate, keys: Keys) {
        update.has_waited = true;
        for key in &keys {
            let tickets = &mut self.keys.entry(key.clone()).or_default().tickets;
            match tickets.back() {
                Some(&last) if last > update.ticket => {
                    tickets.insert(tickets.partition_point(|&ticket| ticket < update.ticket), update.ticket);
                }
                _ => tickets.push_back(update.ticket),
            }
        }
        if update.command.action.finishes_others() {
            self.finishing += 1;
            self.has_new_finishing = true;
        }
        self.waiting.insert(update.ticket, Waiting { update, keys, checked: (0, 0) });
    }

    /// Returns the new groups. Those that others have taken in are empty.
    fn form_groups(&mut self, keys_max: usize) -> Vec<UpdateGroup> {
        self.pass += 1;
        self.is_scheduled = false;
        let count = self.incoming.iter().map(Vec::len).sum();
        let mut pass = Pass { groups: Vec::with_capacity(count), forming: Vec::with_capacity(count), keys_max };
        let mut next = 0;
        while let Some(&ticket) = self.candidates.get(next) {
            next += 1;
            self.try_take(ticket, &mut pass);
        }
        self.candidates.clear();
        for batch in std::mem::take(&mut self.incoming) {
            for update in batch {
                self.admit(update, &mut pass);
            }
        }
        pass.groups
    }

    /// Adds a new update to a group, or else to the queues of its keys.
    #[inline]
    fn admit(&mut self, mut update: QueuedUpdate, pass: &mut Pass) {
        update.ticket = self.next;
        self.next += 1;
        let keys = sorted_keys(&update);
        self.add_queues(&keys);
        // Most updates have one key that nobody uses, for which one lookup is enough.
        if let [only] = &keys[..]
            && let Entry::Vacant(free) = self.keys.entry(only.clone())
        {
            free.insert(KeyQueue {
                tickets: VecDeque::new(),
                user: User::Group { pass: self.pass, number: pass.next_number() },
            });
            let load = Load { keys: 1, ..Load::of(&update) };
            return pass.add_group(update, keys, load);
        }
        let user = |key| match self.keys.get(key) {
            Some(queue) => (queue.tickets.is_empty() && !queue.is_running(self.pass)).then_some(queue.user),
            None => Some(User::Nobody),
        };
        match pass.find_place(&update, keys.iter().map(user)) {
            // No other update fits into its group, so all its keys were free.
            Some(place) if keys.len() > QUEUED_KEYS_MAX.max(pass.keys_max) => {
                self.unqueued.insert_all(&keys);
                pass.add_group(update, keys, place.load);
            }
            Some(place) => self.join(update, keys, &place, pass),
            None => self.enqueue(update, keys),
        }
    }

    /// Adds a waiting update to a group if it is its turn at all its keys, and it fits in with the groups that have some of them.
    fn try_take(&mut self, ticket: Ticket, pass: &mut Pass) {
        let Entry::Occupied(mut entry) = self.waiting.entry(ticket) else { return };
        let Waiting { update, keys, checked } = entry.get_mut();
        let is_its_turn = |queue: &&KeyQueue| !queue.is_running(self.pass) && queue.tickets[0] == ticket;
        let known = if checked.0 == self.pass { checked.1 } else { 0 };
        // Each of its keys makes it a candidate. If it has not fitted once, it will not, since groups only grow.
        if known == keys.len() {
            return;
        }
        *checked = (self.pass, known + keys[known..].iter().map(|key| &self.keys[key]).take_while(is_its_turn).count());
        if checked.1 == keys.len()
            && let Some(place) = pass.find_place(update, keys.iter().map(|key| Some(self.keys[key].user)))
        {
            let Waiting { update, keys, .. } = entry.remove();
            self.finishing -= usize::from(update.command.action.finishes_others());
            self.join(update, keys, &place, pass);
        }
    }

    /// Gives an update its place. It is the first in the queues of its keys, or these are empty.
    #[inline]
    fn join(&mut self, update: QueuedUpdate, mut keys: Keys, place: &Place, pass: &mut Pass) {
        let number = place.groups.first().copied().unwrap_or_else(|| pass.next_number());
        keys.retain(|key| {
            let queue = self.keys.entry(key.clone()).or_default();
            if queue.tickets.pop_front().is_some() {
                self.candidates.extend(queue.tickets.front());
            }
            std::mem::replace(&mut queue.user, User::Group { pass: self.pass, number }) == User::Nobody
        });
        if place.groups.is_empty() {
            return pass.add_group(update, keys, place.load);
        }
        for &other in &place.groups[1..] {
            pass.forming[other as usize].merged_into = Some(number);
            let merged = std::mem::take(&mut pass.groups[other as usize]);
            keys.extend(merged.keys);
            pass.groups[number as usize].updates.extend(merged.updates);
        }
        let group = &mut pass.groups[number as usize];
        group.keys.extend(keys);
        group.updates.push(update);
        pass.forming[number as usize].load = place.load;
    }
}

impl Pass {
    fn next_number(&self) -> u32 {
        u32::try_from(self.groups.len()).expect("fewer updates fit into memory")
    }

    #[inline]
    fn add_group(&mut self, update: QueuedUpdate, keys: Keys, load: Load) {
        self.groups.push(UpdateGroup { keys, updates: SmallVec::from_buf([update]), charge: None });
        self.forming.push(Forming { merged_into: None, load });
    }

    /// Where an update can go whose keys have these users; `None` stands for a key for which it has to wait.
    #[inline]
    fn find_place(&self, update: &QueuedUpdate, users: impl Iterator<Item = Option<User>>) -> Option<Place> {
        let mut groups = SmallVec::<[u32; 4]>::new();
        let mut load = Load::of(update);
        for user in users {
            let User::Group { number, .. } = user? else {
                load.keys += 1;
                continue;
            };
            let number = self.last_of(number);
            if let Err(position) = groups.binary_search(&number) {
                groups.insert(position, number);
                load = load.plus(self.forming[number as usize].load);
            }
        }
        (groups.is_empty() || load.fits(self.keys_max) && update.company == Company::Any)
            .then_some(Place { groups, load })
    }

    /// The group that has the members of this one by now.
    fn last_of(&self, group: u32) -> u32 {
        std::iter::successors(Some(group), |&group| self.forming[group as usize].merged_into).last().unwrap_or(group)
    }
}

#[cfg(test)]
pub(in crate::coordinator::update) mod tests;
