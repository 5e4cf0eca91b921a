//! MGET and EXISTS on a single node, which shows all their keys as they are at one moment.

use smallvec::SmallVec;

use super::read_query::{self, ReadQuery};
use crate::codec::reply;
use crate::command::context::{Context, Flow};
use crate::store::{Lookup, StoredRecord};

/// Serves MGET, or goes on with one; `None` in a cluster. The records that do not fit into this batch stay for the next one.
pub(super) fn read_many(context: &mut Context<'_>) -> Option<Flow> {
    if context.resume_at == 0 {
        context.batch.snapshot = take_snapshot(context)?.into_iter();
        reply::array(&mut context.batch.out, context.batch.snapshot.len());
    }
    let batch = &mut *context.batch;
    loop {
        let record = batch.snapshot.next()?;
        batch.timer.add_lookup(record.is_some());
        if let Some(value) = record.as_ref().and_then(StoredRecord::large_value) {
            batch.push_large_value(value);
        } else {
            let lookup = record.as_ref().map_or(Lookup::Missing, Lookup::Live);
            read_query::reply_from_store(ReadQuery::ValueOrNil, lookup, context.state.protocol, &mut batch.out);
        }
        if batch.snapshot.len() == 0 {
            batch.snapshot = std::vec::IntoIter::default();
            return Some(Flow::Next);
        } else if batch.is_full() {
            return Some(Flow::Resume(context.request.len() - batch.snapshot.len()));
        }
    }
}

/// Serves EXISTS; `None` in a cluster.
pub(super) fn count_existing(context: &mut Context<'_>) -> Option<Flow> {
    let records = take_snapshot(context)?;
    for record in &records {
        context.batch.timer.add_lookup(record.is_some());
    }
    reply::count(&mut context.batch.out, records.iter().flatten().count());
    Some(Flow::Next)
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
