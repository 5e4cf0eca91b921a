//! One write on its way to its quorum, as a plain state machine: no I/O, no clock.
//!
//! The caller stamps the write, sends it to every replica, and reports each reply. The machine says when the write is
//! acknowledged, when it must be stamped again (`STALE` from so many replicas that it can never be read), and when it
//! must be reverted. A replica that was sent the write may have it, whatever its reply, and even without one; therefore
//! only a confirmation by each of them, in the same incarnation, allows the word `reverted`. Otherwise the write is in doubt (`unfinished.rs`).

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::topology::Quorum;
use ringkv_base::version::{Incarnation, Version};
use smallvec::SmallVec;

use crate::coordinator::{Completion, Outcome, QuorumError, ReplacedRecord};

/// How often one write is stamped at most. Each time, a quorum of replicas must have got a yet newer version, and an
/// update or a delete must be in the way.
pub(crate) const STAMPS_MAX: usize = 32;
/// The same for one that updates keep refusing, if it can go on as an update itself. That has a place in their queue, and can claim.
const STAMPS_BEFORE_UPDATE: usize = 3;

/// A replica's reply to a write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum WriteReply {
    /// It has stored the write, and had this record before.
    Acked(ReplacedRecord),
    /// It has this newer version and refuses the write.
    Stale(Version),
    /// As `Stale`, but it is syncing, and so may lack even newer versions.
    StaleSyncing(Version),
    /// It refuses the write for now: it has promised this larger ballot to an update, or got this version before an
    /// update's write.
    Conflict(Version),
    /// It has stored or refused the write, but does not count (syncing, drift, reverted before): the reason.
    Uncounted(String),
    /// The write was not sent: the link was down or full.
    Unsent,
    /// No reply. Whether the write arrived is unknown.
    Lost(String),
}

/// What the caller has to do next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WriteAction {
    /// Wait for more replies.
    Wait,
    /// Stamp the write above this version and send it to all replicas again.
    Restamp(Version),
    /// Send a revert of every stamp to the replicas that may have one.
    Revert,

    /// Nothing more: the outcome is final.
    Done,
}

/// What is known of the write at one replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ReplicaState {
    /// The current stamp was not sent yet, or could not be.
    Unsent,
    Awaited,
    Acked,
    Stale,
    /// As `Stale`, from a syncing replica.
    StaleSyncing,
    Failed,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Writing,
    /// With so many replies to reverts outstanding.
    Reverting(usize),
    Done,
}

/// The state of one write.
#[derive(Debug)]
pub(crate) struct WriteProgress {
    quorum: Quorum,
    /// The number of STALE replies after which the write can never be read.
    stale_limit: u16,
    /// Every stamp that this write has had, the current one last. A revert names them all.
    stamps: SmallVec<[Version; 1]>,
    replicas: SmallVec<[ReplicaState; 8]>,
    /// The incarnation of each replica when it was first sent a stamp; `None` if it never was.
    incarnations: SmallVec<[Option<Incarnation>; 3]>,
    replaced: ReplacedRecord,
    /// The largest version in the STALE replies.
    stale: Version,
    phase: Phase,
    /// Whether a stale quorum, none of it syncing, has refused an earlier stamp.
    was_refused: bool,
    /// Whether it is an update's write, which is never just stamped again.
    is_update: bool,
    /// The largest version among the `Conflict` replies.
    conflicting_ballot: Version,
    /// The coordinator itself gave it up: it is not stamped again.
    pub(crate) is_given_up: bool,
    /// How often it is stamped at most while promises are in its way.
    contended_stamps_max: usize,
    /// Acks when the write was given up.
    acks_reached: u16,
    /// Replicas whose reply is awaited even if the others make a quorum.
    required_replies: SmallVec<[usize; 1]>,
    /// Replicas that cannot or will not confirm the revert.
    unconfirmed: u16,

    reason: Option<String>,
}

impl WriteProgress {
    /// A write that has not been stamped yet, of a client with this quorum in a cluster with the configured one.
    pub(crate) fn new(quorum: Quorum, configured: Quorum) -> Self {
        let count = usize::from(quorum.replicas);
        Self {
            quorum,
            stale_limit: quorum.stale_limit_with(configured),
            stamps: SmallVec::new(),
            replicas: SmallVec::from_elem(ReplicaState::Unsent, count),
            incarnations: SmallVec::from_elem(None, count),
            replaced: ReplacedRecord::default(),
            stale: Version::default(),
            phase: Phase::Writing,
            was_refused: false,
            is_update: false,
            conflicting_ballot: Version::default(),
            is_given_up: false,
            contended_stamps_max: STAMPS_MAX,
            acks_reached: 0,
            required_replies: SmallVec::new(),
            unconfirmed: 0,

            reason: None,
        }
    }

    /// The write of an update, which is stamped with the ballot.
    pub(crate) fn of_update(quorum: Quorum) -> Self {
        Self { is_update: true, ..Self::new(quorum, quorum) }
    }

    /// The current stamp.
    pub(crate) fn version(&self) -> Version {
        self.stamps.last().copied().unwrap_or_default()
    }

    /// The write is not done before `replica` has replied, or no longer can.
    pub(crate) fn require_reply(&mut self, replica: usize) {
        self.required_replies.push(replica);
    }

    /// The acks that it needs.
    pub(crate) fn needed(&self) -> u16 {
        self.quorum.write
    }

    /// Starts an attempt under `version`, which exceeds every version seen so far.
    pub(crate) fn stamp(&mut self, version: Version) {
        debug_assert!(self.stamps.last().is_none_or(|&earlier| earlier < version));
        self.stamps.push(version);
        self.replicas.fill(ReplicaState::Unsent);
        self.stale = Version::default();
        self.conflicting_ballot = Version::default();
    }

    /// The current attempt. Its number tells replies to earlier attempts apart.
    pub(crate) fn attempt(&self) -> usize {
        self.stamps.len()
    }

    /// Whether replicas may store it below newer writes. After it began, so many had only versions older than its stamp
    /// that anything newer had no quorum then: that may as well have come right after this one.
    pub(crate) fn may_insert_below(&self) -> bool {
        self.was_refused
    }

    /// Every stamp that a revert has to name.
    pub(crate) fn stamps(&self) -> &[Version] {
        &self.stamps
    }

    /// Notes that the current stamp was sent to `replica`, in this incarnation.
    pub(crate) fn sent(&mut self, replica: usize, incarnation: Incarnation) {
        self.replicas[replica] = ReplicaState::Awaited;
        let first = *self.incarnations[replica].get_or_insert(incarnation);
        self.unconfirmed += u16::from(first != incarnation);
    }

    /// Handles the reply of `replica` to this attempt.
    pub(crate) fn answered(&mut self, replica: usize, attempt: usize, reply: WriteReply) {
        if self.is_update
            && matches!(reply, WriteReply::Stale(_) | WriteReply::StaleSyncing(_) | WriteReply::Conflict(_))
        {
            // This ends the replica's promise, so it never accepts the write: there is nothing to revert.
            self.incarnations[replica] = None;
        }
        if attempt != self.attempt() || self.phase != Phase::Writing {
            return;
        }
        self.replicas[replica] = match reply {
            WriteReply::Acked(replaced) => {
                self.replaced = self.replaced.max(replaced);
                ReplicaState::Acked
            }
            WriteReply::Stale(version) => self.record_stale(version, ReplicaState::Stale),
            WriteReply::StaleSyncing(version) => self.record_stale(version, ReplicaState::StaleSyncing),
            WriteReply::Conflict(ballot) => {
                self.conflicting_ballot = self.conflicting_ballot.max(ballot);
                self.reason.get_or_insert_with(|| "an update of the same key was in the way".to_owned());
                ReplicaState::Failed
            }
            WriteReply::Unsent => {
                if attempt == 1 {
                    self.incarnations[replica] = None;
                }
                ReplicaState::Unsent
            }
            WriteReply::Uncounted(reason) | WriteReply::Lost(reason) => {
                self.reason = Some(reason);
                ReplicaState::Failed
            }
        };
    }

    fn record_stale(&mut self, newer: Version, state: ReplicaState) -> ReplicaState {
        self.stale = self.stale.max(newer);
        self.reason.get_or_insert_with(|| "a replica shows a newer version".to_owned());
        state
    }

    /// What follows from the replies so far, once the write was sent: a replica still `Unsent` counts as missed.
    pub(crate) fn next_action(&mut self) -> WriteAction {
        match self.phase {
            Phase::Writing => self.evaluate_write(),
            Phase::Reverting(0) if self.may_restamp() => {
                self.phase = Phase::Writing;
                WriteAction::Restamp(self.stale.max(self.conflicting_ballot))
            }

            Phase::Reverting(0) | Phase::Done => {
                self.phase = Phase::Done;
                WriteAction::Done
            }
            Phase::Reverting(_) => WriteAction::Wait,
        }
    }

    fn evaluate_write(&mut self) -> WriteAction {
        let acks = self.count(ReplicaState::Acked);
        if acks >= self.quorum.write {
            if self.required_replies.iter().any(|&replica| self.replicas[replica] == ReplicaState::Awaited) {
                return WriteAction::Wait;
            }
            self.acks_reached = acks;
            self.phase = Phase::Done;
            return WriteAction::Done;
        }
        let limit = if is_on(Mutation::RetryAtFirstStale) { 1 } else { self.stale_limit };
        let (stale, may_be_stamped) = (self.count(ReplicaState::Stale), self.attempt() < STAMPS_MAX && !self.is_update);
        if stale >= limit && may_be_stamped {
            self.was_refused = true;
            return WriteAction::Restamp(self.stale);
        }
        let awaited = self.count(ReplicaState::Awaited);
        if !self.quorum.write_is_lost(acks, awaited) {
            return WriteAction::Wait;
        }
        // Syncing replicas refuse the write as well, but their records do not prove what others had acknowledged.
        if stale + self.count(ReplicaState::StaleSyncing) >= limit && may_be_stamped {
            let may_prove_it = stale + awaited >= limit;
            return if may_prove_it { WriteAction::Wait } else { WriteAction::Restamp(self.stale) };
        }
        self.acks_reached = acks;
        self.phase = Phase::Reverting(0);
        WriteAction::Revert
    }

    /// Whether a reverted write may be stamped again: no quorum will ever read it under its earlier stamps.
    fn may_restamp(&self) -> bool {
        self.unconfirmed == 0 && !self.is_update && self.may_repeat()
    }

    /// Notes whether its caller repeats it as an update if it fails.
    pub(crate) fn set_may_become_update(&mut self, may_become_update: bool) {
        self.contended_stamps_max = if may_become_update { STAMPS_BEFORE_UPDATE } else { STAMPS_MAX };
    }

    /// Whether another attempt could succeed: a promise or a newer version was in the way of this one.
    fn may_repeat(&self) -> bool {
        let stamps_max =
            if self.conflicting_ballot > Version::default() { self.contended_stamps_max } else { STAMPS_MAX };
        self.stale.max(self.conflicting_ballot) > Version::default() && self.attempt() < stamps_max && !self.is_given_up
    }

    /// Gives the write up for a reason of the coordinator's own.
    pub(crate) fn give_up(&mut self, reason: String) -> WriteAction {
        assert_eq!(self.phase, Phase::Writing);
        self.is_given_up = true;
        self.reason = Some(reason);
        self.acks_reached = self.count(ReplicaState::Acked);
        self.phase = Phase::Reverting(0);
        WriteAction::Revert
    }

    /// Whether some replica has met a conflict, has not answered, or does not count.
    pub(crate) fn has_failed_replica(&self) -> bool {
        self.replicas.contains(&ReplicaState::Failed)
    }

    /// Whether `replica` may hold a stamp of this write.
    pub(crate) fn may_hold(&self, replica: usize) -> bool {
        self.incarnations[replica].is_some()
    }

    /// Notes that a revert of one stamp was sent to a replica.
    pub(crate) fn revert_sent(&mut self) {
        if let Phase::Reverting(outstanding) = &mut self.phase {
            *outstanding += 1;
        }
    }

    /// Notes that a replica that may have the write has not confirmed the revert, or cannot be asked.
    pub(crate) fn revert_unsent(&mut self, reason: String) {
        self.unconfirmed = self.unconfirmed.saturating_add(1);
        self.reason.get_or_insert(reason);
    }

    /// Handles the reply of `replica`, now in this incarnation, to one revert: `Err` says why it was not confirmed.
    pub(crate) fn revert_answered(&mut self, replica: usize, incarnation: Incarnation, reply: Result<(), String>) {
        match reply {
            // It has refused the write itself for good in the meantime.
            _ if self.is_update && !self.may_hold(replica) => {}
            Ok(()) if self.incarnations[replica] == Some(incarnation) || is_on(Mutation::SyncingConfirmsRevert) => {}
            // An earlier incarnation may have passed the write on before it ended: this one cannot know.
            Ok(()) => self.revert_unsent("a replica restarted meanwhile".to_owned()),
            Err(reason) => self.revert_unsent(reason),
        }
        if let Phase::Reverting(outstanding) = &mut self.phase {
            *outstanding -= 1;
        }
    }

    /// How the write ended. Meaningful once it is done.
    pub(in crate::coordinator) fn completion(&self) -> Completion {
        let (acks, needed, reason) = (self.acks_reached, self.quorum.write, self.reason.clone());
        let tolerated = if is_on(Mutation::RevertedTooEarly) { needed - 1 } else { 0 };
        let in_the_way = self.stale.max(self.conflicting_ballot);
        Completion::Outcome(match acks >= needed {
            true => Outcome::Written(self.replaced),
            false if self.unconfirmed > tolerated => {
                Outcome::Failed(QuorumError::Indeterminate { acks, needed, reason })
            }
            false if self.is_update && in_the_way > Version::default() => return Completion::Conflict(in_the_way),
            false => Outcome::Failed(QuorumError::Reverted { acks, needed, reason }),
        })
    }

    fn count(&self, state: ReplicaState) -> u16 {
        self.replicas.iter().map(|&replica| u16::from(replica == state)).sum()
    }
}

#[cfg(test)]
#[path = "write_tests.rs"]
mod tests;
