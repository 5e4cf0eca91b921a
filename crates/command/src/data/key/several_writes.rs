//! MSET, DEL and UNLINK of several keys are one step: a transaction, or on a single node a write under the locks of all their slots.
//!
//! Where the quorums allow no transaction, or one would exceed a limit, the keys are written one by one (`keyspace.rs`).

use std::sync::Arc;

use ringkv_base::codec::{LARGE_BULK_BYTES, count_of, is_error, reply};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_cluster::coordinator::{Update, UpdateEngine, check_reachable, ensure_copies};
use ringkv_cluster::node::LongWrite;
use smallvec::SmallVec;

use crate::catalog::spec::{CommandId, CommandSpec};
use crate::errors::CommandError;
use crate::request::batch::long_command::{Access, LONG_COMMAND_KEYS, LongOutcome};
use crate::request::batch::quorum_errors::EncodedReply;
use crate::request::context::{Context, Flow};
use crate::request::deferred::DeferredContext;
use crate::request::updates::{self, Motive, WriteWay};

/// So many keys are written at a time without asking whether their transaction fits into memory.
const KEYS_AT_ONCE: usize = 1024;

/// Serves the command as one step; `None` if it has only one key, or has to go key by key.
pub(crate) fn write_at_once(context: &mut Context<'_>, spec: &CommandSpec) -> Option<Result<Flow, CommandError>> {
    let Context { server, request, .. } = *context;
    let is_deletion = spec.id != CommandId::MSet;
    let positions = (1..request.len()).step_by(if is_deletion { 1 } else { 2 });
    match context.batch.unfinished.long_command.outcome.take() {
        Some(LongOutcome::Count(deleted)) => return Some(Ok(reply_to_write(context, is_deletion, deleted))),
        Some(_) => return context.update(spec),
        None => {}
    }
    if context.resume_at > 0 || positions.len() == 1 || is_on(Mutation::WriteGoesKeyByKey) {
        return None;
    }
    if server.replica.topology.is_single_node() {
        return write_here(context, positions, is_deletion).map(Ok).or_else(|| context.update(spec));
    }
    let memory = &server.node.memory;
    let write = LongWrite { keys: positions.len(), added_bytes: if is_deletion { 0 } else { request.frame_len() } };
    let is_long = write.keys > KEYS_AT_ONCE || write.added_bytes >= LARGE_BULK_BYTES;
    let waiting_write = (is_long && memory.limit() > 0).then_some(write);
    // A single node that has changed serves its clients as a cluster does, and no request of it is ever in doubt.
    let is_single = server.replica.topology.quorum.replicas == 1 && server.replica.topology.is_fully_replicated();
    let is_possible = (server.replica.decides_doubts() || is_single)
        && server.coordinator.is_within_transaction_limits(positions.len(), request.frame_len())
        && waiting_write.is_none_or(|write| memory.fits_long_write(write));
    let motive = if is_deletion { Motive::Deletion } else { Motive::SeveralKeys };
    let copies = match is_possible.then(|| context.write_way(motive, positions.clone()))? {
        WriteWay::Plain => return None,
        WriteWay::Update if waiting_write.is_none() => return context.update(spec),
        WriteWay::Update => None,
        WriteWay::UpdateWithCopies(copies) => Some(copies),
    };
    let update = context.to_update(spec, context.slot, &positions.collect::<Vec<_>>());
    Some(Ok(defer_write(spec, vec![update], copies, waiting_write)))
}

/// Serves the command on a single node. `None`, and nothing has happened, if it needs an update.
fn write_here(
    context: &mut Context<'_>,
    positions: impl ExactSizeIterator<Item = usize> + Clone,
    is_deletion: bool,
) -> Option<Flow> {
    let Context { server, request, now, ref batch, .. } = *context;
    if batch.conditions.checks_each_command || batch.has_pending() || is_deletion && batch.own_writes.is_some() {
        return None;
    }
    if !is_deletion
        && request.frame_len() >= LARGE_BULK_BYTES
        && positions.clone().any(|position| request.arg(position + 1).len() >= LARGE_BULK_BYTES)
    {
        return None;
    }
    // The writes of a tracking client are known as its own only on this thread.
    if positions.len() >= LONG_COMMAND_KEYS && batch.own_writes.is_none() {
        context.batch.unfinished.long_command.begin(if is_deletion { Access::Delete } else { Access::Write }, request);
        return Some(Flow::Resume(1));
    }
    let write = |position| (request.arg(position), (!is_deletion).then(|| request.arg(position + 1)));
    let writes: SmallVec<[_; 16]> = positions.map(write).collect();
    let deleted = server.coordinator.write_all_local(&writes, now)?;
    Some(reply_to_write(context, is_deletion, deleted))
}

fn reply_to_write(context: &mut Context<'_>, is_deletion: bool, deleted: usize) -> Flow {
    match is_deletion {
        true => reply::count(&mut context.batch.out, deleted),
        false => reply::ok(&mut context.batch.out),
    }
    Flow::Next
}

/// Has a write carried out by these updates after its batch, with so many `copies` if these are given. A long one waits for its turn.
pub(crate) fn defer_write(
    spec: &CommandSpec,
    updates: Vec<Update>,
    copies: Option<u16>,
    long_write: Option<LongWrite>,
) -> Flow {
    let counts_keys = matches!(spec.id, CommandId::Del | CommandId::Unlink);
    Flow::defer(move |DeferredContext { server, batch, .. }| {
        Box::pin(async move {
            let _turn = match long_write {
                Some(write) => Some(server.node.memory.wait_for_turn(write).await),
                None => None,
            };
            match update_each(&server.updates, &updates, copies).await {
                Ok(deleted) if counts_keys => reply::count(&mut batch.out, deleted),
                Ok(_) => reply::ok(&mut batch.out),
                Err(error) => batch.push_encoded(&error),
            }
            let slots: Vec<_> = updates.iter().flat_map(Update::slots).collect();
            batch.record_updates(&server.coordinator, &slots);
            Ok(())
        })
    })
}

/// Returns the number of deleted keys, or the reply with the first error.
async fn update_each(
    engine: &Arc<UpdateEngine>,
    updates: &[Update],
    copies: Option<u16>,
) -> Result<usize, EncodedReply> {
    let coordinator = &engine.coordinator;
    if let Some(copies) = copies {
        updates.iter().flat_map(Update::slots).try_for_each(|slot| check_reachable(coordinator, slot, copies))?;
    }
    let mut deleted = 0;
    for updates in updates.chunks(KEYS_AT_ONCE) {
        for reply in updates::run_in_order(engine, updates.to_vec()).await.into_iter().map(EncodedReply::from) {
            if is_error(&reply.bytes) {
                return Err(reply);
            }
            deleted += count_of(&reply.bytes).unwrap_or(0);
        }
        let Some(copies) = copies else { continue };
        let keys: Vec<_> =
            updates.iter().flat_map(|update| &update.keys).map(|key| (Slot::of_key(key), key.clone())).collect();
        for keys in keys.chunks(KEYS_AT_ONCE) {
            ensure_copies(coordinator, keys.to_vec(), copies).await?;
        }
    }
    Ok(deleted)
}
