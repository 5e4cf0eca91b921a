//! A group of updates in the rounds of their proposer: a plain state machine.
//!
//! A [`Proposal`] sends nothing and reads no clock. Each step gets the time and the state of its node in a [`StepContext`],
//! and leaves its [`Effect`]s there. `../round.rs` takes it through these steps in each attempt:
//!
//! | step | what the proposal does | what the caller does next |
//! |---|---|---|
//! | [`Proposal::find_keys`] | predicts which keys it needs | goes on, unless it has become slow or empty |
//! | [`Proposal::begin_attempt`] | chooses the [`Kind`] of the attempt | sends the prepares, at once or in [`Parts`] |
//! | [`Proposal::complete`] | notes the result of each prepare | goes on after the last one |
//! | [`Proposal::advance`] | computes the updates | sends the writes, unless the attempt has ended or needs a review |
//! | [`Proposal::reviewed`] | notes the result of a review | has it advance again |
//! | [`Proposal::next_writes`] | makes the next part of a large transaction's writes | sends it, until none is left |
//! | [`Proposal::complete`] | notes the result of each write | goes on after the last one |
//! | [`Proposal::advance`] | ends the attempt | replies, or begins again after a pause |
//!
//! `tests.rs` has a transcript for each kind.

mod attempts;
mod cached;
mod compute;
mod conclusion;
mod context;
mod key;
mod kind;
mod large;
mod proof;
mod recording;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod transaction;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use smallvec::SmallVec;
use tokio::time::Instant;

use crate::coordinator::batch::operation_state::Completion;
use crate::coordinator::ledger::review::Review;
use crate::coordinator::update::cluster_view::PART_KEYS_MAX;
use crate::coordinator::update::compute::time_readings::TimeReadings;
use crate::coordinator::update::compute::workspace::Workspace;
use crate::coordinator::update::proposer::key_limit::{has_open, uncovered_keys};
use crate::coordinator::update::proposer::queue::UpdateGroup;
use crate::coordinator::update::proposer::queued_update::{Company, QueuedUpdate, ReplyTo};
use crate::coordinator::update::transaction::{TransactionKeys, TransactionWrites};
use crate::coordinator::update::two_rounds::key_write::KeyWrite;
use crate::coordinator::update::two_rounds::prepare::{PrepareFlags, PrepareOptions};
use crate::coordinator::{Action, Traits};
use crate::ledger::Excerpt;
use crate::mutation::{Mutation, is_on};
use crate::peer::UpdateResult;
use crate::pubsub::OwnedMessage;
use crate::ring::{NodeNumber, Slot};
use crate::store::is_commit_record;
use crate::time::UnixMs;
use crate::util::admission::{Admission, Ticket};
use crate::version::Version;

pub(in crate::coordinator::update) use context::{Effect, Host, KeysToSettle, Moment, PeerState, StepContext};
pub(in crate::coordinator::update) use key::KeyVersions;
pub(in crate::coordinator::update) use large::Parts;
use proof::{Proof, receipts};

use attempts::{Attempts, Priority};
use key::{KeyResult, KeyState, ProposalKey, Rewrite};
use kind::{Kind, Pace, Phase, Purpose, Settlement};

/// Updates that are proposed together, and their progress.
pub(in crate::coordinator::update) struct Proposal {
    purpose: Purpose,
    kind: Kind,
    phase: Phase,
    pace: Pace,
    /// Sorted by name.
    keys: SmallVec<[ProposalKey; 1]>,
    /// The one among them that is its commit record, if it has one.
    own_record: Option<Bytes>,
    updates: SmallVec<[QueuedUpdate; 1]>,
    /// Whether it has begun with one update, and with no keys of members that have left.
    began_alone: bool,
    computation: Computation,
    attempts: Attempts,
    pub(in crate::coordinator::update) priority: Priority,
    proof: Proof,
    /// How many operations of the current phase are not done.
    awaited: usize,
    /// The position at which [`Self::next_writes`] goes on.
    next_written: usize,
    /// Set once a limit of keys has let it begin. A slow one has none, since its script may run for seconds.
    charge: Option<Ticket>,
}

/// What is kept from one computation of the updates to the next.
#[derive(Default)]
struct Computation {
    /// The latest one. Its outputs count once its changes are written.
    latest: Option<Workspace>,
    /// The most bytes that the updates were found to write, or else those of their arguments.
    bytes: usize,
    /// How often keys were added.
    extensions: usize,
    /// The time of the latest one, if the next one has to use it again.
    repeated_time: Option<UnixMs>,
    times: TimeReadings,
    /// What the one that has taken effect publishes, unless the ledgers keep that.
    unrecorded_messages: Vec<OwnedMessage>,
}

/// The write of one key, with its position in the proposal.
pub(super) type SeparateWrite = (usize, KeyWrite);

/// What the caller does after [`Proposal::advance`].
pub(super) enum Next {
    /// It reviews the ledgers.
    Review(Box<Review>),
    /// It writes these keys, each by itself.
    WriteEach(Vec<SeparateWrite>),
    /// It writes these keys all at once.
    WriteTogether(TransactionWrites),
    /// It writes these keys, commit records among them, in the steps of a distributed transaction. Those of a large one are
    /// followed by [`Proposal::next_writes`].
    WriteInSteps(TransactionWrites),
    /// It begins another attempt after [`Proposal::pause`].
    Retry,
    /// It sends these results of the updates, in order, each with the versions that its update has left. The proposal has ended.
    Reply(Vec<(UpdateResult, KeyVersions)>),
}

impl Proposal {
    pub(in crate::coordinator::update) fn new(group: UpdateGroup, request_timeout: Duration, now: Instant) -> Self {
        let UpdateGroup { keys, updates, charge } = group;
        let mut members = updates.iter().flat_map(|update| update.command.members());
        let needs_value = !members.all(|member| member.traits.contains(Traits::IGNORES_VALUES));
        let settles = keys.len() > 1 && updates[0].command.action == Action::Refresh;
        // Others wait for a transaction to be settled, so that does not give way to them.
        let flags = PrepareFlags { force: settles, needs_value, ..PrepareFlags::TENTATIVE };
        let is_repaired = updates.iter().any(|update| update.command.action == Action::Repair);
        let rewrite = if is_repaired { Rewrite::IfLacking } else { Rewrite::Never };
        let first = &updates[0].command;
        let began_alone = updates.len() == 1 && keys.len() <= first.keys.len();
        let key = |name: Bytes| {
            let slot = if first.keys.first() == Some(&name) { first.slot } else { Slot::of_key(&name) };
            let mut key = ProposalKey::new(slot, name, flags);
            key.rewrite = rewrite;
            key
        };
        let purpose = if settles {
            let keys = KeysToSettle { requested: keys.to_vec(), ..KeysToSettle::default() };
            Purpose::Settle(Box::new(Settlement { keys, remainders: Vec::new(), pending_end: None }))
        } else {
            Purpose::Update
        };
        Self {
            purpose,
            kind: Kind::Separate,
            phase: Phase::Idle,
            pace: if updates[0].company == Company::Slow { Pace::Slow { rereads: 0 } } else { Pace::Quick },
            keys: keys.into_iter().map(key).collect(),
            own_record: None,
            began_alone,
            charge: charge.filter(|_| updates[0].company != Company::Slow),
            updates,
            computation: Computation::default(),
            attempts: Attempts::new(request_timeout, now),
            priority: Priority::default(),
            proof: Proof::default(),
            awaited: 0,
            next_written: 0,
        }
    }

    /// The keys that it has been given, and its updates.
    pub(in crate::coordinator::update) fn into_parts(self) -> (SmallVec<[Bytes; 1]>, SmallVec<[QueuedUpdate; 1]>) {
        match self.purpose {
            Purpose::Settle(settlement) => (settlement.keys.requested.into(), self.updates),
            // A `Vec` is collected in the memory of the keys.
            _ if self.keys.spilled() => {
                (self.keys.into_vec().into_iter().map(|key| key.name).collect::<Vec<_>>().into(), self.updates)
            }
            Purpose::Update | Purpose::UpdateKeyByKey => {
                (self.keys.into_iter().map(|key| key.name).collect(), self.updates)
            }
        }
    }

    /// Its keys, also those that are left out, in order.
    fn names(&self) -> SmallVec<[Bytes; 1]> {
        let mut names: SmallVec<[Bytes; 1]> =
            self.keys.iter().map(|key| &key.name).chain(self.purpose.left_out()).cloned().collect();
        names.sort_unstable();
        names
    }

    /// The commit records that are not deleted, with what is left of them.
    pub(in crate::coordinator::update) fn remainders(&self) -> &[(Bytes, Bytes)] {
        match &self.purpose {
            Purpose::Settle(settlement) => &settlement.remainders,
            Purpose::Update | Purpose::UpdateKeyByKey => &[],
        }
    }

    /// Whether all its updates have left it.
    pub(in crate::coordinator::update) fn is_empty(&self) -> bool {
        self.updates.is_empty()
    }

    pub(in crate::coordinator::update) fn key_count(&self) -> usize {
        self.keys.len()
    }

    pub(in crate::coordinator::update) fn key_names(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.keys.iter().map(|key| &key.name[..])
    }

    /// The other nodes that have forwarded these updates.
    pub(in crate::coordinator::update) fn requesters(&self) -> SmallVec<[NodeNumber; 4]> {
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
    pub(in crate::coordinator::update) fn settles(&self) -> bool {
        matches!(self.purpose, Purpose::Settle(_))
    }

    /// How long to wait before this attempt.
    pub(in crate::coordinator::update) fn pause(&self) -> Duration {
        self.attempts.pause
    }

    /// Whether its attempts need a thread that serves no clients.
    pub(in crate::coordinator::update) fn is_slow(&self) -> bool {
        self.pace != Pace::Quick
    }

    /// Has its further attempts run on such a thread, with a new time limit.
    pub(in crate::coordinator::update) fn become_slow(&mut self, now: Instant) {
        if self.pace == Pace::Quick {
            self.pace = Pace::Slow { rereads: 0 };
        }
        self.charge = None;
        self.restart_time_limit(now);
    }

    /// Whether the limit of open keys has yet to let it begin.
    pub(in crate::coordinator::update) fn needs_admission(&self) -> bool {
        self.charge.is_none() && self.counts_open_keys()
    }

    /// Counts the keys that it has by now toward that limit.
    pub(super) fn charge_keys(&mut self, limit: &Arc<Admission>) {
        if self.counts_open_keys() {
            self.charge = Some(limit.charge(uncovered_keys(self.keys.len(), &self.updates)));
        }
    }

    /// Stops counting toward that limit while it waits. The update that it waits for may need the room.
    pub(in crate::coordinator::update) fn leave_open_keys(&mut self) {
        if self.counts_open_keys() {
            self.charge = None;
        }
    }

    /// How many keys its current attempt counts toward the limit of slow updates. The parts of a large one wait for all replicas instead.
    pub(in crate::coordinator::update) fn slow_keys(&self) -> usize {
        if self.is_slow() && !self.is_large() && !self.settles() {
            uncovered_keys(self.keys.len(), &self.updates)
        } else {
            0
        }
    }

    fn counts_open_keys(&self) -> bool {
        !self.is_slow() && has_open(&self.updates)
    }

    /// Counts its time limit from `now`.
    pub(super) fn restart_time_limit(&mut self, now: Instant) {
        self.attempts.began = now;
    }

    /// Puts its time limit off.
    pub(in crate::coordinator::update) fn extend_time_limit(&mut self, time: Duration) {
        self.attempts.began += time;
    }

    /// Before an attempt: finds out which keys it needs. False: no attempt follows here, because it is slow or no update is left.
    pub(super) fn find_keys(&mut self, context: &mut StepContext<'_>) -> bool {
        if self.keys.len() > 1
            && self.computation.bytes == 0
            && self.turns_out_large(self.updates[0].command.argument_bytes(), context)
        {
            self.become_slow(context.now.instant);
            return false;
        }
        let goes_on = if self.settles() { self.choose_keys_to_settle(context) } else { self.predict(context) };
        let needs_thread = || self.keys.len() > PART_KEYS_MAX && self.has_keys_for_parts(&context.cluster);
        if goes_on && (!self.pace.allows_keys(self.keys.len()) || !self.is_slow() && needs_thread()) {
            self.become_slow(context.now.instant);
            return false;
        }
        goes_on
    }

    /// Begins an attempt, whose keys are to be prepared next.
    pub(super) fn begin_attempt(&mut self, context: &StepContext<'_>) {
        debug_assert_eq!(self.phase, Phase::Idle, "an attempt begins only after the last one has ended");
        self.phase = Phase::Preparing;
        self.plan_rewrites();
        self.kind = self.choose_kind(context);
        self.attempts.begin(context);
        self.awaited = self.keys.len();
        self.next_written = 0;
        self.proof = Proof::default();
        let awaits_holders = self.records_writes();
        // The keys of a large transaction would only push all others out of the cache.
        let fills_cache = matches!(self.kind, Kind::SameReplicas(_) | Kind::Distributed(_));
        for key in &mut self.keys {
            key.begin_attempt();
            key.flags.awaits_holders |= awaits_holders;
            key.plan_cache(context, fills_cache);
        }
        for update in &self.updates {
            let Some(id) = update.id else { continue };
            let position =
                self.position_of(&update.command.keys[id.key]).expect("a group has the keys that its updates name");
            let oldest = self.keys[position].extras.get_or_insert_default().oldest_id.get_or_insert(id.version.hlc());
            *oldest = id.version.hlc().min(*oldest);
        }
    }

    /// Has the keys of updates with [`Traits::REWRITE`] written in any case.
    fn plan_rewrites(&mut self) {
        let updates = self.updates.iter().filter(|update| {
            update.command.traits.contains(Traits::REWRITE)
                && (update.command.has_effect() || !is_on(Mutation::DecisionOnlyReads))
        });
        for name in updates.flat_map(|update| &update.command.keys) {
            let position = self.position_of(name).expect("a group has the keys that its updates name");
            let key = &mut self.keys[position];
            key.rewrite = Rewrite::Always;
            key.flags.needs_value = true;
        }
    }

    /// The key at this position: its slot, its name, and how it is to be prepared.
    pub(in crate::coordinator::update) fn key_at(&self, position: usize) -> (Slot, &Bytes, PrepareOptions) {
        let key = &self.keys[position];
        (key.slot, &key.name, key.prepare_options())
    }

    /// What the replicas have to note before they promise, if the current attempt is a transaction.
    pub(in crate::coordinator::update) fn transaction(&self) -> Option<&Arc<TransactionKeys>> {
        self.kind.transaction()
    }

    /// Notes the result of a key's prepare or write, or of the write of all keys. Returns whether it was the last one.
    pub(super) fn complete(&mut self, key: Option<usize>, completion: Completion) -> bool {
        let Some(key) = key else {
            self.complete_together(&completion.into());
            return true;
        };
        self.keys[key].complete(completion);
        self.awaited -= 1;
        self.awaited == 0
    }

    /// Goes on after all prepares or all writes have ended.
    pub(super) fn advance(&mut self, context: &mut StepContext<'_>) -> Next {
        debug_assert!(self.phase != Phase::Idle && self.awaited == 0, "an attempt goes on only when it awaits nothing");
        let needed = usize::from(context.cluster.topology.quorum.update_quorum());
        let may_write = match self.phase {
            Phase::Preparing => {
                let is_computed = self.compute_values(context, needed) && self.may_write(context, needed);
                if is_computed && let Some(review) = self.begin_review(context) {
                    return Next::Review(review);
                }
                is_computed
            }
            Phase::Reviewing { rewrites_base } => {
                self.phase = if rewrites_base { Phase::RewritingBase } else { Phase::Writing };
                true
            }
            Phase::Idle | Phase::Writing | Phase::RewritingBase | Phase::CleaningUp => false,
        };
        if may_write && let Some(writes) = self.make_writes(context, needed) {
            return self.begin_writes(writes);
        }
        self.finish_attempt(context)
    }

    /// The review that has to precede the writes and the replies, if any.
    fn begin_review(&mut self, context: &StepContext<'_>) -> Option<Box<Review>> {
        let settles = self.settles();
        let review = self.proof.plan(&self.keys, &self.updates, (&self.kind, settles), context)?;
        self.phase = Phase::Reviewing { rewrites_base: self.phase == Phase::RewritingBase };
        Some(review)
    }

    /// Notes what the review of the attempt under `ballot` has found, or that it has failed.
    pub(super) fn reviewed(&mut self, ballot: Version, found: Option<&Excerpt>) {
        if let Some(found) = found {
            let settles = self.settles();
            self.proof.conclude(found, &mut self.keys, &self.updates, settles);
        } else {
            self.phase = Phase::Writing;
            self.complete_together(&KeyState::Conflict(ballot));
        }
    }

    /// Gives the keys the values that they have to hold, if all were read. `needed` replicas have to show a record before
    /// anything may rely on it. False: the attempt has ended.
    fn compute_values(&mut self, context: &mut StepContext<'_>, needed: usize) -> bool {
        let settles = self.settles();
        if self.fetches_for_series(context) && self.divide(context) {
            return self.end_attempt();
        }
        self.keys.iter_mut().for_each(|key| key.find_value(context, settles));
        if !self.keys.iter().all(|key| matches!(key.state, KeyState::Seen { .. })) {
            return false;
        }
        if self.rewrite_base_first(context, needed) {
            self.phase = Phase::RewritingBase;
            return true;
        }
        self.phase = Phase::Writing;
        if !self.apply_updates(context) {
            return false;
        }
        if self.is_large()
            && let Some(computed) = &mut self.computation.latest
        {
            computed.free_keys();
        }
        match &mut self.purpose {
            Purpose::Settle(settlement) => settlement.apply_commit_records(&mut self.keys) || self.end_attempt(),
            Purpose::Update | Purpose::UpdateKeyByKey => self.fill_commit_record(context, needed),
        }
    }

    /// Checks that these values may be written under the promises that the attempt has. False: the attempt has ended.
    fn may_write(&mut self, context: &StepContext<'_>, needed: usize) -> bool {
        // A transaction takes its place in the order of versions, so it must not read what comes after it either.
        let is_transaction = self.transaction().is_some() && !is_on(Mutation::ReadKeyMayBeNewer);
        if let Some(key) = self.keys.iter_mut().find(|key| key.is_above_ballot(needed, is_transaction)) {
            self.attempts.note_overtaken();
            key.state = KeyState::Conflict(key.shown);
            return false;
        }
        if self.settles() && self.may_show_part(&context.cluster, needed) {
            for key in &mut self.keys {
                if let KeyState::Seen { prepared, .. } = &key.state {
                    key.state = KeyState::Conflict(prepared.ballot);
                }
            }
            return false;
        }
        if self.wait_for_common_promises(context, needed) {
            return false;
        }
        if let Some(key) = self.keys.iter_mut().find(|key| key.lacks_value(needed)) {
            key.flags.needs_value = true;
            key.state = KeyState::Unstable;
            return false;
        }
        true
    }

    /// Whether the attempt is a large transaction that writes a commit record.
    fn writes_in_parts(&self) -> bool {
        self.is_large() && self.keys.iter().any(|key| key.is_changed && key.is_commit_record())
    }

    /// The writes of changed keys, and of records that too few replicas have to be relied on, except those that are left to
    /// [`Self::next_writes`]. The other keys are done.
    /// `None`: the attempt has ended, perhaps because no key needs a write.
    fn make_writes(&mut self, context: &StepContext<'_>, needed: usize) -> Option<Vec<SeparateWrite>> {
        let may_block = self.is_slow();
        let settles = self.settles();
        let mut ballot = Version::default();
        let has_parts = self.writes_in_parts();
        let mut writes = Vec::with_capacity(if has_parts { 1 } else { self.keys.len() });

        for (position, key) in self.keys.iter_mut().enumerate() {
            let KeyState::Seen { prepared, .. } = &key.state else {
                key.state = KeyState::Done;
                continue;
            };
            ballot = prepared.ballot;
            if !key.must_be_written(prepared, needed) {
                key.result = KeyResult::AsShown;
                key.state = KeyState::Done;
                continue;
            }
            key.result = KeyResult::Written;
            if let Kind::Separate = self.kind {
                key.extras.get_or_insert_default().ballot = ballot;
            }
            // The entry of the commit record has the keys with receipts.
            if has_parts && !key.is_commit_record() && !key.has_receipt && (!settles || key.is_settled_alone) {
                continue;
            }
            let Some(write) = key.take_write(context, settles, may_block) else {
                self.repeat_slowly(context.now.instant);
                return None;
            };
            writes.push((position, write));
        }
        let changes = writes.iter().filter(|(position, _)| self.keys[*position].is_changed);
        if self.transaction().is_some()
            && self.turns_out_large(changes.map(|(_, write)| write.changed_bytes()).sum(), context)
        {
            self.repeat_slowly(context.now.instant);
            return None;
        }
        if let (Phase::Writing, Some(computed)) = (self.phase, &self.computation.latest) {
            self.proof.keep_messages(ballot, &self.updates, computed);
        }
        (!writes.is_empty()).then_some(writes)
    }

    /// Says how these writes are sent, and awaits their results.
    fn begin_writes(&mut self, mut writes: Vec<SeparateWrite>) -> Next {
        // The write of a commit record decides the transaction, so it carries the entry.
        if let Some(record) = writes.iter().position(|(_, write)| is_commit_record(&write.key)) {
            writes[..=record].rotate_right(1);
        }
        let ballot = writes[0].1.ballot;
        let written = writes.iter().map(|&(position, _)| &self.keys[position]);
        let read = self.keys.iter().filter(|key| key.has_receipt && !key.is_written());
        let computed = if self.phase == Phase::Writing { self.computation.latest.as_ref() } else { None };
        let receipts =
            computed.into_iter().flat_map(|computed| receipts(&self.updates, computed)).map(|(_, receipt)| receipt);
        writes[0].1.entry = self.proof.entry(ballot, written.chain(read), receipts);
        let Some(ballot) = self.kind.ballot() else {
            self.awaited = writes.len();
            return Next::WriteEach(writes);
        };
        self.awaited = 1;
        let writes = TransactionWrites { ballot, writes: writes.into_iter().map(|(_, write)| write).collect() };
        match self.needs_steps(&writes) {
            true => Next::WriteInSteps(writes),
            false => Next::WriteTogether(writes),
        }
    }

    /// The next writes of a large transaction whose commit record is written; none after the last. They are made only now, since
    /// a write takes more memory than its key.
    pub(super) fn next_writes(&mut self, context: &StepContext<'_>) -> Vec<KeyWrite> {
        let settles = self.settles();
        let count = context.cluster.part_len(std::iter::repeat(0));
        let mut writes = Vec::with_capacity(count);
        while writes.len() < count
            && let Some(key) = self.keys.get_mut(self.next_written)
        {
            self.next_written += 1;
            if let KeyState::Seen { .. } = key.state {
                writes.push(key.take_write(context, settles, true).expect("a thread that may block makes any write"));
            }
        }
        writes
    }

    /// Gives writes that a settling attempt has accepted together an entry of their own.
    pub(in crate::coordinator::update) fn add_settling_entry(&self, writes: &mut [KeyWrite]) {
        for write in &mut *writes {
            write.entry.clear();
        }
        let keys = writes.iter().filter_map(|write| self.position_of(&write.key)).map(|position| &self.keys[position]);
        writes[0].entry = self.proof.entry(writes[0].ballot, keys, std::iter::empty());
    }

    /// The entries with the verdicts on the keys that the settling attempt under `ballot` does not write.
    pub(in crate::coordinator::update) fn entries_of_unwritten(&self, ballot: Version) -> Vec<Bytes> {
        let unwritten: Vec<_> = self.keys.iter().filter(|key| !key.is_written()).collect();
        let parts = unwritten.chunks(self.proof.keys_at_once());
        parts.map(|keys| self.proof.entry(ballot, keys.iter().copied(), std::iter::empty()).into()).collect()
    }

    /// Whether all keys of the attempt are written or needed no write.
    fn is_done(&self) -> bool {
        self.keys.iter().all(|key| matches!(key.state, KeyState::Done))
    }
}
