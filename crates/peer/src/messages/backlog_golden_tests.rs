//! Compares the bytes of `RBACKLOG` and its replies with `tests/golden/backlog.txt`.

use bytes::Bytes;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;

use super::golden::BACKLOG;
use super::golden_tests::{assert_golden, assert_golden_requests, version};
use crate::{BacklogRequest, PeerRequest, RecordAccess, SnapshotHeader, ValueChanges, VersionDelta};

fn changes(steps: &[(u64, u64)]) -> ValueChanges {
    let delta = |&(base, next)| VersionDelta {
        base: version(base),
        version: version(next),
        expires_at: Some(UnixMs(17)),
        bytes: "d".into(),
    };
    ValueChanges { newest: version(9), is_large: true, deltas: Some(steps.iter().map(delta).collect()) }
}

#[test]
fn requests_keep_their_bytes() {
    let changes = |access| BacklogRequest::Changes { key: b"k", known: vec![version(3), version(5)], access };
    let requests = [
        ("peek", changes(RecordAccess::Peek)),
        ("read", changes(RecordAccess::Read)),
        ("held", changes(RecordAccess::ReadHeld)),
        ("snapshot", BacklogRequest::Snapshot(b"k")),
        ("chunk", BacklogRequest::Chunk { key: b"k", version: version(5), number: 8, received: 2 }),
        ("behind", BacklogRequest::Behind(Slot::FIRST)),
    ];
    assert_golden_requests(
        BACKLOG,
        "request:",
        requests.map(|(name, request)| (name, PeerRequest::Backlog(request))).into(),
    );
}

#[test]
fn replies_keep_their_bytes() {
    let replies = [("chain", changes(&[(3, 5), (5, 9)])), ("gap", ValueChanges { deltas: None, ..changes(&[]) })];
    let read = |bytes: &[u8]| ValueChanges::decode(&Bytes::copy_from_slice(bytes)).unwrap();
    assert_golden(BACKLOG, "changes:", &replies, |changes, out| out.extend(changes.encode()), read);
    let header = SnapshotHeader { version: version(5), expires_at: None, is_string: true, bytes: 300 };
    let read = |bytes: &[u8]| SnapshotHeader::decode(bytes).unwrap();
    assert_golden(BACKLOG, "snapshot:", &[("string", header)], |header, out| out.extend(header.encode()), read);
}

#[test]
fn deltas_that_are_cut_off_or_no_chain_are_refused() {
    let whole = changes(&[(3, 9)]).encode();
    assert_eq!(ValueChanges::decode(&whole.slice(..whole.len() - 1)), None);
    assert_eq!(ValueChanges::decode(&changes(&[(3, 4), (5, 9)]).encode()), None);
}
