//! What follows an attempt of a proposal: its replies, an error, another proposer, or another attempt after a pause.

use std::time::Duration;

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::pubsub::OwnedMessage;
use ringkv_base::version::Version;
use ringkv_peer::{Reason, UpdateResult};

use super::cached::cache_writes;
use super::contention::{self, Event, Role, Situation, Step};
use super::proof::OwnMessages;
use super::{Effect, KeyState, KeyVersions, Next, Phase, Proposal, Purpose, StepContext};
use crate::coordinator::QuorumError;
use crate::coordinator::cluster::publish::are_large;
use crate::coordinator::ledger::publications::Publication;
use crate::coordinator::update::compute::workspace::{Output, Workspace};
use crate::coordinator::update::forwarding::assigner::ASSIGNED_KEYS_MAX;
use crate::coordinator::update::proposer::queued_update::QueuedUpdate;
use crate::coordinator::update::request::Action;
use crate::coordinator::update::request::result::{CONTENDED, failed, fenced};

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
        let conflict = self.conflicting_ballot();
        let host = context.host;
        self.attempts.is_rival_out_of_reach =
            conflict.is_some_and(|rival| host.is_large_intent(rival) || !host.takes_updates(rival.node()));
        let keys: Vec<_> = self.keys.iter().take(ASSIGNED_KEYS_MAX).map(|key| key.name.clone()).collect();
        let nodes = [host.assigned_proposer(&keys), conflict.map(Version::node)];
        let [assigned, rival] = nodes.map(|node| node.filter(|&node| node != context.cluster.own));
        let time_used = self.attempts.time_used(context.now.instant);
        let step = self.step_after(Event::Failed { has_lost: conflict.is_some(), time_used, assigned, rival }, context);
        if let Some((error, reason)) = self.failure(step, context)
            && !self.has_more_to_settle(context)
        {
            return self.fail(context, &error, reason);
        }
        context.effects.extend((step == Step::Assign).then_some(Effect::Assign(keys)));
        // Without its keys, the next attempt could not confirm it.
        self.computation.latest.take_if(|computed| !computed.has_keys());
        self.attempts.plan_retry(conflict, context);
        Next::Retry
    }

    /// What it does before its next attempt, and its age among the claims. `None`: it makes that attempt.
    pub(in crate::coordinator::update) fn next_step(&mut self, context: &StepContext<'_>) -> Option<(Step, Version)> {
        let StepContext { now, clock, host, .. } = *context;
        let event = host.oldest_claim(&mut self.key_names()).map_or(Event::Free, |oldest| Event::Claimed {
            age: Duration::from_millis(clock.tick(now.wall).wall().0.saturating_sub(oldest.hlc().wall().0)),
            is_older: self.attempts.age.is_none_or(|(age, _)| oldest < age),
            holds_up: host.hold_up_finishing(&mut self.key_names()) && !is_on(Mutation::DecisionWaitsBehindClaim),
            waited: self.attempts.age.map_or(Duration::ZERO, |(_, since)| now.instant - since),
        });
        let step = Some(self.step_after(event, context)).filter(|&step| step != Step::Attempt)?;
        let (age, _) = *self.attempts.age.get_or_insert_with(|| {
            let lost_at = self.updates.iter().filter_map(QueuedUpdate::failing_since).min();
            let time = lost_at.unwrap_or_else(|| clock.tick(now.wall));
            (Version::new(time, context.cluster.own, context.incarnation), now.instant)
        });
        Some((step, age))
    }

    fn step_after(&self, event: Event, context: &StepContext<'_>) -> Step {
        let role = match self.updates.first().map(|update| &update.command.action) {
            _ if self.settles() => Role::Settling,
            Some(Action::Decide(_)) => Role::Decision,
            _ if self.updates.iter().all(|update| update.command.action.finishes_others()) => Role::Upkeep,
            _ => Role::Request,
        };
        let situation = Situation {
            role,
            is_slow: self.is_slow(),
            is_large: self.is_large(),
            is_starved: self.updates.iter().any(|update| update.starved_since.is_some())
                && !is_on(Mutation::StarvedUpdateDoesNotClaim),
            may_claim: self.attempts.claimed_extensions != Some(self.computation.extensions) && !self.is_empty(),
            attempts: &self.attempts,
            request_timeout: context.cluster.request_timeout(),
        };
        contention::next_step(&situation, event)
    }

    /// Notes that it has claimed its present keys. From now on its prepares give way to nobody, and a pause would only hold
    /// up the requests that wait for it. One that has lost in spite of a claim keeps its pause, or it could go round without any.
    pub(in crate::coordinator::update) fn note_claim(&mut self) {
        self.attempts.pause = if self.attempts.has_claimed() { self.attempts.pause } else { Duration::ZERO };
        self.attempts.claimed_extensions = Some(self.computation.extensions);
        self.keys.iter_mut().for_each(|key| key.flags.force = true);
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
        let publishes = self.proof.own_messages == OwnMessages::Recorded || are_large(self.unrecorded_messages());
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
        if self.proof.own_messages != OwnMessages::Recorded {
            self.computation.unrecorded_messages = messages;
        }
        let result = |(Output { reply, changed_slots, further_keys, .. }, update): (Output, &QueuedUpdate)| {
            let versions = self.versions_of(update.command.keys.iter().chain(&further_keys));
            if let Action::Decide(doubt) = update.command.action
                && let Some((decision, written)) = self.proof.decisions.get(&doubt.id)
            {
                return (decision.clone().into_result(), written.iter().cloned().chain(versions).collect());
            }
            (UpdateResult::done(replies.slice(reply), changed_slots), versions)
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
    fn failure(&self, step: Step, context: &StepContext<'_>) -> Option<(QuorumError, Reason)> {
        let needed = context.cluster.topology.quorum.write;
        let reverted = |reason: &str| QuorumError::Reverted { acks: 0, needed, reason: Some(reason.to_owned()) };
        for key in &self.keys {
            if let KeyState::Failed(error) = &key.state {
                return Some((QuorumError::clone(error), Reason::Unavailable));
            }
        }
        if self.keys.iter().any(|key| context.host.has_withdrawn_from(&key.name)) {
            return Some((reverted(BEHIND), Reason::Unavailable));
        }
        match step {
            Step::Return => {
                // Only an intent stays in the way under one ballot. That of this attempt is about to be resolved.
                let is_intent = |&above: &Version| {
                    Some(above) == self.attempts.last_conflict
                        || Some(above) != self.kind.ballot() && context.host.has_intent(above)
                };
                let reason =
                    self.conflicting_ballot().filter(is_intent).and_then(|_| context.host.blocked_by_dead_nodes());
                Some((reverted(reason.as_deref().unwrap_or(CONTENDED)), Reason::Contended))
            }
            Step::Move(proposer) => Some((reverted(CONTENDED), Reason::InUseAt(proposer))),
            Step::Attempt | Step::Assign | Step::Claim | Step::Wait => None,
        }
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
