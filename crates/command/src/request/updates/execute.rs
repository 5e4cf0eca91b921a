//! Gives updates to the coordinator's `UpdateEngine` in the client's order, and returns their results.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use ringkv_base::codec::is_error;
use ringkv_base::memory::job::NO_ROOM;
use ringkv_base::memory::working::{SMALL_BYTES, WorkingMemory};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::time::UnixMs;
use ringkv_base::util::task::BoxedFuture;
use ringkv_cluster::coordinator::{Cost, LocalResult, ScriptHistory, Traits, Update, UpdateEngine, YIELDED};
use ringkv_peer::{Reason, UpdateResult};

use crate::admin::audit;
use crate::admin::client::own_writes::OwnWrites;
use crate::admin::client::registry::Client;
use crate::admin::metrics::{Finding, ScriptTrace};
use crate::request::batch::conditions::PipelineOrder;
use crate::server::Server;
use crate::services::blocking::yielding::run_yielding;

use super::chains::{Chains, are_independent};

/// So many updates take no longer one after the other than together in a distributed transaction, and cost less.
const SEPARATE_UPDATES_MAX: usize = 3;

/// Carries out an update at once if it uses no key, or is quick and this node is the only replica of its keys.
pub(super) fn run_now(
    server: &Server,
    client: Option<&Client>,
    update: &Update,
    now: UnixMs,
    out: &mut Vec<u8>,
) -> LocalResult {
    let (engine, reply_at) = (&server.updates, out.len());
    let result = match update.keys.is_empty() && !update.is_open() {
        true => engine.update_without_keys_now(update, out),
        false => update.with_ref(|update| engine.update_local(update, now, out)),
    };
    // A script that has yielded has to wait, which it cannot do here.
    if out[reply_at..].starts_with(YIELDED) {
        out.truncate(reply_at);
        return LocalResult::NotHere;
    }
    out.drain(reply_at..reply_at + record_trace(server, client, &out[reply_at..]));
    result
}

/// Carries out an update on its own, here if that is possible.
pub(crate) async fn run(server: &Server, update: Update) -> UpdateResult {
    let mut out = Vec::new();
    match run_now(server, None, &update, server.replica.wall.now(), &mut out) {
        LocalResult::Done => UpdateResult::done(server.replica.working_memory.hold(out), update.slots()),
        LocalResult::Failed(result) => *result,
        LocalResult::NotHere => {
            let _ticket = server.coordinator.throttle.enter(Cost::of(&[], std::slice::from_ref(&update))).await;
            if update.may_yield() {
                return Box::pin(run_batch(server, vec![update], PipelineOrder::Total)).await.remove(0);
            }
            let mut result = run_in_cluster(&server.updates, update).await;
            take_trace(server, &mut result);
            result
        }
    }
}

/// Records the commands that the scripts of an update have called, and leaves the client's reply.
#[inline]
fn take_trace(server: &Server, result: &mut UpdateResult) {
    if let UpdateResult::Done { reply, .. } = result {
        reply.advance(record_trace(server, None, reply));
    }
    if !result.is_done() || is_error(result.bytes()) {
        audit::log_if_ended(server, result.bytes());
    }
}

/// Returns where the client's reply begins. Without a `client`, it is the one whose session waits.
#[inline]
fn record_trace(server: &Server, client: Option<&Client>, reply: &[u8]) -> usize {
    ScriptTrace::record(reply, &server.metrics, &server.replica.wall, &|finding| match finding {
        Finding::Flush(flush) => audit::log_script(server, client, &format!("a script has called {}", flush.title())),
        Finding::FurtherKey(key) => {
            // The session takes these keys only while the events are on at this node, too.
            if server.replica.store.observers().keeps_removals()
                && let Some(client) = client.or(server.clients.waiting().as_deref())
            {
                client.further_keys.lock().push(Bytes::copy_from_slice(key));
            }
        }
    })
}

/// Carries out the updates of a client's batch in this order, and returns their results.
pub(crate) async fn run_batch(server: &Server, updates: Vec<Update>, order: PipelineOrder) -> Vec<UpdateResult> {
    let engine = &server.updates;
    let mut results = if updates.iter().any(Update::may_yield) {
        // The updates behind a script that yields must not have run, so all of them keep their order.
        Box::pin(run_yielding(server, updates, |updates| send_batch(engine, updates, PipelineOrder::Total))).await
    } else {
        send_batch(engine, updates, order).await
    };
    for result in &mut results {
        take_trace(server, result);
    }
    results
}

/// Gives updates to the engine in the cheapest way that keeps this order. The results end with a script that has yielded.
async fn send_batch(engine: &Arc<UpdateEngine>, updates: Vec<Update>, order: PipelineOrder) -> Vec<UpdateResult> {
    if order == PipelineOrder::ByKey || updates.len() == 1 || is_on(Mutation::UpdatesGoSideBySide) {
        return run_in_order(engine, updates).await;
    }
    if !are_cheaper_apart(engine, &updates) {
        return Box::pin(run_chains(engine, updates, PipelineOrder::Total, false)).await;
    }
    let mut results: Vec<UpdateResult> = Vec::with_capacity(updates.len());
    for update in updates {
        results.extend(Box::pin(run_in_order(engine, vec![update])).await);
        if results.last().is_some_and(|last| last.bytes().starts_with(YIELDED)) {
            break;
        }
    }
    results
}

/// Whether these are few updates that only their series would make a distributed transaction.
fn are_cheaper_apart(engine: &UpdateEngine, updates: &[Update]) -> bool {
    updates.len() <= SEPARATE_UPDATES_MAX
        && !have_same_replicas(engine, updates)
        && updates.chunks(1).all(|one| !one[0].is_open() && have_same_replicas(engine, one))
}

/// Carries out updates as one chain. If they `publish`, each piece waits until the one before has reached all replicas.
/// The results end before a blocking command that has to be served on its own.
pub(crate) fn run_chain(server: &Server, updates: Vec<Update>, publish: bool) -> BoxedFuture<'_, Vec<UpdateResult>> {
    Box::pin(async move {
        let send = |updates| run_chains(&server.updates, updates, PipelineOrder::Total, publish);
        let mut results = if updates.iter().any(Update::may_yield) {
            Box::pin(run_yielding(server, updates, send)).await
        } else {
            send(updates).await
        };
        for result in &mut results {
            take_trace(server, result);
        }
        results
    })
}

/// As [`run`], for a client that may track keys.
pub(crate) async fn run_tracked(
    server: &Server,
    mut update: Update,
    own_writes: Option<&mut OwnWrites>,
) -> UpdateResult {
    let Some(own_writes) = own_writes else { return run(server, update).await };
    let (report, keys) = (own_writes.ask(&mut update), update.keys.clone());
    let mut result = run(server, update).await;
    own_writes.finish_deferred(report, &keys, &mut result);
    result
}

/// An open update that names no key is tried here first, to find out where it has to go.
async fn run_in_cluster(engine: &Arc<UpdateEngine>, update: Update) -> UpdateResult {
    if !update.keys.is_empty() {
        return engine.update_one(update).await;
    }
    match engine.update_without_keys(&update).await {
        Ok(reply) => UpdateResult::unchanged(reply),
        Err(found) => {
            let traits = update.traits | Traits::FOUND_KEYS;
            engine.update_one(Update::new(update.action, found.into(), traits, update.protocol)).await
        }
    }
}

/// Carries out the updates of one client's batch and returns their results. Those that have a key in common take effect in
/// order.
pub async fn run_in_order(engine: &Arc<UpdateEngine>, updates: Vec<Update>) -> Vec<UpdateResult> {
    let history = if let [only] = &updates[..] { engine.history_of(only) } else { None };
    let expects_read = history.is_some_and(ScriptHistory::suggests_read);
    if let [only] = &updates[..]
        && (expects_read || engine.only_reads(only))
        && let Some(reply) = engine.read_by_script(only).await
    {
        if let Some(history) = history {
            history.note(true);
        }
        return vec![UpdateResult::unchanged(reply)];
    }
    let results = if are_independent(&updates) {
        engine.update(updates).await
    } else {
        Box::pin(run_chains(engine, updates, PipelineOrder::ByKey, false)).await
    };
    if let Some(history) = history {
        let is_unchanged =
            matches!(&results[..], [UpdateResult::Done { changed_slots, .. }] if changed_slots.is_empty());
        history.note(is_unchanged && !expects_read);
    }
    results
}

/// Sends the pieces of each chain one after the other, until all updates have a result or a blocking command has to wait.
async fn run_chains(
    engine: &Arc<UpdateEngine>,
    updates: Vec<Update>,
    order: PipelineOrder,
    publish: bool,
) -> Vec<UpdateResult> {
    let coordinator = &engine.coordinator;
    let mut chains = Chains::new(updates, order, !coordinator.replica.topology.is_unreplicated());
    let mut last_written = Vec::new();
    let mut has_published_here = false;
    let mut reply_bytes = 0;
    loop {
        let pieces = chains.next_pieces();
        if publish && !pieces.is_empty() {
            coordinator.departure_of_messages().await;
            // An update without keys does not wait for its messages, and the next one may publish at another node.
            let has_keys = pieces.iter().any(|piece| !piece.keys.is_empty());
            if std::mem::replace(&mut has_published_here, !has_keys) && has_keys {
                coordinator.arrival_of_messages().await;
            }
            // A subscriber that reads one replica has to find what the earlier pieces have written.
            let written = std::mem::replace(&mut last_written, pieces.iter().flat_map(Update::slots).collect());
            let quorum = coordinator.quorum();
            if !written.is_empty() && quorum.replicas > 1 && !quorum.is_strict(quorum) {
                Box::pin(coordinator.wait_for_updates(written)).await;
            }
        }
        let results = match <[Update; 1]>::try_from(pieces) {
            Ok([only]) => vec![Box::pin(run_in_cluster(engine, only)).await],
            Err(none) if none.is_empty() => return chains.into_results(),
            Err(pieces) => engine.update(pieces).await,
        };
        reply_bytes += results.iter().map(|result| result.bytes().len()).sum::<usize>();
        chains.complete(results);
        // Another proposer forgets each reply that it has sent, so only this node sees them pile up.
        if reply_bytes > SMALL_BYTES && has_used_up(&coordinator.replica.working_memory, reply_bytes) {
            chains.refuse_rest(&UpdateResult::NotDone { reason: Reason::Refused, message: NO_ROOM.into() });
        }
    }
}

fn have_same_replicas(engine: &UpdateEngine, updates: &[Update]) -> bool {
    engine.coordinator.have_same_replicas(updates.iter().flat_map(Update::slots))
}

/// Whether the working memory is exceeded, and so many of its bytes are a large share.
fn has_used_up(memory: &WorkingMemory, bytes: usize) -> bool {
    let room = memory.room();
    memory.taken(room) > room.capacity && bytes > room.capacity / 4
}
