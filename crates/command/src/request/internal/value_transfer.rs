//! Value transfer: serves the requests by which a peer sends and fetches large values in chunks. See `peer/values`.
//!
//! Values that a peer has sent or is about to fetch belong to its connection and are dropped with it.

use bytes::Bytes;
use ringkv_base::codec::{LARGE_BULK_BYTES, reply};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::value::Encoder;
use ringkv_cluster::coordinator::AllNodes;
use ringkv_cluster::node::Unanswered;
use ringkv_cluster::replica::{LargeRecord, Replica};
use ringkv_peer::{
    ArrivedValue, Format, OfferedRecord, Payload, PeerReply, PeerRequest, ServerRequest, ValueRequest, ZERO_CHUNK,
    encode_offer,
};
use ringkv_store::Lookup;
use smallvec::SmallVec;

use crate::request::context::{Context, Flow};

use super::slow_deltas;

/// If a fetch takes longer than this many request timeouts, the peer gets the last chunk only if the record is still
/// current. Otherwise a deleted record might arrive after the GC of its tombstone.
const FETCH_TIMEOUTS: u64 = 10;

/// From this size on a collection is offered in chunks, since decoding it takes about a millisecond.
const OFFERED_COLLECTION_BYTES_MIN: usize = 128 << 10;

const NO_LARGE_VALUES: &str = "ERR this request has no large values";

/// Serves `RVALUE`.
#[inline(never)]
pub(super) fn serve(context: &mut Context<'_>, peer: NodeNumber, request: ValueRequest<'_>) -> Flow {
    let (values, out) = (&mut context.state.value_transfers, &mut context.batch.out);
    match request {
        ValueRequest::Put { number, bytes, chunk } => match values.put(number, bytes, chunk) {
            Ok(()) => reply::ok(out),
            Err(error) => reply::error(out, &format!("ERR {error}")),
        },
        ValueRequest::Zeros { number, bytes } => {
            return serve(context, peer, ValueRequest::Put { number, bytes, chunk: &ZERO_CHUNK });
        }
        ValueRequest::Use { values, request } => return serve_with_values(context, peer, &values, &request),
        ValueRequest::Get { number, bytes } => send_chunk(context, number, bytes),
        ValueRequest::Drop { number } => {
            values.forget(number);
            reply::ok(out);
        }
        ValueRequest::Decline { number } => {
            values.decline(number);
            reply::ok(out);
        }
    }
    Flow::Next
}

/// Serves a request whose large arguments were sent before it, given by the numbers of these values and their positions
/// among the arguments.
fn serve_with_values(
    context: &mut Context<'_>,
    peer: NodeNumber,
    positions: &[(u64, usize)],
    request: &[&[u8]],
) -> Flow {
    let (replica, now) = (&context.server.replica, context.now);
    let values: Option<SmallVec<[ArrivedValue; 1]>> =
        positions.iter().map(|&(number, _)| context.state.value_transfers.get(number)).collect();
    let out = &mut context.batch.out;
    let Some(values) = values else {
        reply::error(out, "ERR the value has not arrived on this connection");
        return Flow::Next;
    };
    let mut args: SmallVec<[&[u8]; 8]> = request.into();
    for (&(_, position), value) in positions.iter().zip(&values) {
        args[position] = &value.bytes;
    }
    match PeerRequest::parse_args(&args) {
        Ok(parsed) if slow_deltas::has_any(replica, &parsed) => {
            let mut args: Vec<Bytes> = request.iter().copied().map(Bytes::copy_from_slice).collect();
            for (&(_, position), value) in positions.iter().zip(&values) {
                args[position] = value.bytes.clone();
            }
            return slow_deltas::serve(peer, args, values.to_vec());
        }
        Ok(PeerRequest::Server(ServerRequest::Relay(node, message))) => {
            context.server.coordinator.pass_on(node, message);
            reply::ok(out);
        }
        Ok(PeerRequest::Server(ServerRequest::Relayed(request))) => {
            AllNodes(&context.server.coordinator).serve(peer, request).encode(out);
        }
        // It might wait for the admission that the request around it holds.
        Ok(PeerRequest::Membership(_)) => reply::error(out, NO_LARGE_VALUES),
        Ok(parsed) => match context.server.node.serve_with_values(peer, parsed, &values, now, out) {
            None => {}
            Some(Unanswered::LargeRecord(key, record)) => reply_large(context, key, &record),
            Some(Unanswered::Forwarded(update)) => context.server.updates.accept_forwarded(update).encode(out),
            Some(Unanswered::Value(_) | Unanswered::Server(_) | Unanswered::Ledger(_) | Unanswered::Check(_)) => {
                reply::error(out, NO_LARGE_VALUES);
            }
        },
        Err(error) => reply::error(out, &format!("ERR {error}")),
    }
    Flow::Next
}

/// Replies to a read whose value is too large to be copied. A very large one is offered to be fetched in chunks.
#[cold]
pub(crate) fn reply_large(context: &mut Context<'_>, key: &[u8], record: &LargeRecord) {
    let out = &mut context.batch.out;
    let &LargeRecord { version, expires_at, ref value } = record;
    let format = Format::of(value.as_ref());
    let bytes_min = if format == Format::String { LARGE_BULK_BYTES } else { OFFERED_COLLECTION_BYTES_MIN };
    let unsent = Encoder::new(value.clone());
    let bytes = unsent.remaining();
    if bytes < bytes_min {
        PeerReply::encode_record_head(version, expires_at, format, out);
        return context.batch.push_large_value(Payload::of(value).bytes.into());
    }
    let offered = OfferedRecord { key: key.into(), version, expires_at, requested_at: context.now, unsent };
    encode_offer(context.state.value_transfers.offer(offered), bytes, (version, expires_at), format, out);
}

/// Sends the next chunk of a value that was offered.
fn send_chunk(context: &mut Context<'_>, number: u64, bytes: usize) {
    let Some((chunk, offered)) = context.state.value_transfers.take_chunk(number, bytes) else {
        return reply::error(&mut context.batch.out, "ERR there is no such part");
    };
    if offered.unsent.remaining() == 0 && is_outdated(&context.server.replica, &offered, context.now) {
        return reply::error(&mut context.batch.out, "ERR it has changed since it was asked for");
    }
    PeerReply::encode_record_head(offered.version, offered.expires_at, Format::String, &mut context.batch.out);
    context.batch.push_large_value(chunk.into());
}

/// Whether a record was requested long ago and is no longer current.
fn is_outdated(replica: &Replica, offered: &OfferedRecord, now: UnixMs) -> bool {
    // If the clock was set since the request, the age of the request is unknown.
    let is_age_known = (replica.last_clock_step().time()..=now).contains(&offered.requested_at);
    if is_age_known && now.0 - offered.requested_at.0 <= FETCH_TIMEOUTS * replica.config.request_timeout_ms {
        return false;
    }
    let is_same = |lookup: Lookup<'_>| lookup.version() == Some(offered.version);
    !replica.store.read(Slot::of_key(&offered.key), &offered.key, now, is_same)
}
