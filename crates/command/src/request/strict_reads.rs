//! The commands of a strict connection that only read.
//!
//! A node that keeps the keys makes the reply during dispatch, from its own copies. That *draft* is sent once another
//! replica has confirmed the versions. Otherwise the keys are read from a quorum, and the reply is made from the
//! outcomes.
//!
//! The reads of a batch go side by side, and then it is verified that no key has changed meanwhile. So they are of one moment,
//! which fits any order.
//! If a key has changed, the commands from there on are repeated as updates. These wait for their turn, so busy writers cannot starve them.
//! Many keys are first read once more under a claim, which is much cheaper.

use ringkv_base::codec::{is_error, reply};
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::topology::Quorum;
use ringkv_base::util::short_list::collect_short;
use ringkv_cluster::coordinator::{Operation, Outcomes, OwnCopy, StrictReads};
use ringkv_cluster::handler::{CurrentValue, UpdateContext};
use ringkv_store::{LARGE_BYTES, StoredRecord};
use smallvec::SmallVec;

use super::batch::conditions::PipelineOrder;
use super::batch::{ReplyKind, RequestBatch};
use super::context::{Context, Flow};
use super::updates::{Route, run_batch};
use crate::data::key::read_query::{ReadQuery, reply_from_store};
use crate::server::Server;

/// A batch with so many bytes of replies gets no further draft. Drafts wait for a round trip, and no memory is reserved
/// for them.
const DRAFTS_BYTES_MAX: usize = 64 << 10;

/// Serves a command that reads the keys at `positions`. If it `is_brief`, as STRLEN is, a replica sends only the summary
/// of a long string.
#[inline(never)]
pub(crate) fn serve(context: &mut Context<'_>, positions: &[usize], kind: ReplyKind, is_brief: bool) -> Flow {
    let Context { server, request, slot, now, .. } = *context;
    let spec = context.batch.timer.current();
    let slot_at = |position| if position == 1 { slot } else { Slot::of_key(request.arg(position)) };
    if spec.uses_unnamed_keys {
        return context.join_batch(context.to_update(spec, slot_at(positions[0]), positions), Route::WithBatch);
    } else if context.batch.read_has_to_wait(slot) {
        return context.follow_with(slot_at(positions[0]), positions);
    }

    let batch = &mut *context.batch;
    let first_read = batch.work.operations.len();
    for &position in positions {
        batch.push_read(slot_at(position), request.bytes(position), is_brief);
    }
    let reply = batch.reply_count();
    batch.work.strict.push(request, reply, first_read..first_read + positions.len());
    batch.push_reply(positions.len(), kind, context.state.protocol);

    // One check serves all reads of the batch, so each of them needs a copy.
    let copies = &mut batch.work.strict.copies;
    let reads = &batch.work.operations[first_read..];
    let has_copies = copies.len() == first_read && copies.read(&server.replica, context.state.quorum, reads, true, now);
    if !has_copies {
        return context.count_query(spec, slot);
    }
    let reply_at = batch.out.len();
    if reply_at < DRAFTS_BYTES_MAX {
        write_draft(context, positions, kind);
        // An error is counted in the statistics as soon as it stands among the replies.
        if is_error(&context.batch.out[reply_at..]) {
            context.batch.out.truncate(reply_at);
        }
        context.batch.keep_draft();
    }
    Flow::Next
}

/// Appends the reply by the last own copies of the batch, which are those of the keys at `positions`. It appends
/// nothing if the reply is large or takes long.
#[inline]
fn write_draft(context: &mut Context<'_>, positions: &[usize], kind: ReplyKind) {
    let Context { server, request, now, .. } = *context;
    let protocol = context.state.protocol;
    let RequestBatch { work, out, .. } = &mut *context.batch;
    let copies = &work.strict.copies[work.strict.copies.len() - positions.len()..];
    let records = copies.iter().filter_map(|copy| copy.record.as_ref());
    let is_small = || records.clone().map(StoredRecord::value_bytes).sum::<usize>() < LARGE_BYTES;
    match kind {
        ReplyKind::Read(query) if query.is_brief() || is_small() => {
            reply_from_store(query, copies[0].lookup(), protocol, out);
        }
        ReplyKind::Strings if is_small() => {
            reply::array(out, copies.len());
            for copy in copies {
                reply_from_store(ReadQuery::ValueOrNil, copy.lookup(), protocol, out);
            }
        }
        ReplyKind::Existing => reply::count(out, records.count()),
        ReplyKind::Query => {
            let args: SmallVec<[&[u8]; 8]> = request.args().collect();
            let keys: SmallVec<[&[u8]; 4]> = collect_short(positions.iter().map(|&position| args[position]));
            let current: SmallVec<[_; 2]> = copies.iter().map(current_value).collect();
            let mut query = UpdateContext::new(&args, &keys, &current, now, protocol, out);
            query.is_interruptible = true;
            query.is_draft = true;
            query.memory = Some(&server.replica.working_memory);
            server.updates.executor.run(None, &mut query, None);
        }
        _ => {}
    }
}

fn current_value(copy: &OwnCopy) -> Option<CurrentValue<'_>> {
    CurrentValue::of(copy.record.as_ref()?)
}

/// Carries out the reads of a batch and its queries. Returns the outcomes of the reads, or none if all have confirmed
/// drafts. A batch that `only_reads` has no updates.
pub async fn read_strictly(
    server: &Server,
    batch: &mut RequestBatch,
    quorum: Quorum,
    reads: &[Operation],
    only_reads: bool,
    now: UnixMs,
) -> Outcomes {
    let mut strict = StrictReads::new(&server.coordinator, quorum, reads);
    let is_confirmed = strict.check_copies(&batch.work.strict.copies, reads.len() > 1, now).await;
    let outcomes = match is_confirmed && batch.confirm_drafts() {
        true => Outcomes::new(),
        false => Box::pin(read_outcomes(server, batch, quorum, reads, strict, only_reads)).await,
    };
    batch.work.strict.clear();
    outcomes
}

/// Goes on after the check of the own copies, for the commands that have no confirmed draft.
async fn read_outcomes(
    server: &Server,
    batch: &mut RequestBatch,
    quorum: Quorum,
    reads: &[Operation],
    mut strict: StrictReads<'_>,
    only_reads: bool,
) -> Outcomes {
    let mut outcomes = strict.complete(&batch.work.strict.copies).await;
    batch.work.strict.copies.clear();
    batch.note_reads(&outcomes);
    batch.queue_strict_queries(reads);
    let has_queries = batch.has_queries();
    let mut postponed = None;
    if has_queries {
        postponed = Box::pin(batch.answer_queries(server, quorum, &outcomes, only_reads)).await;
    }
    if reads.len() == 1 {
        return outcomes;
    }

    let mut changed = Box::pin(strict.first_change(&outcomes)).await;
    if changed.is_some() && strict.are_many() && !has_queries {
        (outcomes, changed) = Box::pin(strict.read_claimed()).await;
    }
    let repeated = batch.take_repeated(reads, changed.into_iter().chain(postponed).min());
    // The commands behind a postponed query must not show an earlier moment than it does.
    if postponed.is_some() {
        batch.postpone_as_updates(server, repeated);
    } else if !repeated.is_empty() {
        batch.add_query_replies(Box::pin(run_batch(server, repeated, PipelineOrder::Total)).await);
    }
    outcomes
}
