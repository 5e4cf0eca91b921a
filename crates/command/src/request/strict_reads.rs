//! The commands of a strict connection that only read.
//!
//! The reads of a batch go side by side, and then it is verified that no key has changed meanwhile. So they are of one moment,
//! which fits any order.
//! If a key has changed, the commands from there on are repeated as updates. These wait for their turn, so busy writers cannot starve them.
//! Many keys are first read once more under a claim, which is much cheaper.

use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::topology::Quorum;
use ringkv_base::util::task::BoxedFuture;
use ringkv_cluster::coordinator::{Operation, Outcomes, StrictReads};

use super::batch::conditions::PipelineOrder;
use super::batch::{ReplyKind, RequestBatch};
use super::context::{Context, Flow};
use super::updates::{Route, run_batch};
use crate::server::Server;

/// Serves a command that reads the keys at `positions`. If it `is_brief`, as STRLEN is, a replica sends only the summary
/// of a long string.
#[inline(never)]
pub(crate) fn serve(context: &mut Context<'_>, positions: &[usize], kind: ReplyKind, is_brief: bool) -> Flow {
    let Context { request, slot, .. } = *context;
    let spec = context.batch.timer.current();
    let slot_at = |position| if position == 1 { slot } else { Slot::of_key(request.arg(position)) };
    let as_update = |context: &Context<'_>| context.to_update(spec, slot_at(positions[0]), positions);
    if spec.uses_unnamed_keys {
        return context.join_batch(as_update(context), Route::WithBatch);
    } else if context.batch.read_has_to_wait(slot) {
        return context.follow_with(slot_at(positions[0]), positions);
    }
    // Several reads have to be of one moment. If they turn out not to be, this command is repeated as an update.
    if positions.len() > 1 || !context.batch.work.operations.is_empty() {
        context.batch.push_repeatable(as_update(context));
    }
    if kind == ReplyKind::Query {
        let query = as_update(context);
        context.batch.work.queries.push(query);
    }
    for &position in positions {
        context.batch.push_read(slot_at(position), request.bytes(position), is_brief);
    }
    context.batch.push_reply(positions.len(), kind, context.state.protocol);
    context.count_query(spec, slot)
}

/// Carries out the reads of a batch and its queries. Returns the outcomes of the reads. A batch that `only_reads` has no updates.
pub(super) fn read_strictly<'a>(
    server: &'a Server,
    batch: &'a mut RequestBatch,
    quorum: Quorum,
    reads: &'a [Operation],
    only_reads: bool,
    now: UnixMs,
) -> BoxedFuture<'a, Outcomes> {
    Box::pin(async move {
        let wants_one_moment = batch.has_repeatable();
        let mut reads = StrictReads::new(&server.coordinator, quorum, reads);
        let mut outcomes = reads.read(wants_one_moment, now).await;
        batch.note_reads(&outcomes);
        let has_queries = batch.has_queries();
        let mut postponed = None;
        if has_queries {
            postponed = Box::pin(batch.answer_queries(server, quorum, &outcomes, only_reads)).await;
        }
        if wants_one_moment {
            let mut changed = Box::pin(reads.first_change(&outcomes)).await;
            if changed.is_some() && reads.are_many() && !has_queries {
                (outcomes, changed) = Box::pin(reads.read_claimed()).await;
            }
            let repeated = batch.take_repeated(changed.into_iter().chain(postponed).min());
            // The commands behind a postponed query must not show an earlier moment than it does.
            if postponed.is_some() {
                batch.postpone_as_updates(server, repeated);
            } else if !repeated.is_empty() {
                batch.add_query_replies(Box::pin(run_batch(server, repeated, PipelineOrder::Total)).await);
            }
        }
        outcomes
    })
}
