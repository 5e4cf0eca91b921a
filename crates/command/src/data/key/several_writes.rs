//! MSET, DEL and UNLINK of several keys are one step, or are refused without an effect.
//!
//! That step is a transaction, or on a single node a write under the locks of all slots. Only a cluster with N = 1, or
//! with a W that is no majority, has no transactions of any keys. There these commands go key by key (`keyspace.rs`).

use ringkv_base::codec::{LARGE_BULK_BYTES, count_of, is_error, reply};
use ringkv_base::memory::job::NO_ROOM;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_cluster::coordinator::{Update, check_reachable, ensure_copies};
use ringkv_cluster::node::LongWrite;
use smallvec::SmallVec;

use crate::catalog::spec::{CommandId, CommandSpec};
use crate::errors::CommandError;
use crate::request::batch::long_command::{Access, LONG_COMMAND_KEYS, LongOutcome};
use crate::request::batch::quorum_errors::EncodedReply;
use crate::request::context::{Context, Flow};
use crate::request::deferred::DeferredContext;
use crate::request::updates::{self, Motive, WriteWay};
use crate::server::Server;

/// A write of more keys waits for its turn under a limit of memory.
const SHORT_WRITE_KEYS_MAX: usize = 1024;
/// A deferred write sends so many updates at a time, and has the copies of so many keys confirmed.
const KEYS_AT_ONCE: usize = 1024;

/// Serves the command as one step; `None` if it has only one key, or the cluster allows no such step.
pub(crate) fn write_at_once(context: &mut Context<'_>, spec: &CommandSpec) -> Option<Result<Flow, CommandError>> {
    let Context { server, request, .. } = *context;
    let is_deletion = spec.id != CommandId::MSet;
    let positions = (1..request.len()).step_by(if is_deletion { 1 } else { 2 });
    let keys = positions.len();

    // A single node has left a command with very many keys to another thread, and now resumes it.
    match context.batch.unfinished.long_command.outcome.take() {
        Some(LongOutcome::Count(deleted)) => return Some(Ok(reply_to_write(context, is_deletion, deleted))),
        Some(_) => return context.update(spec),
        None => {}
    }
    let is_mutated = is_on(Mutation::WriteGoesKeyByKey)
        || is_on(Mutation::LongWriteIsDivided)
            && !server.coordinator.is_within_transaction_limits(keys, request.frame_len());
    if keys == 1 || context.resume_at > 0 || !server.coordinator.allows_any_transaction() || is_mutated {
        return None;
    }
    if server.replica.topology.is_single_node() {
        return write_here(context, positions, is_deletion).map(Ok).or_else(|| context.update(spec));
    }

    // The transaction joins its batch, unless it has to wait for memory before it, or for further copies after it.
    let added_bytes = if is_deletion { 0 } else { request.frame_len() };
    let is_long = keys > SHORT_WRITE_KEYS_MAX || added_bytes >= LARGE_BULK_BYTES;
    let long_write = (is_long && server.node.memory.limit() > 0).then_some(LongWrite { keys, added_bytes });
    let motive = if is_deletion { Motive::Deletion } else { Motive::SeveralKeys };
    let copies = match context.write_way(motive, positions.clone()) {
        WriteWay::UpdateWithCopies(copies) => Some(copies),
        WriteWay::Update | WriteWay::Plain => None,
    };
    if long_write.is_none() && copies.is_none() {
        return context.update(spec);
    }
    let update = context.to_update(spec, context.slot, &positions.collect::<Vec<_>>());
    Some(Ok(defer_write(spec, vec![update], copies, long_write)))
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

/// Has a write carried out by these updates after its batch, with so many `copies` if these are given. A long one waits
/// for its turn, and is refused if there is no room for it.
pub(crate) fn defer_write(
    spec: &CommandSpec,
    updates: Vec<Update>,
    copies: Option<u16>,
    long_write: Option<LongWrite>,
) -> Flow {
    let counts_keys = matches!(spec.id, CommandId::Del | CommandId::Unlink);
    Flow::defer(move |DeferredContext { server, batch, .. }| {
        Box::pin(async move {
            match update_each(server, &updates, copies, long_write).await {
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
    server: &Server,
    updates: &[Update],
    copies: Option<u16>,
    long_write: Option<LongWrite>,
) -> Result<usize, EncodedReply> {
    let Server { coordinator, updates: engine, node, .. } = server;
    let _turn = match long_write {
        Some(write) => Some(node.memory.wait_for_turn(write).await.ok_or_else(|| CommandError::text(NO_ROOM))?),
        None => None,
    };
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
