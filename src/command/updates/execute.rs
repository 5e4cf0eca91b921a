//! Has the engine carry out updates, and makes their results into replies.

use std::sync::Arc;

use bytes::{Buf, Bytes};

use crate::codec::reply;
use crate::command::client::own_writes::OwnWrites;
use crate::command::metrics::ScriptTrace;
use crate::command::server::Server;
use crate::coordinator::{Cost, LocalResult, Traits, Update, UpdateEngine};
use crate::peer::UpdateResult;
use crate::time::UnixMs;

use super::chains::{Chains, Step, are_independent};

/// The client's reply.
#[must_use]
#[inline]
pub fn reply_of(result: UpdateResult) -> Bytes {
    match result {
        UpdateResult::Done { reply, .. } => reply,
        UpdateResult::NotDone { message, .. } | UpdateResult::Unknown { message } => {
            reply::encoded_error(&String::from_utf8_lossy(&message))
        }
    }
}

/// Carries out an update at once if it uses no key, or is quick and this node is the only replica of its keys.
pub(super) fn run_now(server: &Server, update: &Update, now: UnixMs, out: &mut Vec<u8>) -> LocalResult {
    let (engine, reply_at) = (&server.updates, out.len());
    if update.keys.is_empty() && !update.is_open() {
        engine.update_without_keys_now(update, out);
        return LocalResult::Done;
    }
    let result = update.with_ref(|update| engine.update_local(update, now, out));
    out.drain(reply_at..reply_at + ScriptTrace::record(&out[reply_at..], &server.metrics, &server.replica.wall));
    result
}

/// Carries out an update on its own, here if that is possible.
pub(crate) async fn run(server: &Server, update: Update) -> UpdateResult {
    let mut out = Vec::new();
    match run_now(server, &update, server.replica.wall.now(), &mut out) {
        LocalResult::Done => UpdateResult::Done { reply: out.into(), changed_slots: update.slots() },
        LocalResult::Failed(result) => *result,
        LocalResult::NotHere => {
            let _ticket = server.coordinator.throttle.enter(Cost::of(&[], std::slice::from_ref(&update))).await;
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
        reply.advance(ScriptTrace::record(reply, &server.metrics, &server.replica.wall));
    }
}

/// As [`run_in_order`], for a client of this server.
pub(crate) async fn run_batch(server: &Server, updates: Vec<Update>) -> Vec<UpdateResult> {
    let mut results = run_in_order(&server.updates, updates).await;
    for result in &mut results {
        take_trace(server, result);
    }
    results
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
    if are_independent(&updates) {
        return engine.update(updates).await;
    }
    let replica = &engine.coordinator.replica;
    let mut chains = Chains::new(updates, !replica.topology.is_unreplicated());
    loop {
        let Step { awaited, pieces } = chains.next_step();
        if !awaited.is_empty() && !replica.topology.is_unreplicated() {
            Box::pin(engine.coordinator.wait_for_updates(awaited)).await;
        }
        let results = match <[Update; 1]>::try_from(pieces) {
            Ok([only]) => vec![Box::pin(run_in_cluster(engine, only)).await],
            Err(none) if none.is_empty() => return chains.into_results(),
            Err(pieces) => engine.update(pieces).await,
        };
        chains.complete(results);
    }
}
