//! Deltas that take too long for the thread that serves their link: large ones, and those that copy a long string.
//!
//! Only the new value is computed on another thread. The request is then served like any other, so it is checked against
//! what the key holds by then. Later requests of the link wait; the clients of its thread do not.

use bytes::Bytes;
use smallvec::SmallVec;

use crate::codec::reply;
use crate::command::context::Flow;
use crate::command::deferred::{DeferredContext, infallible};
use crate::command::work::QUICK_PASS_BYTES;
use crate::peer::{ArrivedValue, Format, PeerRequest, TransactionRequest, UpdateRequest, WireRecord};
use crate::replica::Replica;
use crate::ring::{NodeNumber, Slot};
use crate::task;
use crate::value::{Value, delta};
use crate::version::Version;

/// A delta of this size changes about a thousand elements.
const QUICK_DELTA_BYTES: usize = 32 << 10;

/// The slow deltas of a request, each with its base.
fn find<'r>(replica: &Replica, request: &PeerRequest<'r>) -> Vec<(Value, &'r [u8])> {
    let slow = |record: &WireRecord<'r>, base: Version| {
        let delta = record.value.filter(|value| value.format == Format::Delta && !value.bytes.is_empty())?.bytes;
        let base = replica.store.value_at(Slot::of_key(record.key), record.key, base)?;
        let copied_bytes = delta::copied_bytes(base.as_ref(), delta);
        (delta.len() > QUICK_DELTA_BYTES || copied_bytes > QUICK_PASS_BYTES).then_some((base, delta))
    };
    match request {
        PeerRequest::Update(UpdateRequest::Accept { record, base, .. }) => slow(record, *base).into_iter().collect(),
        PeerRequest::Transaction(TransactionRequest::Accept { writes, .. }) => {
            writes.iter().filter_map(|write| slow(&write.record, write.base)).collect()
        }
        _ => Vec::new(),
    }
}

/// Whether a request has a slow delta.
#[inline(never)]
pub(super) fn has_any(replica: &Replica, request: &PeerRequest<'_>) -> bool {
    !find(replica, request).is_empty()
}

/// Serves such a request, given as its arguments and the large `values` among them.
#[cold]
pub(super) fn serve(peer: NodeNumber, args: Vec<Bytes>, mut values: Vec<ArrivedValue>) -> Flow {
    Flow::defer(move |DeferredContext { server, batch, .. }| {
        infallible(async move {
            let (replica, out) = (&server.replica, &mut batch.out);
            let words: SmallVec<[&[u8]; 8]> = args.iter().map(|word| &**word).collect();
            let request = PeerRequest::parse_args(&words).expect("it was parsed before");
            for (base, delta) in find(replica, &request) {
                let is_delta = |word: &&Bytes| word.as_ptr_range() == delta.as_ptr_range();
                let delta = args.iter().find(is_delta).expect("a value is an argument").clone();
                // Not one of the threads for slow updates: those of all nodes might wait for each other's replies.
                let apply = move || ArrivedValue::of_delta(delta.clone(), delta::apply(base.as_ref(), &delta));
                match task::spawn_blocking(apply).await {
                    Ok(applied) => values.insert(0, applied),
                    Err(error) => return reply::error(out, &format!("ERR the delta was not applied: {error}")),
                }
            }
            let membership = &server.node.membership;
            match membership.is_active().then(|| membership.fence(peer, &request)).transpose() {
                Ok(_admission) => {
                    let unanswered = server.node.serve_with_values(peer, request, &values, replica.wall.now(), out);
                    debug_assert!(unanswered.is_none(), "only writes have deltas");
                }
                Err(refusal) => refusal.encode(out),
            }
        })
    })
}
