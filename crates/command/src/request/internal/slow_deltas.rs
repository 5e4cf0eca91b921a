//! Deltas that take too long for the thread that serves their link: large ones, and those that copy a long string. The same
//! goes for those by which a replica that is behind computes the base from its backlog.
//!
//! Only the new value is computed on another thread. The request is then served like any other, so it is checked against
//! what the key holds by then. Later requests of the link wait; the clients of its thread do not.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::util::task;
use ringkv_base::value::delta;
use ringkv_base::version::Version;
use ringkv_cluster::replica::{Derivation, Replica};
use ringkv_peer::{ArrivedValue, Format, PeerRequest, Step, TransactionRequest, UpdateRequest, WireRecord};
use smallvec::SmallVec;

use crate::request::context::Flow;
use crate::request::deferred::{DeferredContext, infallible};
use crate::request::work::QUICK_PASS_BYTES;

/// A delta of this size changes about a thousand elements.
const QUICK_DELTA_BYTES: usize = 32 << 10;

/// A delta of a request, and how this node gets its base.
struct SlowDelta<'r> {
    key: &'r [u8],
    base: Derivation,
    delta: &'r [u8],
}

/// The slow deltas of a request.
fn find<'r>(replica: &Replica, request: &PeerRequest<'r>) -> Vec<SlowDelta<'r>> {
    let slow = |record: &WireRecord<'r>, version: Version| {
        let key = record.key;
        let delta = record.value.filter(|value| value.format == Format::Delta)?.bytes;
        let stored = replica.store.record_at(Slot::of_key(key), key, version).as_ref().and_then(Derivation::of_record);
        let base = stored.or_else(|| replica.backlog.derivation(&replica.store, key, version, replica.wall.now()))?;
        let is_quick =
            delta.len() <= QUICK_DELTA_BYTES && base.copied_bytes(delta) <= QUICK_PASS_BYTES && base.is_quick();
        (!is_quick).then_some(SlowDelta { key, base, delta })
    };
    match request {
        PeerRequest::Update(UpdateRequest::Accept { record, base, .. }) => slow(record, *base).into_iter().collect(),
        PeerRequest::Transaction(TransactionRequest::Accept { writes, .. }) => {
            writes.iter().filter_map(|write| slow(&write.record, write.base)).collect()
        }
        PeerRequest::Steps(steps) => {
            let of_step = |step: &Step<'r>| match step {
                Step::Update(UpdateRequest::Accept { record, base, .. }) => slow(record, *base),
                _ => None,
            };
            steps.as_slice().iter().filter_map(of_step).collect()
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
            for SlowDelta { key, base, delta } in find(replica, &request) {
                let has_delta = |word: &&Bytes| delta.is_empty() || word.as_ptr_range().contains(&delta.as_ptr());
                let delta = args.iter().find(has_delta).expect("a value lies in an argument").slice_ref(delta);
                let key = Bytes::copy_from_slice(key);
                let replica = Arc::clone(replica);
                // Not one of the threads for slow updates: those of all nodes might wait for each other's replies.
                let apply = move || {
                    let base = replica.backlog.apply(&key, base)?.value;
                    (!delta.is_empty())
                        .then(|| ArrivedValue::of_delta(delta.clone(), delta::apply(base.as_ref(), &delta)))
                };
                match task::spawn_blocking(apply).await {
                    Ok(Some(applied)) => values.insert(0, applied),
                    Ok(None) => {}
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
