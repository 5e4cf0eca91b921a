//! Starts rounds with the groups whose keys are free, and finds another way for those that cannot take one now.

use std::convert::Infallible;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;

use ringkv_base::ring::NodeNumber;
use ringkv_base::util::admission::Ticket;
use ringkv_base::util::phases::{Phase, PhaseTimer};
use ringkv_base::util::task;
use tokio::time::Instant;

use super::open_rounds::OpenRound;
use super::overlap::Wait;
use crate::coordinator::UpdateEngine;
use crate::coordinator::update::cluster_view::ClusterView;
use crate::coordinator::update::proposer::cold_groups::ColdGroups;
use crate::coordinator::update::proposer::key_limit::has_open;
use crate::coordinator::update::proposer::queue::UpdateGroup;
use crate::coordinator::update::proposer::queued_update::ReplyTo;
use crate::coordinator::update::request::result::assigned_to;
use crate::coordinator::writes::write_coalescer::gather;

/// The most groups of a round.
const GROUPS_MAX: usize = 256;

/// Has the groups that can start proposed on this thread, once all ready clients have added their updates.
pub(in crate::coordinator::update) fn schedule(engine: &Arc<UpdateEngine>) {
    if !engine.queues.schedule() {
        return;
    }
    if engine.coordinator.node.threads.has_any() {
        let engine = Arc::clone(engine);
        tokio::spawn(async move { start_next(&engine).await });
    } else {
        engine.round_is_scheduled.notify_one();
    }
}

/// Starts the rounds of a node that works on one thread.
pub(super) async fn start_scheduled(engine: Arc<UpdateEngine>) -> Infallible {
    loop {
        engine.round_is_scheduled.notified().await;
        start_next(&engine).await;
    }
}

async fn start_next(engine: &Arc<UpdateEngine>) {
    if engine.round_sizes.is_worth_waiting() {
        gather(|| engine.queues.submitted()).await;
    }
    // A panic has been printed, and later rounds have to start.
    drop(catch_unwind(AssertUnwindSafe(|| start_now(engine))));
}

fn start_now(engine: &Arc<UpdateEngine>) {
    let mut groups = next_groups(engine);
    engine.round_sizes.note(groups.iter().take(2).map(|group| group.updates.len()).sum());
    while groups.len() > GROUPS_MAX {
        spawn(engine, groups.split_off(groups.len() - GROUPS_MAX));
    }
    if groups.is_empty() {
        return;
    }
    match engine.replica.topology.try_permit() {
        Some(permit) => OpenRound::begin(engine, groups, None, permit, PhaseTimer::new(Instant::now(), None)),
        None => spawn(engine, groups),
    }
}

/// The groups that can start now. Those that wait for cold values get rounds of their own.
pub(in crate::coordinator::update) fn next_groups(engine: &Arc<UpdateEngine>) -> Vec<UpdateGroup> {
    let mut groups = engine.queues.next(engine.group_keys_max());
    engine.overlaps.wake();
    if engine.replica.store.cold().has_any() {
        for cold in ColdGroups::take(engine, &mut groups) {
            let engine = Arc::clone(engine);
            tokio::spawn(task::boxed(async move {
                if let Some((groups, _loaded)) = cold.load(&engine).await {
                    start(&engine, groups, None).await;
                }
            }));
        }
    }
    groups
}

/// Starts a round after other tasks have had their turn.
#[cold]
fn spawn(engine: &Arc<UpdateEngine>, groups: Vec<UpdateGroup>) {
    let engine = Arc::clone(engine);
    tokio::spawn(task::boxed(async move { start(&engine, groups, None).await }));
}

/// Starts a round as soon as the node is not paused.
async fn start(engine: &Arc<UpdateEngine>, groups: Vec<UpdateGroup>, turn: Option<Ticket>) {
    let mut timer = PhaseTimer::new(Instant::now(), None);
    match timer.measure(pin!(engine.coordinator.permit())).await {
        Ok(permit) => OpenRound::begin(engine, groups, turn, permit, timer),
        Err(_) => groups.into_iter().for_each(|group| take_two_rounds(engine, group)),
    }
}

/// Starts further rounds with the groups that one has left. Those with open updates wait if their keys have no room, and keep their `turn`.
#[cold]
pub(super) fn spawn_rest(engine: &Arc<UpdateEngine>, mut groups: Vec<UpdateGroup>, turn: Option<Ticket>) {
    let must_wait = turn.is_some() || !engine.open_keys.admits(None);
    let mut open: Vec<_> = groups.extract_if(.., |group| must_wait && has_open(&group.updates)).collect();
    if !open.is_empty() {
        open.iter_mut().flat_map(|group| &mut group.updates).for_each(|update| update.begin_wait(Phase::Throttle));
        let engine = Arc::clone(engine);
        tokio::spawn(task::boxed(async move {
            let turn = engine.wait_for_open_keys(turn).await;
            start(&engine, open, Some(turn)).await;
        }));
    }
    if !groups.is_empty() {
        spawn(engine, groups);
    }
}

/// Has a group that has had no effect take two rounds here. If no update is left in it, its keys are released.
pub(super) fn take_two_rounds(engine: &UpdateEngine, group: UpdateGroup) {
    if group.updates.is_empty() {
        return engine.release_keys(&group.keys, false);
    }
    engine.for_two_rounds.lock().push(group);
    engine.replica.forwarded.arrived.notify_one();
}

/// Puts a group back that cannot begin yet. It keeps its keys meanwhile, and is then formed again with the updates that have come.
pub(super) fn postpone(engine: &Arc<UpdateEngine>, group: UpdateGroup, wait: Wait) {
    let UpdateGroup { keys, updates, .. } = group;
    engine.queues.put_back(updates.into_iter());
    let engine = Arc::clone(engine);
    tokio::spawn(async move {
        engine.overlaps.wait(wait).await;
        engine.queues.release(&keys);
        schedule(&engine);
    });
}

/// If a group's keys are assigned to another node, sends the first attempts of this node's clients there. The others stay,
/// since their nodes may be unable to reach it.
#[inline]
pub(super) fn move_to(engine: &UpdateEngine, group: &mut UpdateGroup, proposer: Option<NodeNumber>) {
    let Some(other) = proposer.filter(|&node| node != engine.replica.number) else { return };
    let result = assigned_to(other);
    for update in std::mem::take(&mut group.updates) {
        match update.reply_to {
            ReplyTo::Batch(..) if !ClusterView::of(&engine.replica).has_large_arguments(&update.command) => {
                engine.end(update, result.clone());
            }
            _ => group.updates.push(update),
        }
    }
}
