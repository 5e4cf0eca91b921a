//! What follows an attempt of a proposal: its replies, an error, another proposer, or another attempt after a pause.

use std::time::Duration;

use bytes::Bytes;
use smallvec::SmallVec;
use tokio::time::Instant;

use super::{KeyState, Proposal, ProposalKey};
use crate::coordinator::update::queued_update::QueuedUpdate;
use crate::coordinator::update::result::{CONTENDED, failed};
use crate::coordinator::update::workspace::{Output, Workspace};
use crate::coordinator::{QuorumError, UpdateEngine};
use crate::peer::{Reason, UpdateResult};
use crate::replica::AdoptionEnd;
use crate::ring::{NodeNumber, Slot};
use crate::time::UnixMs;
use crate::version::{Hlc, Version};

/// How long updates wait before they start again after a conflict, at first and at most, as fractions of
/// `request_timeout`. The pause grows each time and is random, so that two proposers do not keep meeting.
pub(super) const PAUSE_DIVISOR_FIRST: u32 = 1000;
const PAUSE_DIVISOR_MIN: u32 = 20;

/// A large transaction gets so many attempts, however long they take.
const LARGE_ATTEMPTS_MIN: usize = 8;

/// By how many readings of the clock a ballot is ahead after plain writes have overtaken one.
const LEAD_READINGS: u64 = 1024;
/// How far it is ahead at most after they have overtaken several, as a fraction of `request_timeout`.
const LEAD_DIVISOR: u32 = 10;

/// The error of updates that gave way, because another node is their preferred proposer.
const NOT_PROPOSER: &str = "other updates of the key were in the way, which its proposer would have put in order";

/// Keys, each with its slot and a version.
pub(in crate::coordinator::update) type KeyVersions = SmallVec<[(Slot, Bytes, Version); 1]>;

/// What follows an attempt.
pub(in crate::coordinator::update) enum AttemptResult {
    /// These are the results, in order, each with the versions that its update has left.
    Reply(Vec<(UpdateResult, KeyVersions)>),
    /// Another attempt, after a pause: nothing was done.
    Retry,
}

impl Proposal {
    /// What follows from the attempt that has ended.
    pub(in crate::coordinator::update) fn finish_attempt(&mut self, engine: &UpdateEngine) -> AttemptResult {
        self.end_adoptions(engine);
        if self.is_done() {
            self.cache_writes(engine);
        }
        if std::mem::take(&mut self.is_preliminary) && self.is_done() {
            self.end_attempt();
        }
        if self.is_done() {
            let Some(Workspace { outputs, messages, .. }) = self.computed.take() else {
                return AttemptResult::Reply(Vec::new());
            };
            engine.coordinator.publish_all(&messages);
            let outputs = outputs.into_iter().zip(&self.updates);
            let result = |(Output { reply, changed_slots, further_keys }, update): (Output, &QueuedUpdate)| {
                let versions = self.versions_of(update.command.keys.iter().chain(&further_keys));
                (UpdateResult::Done { reply: reply.into(), changed_slots }, versions)
            };
            return AttemptResult::Reply(outputs.map(result).collect());
        }
        if let Some((error, reason)) = self.failure(engine) {
            tracing::debug!(%error, keys = self.keys.len(), "an update has failed");
            let has_no_effect = !matches!(error, QuorumError::Indeterminate { .. });
            // Some of its keys may have the quorum that others lack.
            if self.is_distributed && has_no_effect && !matches!(reason, Reason::InUseAt(_)) && self.divide(engine) {
                return AttemptResult::Reply(Vec::new());
            }
            let needed = engine.coordinator.quorum().write;
            return AttemptResult::Reply(
                self.updates
                    .iter()
                    .map(|update| (update.failure(failed(&error, reason), needed), KeyVersions::new()))
                    .collect(),
            );
        }
        (self.pause, self.last_conflict) = (Duration::ZERO, self.conflicting_ballot());
        if let Some(above) = self.last_conflict {
            // If that version is too far ahead, the next ballot is below it, and time runs out.
            let _ = engine.replica.clock.observe(above.hlc(), engine.replica.wall.now());
            self.pause = jittered(self.next_pause, above, engine.replica.number);
            self.next_pause = (self.next_pause * 2).min(engine.replica.config.request_timeout() / PAUSE_DIVISOR_MIN);
        }
        AttemptResult::Retry
    }

    /// The versions with which the attempt has left those of these keys that have any.
    fn versions_of<'a>(&self, names: impl Iterator<Item = &'a Bytes>) -> KeyVersions {
        let keys = names.filter_map(|name| Some(&self.keys[self.position_of(name)?]));
        let keys = keys.filter(|key| key.version > Version::default() && !key.is_commit_record());
        keys.map(|key| (key.slot, key.name.clone(), key.version)).collect()
    }

    /// The error with which the updates end at this proposer, if they do.
    fn failure(&self, engine: &UpdateEngine) -> Option<(QuorumError, Reason)> {
        let needed = engine.coordinator.quorum().write;
        let reverted = |reason: &str| QuorumError::Reverted { acks: 0, needed, reason: Some(reason.to_owned()) };
        let is_written = |key: &ProposalKey| key.is_changed && matches!(key.state, KeyState::Done);
        if self.transaction.is_none() && self.keys.iter().any(is_written) {
            // Keys of one slot have the same replicas, so a node must have failed between two writes.
            let reason = Some("some of the command's keys were written".to_owned());
            return Some((QuorumError::Indeterminate { acks: 0, needed, reason }, Reason::Contended));
        }
        for key in &self.keys {
            if let KeyState::Failed(error) = &key.state {
                return Some((error.clone(), Reason::Unavailable));
            }
        }
        // A prepare that only needs force is repeated even if that is late: once for each key.
        let (above, request_timeout) = (self.conflicting_ballot(), engine.replica.config.request_timeout());
        let timeout = if above.is_some() { request_timeout } else { 2 * request_timeout };
        if self.began.elapsed() >= timeout && !(self.is_large() && self.attempts < LARGE_ATTEMPTS_MIN) {
            // Only an intent stays in the way under one ballot.
            let is_intent =
                |&above: &Version| Some(above) == self.last_conflict || engine.replica.store.is_transaction(above);
            let reason = above.filter(is_intent).and_then(|_| engine.coordinator.blocked_by_dead_nodes());
            return Some((reverted(reason.as_deref().unwrap_or(CONTENDED)), Reason::Contended));
        }
        let other = above?.node();
        if self.updates.iter().all(|update| update.may_forward && !update.has_left_write) {
            return Some((reverted(NOT_PROPOSER), Reason::Unavailable));
        }
        self.gives_way_to(other, engine).then(|| (reverted(CONTENDED), Reason::InUseAt(other)))
    }

    /// Notes what has become of the writes that the attempt has adopted.
    fn end_adoptions(&mut self, engine: &UpdateEngine) {
        if self.adopted.is_empty() {
            return;
        }
        let has_no_effect = |key: &ProposalKey| match &key.state {
            KeyState::Failed(error) => !matches!(error, QuorumError::Indeterminate { .. }),
            state => matches!(state, KeyState::Conflict(_)),
        };
        let end = match self.is_done() {
            // A commit record may have taken the place of the base.
            _ if self.settles => AdoptionEnd::Unknown,
            true => AdoptionEnd::Succeeded,
            false if self.updates.iter().any(|update| update.has_left_write) => AdoptionEnd::Unknown,
            false if self.keys.iter().all(has_no_effect) => AdoptionEnd::Failed,
            false => AdoptionEnd::Unknown,
        };
        engine.replica.adoptions.end(&std::mem::take(&mut self.adopted), end, Instant::now());
    }

    /// Before an attempt: sets the clock ahead if plain writes have overtaken earlier ones. A key that is written more often
    /// than a prepare travels would always be above the ballot.
    pub(super) fn get_ahead_of_writes(&mut self, engine: &UpdateEngine) {
        if !std::mem::take(&mut self.overtaken.is_recent) {
            return;
        }
        let (replica, last) = (&engine.replica, engine.replica.clock.last());
        let took = std::mem::replace(&mut self.attempt_began, Instant::now()).elapsed();
        let lead_ms = took.min(replica.config.request_timeout() / LEAD_DIVISOR).as_millis().try_into().unwrap_or(0);
        let ahead = match self.overtaken.count {
            1 => Hlc(last.0.saturating_add(LEAD_READINGS)),
            _ => Hlc::first_of(UnixMs(last.wall().max(replica.wall.now()).0.saturating_add(1).saturating_add(lead_ms))),
        };
        // If that is too far ahead, the ballot is drawn as usual.
        let _ = replica.clock.observe(ahead, replica.wall.now());
    }

    /// The version or ballot that was in the way; `None` if the prepares only need force.
    fn conflicting_ballot(&self) -> Option<Version> {
        let conflicts = self.keys.iter().filter_map(|key| match key.state {
            KeyState::Conflict(version) => Some(version),
            KeyState::Unstable { contested } => contested,
            KeyState::Unknown | KeyState::Seen { .. } | KeyState::Done | KeyState::Failed(_) => None,
        });
        conflicts.max()
    }
}

/// Between a half and the whole of `pause`, chosen by a hash. It differs between nodes that have met the same version.
fn jittered(pause: Duration, version: Version, node: NodeNumber) -> Duration {
    let share = fastrand::Rng::with_seed(version.hash64() ^ u64::from(node.0)).u8(..64);
    pause / 2 + pause.mul_f64(f64::from(share) / 128.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::Incarnation;

    #[test]
    fn proposers_that_meet_in_one_millisecond_mostly_go_on_in_different_ones() {
        let pause = |ms, here, other| {
            let ballot = Version::new(Hlc::first_of(UnixMs(ms)), NodeNumber(other), Incarnation::new(7));
            jittered(Duration::from_millis(10), ballot, NodeNumber(here)).as_millis()
        };
        assert!((0..100).filter(|&ms| pause(ms, 1, 2) != pause(ms, 2, 1)).count() > 50);
    }
}
