//! What the client's node does so that a request takes effect exactly once, whichever other node fails.
//!
//! A request in doubt is *decided*: an update of its first key reads the ledgers, and returns its stored reply or shuts it out.
//! A request that has had no effect is sent again under a new id. Both go on for as long as a quorum can be reached, until the deadline.

pub(super) mod decision;
pub(super) mod refresh;
pub(super) mod repair;
pub(super) mod settling;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ringkv_base::codec::Protocol;
use ringkv_base::ledger::Doubt;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::util::phases::{self, Phase};
use ringkv_base::util::task::{self, BoxedFuture};
use ringkv_peer::{Reason, UpdateResult};
use tokio::time::sleep;

use super::UpdateEngine;
use super::forwarding::attempt::conclude;
use super::forwarding::{Forwarding, Target};
use super::request::result::{INTERRUPTED, fenced};
use super::request::{Action, RequestId, Traits, Update};
use crate::coordinator::deadline::Deadline;
use crate::coordinator::writes::deferral::pause;
use crate::coordinator::writes::unfinished::{UnfinishedWrite, WriteFinisher};
use crate::coordinator::{Outcome, QuorumError, ReplacedRecord};
use crate::replica::Replica;
use decision::Decision;

/// The pauses between the repetitions begin with this one of those of a deferred ack, which is a millisecond by default.
const FIRST_PAUSE: u32 = 3;

/// Forwards updates until each is done, is refused, lacks a quorum or has used up its time.
pub(super) async fn forward_until_done(
    engine: &UpdateEngine,
    updates: &[Update],
    first_targets: Vec<Option<Target>>,
    deadline: &mut Deadline,
) -> Vec<UpdateResult> {
    let results = engine.forward(updates, first_targets, deadline).await;
    repeat(engine, updates, results, deadline).await
}

/// The same for updates that this node has proposed under these ids, with these results.
pub(super) async fn finish_returned(
    engine: &UpdateEngine,
    returned: Vec<(Update, Option<RequestId>, UpdateResult)>,
    deadline: &mut Deadline,
) -> Vec<UpdateResult> {
    let own = engine.replica.number;
    let (updates, ids, mut results): (Vec<_>, Vec<_>, Vec<_>) = returned.into_iter().collect();
    let is_in_doubt = |position: &usize| matches!(results[*position], UpdateResult::Unknown { .. });
    let in_doubt: Vec<_> =
        (0..updates.len()).filter(is_in_doubt).filter_map(|position| Some((position, ids[position]?))).collect();
    let doubts = in_doubt.iter().map(|&(position, id)| id.doubt(&updates[position])).collect();
    for (decision, (position, id)) in decide(engine, doubts, deadline).await.into_iter().zip(in_doubt) {
        match decision {
            Decision::TookEffect(result) => results[position] = result,
            Decision::NoEffect => results[position] = fenced(id.version.hlc()),
            Decision::Unknown => {}
        }
    }
    let results = updates.iter().zip(results).map(|(update, result)| conclude(engine, update, own, Some(result)));
    let forwarding = Forwarding::after(&updates, own, results);
    let results = engine.make_attempts(&updates, forwarding, deadline).await;
    repeat(engine, &updates, results, deadline).await
}

/// Sends the updates again whose results allow it.
async fn repeat(
    engine: &UpdateEngine,
    updates: &[Update],
    mut results: Vec<UpdateResult>,
    deadline: &mut Deadline,
) -> Vec<UpdateResult> {
    let request_timeout = engine.replica.config.request_timeout();
    let mut were_fenced = BTreeSet::new();
    for repetition in FIRST_PAUSE.. {
        let left: Vec<usize> =
            (0..updates.len()).filter(|&position| may_repeat(engine, &updates[position], &results[position])).collect();
        if left.is_empty() || deadline.has_passed(&engine.coordinator, left.iter().flat_map(|&at| &updates[at].keys)) {
            break;
        }
        sleep(pause(repetition, request_timeout)).await;
        phases::spent(Phase::Conflicts);
        let repeated: Vec<Update> = left.iter().map(|&position| updates[position].clone()).collect();
        for (position, result) in left.into_iter().zip(Box::pin(engine.forward(&repeated, Vec::new(), deadline)).await)
        {
            if let UpdateResult::NotDone { reason: Reason::Fenced(_), .. } =
                std::mem::replace(&mut results[position], result)
            {
                were_fenced.insert(position);
            }
        }
    }
    for (update, result) in updates.iter().zip(&mut results) {
        if let UpdateResult::NotDone { reason: Reason::Unavailable, message } = result
            && let Some(refusal) = refusal_for_disks(engine, update)
        {
            *message = refusal.into();
        }
    }
    for position in were_fenced {
        reword_after_doubt(&mut results[position]);
    }
    results
}

/// An update that was in doubt is not called reverted or unwritten: a read of one replica may have shown an attempt of it.
fn reword_after_doubt(result: &mut UpdateResult) {
    if let UpdateResult::NotDone { reason, message } = result
        && is_passing(*reason)
    {
        *message = INTERRUPTED.into();
    }
}

/// The error for an update that may write, if too few replicas of its keys can log. Those that cannot promise no transaction, so
/// a script of several keys may fail before it has run.
fn refusal_for_disks(engine: &UpdateEngine, update: &Update) -> Option<&'static str> {
    let slots = update.keys.iter().map(|key| Slot::of_key(key));
    engine.coordinator.node.persistence.check_logs_for_update(slots).err().filter(|_| update.has_effect())
}

fn is_passing(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::Unavailable | Reason::InUseAt(_) | Reason::Contended | Reason::UnknownScript | Reason::Fenced(_)
    )
}

/// Whether an update with this result can safely be sent again, and may succeed then.
fn may_repeat(engine: &UpdateEngine, update: &Update, result: &UpdateResult) -> bool {
    if !result.is_done() && refusal_for_disks(engine, update).is_some() {
        return false;
    }
    let may_succeed = match result {
        UpdateResult::Done { .. } => false,
        // The keys that it does not name may be those without a quorum.
        UpdateResult::NotDone { reason: Reason::Unavailable, .. } if update.is_open() => {
            engine.coordinator.blocked_by_dead_nodes().is_none()
        }
        UpdateResult::NotDone { reason, .. } => is_passing(*reason),
        UpdateResult::Unknown { .. } => !update.has_effect(),
    };
    may_succeed && engine.replica.reaches_quorums(update.keys.iter().map(|key| &key[..]))
}

/// Whether a request in doubt that has this first key can be decided now.
pub(super) fn can_decide(replica: &Replica, key: &[u8]) -> bool {
    replica.decides_doubts() && replica.reaches_quorums([key].into_iter()) && !is_on(Mutation::DoubtIsNotDecided)
}

/// Decides requests, each of which comes with its first key. A request whose key has no quorum gets no decision.
pub(super) fn try_to_decide<'a>(
    engine: &'a UpdateEngine,
    doubts: Vec<(Bytes, Doubt)>,
    deadline: &'a mut Deadline,
) -> BoxedFuture<'a, Vec<Option<Decision>>> {
    deadline.set();
    task::boxed(async move {
        let replica = &engine.replica;
        let mut decisions = vec![None; doubts.len()];
        let decidable = doubts.into_iter().enumerate().filter(|(_, (key, _))| can_decide(replica, key));
        let (positions, updates): (Vec<_>, Vec<_>) =
            decidable.map(|(position, (key, doubt))| (position, Update::decision(key, doubt))).unzip();
        let results = forward_until_done(engine, &updates, Vec::new(), deadline).await;
        for ((position, update), result) in positions.into_iter().zip(&updates).zip(results) {
            if result.is_done() || can_decide(replica, &update.keys[0]) {
                decisions[position] = Some(Decision::of(&result));
            }
        }
        decisions
    })
}

/// Decides requests that have nothing else to wait for, so that they stay unknown if their keys have no quorum.
async fn decide(engine: &UpdateEngine, doubts: Vec<(Bytes, Doubt)>, deadline: &mut Deadline) -> Vec<Decision> {
    let decisions = try_to_decide(engine, doubts, deadline).await;
    let decisions: Vec<_> = decisions.into_iter().map(|decision| decision.unwrap_or(Decision::Unknown)).collect();
    for decision in &decisions {
        count_doubt(&engine.replica, *decision != Decision::Unknown);
    }
    decisions
}

/// Counts a request that has been in doubt, by whether its outcome is known in the end.
pub(super) fn count_doubt(replica: &Replica, is_known: bool) {
    let convergence = &replica.convergence;
    let counter = if is_known { &convergence.decided_requests } else { &convergence.undecided_requests };
    counter.fetch_add(1, Ordering::Relaxed);
}

impl WriteFinisher for UpdateEngine {
    fn finish_writes(
        self: Arc<Self>,
        writes: Vec<UnfinishedWrite>,
        mut deadline: Deadline,
    ) -> BoxedFuture<'static, Vec<Outcome>> {
        task::boxed(async move {
            let doubt = |write: &UnfinishedWrite| {
                Some((write.key.clone(), Doubt { id: write.in_doubt?, is_plain_write: true }))
            };
            let mut decisions =
                decide(&self, writes.iter().filter_map(doubt).collect(), &mut deadline).await.into_iter();
            let mut outcomes = Vec::with_capacity(writes.len());
            let mut left = Vec::new();
            for (position, write) in writes.iter().enumerate() {
                outcomes.push(Outcome::Failed(write.error.clone()));
                match write.in_doubt.and_then(|_| decisions.next()) {
                    None | Some(Decision::NoEffect) => left.push(position),
                    Some(Decision::TookEffect(_)) => outcomes[position] = Outcome::Written(ReplacedRecord::default()),
                    Some(Decision::Unknown) => {}
                }
            }
            let updates = left.iter().map(|&position| update_of(&writes[position])).collect();
            let results = self.update_within(updates, deadline).await;
            if results.iter().any(|result| matches!(result, UpdateResult::Unknown { .. })) {
                // Such a repetition may take effect late. So the first stamp stays open until the reads that have found it are over.
                sleep(self.replica.config.request_timeout()).await;
            }
            for (position, result) in left.into_iter().zip(results) {
                match result {
                    UpdateResult::Done { changed_slots, .. } => {
                        outcomes[position] = Outcome::Written(ReplacedRecord {
                            live: !changed_slots.is_empty(),
                            ..ReplacedRecord::default()
                        });
                    }
                    UpdateResult::NotDone { .. } => {}
                    UpdateResult::Unknown { .. } => {
                        let needed = self.coordinator.quorum().write;
                        outcomes[position] =
                            Outcome::Failed(QuorumError::Indeterminate { acks: 0, needed, reason: None });
                    }
                }
            }
            // The next read of these clients does not follow the writes on the same links.
            let slots = writes.iter().map(|write| Slot::of_key(&write.key));
            let elsewhere: Vec<Slot> = slots.filter(|&slot| !self.coordinator.is_replica(slot)).collect();
            if !elsewhere.is_empty() {
                self.coordinator.wait_for_updates(elsewhere).await;
            }
            outcomes
        })
    }
}

/// The update that does what a plain write does.
fn update_of(UnfinishedWrite { key, value, expires_at, .. }: &UnfinishedWrite) -> Update {
    let words = match (value.clone(), expires_at) {
        (None, _) => vec!["DEL".into(), key.clone()],
        (Some(value), None) => vec!["SET".into(), key.clone(), value],
        (Some(value), Some(at)) => {
            vec!["SET".into(), key.clone(), value, "PXAT".into(), at.0.max(1).to_string().into()]
        }
    };
    Update::new(Action::Command(words), [key.clone()].into(), Traits::empty(), Protocol::Resp2)
}
