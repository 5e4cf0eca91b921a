//! A group of updates in the rounds of their proposer: a plain state machine.
//!
//! A [`Proposal`] sends nothing and reads no clock. Each step gets the time and the state of its node in a [`StepContext`],
//! and leaves its [`Effect`]s there. `../round.rs` takes it through these steps in each attempt:
//!
//! | step | what the proposal does | what the caller does next |
//! |---|---|---|
//! | [`Proposal::next_step`] | looks at its losses and at the claims | claims its keys or waits, if it has to |
//! | [`Proposal::find_keys`] | predicts which keys it needs | goes on, unless it has become slow or empty |
//! | [`Proposal::begin_attempt`] | chooses the [`Kind`] of the attempt | sends the prepares, at once or in [`Parts`] |
//! | [`Proposal::complete`] | notes the result of each prepare | goes on after the last one |
//! | [`Proposal::advance`] | computes the updates | sends the writes, unless the attempt has ended or needs a review |
//! | [`Proposal::reviewed`] | notes the result of a review | has it advance again |
//! | [`Proposal::next_writes`] | makes the next part of a large transaction's writes | sends it, until none is left |
//! | [`Proposal::complete`] | notes the result of each write | goes on after the last one |
//! | [`Proposal::advance`] | ends the attempt | replies, or begins again after a pause |
//!
//! This file has the state. `steps.rs` has the steps up to the writes, `writes.rs` the writes, and `conclusion.rs` the end of an
//! attempt. `tests.rs` has a transcript for each kind.

mod attempts;
mod cached;
mod compute;
mod conclusion;
mod contention;
#[cfg(test)]
mod contention_tests;
mod context;
mod key;
mod kind;
mod large;
mod proof;
mod recording;
mod references;
mod steps;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod transaction;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::memory::job::Job;
use ringkv_base::pubsub::OwnedMessage;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::util::admission::{Admission, Ticket};
use ringkv_base::util::phases::Phase as TimedPhase;
use ringkv_base::version::Version;
use ringkv_peer::UpdateResult;
use smallvec::SmallVec;
use tokio::time::Instant;

use crate::coordinator::claims::RenewedClaim;
use crate::coordinator::ledger::review::Review;
use crate::coordinator::update::compute::time_readings::TimeReadings;
use crate::coordinator::update::compute::workspace::Workspace;
use crate::coordinator::update::proposer::key_limit::{has_open, uncovered_keys};
use crate::coordinator::update::proposer::queue::UpdateGroup;
use crate::coordinator::update::proposer::queued_update::{Company, QueuedUpdate, ReplyTo};
use crate::coordinator::update::transaction::TransactionKeys;
use crate::coordinator::update::two_rounds::key_write::KeyWrite;
use crate::coordinator::update::two_rounds::prepare::{PrepareFlags, PrepareOptions};
use crate::coordinator::{Action, Traits};

pub(in crate::coordinator::update) use contention::Step;
pub(in crate::coordinator::update) use context::{Effect, Host, KeysToSettle, Moment, PeerState, StepContext};
pub(in crate::coordinator::update) use key::KeyVersions;
pub(in crate::coordinator::update) use large::Parts;
use proof::Proof;

use attempts::Attempts;
use key::{KeyState, ProposalKey, Rewrite};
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
    pub(in crate::coordinator::update) claim: Option<RenewedClaim>,
    proof: Proof,
    /// How many operations of the current phase are not done.
    awaited: usize,
    /// The position at which [`Self::next_writes`] goes on.
    next_written: usize,
    /// Set once a limit of keys has let it begin. A slow one has none, since its script may run for seconds.
    charge: Option<Ticket>,
    /// Set once a slow one has had a thread.
    pub(in crate::coordinator::update) job: Option<Job>,
}

/// What is kept from one computation of the updates to the next.
#[derive(Default)]
struct Computation {
    /// The latest one. Its outputs count once its changes are written.
    latest: Option<Workspace>,
    /// The most bytes that the updates were found to write, or else those of their arguments.
    bytes: usize,
    /// Whether its keys were found to have too many values on disk for a small transaction.
    has_many_cold_values: bool,
    /// How often keys were added.
    extensions: usize,
    /// The time of the latest one, if the next one has to use it again.
    repeated_time: Option<UnixMs>,
    times: TimeReadings,
    /// What the one that has taken effect publishes, unless the ledgers keep that.
    unrecorded_messages: Vec<OwnedMessage>,
}

/// The write of one key, with its position in the proposal.
type PositionedWrite = (usize, KeyWrite);

/// What the caller does after [`Proposal::advance`].
pub(in crate::coordinator::update) enum Next {
    /// It reviews the ledgers.
    Review(Box<Review>),
    /// It writes the only key of the proposal.
    WriteSingleKey(Box<KeyWrite>),
    /// It writes these keys all at once.
    WriteTogether(Vec<KeyWrite>),
    /// It writes these keys, commit records among them, in the steps of a distributed transaction. Those of a large one are
    /// followed by [`Proposal::next_writes`].
    WriteInSteps(Vec<KeyWrite>),
    /// It begins another attempt after [`Proposal::pause`].
    Retry,
    /// It sends these results of the updates, in order, each with the versions that its update has left. The proposal has ended.
    Reply(Vec<(UpdateResult, KeyVersions)>),
}

impl Proposal {
    pub(in crate::coordinator::update) fn new(group: UpdateGroup, now: Instant) -> Self {
        let UpdateGroup { keys, updates, charge } = group;
        let mut members = updates.iter().flat_map(|update| update.command.members());
        let needs_value = !members.all(|member| member.traits.contains(Traits::IGNORES_VALUES));
        let settles = updates[0].command.action == Action::Settle;
        // Others wait for a transaction to be settled, so that does not give way to them.
        let is_repair = updates.iter().any(|update| update.command.action == Action::Repair);
        let flags = PrepareFlags { force: settles, needs_value, is_repair, ..PrepareFlags::TENTATIVE };
        let rewrite = if is_repair { Rewrite::IfLacking } else { Rewrite::Never };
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
            kind: Kind::SingleKey,
            phase: Phase::Idle,
            pace: if updates[0].company == Company::Slow { Pace::Slow { rereads: 0 } } else { Pace::Quick },
            keys: keys.into_iter().map(key).collect(),
            own_record: None,
            began_alone,
            charge: charge.filter(|_| updates[0].company != Company::Slow),
            updates,
            computation: Computation::default(),
            attempts: Attempts::new(now),
            claim: None,
            proof: Proof::default(),
            awaited: 0,
            next_written: 0,
            job: None,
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
            Purpose::Update => (self.keys.into_iter().map(|key| key.name).collect(), self.updates),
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
            Purpose::Update => &[],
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

    pub(in crate::coordinator::update) fn updates(&self) -> &[QueuedUpdate] {
        &self.updates
    }

    /// Notes that its updates leave the round that calls this, if one does, and then wait for something.
    pub(in crate::coordinator::update) fn begin_wait(&mut self, waits_for: TimedPhase) {
        self.updates.iter_mut().for_each(|update| update.begin_wait(waits_for));
    }

    /// Whether another request was in the way of its last attempt.
    pub(super) fn has_lost(&self) -> bool {
        self.attempts.last_conflict.is_some()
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

    /// The key at this position: its slot, its name, and how it is to be prepared.
    pub(in crate::coordinator::update) fn key_at(&self, position: usize) -> (Slot, &Bytes, PrepareOptions) {
        let key = &self.keys[position];
        (key.slot, &key.name, key.prepare_options())
    }

    /// What the replicas have to note before they promise, if the current attempt is a transaction.
    pub(in crate::coordinator::update) fn transaction(&self) -> Option<&Arc<TransactionKeys>> {
        self.kind.transaction()
    }

    /// Whether values have to be fetched before its next attempt.
    pub(in crate::coordinator::update) fn has_values_to_fetch(&self) -> bool {
        self.keys.iter().any(|key| key.extra(|extras| extras.is_to_fetch))
    }

    /// Takes the keys and versions of these values. One that is not in the value cache by the next attempt is asked for in
    /// its prepare.
    pub(in crate::coordinator::update) fn take_values_to_fetch(&mut self) -> Vec<(Bytes, Version)> {
        self.keys
            .iter_mut()
            .filter_map(|key| {
                std::mem::take(&mut key.extras.as_mut()?.is_to_fetch).then(|| (key.name.clone(), key.shown))
            })
            .collect()
    }

    /// Whether all keys of the attempt are written or needed no write.
    fn is_done(&self) -> bool {
        self.keys.iter().all(|key| matches!(key.state, KeyState::Done))
    }
}
