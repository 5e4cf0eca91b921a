//! Lets the rounds of a busy key overlap. `docs/internals/overlap.md` has the rules, and `tests/overlap_model` checks them.
//!
//! Where acks take long, a group releases its keys as soon as it is sent. The next group of these keys is then its *child*: it is
//! computed on the reserved result, and decided after its *parent*. A group that cannot be a child waits for that decision.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use foldhash::HashMap;
use parking_lot::Mutex;
use ringkv_base::record::Record;
use ringkv_base::version::Version;
use ringkv_store::{NewValue, StoredRecord};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::coordinator::update::compute::content::KeyContent;
use crate::replica::Replica;

/// The most undecided groups that follow each other.
const ROUNDS_MAX: usize = 4;
/// A child begins this fraction of a round after its parent at the earliest. Otherwise the first updates of a burst would use up
/// the rounds, and all others would wait as long as without them.
const SPACING_DIVISOR: u32 = 5;
/// A round whose first ack comes within this time shows that overlapping does not pay: it would only make the groups smaller.
const QUICK_ACK: Duration = Duration::from_micros(500);
/// One round counts for so much waiting at most, so that a stall is not taken for a distance.
const COUNTED_WAIT_MAX: Duration = Duration::from_millis(16);

/// The undecided groups that have released their keys.
#[derive(Default)]
pub(in crate::coordinator::update) struct Overlaps {
    has_any: AtomicBool,
    /// For each of their keys, the last one that uses it.
    last_users: Mutex<HashMap<Bytes, Arc<SentGroup>>>,
    /// How long the last slow round has waited for its first ack, and how long all have since the last quick one, in microseconds.
    last_wait: AtomicU32,
    total_wait: AtomicU32,
    /// Notified when groups are formed. A timer has whole milliseconds, so that is when a group may find its wait over.
    groups_are_formed: Notify,
}

/// What children need of a group.
pub(in crate::coordinator::update) struct SentGroup {
    pub(super) ballot: Version,
    sent_at: Instant,
    /// All its keys, sorted, with the results of those that it writes.
    keys: Vec<(Bytes, Option<KeyContent>)>,
    /// Set if it has no intent.
    pub(super) entry: Option<SingleKeyEntry>,
    state: Mutex<State>,
    decided: Notify,
}

/// What the entry of a child repeats of a group of one key.
pub(super) struct SingleKeyEntry {
    pub(super) base: Version,
    /// The id and the reply of each request.
    pub(super) receipts: Vec<(Version, Bytes)>,
}

enum State {
    /// With its parent, if it has one.
    Undecided(Option<Arc<SentGroup>>),
    Committed,
    Failed,
}

/// The undecided groups on which one is computed, from its parent back.
pub(super) type Ancestors = Vec<Arc<SentGroup>>;

/// A group cannot begin until another one is decided, or until a time.
pub(super) struct Wait {
    pub(super) for_group: Arc<SentGroup>,
    pub(super) until: Option<Instant>,
}

impl SentGroup {
    pub(super) fn new(
        ballot: Version,
        keys: Vec<(Bytes, Option<KeyContent>)>,
        entry: Option<SingleKeyEntry>,
        parent: Option<Arc<Self>>,
    ) -> Self {
        let state = Mutex::new(State::Undecided(parent));
        Self { ballot, sent_at: Instant::now(), keys, entry, state, decided: Notify::new() }
    }

    /// What it leaves in a key; `None` if it does not write it.
    fn content_of(&self, key: &[u8]) -> Option<&KeyContent> {
        self.keys[self.keys.binary_search_by(|(name, _)| name[..].cmp(key)).ok()?].1.as_ref()
    }

    pub(super) fn writes(&self, key: &[u8]) -> bool {
        self.content_of(key).is_some()
    }

    /// That as a record.
    pub(super) fn result(&self, key: &[u8]) -> Option<StoredRecord> {
        let (value, expires_at) = self.content_of(key)?;
        Some(StoredRecord::detached(Record::new(key, value.as_ref().map(NewValue::from), *expires_at), self.ballot))
    }

    /// Whether it is committed; `None` while it is undecided.
    pub(super) fn outcome(&self) -> Option<bool> {
        match *self.state.lock() {
            State::Undecided(_) => None,
            State::Committed => Some(true),
            State::Failed => Some(false),
        }
    }

    pub(super) async fn until_decided(self: Arc<Self>) {
        let decided = self.decided.notified();
        if self.outcome().is_none() {
            decided.await;
        }
    }
}

impl Overlaps {
    #[inline]
    pub(in crate::coordinator::update) fn is_empty(&self) -> bool {
        !self.has_any.load(Ordering::Acquire)
    }

    /// Notes how long a round has worked, and then waited for its first ack. If the work took longer, so may that of the replicas.
    #[inline]
    pub(super) fn note_round(&self, work: Duration, wait: Duration) {
        let micros = |time: Duration| u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
        let total = self.total_wait.load(Ordering::Relaxed);
        if wait >= QUICK_ACK.max(work) {
            self.last_wait.store(micros(wait), Ordering::Relaxed);
            self.total_wait.store(total.saturating_add(micros(wait.min(COUNTED_WAIT_MAX))), Ordering::Relaxed);
        } else if wait < QUICK_ACK && total > 0 {
            self.total_wait.store(0, Ordering::Relaxed);
        }
    }

    /// Whether the groups that are sent now may have children.
    #[inline]
    pub(super) fn is_worthwhile(&self, replica: &Replica) -> bool {
        Duration::from_micros(self.total_wait.load(Ordering::Relaxed).into()) >= replica.fast_paths.overlap_after
    }

    /// The ancestors of a group that has these keys, if it can begin `now`.
    #[inline]
    pub(super) fn ancestors(&self, keys: &[Bytes], now: Instant) -> Result<Ancestors, Wait> {
        if self.is_empty() { Ok(Ancestors::new()) } else { self.find_ancestors(keys, now) }
    }

    fn find_ancestors(&self, keys: &[Bytes], now: Instant) -> Result<Ancestors, Wait> {
        let last_users = self.last_users.lock();
        let users = keys.iter().filter_map(|key| last_users.get(key));
        let Some(parent) = users.clone().max_by_key(|user| user.ballot) else { return Ok(Ancestors::new()) };
        let wait_for = |group: &Arc<SentGroup>, until| Err(Wait { for_group: Arc::clone(group), until });
        let mut ancestors = Ancestors::with_capacity(ROUNDS_MAX);
        let mut next = Some(Arc::clone(parent));
        while let Some(group) = next.take() {
            match &*group.state.lock() {
                State::Undecided(its_parent) => next.clone_from(its_parent),
                State::Committed => break,
                State::Failed => return wait_for(parent, None),
            }
            ancestors.push(group);
        }
        if let Some(other) = users.into_iter().find(|user| !is_among(user, &ancestors)) {
            return wait_for(other, None);
        }
        let spacing = Duration::from_micros(self.last_wait.load(Ordering::Relaxed).into()) / SPACING_DIVISOR;
        let oldest = &ancestors[ancestors.len() - 1];
        if ancestors.len() >= ROUNDS_MAX {
            wait_for(oldest, None)
        } else if now < parent.sent_at + spacing {
            wait_for(oldest, Some(parent.sent_at + spacing))
        } else {
            Ok(ancestors)
        }
    }

    /// Whether no undecided group uses these keys, except the `ancestors`.
    pub(in crate::coordinator::update) fn are_free(&self, keys: &[Bytes], ancestors: &[Arc<SentGroup>]) -> bool {
        let is_free = |key| self.last_users.lock().get(key).is_none_or(|user| is_among(user, ancestors));
        self.is_empty() || keys.iter().all(is_free)
    }

    /// Lets the groups that wait for a time look at the clock.
    #[inline]
    pub(super) fn wake(&self) {
        if !self.is_empty() {
            self.groups_are_formed.notify_waiters();
        }
    }

    pub(super) async fn wait(&self, Wait { for_group, until }: Wait) {
        let Some(until) = until else { return for_group.until_decided().await };
        let is_due = async {
            while Instant::now() < until {
                _ = timeout_at(until, self.groups_are_formed.notified()).await;
            }
        };
        tokio::select! {
            biased;
            () = for_group.until_decided() => {}
            () = is_due => {}
        }
    }

    /// Notes a group that has been sent, before its keys are released.
    pub(super) fn insert(&self, group: &Arc<SentGroup>) {
        let mut last_users = self.last_users.lock();
        last_users.extend(group.keys.iter().map(|(name, _)| (name.clone(), Arc::clone(group))));
        self.has_any.store(true, Ordering::Release);
    }

    /// Notes that a group is decided. By now the store shows that, and its messages are on their way.
    pub(super) fn end(&self, group: &Arc<SentGroup>, is_committed: bool) {
        let mut last_users = self.last_users.lock();
        for (name, _) in &group.keys {
            if last_users.get(name).is_some_and(|last| Arc::ptr_eq(last, group)) {
                last_users.remove(name);
            }
        }
        *group.state.lock() = if is_committed { State::Committed } else { State::Failed };
        self.has_any.store(!last_users.is_empty(), Ordering::Release);
        drop(last_users);
        group.decided.notify_waiters();
    }
}

fn is_among(group: &Arc<SentGroup>, ancestors: &[Arc<SentGroup>]) -> bool {
    ancestors.iter().any(|ancestor| Arc::ptr_eq(ancestor, group))
}
