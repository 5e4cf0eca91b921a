//! MGET and EXISTS on a single node, which shows all their keys as they are at one moment.

use ringkv_base::codec::reply;
use ringkv_store::{Lookup, StoredRecord};
use smallvec::SmallVec;

use super::read_query::{self, ReadQuery};
use crate::request::batch::long_command::{Access, LONG_COMMAND_KEYS, LongOutcome};
use crate::request::context::{Context, Flow};

/// Serves MGET, or goes on with one; `None` in a cluster. The records that do not fit into this batch stay for the next one.
pub(super) fn read_many(context: &mut Context<'_>) -> Option<Flow> {
    let records = match context.batch.unfinished.long_command.outcome.take() {
        Some(LongOutcome::Records(records)) => Some(records),
        _ if context.resume_at > 0 => None,
        _ if let Some(flow) = begin_if_long(context, Access::Read) => return Some(flow),
        _ => Some(take_snapshot(context)?),
    };
    if let Some(records) = records {
        context.batch.unfinished.snapshot = records.into_iter();
        reply::array(&mut context.batch.out, context.batch.unfinished.snapshot.len());
    }
    let batch = &mut *context.batch;
    loop {
        let record = batch.unfinished.snapshot.next()?;
        batch.timer.add_lookup(record.is_some());
        if let Some(value) = record.as_ref().and_then(StoredRecord::large_value) {
            batch.push_large_value(value);
        } else {
            let lookup = record.as_ref().map_or(Lookup::Missing, Lookup::Live);
            read_query::reply_from_store(ReadQuery::ValueOrNil, lookup, context.state.protocol, &mut batch.out);
        }
        if batch.unfinished.snapshot.len() == 0 {
            batch.unfinished.snapshot = std::vec::IntoIter::default();
            return Some(Flow::Next);
        } else if batch.is_full() {
            return Some(Flow::Resume(context.request.len() - batch.unfinished.snapshot.len()));
        }
    }
}

/// Serves EXISTS; `None` in a cluster.
pub(super) fn count_existing(context: &mut Context<'_>) -> Option<Flow> {
    let found = match context.batch.unfinished.long_command.outcome.take() {
        Some(LongOutcome::Count(found)) => found,
        _ if context.resume_at > 0 => return None,
        _ if let Some(flow) = begin_if_long(context, Access::Count) => return Some(flow),
        _ => take_snapshot(context)?.iter().flatten().count(),
    };
    for key in 1..context.request.len() {
        context.batch.timer.add_lookup(key <= found);
    }
    reply::count(&mut context.batch.out, found);
    Some(Flow::Next)
}

/// Leaves a read of very many keys to another thread.
fn begin_if_long(context: &mut Context<'_>, access: Access) -> Option<Flow> {
    let is_long = context.request.len() > LONG_COMMAND_KEYS && context.server.replica.topology.is_single_node();
    (is_long && !context.batch.has_pending()).then(|| {
        context.batch.unfinished.long_command.begin(access, context.request);
        Flow::Resume(1)
    })
}

/// The live records of a request with several keys. On a single node, an update that is left to its batch ends that batch.
fn take_snapshot(context: &Context<'_>) -> Option<Vec<Option<StoredRecord>>> {
    let Context { server, request, now, .. } = *context;
    if request.len() == 2 || !server.replica.topology.is_single_node() {
        return None;
    }
    let keys: SmallVec<[&[u8]; 16]> = request.args().skip(1).collect();
    server.coordinator.read_all_local(&keys, now)
}
