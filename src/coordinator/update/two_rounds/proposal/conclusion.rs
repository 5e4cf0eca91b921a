//! What follows an attempt of a proposal: its replies, an error, another proposer, or another attempt after a pause.

use std::time::Duration;

use bytes::Bytes;

use super::cached::cache_writes;
use super::{Effect, KeyState, KeyVersions, Next, Phase, Proposal, ProposalKey, Purpose, StepContext};
use crate::coordinator::QuorumError;
use crate::coordinator::claims::{QUICK_LOSSES_MAX, RenewedClaim};
use crate::coordinator::cluster::publish::are_large;
use crate::coordinator::ledger::publications::Publication;
use crate::coordinator::update::compute::workspace::{Output, Workspace};
use crate::coordinator::update::forwarding::assigner::ASSIGNED_KEYS_MAX;
use crate::coordinator::update::proposer::queued_update::{QueuedUpdate, ReplyTo};
use crate::coordinator::update::request::Action;
use crate::coordinator::update::request::result::{CONTENDED, failed, fenced};
use crate::mutation::{Mutation, is_on};
use crate::peer::{Reason, UpdateResult};
use crate::pubsub::OwnedMessage;
use crate::version::{Hlc, Version};

/// A large transaction gets so many attempts, however long they take.
const LARGE_ATTEMPTS_MIN: usize = 8;

/// Quick updates that meet go to one proposer, where they share their rounds. Claims would only make them take turns, so they are
/// the last resort: it comes when the pause after a loss would reach its limit.
const LOSSES_MAX: u32 = 6;

/// The error of updates that gave way, because another node is their preferred proposer.
const NOT_PROPOSER: &str = "other updates of the key were in the way, which its proposer would have put in order";

/// The error of updates that have to go to another proposer, because this one lacks their value.
const BEHIND: &str = "a replica is still being sent the value of the key";

impl Proposal {
    /// What follows from the attempt that has ended.
    pub(super) fn finish_attempt(&mut self, context: &mut StepContext<'_>) -> Next {
        let phase = std::mem::replace(&mut self.phase, Phase::Idle);
        context.effects.extend(self.purpose.take_pending_end());
        let end = if phase == Phase::CleaningUp { None } else { self.end_of_intent() };
        match &mut self.purpose {
            Purpose::Settle(settlement) if !is_on(Mutation::KeysAreFreeBetweenAttempts) => settlement.pending_end = end,
            _ => context.effects.extend(end),
        }
        let next = self.reply_or_retry(phase, context);
        if !matches!(next, Next::Retry) {
            context.effects.extend(self.purpose.take_pending_end());
        }
        next
    }

    /// Whether the proposal ends with the attempt that has ended in this phase, and how.
    fn reply_or_retry(&mut self, phase: Phase, context: &mut StepContext<'_>) -> Next {
        if self.refuse_fenced(context) {
            return Next::Reply(Vec::new());
        }
        if self.is_done() {
            cache_writes(self, context);
            if phase != Phase::RewritingBase {
                return self.succeed();
            }
            self.end_attempt();
        }
        self.attempts.is_rival_out_of_reach =
            self.conflicting_ballot().is_some_and(|rival| is_out_of_reach(rival, context));
        if let Some((error, reason)) = self.failure(context)
            && !self.has_more_to_settle(context)
        {
            return self.fail(context, &error, reason);
        }
        if self.conflicting_ballot().is_some() && self.may_move() && !self.stays() {
            context.effects.push(Effect::Assign(self.keys_to_assign()));
        }
        // Without its keys, the next attempt could not confirm it.
        self.computation.latest.take_if(|computed| !computed.has_keys());
        self.attempts.plan_retry(self.conflicting_ballot(), context);
        Next::Retry
    }

    /// Whether it has to claim its keys before the next attempt.
    pub(in crate::coordinator::update) fn needs_claim(&self) -> bool {
        let losses_max = match self.attempts.is_rival_out_of_reach {
            _ if self.is_slow() || self.is_large() => 0,
            true => QUICK_LOSSES_MAX,
            false => LOSSES_MAX,
        };
        // Updates wait for settling in any case.
        let has_lost_to_updates = self.attempts.losses > losses_max && !self.settles();
        (self.attempts.was_overtaken || has_lost_to_updates || self.starved_since().is_some())
            && self.priority.claimed_extensions != Some(self.computation.extensions)
            && !self.updates.is_empty()
            && !is_on(Mutation::KeysAreNotClaimed)
    }

    /// Since when the oldest of its starved requests has been failing.
    pub(in crate::coordinator::update) fn starved_since(&self) -> Option<Hlc> {
        let oldest = self.updates.iter().filter_map(|update| update.starved_since).min();
        oldest.filter(|_| !is_on(Mutation::StarvedUpdateDoesNotClaim))
    }

    /// Notes that it has claimed its present keys. From now on its prepares give way to nobody, and a pause would only hold
    /// up the requests that wait for it.
    pub(in crate::coordinator::update) fn note_claim(&mut self, claim: RenewedClaim) {
        self.priority.claim = Some(claim);
        self.attempts.pause = Duration::ZERO;
        self.priority.claimed_extensions = Some(self.computation.extensions);
        self.keys.iter_mut().for_each(|key| key.flags.force = true);
    }

    /// The id of the oldest request that it decides.
    pub(in crate::coordinator::update) fn oldest_doubt(&self) -> Option<Version> {
        let doubt = |update: &QueuedUpdate| match update.command.action {
            Action::Decide(doubt) => Some(doubt.id),
            _ => None,
        };
        self.updates.iter().filter_map(doubt).min()
    }

    /// Whether all its updates are work on which earlier requests may depend.
    pub(in crate::coordinator::update) fn finishes_others(&self) -> bool {
        self.updates.iter().all(|update| update.command.action.finishes_others())
    }

    /// Whether replicas have asked for further keys to be settled with its own. Their intents may be why the attempt has failed,
    /// and a new proposal would begin without them again.
    fn has_more_to_settle(&self, context: &StepContext<'_>) -> bool {
        matches!(&self.purpose, Purpose::Settle(settlement) if context.host.has_more_to_settle(&settlement.keys.requested))
            && !self.updates.is_empty()
            && !is_on(Mutation::JoinedKeysAreForgotten)
    }

    /// Returns the updates whose ids are fenced to their clients' nodes, and puts the others back. False if no key has met a fence.
    fn refuse_fenced(&mut self, context: &mut StepContext<'_>) -> bool {
        let fences =
            self.keys.iter().filter_map(|key| if let KeyState::Fenced(fence) = key.state { Some(fence) } else { None });
        let Some(fence) = fences.max() else { return false };
        for update in std::mem::take(&mut self.updates) {
            match update.id {
                Some(id) if id.version.hlc() <= fence => {
                    context.effects.push(Effect::Refuse(update.into(), fenced(fence)));
                }
                _ => self.updates.push(update),
            }
        }
        self.put_back_from(context, 0);
        true
    }

    /// The keys and the versions that its updates have read, if they have taken effect and publish.
    pub(in crate::coordinator::update) fn bases_of_messages(&self) -> impl Iterator<Item = (&Bytes, Version)> {
        let publishes = self.proof.has_own_publication || are_large(self.unrecorded_messages());
        let keys = if publishes && self.is_done() { &self.keys[..] } else { &[] };
        keys.iter().map(|key| (&key.name, key.base()))
    }

    /// Takes what has to be published before the updates are answered.
    pub(in crate::coordinator::update) fn take_publications(&mut self) -> Vec<Publication> {
        if self.is_done() && !self.updates.is_empty() {
            std::mem::take(&mut self.proof.publications)
        } else {
            Vec::new()
        }
    }

    /// What the updates publish without the ledgers, if they have taken effect.
    pub(in crate::coordinator::update) fn unrecorded_messages(&self) -> &[OwnedMessage] {
        &self.computation.unrecorded_messages
    }

    /// Ends with the outputs of the updates, if any update is left.
    fn succeed(&mut self) -> Next {
        let replies = self.computation.latest.as_mut().map(Workspace::take_replies).unwrap_or_default();
        let Some(Workspace { outputs, messages, .. }) = self.computation.latest.take() else {
            return Next::Reply(Vec::new());
        };
        if !self.proof.has_own_publication {
            self.computation.unrecorded_messages = messages;
        }
        let result = |(Output { reply, changed_slots, further_keys, .. }, update): (Output, &QueuedUpdate)| {
            let versions = self.versions_of(update.command.keys.iter().chain(&further_keys));
            if let Action::Decide(doubt) = update.command.action
                && let Some((decision, written)) = self.proof.decisions.get(&doubt.id)
            {
                return (decision.clone().into_result(), written.iter().cloned().chain(versions).collect());
            }
            (UpdateResult::Done { reply: replies.slice(reply), changed_slots }, versions)
        };
        Next::Reply(outputs.into_iter().zip(&self.updates).map(result).collect())
    }

    /// Ends with an error for each update, unless they may succeed one by one.
    fn fail(&mut self, context: &mut StepContext<'_>, error: &QuorumError, reason: Reason) -> Next {
        tracing::debug!(%error, keys = self.keys.len(), "an update has failed");
        let has_no_effect = !matches!(error, QuorumError::Indeterminate { .. });
        // Some of its keys may have the quorum that others lack.
        if self.kind.uses_commit_record()
            && has_no_effect
            && !matches!(reason, Reason::InUseAt(_))
            && self.divide(context)
        {
            return Next::Reply(Vec::new());
        }
        Next::Reply(vec![(failed(error, reason), KeyVersions::new()); self.updates.len()])
    }

    /// The versions with which the attempt has left those of these keys that have any.
    fn versions_of<'a>(&self, names: impl Iterator<Item = &'a Bytes>) -> KeyVersions {
        let mut versions = KeyVersions::with_capacity(names.size_hint().0);
        for key in names.filter_map(|name| Some(&self.keys[self.position_of(name)?])) {
            let version = key.version(self.kind.ballot());
            if version > Version::default() && !key.is_commit_record() {
                versions.push((key.slot, key.name.clone(), version));
            }
        }
        versions
    }

    /// The error with which the updates end at this proposer, if they do.
    fn failure(&self, context: &StepContext<'_>) -> Option<(QuorumError, Reason)> {
        let needed = context.cluster.topology.quorum.write;
        let reverted = |reason: &str| QuorumError::Reverted { acks: 0, needed, reason: Some(reason.to_owned()) };
        let is_written = |key: &ProposalKey| key.is_changed && matches!(key.state, KeyState::Done);
        if self.transaction().is_none() && self.keys.iter().any(is_written) {
            // Keys of one slot have the same replicas, so a node must have failed between two writes.
            let reason = Some("some of the command's keys were written".to_owned());
            return Some((QuorumError::Indeterminate { acks: 0, needed, reason }, Reason::Contended));
        }
        for key in &self.keys {
            if let KeyState::Failed(error) = &key.state {
                return Some((QuorumError::clone(error), Reason::Unavailable));
            }
        }
        if self.keys.iter().any(|key| context.host.has_withdrawn_from(&key.name)) {
            return Some((reverted(BEHIND), Reason::Unavailable));
        }
        // A prepare that only needs force is repeated even if that is late: once for each key.
        let above = self.conflicting_ballot();
        let request_timeout = context.cluster.request_timeout();
        let timeout = if above.is_some() { request_timeout } else { 2 * request_timeout };
        let has_attempts_left = self.is_large() && self.attempts.count < LARGE_ATTEMPTS_MIN;
        if self.attempts.time_used(context.now.instant) >= timeout && !has_attempts_left {
            // Only an intent stays in the way under one ballot. That of this attempt is about to be resolved.
            let is_intent = |&above: &Version| {
                Some(above) == self.attempts.last_conflict
                    || Some(above) != self.kind.ballot() && context.host.has_intent(above)
            };
            let reason = above.filter(is_intent).and_then(|_| context.host.blocked_by_dead_nodes());
            return Some((reverted(reason.as_deref().unwrap_or(CONTENDED)), Reason::Contended));
        }
        above.filter(|_| !self.stays())?;
        if self.updates.iter().all(|update| update.may_forward) {
            return Some((reverted(NOT_PROPOSER), Reason::Unavailable));
        }
        let assigned = context.host.assigned_proposer(&self.keys_to_assign());
        // The first conflict may be one that a larger ballot ends.
        let proposer = match assigned {
            Some(node) if node != context.cluster.own && self.attempts.last_conflict.is_some() && self.may_move() => {
                node
            }
            _ => return None,
        };
        Some((reverted(CONTENDED), Reason::InUseAt(proposer)))
    }

    /// Whether it stays at this proposer, and relies on a claim. At another one it would be a new request.
    fn stays(&self) -> bool {
        self.attempts.is_rival_out_of_reach || self.priority.claim.is_some() && self.is_slow()
    }

    /// Whether its updates could go to another proposer, and might fare better there. Plain writes would be in the way at any,
    /// and a slow update would run once more.
    fn may_move(&self) -> bool {
        !self.attempts.was_overtaken
            && !self.is_slow()
            && !self.is_large()
            && self.updates.iter().all(|update| !matches!(update.reply_to, ReplyTo::Discard))
    }

    fn keys_to_assign(&self) -> Vec<Bytes> {
        self.keys.iter().take(ASSIGNED_KEYS_MAX).map(|key| key.name.clone()).collect()
    }

    /// The version or ballot that was in the way; `None` if the prepares only need force.
    fn conflicting_ballot(&self) -> Option<Version> {
        let conflicts = self.keys.iter().filter_map(|key| match key.state {
            KeyState::Conflict(version) | KeyState::Contested(version) => Some(version),
            KeyState::Unknown
            | KeyState::Unstable
            | KeyState::Seen { .. }
            | KeyState::Done
            | KeyState::Fenced(_)
            | KeyState::Failed(_) => None,
        });
        conflicts.max()
    }
}

/// Whether an update cannot share its rounds with the one under this ballot, because that is large or its proposer has no link.
fn is_out_of_reach(rival: Version, context: &StepContext<'_>) -> bool {
    context.host.is_large_intent(rival) || !context.host.takes_updates(rival.node())
}
