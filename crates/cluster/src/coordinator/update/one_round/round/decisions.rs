//! Decides the groups of a round by their votes, and answers their updates.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ringkv_base::time::UnixMs;
use ringkv_base::util::phases::{self, Phase};
use ringkv_peer::{Departure, Reason, UpdateResult};
use ringkv_store::PREFETCH_KEYS_MAX;
use smallvec::SmallVec;
use tokio::time::Instant;

use super::{Round, Step};
use crate::coordinator::update::forwarding::assigner::Assigner;
use crate::coordinator::update::one_round::group::{Computed, Group, Messages};
use crate::coordinator::update::one_round::start::{move_to, schedule, take_two_rounds};
use crate::coordinator::update::one_round::votes::{Decision, Vote};
use crate::coordinator::update::proposer::queued_update::QueuedUpdate;
use crate::coordinator::update::proposer::renewals::report_progress;
use crate::coordinator::update::proposer::replies::PeerReplies;
use crate::coordinator::update::request::result::failed;
use crate::coordinator::update::two_rounds::proposal::KeyVersions;
use crate::coordinator::{QuorumError, UpdateEngine};

/// Whether the parent of a group is undecided. If so, the round goes on when it is decided. Mostly the parent's acks come first.
#[inline]
fn waits_for_parent(group: &mut Group, step: Step<'_>) -> bool {
    let Some(parent) = group.ancestors.first().filter(|parent| parent.outcome().is_none()) else { return false };
    if !std::mem::replace(&mut group.awaits_parent, true) {
        step.open.after(Arc::clone(parent).until_decided(), |round, step, ()| round.proceed(step));
    }
    true
}

impl Round {
    /// Does what follows from the votes so far.
    pub(super) fn advance(&mut self, step: Step<'_>, now: UnixMs) {
        let engine = step.engine;
        let ended = self.decide(step, now);
        let Some(&(first, decision)) = ended.first() else { return };
        if decision == Decision::Commit {
            self.sent_at.take().inspect(|sent_at| engine.overlaps.note_round(*sent_at - self.began, sent_at.elapsed()));
            report_progress(
                &engine.coordinator,
                self.began
                    .saturating_duration_since(self.computed.queued[self.groups[first].queued].updates[0].arrived_at),
            );
        }
        let mut committed = 0;
        let mut assigner = None;
        let awaits_syncs = engine.coordinator.node.persistence.syncs_always();
        let first_awaiting = self.awaiting_disks.len();
        for &(place, decision) in &ended {
            match decision {
                Decision::Commit => {
                    let group = &self.groups[place];
                    committed += self.computed.queued[group.queued].updates.len();
                    // Messages leave in the order of the decisions, and the replies behind them wait for this disk.
                    if awaits_syncs && group.messages.is_none() {
                        self.awaiting_disks.push(place);
                    } else {
                        self.answer(step, place, false);
                    }
                }
                Decision::FallBack => self.fall_back(
                    engine,
                    place,
                    assigner.get_or_insert_with(|| Assigner::new(&engine.coordinator, Instant::now())),
                ),
                _ => self.answer_unknown(engine, place),
            }
        }
        drop(assigner);
        if self.awaiting_disks.len() > first_awaiting {
            self.await_own_disk(step, first_awaiting);
        }
        self.undecided -= ended.len();
        engine.replica.convergence.one_round_updates.fetch_add(committed as u64, Ordering::Relaxed);
        let answered = ended.iter().filter(|(_, decision)| *decision != Decision::FallBack);
        let with_keys = answered.map(|&(place, _)| &self.groups[place]).filter(|group| group.sent.is_none());
        let is_awaited =
            engine.queues.release_at_once(with_keys.flat_map(|group| group.keys(&self.computed)).map(|key| &key.name));
        for &(place, decision) in &ended {
            self.groups[place].sent.take().inspect(|sent| engine.overlaps.end(sent, decision == Decision::Commit));
        }
        if is_awaited {
            // The replies may share a write with the next round.
            engine.send_all_replies(&mut self.replies, self.began);
            schedule(engine);
        } else if !self.replies.is_empty() {
            engine.queue_replies(&mut self.replies, self.began, Departure::OnCall);
            engine.coordinator.peers.send_now();
        }
    }

    /// Changes the store and tells the peers as the votes require. Returns the groups that are decided by that.
    fn decide(&mut self, step: Step<'_>, now: UnixMs) -> SmallVec<[(usize, Decision); 2]> {
        let replica = &step.engine.replica;
        let mut ended = SmallVec::with_capacity(self.undecided);
        let mut to_revert = Vec::new();
        let mut resolved = SmallVec::<[usize; 2]>::new();
        let mut must_ask = false;
        for place in 0..self.groups.len() {
            if place.is_multiple_of(PREFETCH_KEYS_MAX) && self.groups.len() > place + 1 {
                let is_stored = |group: &&Group| {
                    group.ballot.is_some() && group.votes.contains(&Vote::Accepted) && !group.is_decided
                };
                let next = self.groups[place..].iter().take(PREFETCH_KEYS_MAX).filter(is_stored);
                replica.store.prefetch_writes(
                    next.map(|group| &self.computed.keys[group.keys.start]).map(|key| (key.slot, &key.name[..])),
                );
            }
            let group = &mut self.groups[place];
            if group.is_decided || waits_for_parent(group, step) {
                continue;
            }
            match group.decide(replica, &self.computed, now) {
                Decision::Wait => {}
                Decision::Ask => must_ask = true,
                Decision::Revert => to_revert.push(place),
                decision => {
                    if let Some(ballot) = group.intent().filter(|_| decision != Decision::Indeterminate) {
                        replica.resolve_transaction(ballot, false);
                        resolved.push(place);
                    }
                    group.is_decided = true;
                    ended.push((place, decision));
                }
            }
        }
        if must_ask {
            self.peers.ask_others(step, &mut self.groups, &self.computed);
        }
        if !to_revert.is_empty() {
            self.peers.revert(step, &to_revert, &mut self.groups, &self.computed);
        }
        if !resolved.is_empty() {
            self.peers.resolve(&*step.engine.coordinator.peers, &resolved, &self.groups);
        }
        ended
    }

    /// Publishes the messages of a group that has taken effect, and answers its updates.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "a call for each group would make a lone update dearer")]
    pub(super) fn answer(&mut self, step: Step<'_>, place: usize, is_durable: bool) {
        let engine = step.engine;
        let group = &mut self.groups[place];
        let publication = group.messages.take().and_then(|messages| match *messages {
            Messages::Recorded(publication) => Some(publication),
            Messages::Unrecorded(messages) => {
                engine.coordinator.publish_all(&messages);
                None
            }
        });
        let Computed { queued, keys, outputs, replies, .. } = &mut self.computed;
        let updates = &mut queued[group.queued].updates;
        let mut later = Vec::new();
        for (update, output) in updates.iter_mut().zip(&mut outputs[group.first_output..]) {
            let versions = match update.forwarded_by() {
                Some(_) => group.versions(&keys[group.keys.clone()], update, output),
                None => KeyVersions::new(),
            };
            let result = UpdateResult::Done {
                reply: replies.slice(output.reply.clone()),
                changed_slots: std::mem::take(&mut output.changed_slots),
                is_durable,
            };
            match publication {
                Some(_) if output.publishes => later.push((update.take_client(), result, versions)),
                _ => self.replies.answer(&engine.replica, update, result, &versions),
            }
        }
        updates.clear();
        if let Some(publication) = publication {
            self.publications += 1;
            step.open
                .after(publication.publish(&engine.coordinator), |round, step, ()| round.answer_published(step, later));
        }
    }

    /// Answers the updates of a group whose messages have arrived.
    fn answer_published(&mut self, step: Step<'_>, updates: Vec<(QueuedUpdate, UpdateResult, KeyVersions)>) {
        phases::spent(Phase::Peer);
        let mut replies = PeerReplies::default();
        for (mut update, result, versions) in updates {
            replies.answer(&step.engine.replica, &mut update, result, &versions);
        }
        step.engine.send_all_replies(&mut replies, self.began);
        self.publications -= 1;
        self.proceed(step);
    }

    #[cold]
    fn answer_unknown(&mut self, engine: &UpdateEngine, place: usize) {
        let reason = Some("a replica has not confirmed the revert".to_owned());
        let error = failed(&QuorumError::Indeterminate { acks: 0, needed: 2, reason }, Reason::Refused);
        for mut update in self.computed.queued[self.groups[place].queued].updates.drain(..) {
            self.replies.answer(&engine.replica, &mut update, error.clone(), &[]);
        }
    }

    /// Has a group that has had no effect take two rounds, or go to the node to which its keys are assigned.
    #[cold]
    fn fall_back(&mut self, engine: &Arc<UpdateEngine>, place: usize, assigner: &mut Assigner<'_>) {
        let group = &self.groups[place];
        let mut queued = std::mem::take(&mut self.computed.queued[group.queued]);
        engine.replica.convergence.one_round_fallbacks.fetch_add(queued.updates.len() as u64, Ordering::Relaxed);
        let mut keys: Vec<Bytes> = group.keys(&self.computed).iter().map(|key| key.name.clone()).collect();
        if let Some(first) = queued.updates.first().filter(|_| group.is_refused) {
            engine.replica.activity.note_conflict(first.key_names());
        }
        if group.is_refused {
            let proposer = assigner.note_refusal(&queued, &keys, &engine.crowding);
            move_to(engine, &mut queued, proposer);
        }
        let waits_for = if group.is_refused { Phase::Conflicts } else { Phase::Queue };
        queued.updates.iter_mut().for_each(|update| update.begin_wait(waits_for));
        if group.sent.is_some() {
            queued.updates.iter_mut().for_each(|update| update.needs_two_rounds = true);
            engine.queues.put_back(queued.updates.into_iter());
            return schedule(engine);
        }
        keys.retain(|key| queued.keys.binary_search(key).is_err());
        engine.release_keys(&keys, false);
        take_two_rounds(engine, queued);
    }
}
