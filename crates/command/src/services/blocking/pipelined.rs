//! Blocking commands in a pipeline. While they find elements, they share their round trips with the commands around them.
//!
//! Such a command joins its batch as an update, and all updates of the batch form one chain. If it finds nothing, the chain ends there.
//! The command is then taken back with all behind it (`batch/tentative.rs`), and waits as one that was sent alone.
//! A read of streams that no node has all joins in the same way, and is taken back if it would travel alone.

use ringkv_base::codec::Request;
use ringkv_cluster::coordinator::Traits;
use ringkv_store::ascending_slots;
use smallvec::SmallVec;

use crate::admin::client::state::SessionState;
use crate::catalog::spec::CommandId;
use crate::catalog::table;
use crate::request::batch::RequestBatch;
use crate::request::context::{Context, Flow};
use crate::request::updates::Route;
use crate::services::transaction::is_in_update;

use super::command::BlockingCommand;

/// A shorter pipeline is about as quick one command after the other, and its client is in the wait queue sooner.
const PIPELINE_MIN: usize = 4;

/// Adds a command to the batch, if that may save round trips.
pub(crate) fn try_in_batch(context: &mut Context<'_>, command: &BlockingCommand) -> Option<Flow> {
    let Context { server, batch, .. } = context;
    let is_in_pipeline = batch.is_empty() || batch.has_pending();
    if batch.take_was_taken_back() || batch.conditions.requests_left < PIPELINE_MIN || !is_in_pipeline {
        return None;
    }
    let (positions, slots) = (command.spec.key_positions(&command.words), command.slots());
    // A monitor would be shown twice what is taken back.
    let may_join = !server.metrics.monitors.any()
        && (!command.waits() || command.blocked_keys(&server.clients.blocked.keys).is_empty())
        && context.may_join_chain(&positions, &ascending_slots(slots.iter().copied()));
    if !may_join {
        return None;
    }
    let mut update = context.to_update(command.spec, slots[0], &positions);
    update.traits.set(Traits::BLOCKS, command.waits());
    update.traits.set(Traits::DIVIDED, command.is_divided(&context.server.coordinator));
    context.batch.begin_tentative();
    if context.join_batch(update, Route::WithBatch) == Flow::EndBatch
        || !command.writes() && context.count_large_reply() == Flow::EndBatch
    {
        context.batch.close_tentative();
    }
    Some(Flow::Tentative)
}

/// Whether a request may follow a blocking command in its batch. It has to have no effect before its turn in the chain comes.
#[cold]
pub fn may_follow_blocking(batch: &RequestBatch, state: &SessionState, request: &Request<'_>) -> bool {
    batch.has_room_for_tentative()
        && table::resolve(request.args()).is_ok_and(|spec| match spec.id {
            // EXEC would end the watches.
            CommandId::Multi => state.watch.is_none(),
            CommandId::Exec | CommandId::Publish | CommandId::SPublish => true,
            CommandId::Watch => false,
            _ => {
                let args: SmallVec<[&[u8]; 8]> = request.args().collect();
                is_in_update(spec) && spec.keys_with_access(&args).next().is_some()
            }
        })
}
