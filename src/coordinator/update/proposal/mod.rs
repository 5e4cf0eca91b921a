//! A group of updates in the rounds of their proposer: a plain state machine.

mod cached;
mod compute;
mod conclusion;
mod key;
mod large;
mod recording;
mod transaction;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use smallvec::SmallVec;
use tokio::time::Instant;

use super::queue::UpdateGroup;
use super::queued_update::{Company, QueuedUpdate, ReplyTo};
use super::time_readings::TimeReadings;
use super::workspace::Workspace;
use crate::coordinator::batch::operation_state::{Completion, OperationState};
use crate::coordinator::update::key_write::KeyWrite;
use crate::coordinator::update::prepare::PrepareOptions;
use crate::coordinator::update::transaction::{TransactionKeys, TransactionWrites};
use crate::coordinator::{Action, Traits, Update, UpdateEngine};
use crate::mutation::{Mutation, is_on};
use crate::ring::{NodeNumber, Slot};
use crate::time::UnixMs;
use crate::version::Version;

pub(super) use conclusion::AttemptResult;
pub(super) use large::LargeAttempt;

use conclusion::PAUSE_DIVISOR_FIRST;
use key::{KeyState, ProposalKey, Rewrite};

/// A proposal of more keys runs on a thread that serves no clients.
const QUICK_KEYS_MAX: usize = 10_000;

/// Updates that are proposed together, and their progress.
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(super) struct Proposal {
    keys: SmallVec<[ProposalKey; 1]>,
    updates: SmallVec<[QueuedUpdate; 1]>,
    /// The latest computation of the updates. Its outputs count once its changes are written.
    computed: Option<Workspace>,
    attempts: usize,
    /// How many updates it has begun with.
    first_members: usize,
    /// Whether its attempts need a thread that serves no clients.
    pub(super) is_slow: bool,
    /// How many of its slow attempts have ended because the replicas showed other values than it was computed on.
    slow_rereads: u8,
    /// How often keys were added.
    extensions: usize,
    /// The time of the last computation, if the next one has to use it again.
    repeated_time: Option<UnixMs>,
    times: TimeReadings,
    /// Set if the keys are prepared under one ballot and written together.
    transaction: Option<Arc<TransactionKeys>>,
    settles: bool,
    /// If it settles: the keys that it was asked to, in order. Those of large transactions are not among them.
    requested: Vec<Bytes>,
    /// Whether it has a commit record, because the keys have different replicas or are too many.
    is_distributed: bool,
    /// Whether its changes are too large for such a record, and its command lets the keys be written one by one.
    is_too_large_to_record: bool,
    /// The key of that record.
    own_record: Option<Bytes>,
    /// Whether the current attempt only writes a base again, and the updates follow in the next one.
    is_preliminary: bool,
    /// The keys that it does not settle, as they have no quorum, in order; and what stays of commit records for them.
    left_out: Vec<Bytes>,
    remainders: Vec<(Bytes, Bytes)>,
    /// The bases of the current attempt that too few replicas have shown.
    adopted: SmallVec<[Version; 1]>,
    overtaken: Overtaken,
    /// What was in the way of the last attempt.
    last_conflict: Option<Version>,
    /// How many operations of the current step are not done.
    awaited: usize,
    began: Instant,
    attempt_began: Instant,
    /// The pause before the next attempt, and the one after the next conflict.
    pause: Duration,
    next_pause: Duration,
}

/// The attempts that have found a plain write above their ballot.
#[derive(Default)]
struct Overtaken {
    count: u32,
    /// Whether the last attempt is one of them.
    is_recent: bool,
}

/// The write of one key, with its position in the proposal.
pub(super) type SeparateWrite = (usize, KeyWrite);

/// What follows from the values that were read.
pub(super) enum NextWrites {
    /// These keys are written, each by itself. Without any, the attempt has ended.
    Separate(Vec<SeparateWrite>),
    /// These keys are written all at once.
    Together(TransactionWrites),
    /// These keys, commit records among them, are written in steps.
    Distributed(TransactionWrites),
}

impl Proposal {
    pub(super) fn new(group: UpdateGroup, request_timeout: Duration) -> Self {
        let UpdateGroup { keys, updates } = group;
        // A single command that is proposed locally is a deletion, which does not look at what it deletes.
        let is_deletion = |update: &Update| {
            update.traits.contains(Traits::PROPOSE_LOCALLY) && matches!(update.action, Action::Command(_))
        };
        let needs_value = !updates.iter().flat_map(|update| update.command.members()).all(is_deletion);
        let settles = keys.len() > 1 && updates[0].command.action == Action::Refresh;
        let (is_slow, first_members) = (updates[0].company == Company::Slow, updates.len());
        // Others wait for a transaction to be settled, so that does not give way to them.
        let options = PrepareOptions { force: settles, needs_value, ..PrepareOptions::TENTATIVE };
        let is_repaired = updates.iter().any(|update| update.command.action == Action::Repair);
        let (rewrite, began) = (if is_repaired { Rewrite::IfLacking } else { Rewrite::Never }, Instant::now());
        let first = (updates[0].command.keys.first().cloned(), updates[0].command.slot);
        let key = |name: Bytes| {
            let slot = if first.0.as_ref() == Some(&name) { first.1 } else { Slot::of_key(&name) };
            ProposalKey { rewrite, ..ProposalKey::new(slot, name, options) }
        };
        Self {
            settles,
            requested: if settles { keys.to_vec() } else { Vec::new() },
            keys: keys.into_iter().map(key).collect(),
            updates,
            computed: None,
            attempts: 0,
            first_members,
            is_slow,
            slow_rereads: 0,
            extensions: 0,
            repeated_time: None,
            times: TimeReadings::default(),
            transaction: None,
            is_distributed: false,
            is_too_large_to_record: false,
            own_record: None,
            is_preliminary: false,
            left_out: Vec::new(),
            remainders: Vec::new(),
            adopted: SmallVec::new(),
            overtaken: Overtaken::default(),
            last_conflict: None,
            awaited: 0,
            began,
            attempt_began: began,
            pause: Duration::ZERO,
            next_pause: request_timeout / PAUSE_DIVISOR_FIRST,
        }
    }

    /// The keys that it has been given, and its updates.
    pub(super) fn into_parts(self) -> (SmallVec<[Bytes; 1]>, SmallVec<[QueuedUpdate; 1]>) {
        (if self.settles { self.requested.into() } else { self.names() }, self.updates)
    }

    /// Its keys, also those that are left out, in order.
    fn names(&self) -> SmallVec<[Bytes; 1]> {
        let mut names: SmallVec<[Bytes; 1]> =
            self.keys.iter().map(|key| &key.name).chain(&self.left_out).cloned().collect();
        names.sort_unstable();
        names
    }

    /// The commit records that are not deleted, with what is left of them.
    pub(super) fn remainders(&self) -> &[(Bytes, Bytes)] {
        &self.remainders
    }

    /// Whether all its updates have left it.
    pub(super) fn is_empty(&self) -> bool {
        self.updates.is_empty()
    }

    pub(super) fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// Whether it has only one key.
    pub(super) fn is_of_one_key(&self) -> bool {
        self.keys.len() == 1
    }

    /// The other nodes that have forwarded these updates.
    pub(super) fn requesters(&self) -> SmallVec<[NodeNumber; 4]> {
        let mut requesters = SmallVec::new();
        for update in &self.updates {
            if let ReplyTo::Peer(node, _) = update.reply_to
                && !requesters.contains(&node)
            {
                requesters.push(node);
            }
        }
        requesters
    }

    /// Whether it settles transactions that their proposers have left. Then it has not waited for its keys.
    pub(super) fn settles(&self) -> bool {
        self.settles
    }

    /// How long to wait before this attempt.
    pub(super) fn pause(&self) -> Duration {
        self.pause
    }

    /// Before an attempt: finds out which keys it needs. False: no attempt follows here, because it is slow or no update is left.
    pub(super) fn find_keys(&mut self, engine: &UpdateEngine) -> bool {
        let goes_on = if self.settles { self.choose_keys_to_settle(engine) } else { self.predict(engine) };
        goes_on && !self.needs_slow_thread(self.keys.len())
    }

    /// Makes it slow if it has too many keys for a thread that serves clients. Returns whether it has become slow now.
    fn needs_slow_thread(&mut self, keys: usize) -> bool {
        let is_needed = !self.is_slow && keys > QUICK_KEYS_MAX;
        if is_needed {
            (self.is_slow, self.began) = (true, Instant::now());
        }
        is_needed
    }

    /// Begins an attempt, whose keys are to be prepared next.
    pub(super) fn begin_attempt(&mut self, engine: &UpdateEngine) {
        self.attempts += 1;
        self.plan_rewrites();
        self.begin_transaction(engine);
        self.get_ahead_of_writes(engine);
        self.awaited = self.keys.len();
        let has_left_write = self.updates.iter().any(|update| update.has_left_write);
        let awaits_holders = self.is_distributed && !self.settles;
        // The keys of a large transaction would only push all others out of the cache.
        let fills_cache = self.transaction.is_some() && !self.is_large();
        for key in &mut self.keys {
            (key.state, key.is_changed, key.version) = (KeyState::Unknown, false, Version::default());
            if has_left_write {
                key.rewrite = Rewrite::Always;
            }
            key.options.awaits_holders = awaits_holders;
            key.plan_cache(engine, fills_cache);
        }
    }

    /// Has the keys of updates with [`Traits::REWRITE`] written in any case.
    fn plan_rewrites(&mut self) {
        let updates = self.updates.iter().filter(|update| update.command.traits.contains(Traits::REWRITE));
        for name in updates.flat_map(|update| &update.command.keys) {
            let position = self.position_of(name).expect("a group has the keys that its updates name");
            let key = &mut self.keys[position];
            (key.rewrite, key.options.needs_value) = (Rewrite::Always, true);
        }
    }

    /// The operations that prepare the keys at these positions.
    pub(super) fn prepares(
        &self,
        engine: &UpdateEngine,
        positions: impl Iterator<Item = usize>,
    ) -> impl Iterator<Item = OperationState> {
        let requesters = self.requesters();
        positions.map(move |position| {
            let (key, transaction) = (&self.keys[position], self.transaction.clone());
            OperationState::prepare(
                &engine.coordinator,
                key.slot,
                key.name.clone(),
                key.options,
                transaction,
                &requesters,
            )
        })
    }

    /// Notes the result of a key's prepare or write, or of the write of all keys. Returns whether it was the last one.
    pub(super) fn complete(&mut self, key: Option<usize>, completion: Completion) -> bool {
        let Some(key) = key else {
            self.complete_together(&completion.into());
            return true;
        };
        if matches!(completion, Completion::Abandoned(_)) {
            self.updates.iter_mut().for_each(|update| update.has_left_write = true);
        }
        let key = &mut self.keys[key];
        key.state = KeyState::from(completion);
        // The tentative prepare was in vain.
        key.options.force |= matches!(key.state, KeyState::Unstable { .. });
        self.awaited -= 1;
        self.awaited == 0
    }

    /// Computes the updates if all keys were read, and returns the writes that follow: of changed keys, and of records
    /// that too few replicas have to be relied on. The other keys are done.
    pub(super) fn compute_writes(&mut self, engine: &UpdateEngine) -> NextWrites {
        let separate = self.compute_separate_writes(engine);
        let Some(&ballot) =
            self.transaction.as_ref().and_then(|keys| keys.ballot.get()).filter(|_| !separate.is_empty())
        else {
            return NextWrites::Separate(separate);
        };
        let writes = separate.into_iter().map(|(_, write)| write);
        self.awaited = 1;
        let writes = TransactionWrites { ballot, writes: writes.collect() };
        match self.needs_steps(&writes) {
            true => NextWrites::Distributed(writes),
            false => NextWrites::Together(writes),
        }
    }

    fn compute_separate_writes(&mut self, engine: &UpdateEngine) -> Vec<SeparateWrite> {
        self.keys.iter_mut().for_each(|key| key.find_value(engine, self.settles));
        if !self.keys.iter().all(|key| matches!(key.state, KeyState::Seen { .. })) {
            return Vec::new();
        }
        let needed = usize::from(engine.coordinator.quorum().update_quorum());
        self.is_preliminary = self.rewrite_base_first(needed);
        let goes_on = self.is_preliminary
            || self.apply_updates(engine)
                && if self.settles { self.apply_commit_records() } else { self.fill_commit_record(engine, needed) };
        if !goes_on {
            return Vec::new();
        }
        // A transaction takes its place in the order of versions, so it must not read what comes after it either.
        let is_transaction = self.transaction.is_some() && !is_on(Mutation::ReadKeyMayBeNewer);
        if let Some(key) = self.keys.iter_mut().find(|key| key.is_above_ballot(needed, is_transaction)) {
            self.overtaken = Overtaken { count: self.overtaken.count + 1, is_recent: true };
            if let KeyState::Seen { prepared, .. } = &key.state {
                key.state = KeyState::Conflict(prepared.base());
            }
            return Vec::new();
        }
        if self.settles && self.may_show_part(engine, needed) {
            for key in &mut self.keys {
                if let KeyState::Seen { prepared, .. } = &key.state {
                    key.state = KeyState::Conflict(prepared.ballot);
                }
            }
            return Vec::new();
        }
        if self.wait_for_common_promises(engine, needed) {
            return Vec::new();
        }
        if let Some(key) = self.keys.iter_mut().find(|key| key.lacks_value(needed)) {
            key.options.needs_value = true;
            key.state = KeyState::Unstable { contested: None };
            return Vec::new();
        }
        let (mut writes, mut adopted) = (Vec::with_capacity(self.keys.len()), SmallVec::new());
        for (position, key) in self.keys.iter_mut().enumerate() {
            let KeyState::Seen { prepared, content } = std::mem::replace(&mut key.state, KeyState::Done) else {
                continue;
            };
            key.version = prepared.base();
            if key.must_be_written(&prepared, needed) {
                (key.version, key.to_cache) = (prepared.ballot, key.uses_cache.then(|| content.clone()));
                adopted.extend((prepared.holder_count() < needed).then(|| prepared.base()));
                let Some(write) =
                    KeyWrite::new(&engine.coordinator, (key.slot, key.name.clone()), content, &prepared, self.is_slow)
                else {
                    self.repeat_slowly();
                    return Vec::new();
                };
                writes.push((position, write));
            }
        }
        if !self.adopt(engine, adopted) {
            return Vec::new();
        }
        self.awaited = writes.len();
        writes
    }

    /// Notes the bases of these writes that too few replicas have shown. False if one of them was abandoned: then the attempt
    /// has ended.
    fn adopt(&mut self, engine: &UpdateEngine, bases: SmallVec<[Version; 1]>) -> bool {
        if !bases.is_empty()
            && let Err(abandoned) = engine.replica.adoptions.begin(&bases, Instant::now())
        {
            self.complete_together(&KeyState::Conflict(abandoned));
            return false;
        }
        self.adopted = bases;
        true
    }

    /// Whether all keys of the attempt are written or needed no write.
    fn is_done(&self) -> bool {
        self.keys.iter().all(|key| matches!(key.state, KeyState::Done))
    }
}
