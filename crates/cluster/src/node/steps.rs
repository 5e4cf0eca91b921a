//! Serves the steps of a round that have come in one request.

use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_peer::{ArrivedValue, Payload, PeerReply, Step, Steps, Summary};

use crate::replica::{LargeRecord, Replica, Unserved};

/// About the length of a reply with a short value.
const REPLY_BYTES: usize = 96;

/// Serves each step as if it had come alone, and appends one reply. `values` has the results of slow deltas.
#[inline(never)]
pub(super) fn serve(
    replica: &Replica,
    from: NodeNumber,
    steps: Steps<'_>,
    values: &[ArrivedValue],
    now: UnixMs,
    out: &mut Vec<u8>,
) {
    let mut frames = Vec::with_capacity(steps.as_slice().len() * REPLY_BYTES);
    for step in steps.into_vec() {
        match step {
            Step::Transaction(request) => replica.serve_transaction(request, values, now).encode(&mut frames),
            Step::Update(request) => match replica.serve_update(from, request, values, now, &mut frames) {
                None => {}
                Some(Unserved::LargeRecord(_, large)) => encode_large(&large, &mut frames),
                Some(Unserved::Forwarded(_)) => {
                    PeerReply::Refused("ERR a step cannot forward an update".to_owned()).encode(&mut frames);
                }
            },
        }
    }
    Steps::encode_reply(&frames, out);
}

/// Appends a long string, or its summary if the reply would become so large that it holds up the link. The proposer then gets
/// the value as it gets a large collection.
fn encode_large(LargeRecord { version, expires_at, value }: &LargeRecord, frames: &mut Vec<u8>) {
    let (kind, bytes) = (value.as_ref().kind(), value.as_ref().byte_len());
    let fits = frames.len() + bytes < LARGE_BULK_BYTES;
    let payload = if fits { Payload::of(value) } else { Summary { kind, bytes }.to_payload() };
    PeerReply::encode_record(*version, *expires_at, Some(payload.as_ref()), frames);
}
