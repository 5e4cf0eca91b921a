//! Compares the bytes of every message between nodes with the files in `tests/golden/`.
//!
//! Nodes of earlier releases go on sending and expecting these bytes, so no line of such a file ever changes once it is
//! released. A later release that adds messages adds a file, as this one has `protocol-6.txt`, and a list beside those
//! here, and passes both to [`assert_golden`]. `RINGKV_GOLDEN=show cargo test golden -- --nocapture` prints the lines
//! as this build writes them.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringkv_base::codec::Protocol;
use ringkv_base::database::Database;
use ringkv_base::flush::{FlushMarker, FlushMarkers};
use ringkv_base::pubsub::{Message, NameFilter, SubscriptionKind, SubscriptionQuery};
use ringkv_base::record::Record;
use ringkv_base::ring::{NodeId, NodeNumber, ScanPosition, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::topology::ClusterId;
use ringkv_base::value::Kind;
use ringkv_base::version::{Base, Hlc, Incarnation, LogPosition, Version};

use crate::{ConditionalWrite, Format, Payload, ReadValue, Summary};

use super::golden::{
    CLUSTER_ID, COLLECTIONS, CONTENTION, DATABASE_FLUSHES, DATABASE_SCANS, DISK, HANDSHAKE, HORIZONS, MEMBERSHIP,
    ONE_ROUND, PROTOCOL_5, PROTOCOL_6, PUBSUB, REMOVALS, SETTLING, WATCHES, bytes_of, lines,
};
use crate::testing::{decode_replies, decode_requests};
use crate::values::{ValueOffer, ValueRequest, encode_offer};
use crate::{
    BatchedWrite, Digest, DigestScope, DigestState, DiskReport, DiskRequest, Hello, HelloReply, History, Horizons,
    Intent, ListedRecord, LogState, OmittedValues, PeerReply, PeerRequest, PeerScanReply, PeerScanRequest, ReadRecord,
    ReadResult, ReadResults, Reason, Release, RemovalRequest, RemovedKey, ScannedKey, SyncState, TransactionRequest,
    TransactionWrite, UpdateRequest, UpdateResult, Watermark,
};

/// Checks that each message is encoded as its golden line, and that `read` decodes each line as its message.
#[allow(clippy::print_stdout, reason = "lines for whoever adds a message")]
pub(super) fn assert_golden<T: std::fmt::Debug + PartialEq>(
    golden: &str,
    kind: &str,
    messages: &[(&str, T)],
    write: impl Fn(&T, &mut Vec<u8>),
    read: impl Fn(&[u8]) -> T,
) {
    let golden: BTreeMap<_, _> = lines(golden).into_iter().filter(|(name, _)| name.starts_with(kind)).collect();
    if std::env::var_os("RINGKV_GOLDEN").is_some() {
        for (name, message) in messages {
            let mut bytes = Vec::new();
            write(message, &mut bytes);
            println!("{kind}{name} {}", bytes.escape_ascii());
        }
        return;
    }
    for (name, message) in messages {
        let line = golden.get(format!("{kind}{name}").as_str()).unwrap_or_else(|| panic!("no line for {kind}{name}"));
        let mut bytes = Vec::new();
        write(message, &mut bytes);
        assert_eq!(bytes.escape_ascii().to_string(), *line, "{kind}{name} as it is written");
        assert_eq!(read(&bytes_of(line)), *message, "{kind}{name} as it is read");
    }
    assert_eq!(golden.len(), messages.len(), "each {kind} line has its message: {:?}", golden.keys());
}

pub(super) fn version(hlc: u64) -> Version {
    Version::new(Hlc(hlc), NodeNumber(2), Incarnation::new(7))
}

fn flush_markers() -> FlushMarkers {
    FlushMarkers { started: version(9).into(), committed: version(8).into() }
}

fn requests() -> Vec<(&'static str, PeerRequest<'static>)> {
    let (key, value, version) = (b"k\r\n\x00".as_slice(), b"v\xff".as_slice(), version(0x1234));
    let at = Some(UnixMs(1_700_000_000_000));
    let slot = |number| Slot::new(number).expect("a slot");
    let nodes = vec![NodeNumber(0), NodeNumber(2)];
    let scan = PeerScanRequest {
        from: ScanPosition::of_key(key),
        end_slot: 16384,
        count: 10,
        nodes: nodes.clone(),
        database: None,
    };
    let writes = |hlcs: &[u64]| {
        let write = |&hlc: &u64| BatchedWrite { key, value, version: self::version(hlc) };
        PeerRequest::WriteMany(hlcs.iter().map(write).collect())
    };
    vec![
        ("set", PeerRequest::Write { record: Record::new(key, Some(value), None), version }),
        ("set-expiring", PeerRequest::Write { record: Record::new(key, Some(value), at), version }),
        ("delete", PeerRequest::Write { record: Record::new(key, None, None), version }),
        ("sets-in-a-row", writes(&[5, 6, 7])),
        ("sets-with-steps", writes(&[5, 7, 8])),
        ("again", PeerRequest::RetryWrite { record: Record::new(key, value, None), version }),
        ("again-expiring", PeerRequest::RetryWrite { record: Record::new(key, value, at), version }),
        ("copy", PeerRequest::Copy { record: Record::new(key, Some(Payload::string(value)), None), version }),
        ("copy-expiring", PeerRequest::Copy { record: Record::new(key, Some(Payload::string(value)), at), version }),
        ("copy-tombstone", PeerRequest::Copy { record: Record::new(key, None, None), version }),
        ("revert", PeerRequest::Revert { key, version }),
        ("get", PeerRequest::Read { key }),
        ("gets", PeerRequest::ReadMany(vec![key, b"other"])),
        ("mark-blank", watermark(SyncState::Empty)),
        ("mark-syncing", watermark(SyncState::Syncing)),
        ("mark-caught-up", watermark(SyncState::InSync)),
        ("keys", PeerRequest::Keys { slot: slot(16383), from: 0 }),
        ("keys-further", PeerRequest::Keys { slot: slot(0), from: 7 }),
        ("digest", PeerRequest::Digest(DigestScope::All)),
        ("digest-groups", PeerRequest::Digest(DigestScope::Groups)),
        ("digest-group", PeerRequest::Digest(DigestScope::Group(127))),
        ("count", PeerRequest::Count { alive: nodes.clone() }),
        ("scan", PeerRequest::Scan(scan)),
        ("pick", PeerRequest::RandomKey { random: [1, u64::MAX], nodes }),
        ("sums", PeerRequest::SlotDigests(vec![slot(1), slot(16383)])),
        ("clock", PeerRequest::Clock),
        ("clock-hold", PeerRequest::PausePromises),
        ("clock-promises", PeerRequest::MaxPromise),
        ("beat", PeerRequest::Heartbeat),
        ("flush", PeerRequest::Flush { version, is_committed: false }),
        ("flush-decided", PeerRequest::Flush { version, is_committed: true }),
    ]
}

fn watermark(sync_state: SyncState) -> PeerRequest<'static> {
    PeerRequest::Watermark(Watermark { incarnation: Incarnation::new(7), lowest_uncommitted: Hlc(0x1234), sync_state })
}

fn updates() -> Vec<(&'static str, PeerRequest<'static>)> {
    let (key, value) = (b"k\r\n\x00".as_slice(), Some(b"v\xff".as_slice()));
    let (ballot, base, at) = (version(9), version(5), Some(UnixMs(1_700_000_000_000)));
    let forward =
        |protocol| UpdateRequest::Forward { id: 3, protocol, command: [b"INCR".as_slice(), key].as_slice().into() };
    let requests = vec![
        (
            "prepare",
            UpdateRequest::Prepare { key, ballot, force: false, omitted: OmittedValues::Trees, oldest_id: None },
        ),
        (
            "prepare-insist",
            UpdateRequest::Prepare { key, ballot, force: true, omitted: OmittedValues::Trees, oldest_id: None },
        ),
        (
            "accept",
            UpdateRequest::Accept {
                record: Record::new(key, value.map(Payload::string), None).into(),
                ballot,
                base,
                entry: &[],
            },
        ),
        (
            "accept-expiring",
            UpdateRequest::Accept {
                record: Record::new(key, value.map(Payload::string), at).into(),
                ballot,
                base,
                entry: &[],
            },
        ),
        (
            "accept-delete",
            UpdateRequest::Accept { record: Record::new(key, None, None).into(), ballot, base, entry: &[] },
        ),
        (
            "base",
            UpdateRequest::BaseRecord {
                record: Record::new(key, value.map(Payload::string), None),
                version: base,
                ballot,
            },
        ),
        (
            "base-expiring",
            UpdateRequest::BaseRecord {
                record: Record::new(key, value.map(Payload::string), at),
                version: base,
                ballot,
            },
        ),
        ("base-tombstone", UpdateRequest::BaseRecord { record: Record::new(key, None, None), version: base, ballot }),
        ("call", forward(Protocol::Resp2)),
        ("call-resp3", forward(Protocol::Resp3)),
    ];
    requests.into_iter().map(|(name, request)| (name, PeerRequest::Update(request))).collect()
}

fn record(value: Option<&'static [u8]>, expires_at: Option<u64>) -> ReadRecord {
    ReadRecord {
        version: version(5),
        expires_at: expires_at.map(UnixMs),
        value: value.map(Bytes::from_static).map(Into::into),
    }
}

fn replies() -> Vec<(&'static str, PeerReply)> {
    let (version, key) = (version(0x1234), Bytes::from_static(b"k\r\n\x00"));
    let value = Some(b"v\xff".as_slice());
    let digest = |sum, state| Digest { sum, state };
    let digests =
        vec![digest(1, DigestState::Stable), digest(u64::MAX, DigestState::Unstable), digest(0, DigestState::Syncing)];
    let listed = |is_gone, value_bytes| ListedRecord { key: key.clone(), version, is_gone, value_bytes };
    let scanned = |is_gone| ScannedKey { key: key.clone(), version, is_gone };
    let position = ScanPosition::of_key(&key);
    let scan = |stop| PeerScanReply {
        flush_markers: self::version(9).into(),
        stop,
        keys: vec![scanned(false), scanned(true)],
    };
    let refusals = vec![PeerReply::Ok, PeerReply::Stale(version), PeerReply::Syncing, PeerReply::Aborted];
    let results = vec![
        ReadResult::Record(record(value, None)),
        ReadResult::Record(record(value, Some(1_700_000_000_000))),
        ReadResult::Record(record(None, None)),
        ReadResult::Missing,
        ReadResult::Syncing,
        ReadResult::Large,
    ];
    vec![
        ("ok", PeerReply::Ok),
        ("prior-live", PeerReply::Prior { version, live: true }),
        ("prior-gone", PeerReply::Prior { version, live: false }),
        ("stale", PeerReply::Stale(version)),
        ("stale-syncing", PeerReply::StaleSyncing(version)),
        ("promised", PeerReply::Promised(version)),
        ("withheld", PeerReply::Unstable(version)),
        ("each", PeerReply::WriteReplies(refusals)),
        ("void", PeerReply::Aborted),
        ("kept", PeerReply::NotReverted),
        ("syncing", PeerReply::Syncing),
        ("drift", PeerReply::Drift("2 ms ahead".into())),
        ("missing", PeerReply::Missing),
        ("record", PeerReply::Record(record(value, None))),
        ("record-expiring", PeerReply::Record(record(value, Some(1_700_000_000_000)))),
        ("record-tombstone", PeerReply::Record(record(None, None))),
        ("records", PeerReply::ReadResults(ReadResults(results))),
        ("keys", PeerReply::Keys { records: vec![listed(false, 2), listed(true, 0)], next: None }),
        ("keys-further", PeerReply::Keys { records: Vec::new(), next: Some(7) }),
        ("digests", PeerReply::Digests { flush_markers: flush_markers(), digests }),
        ("scan", PeerReply::Scan(scan(None))),
        ("scan-stop", PeerReply::Scan(scan(Some(position)))),
        ("integer", PeerReply::Integer(1 << 63)),
        ("refused", PeerReply::Refused("ERR no record expires that late".into())),
    ]
}

fn hellos() -> Vec<(&'static str, Hello)> {
    let plain = Hello {
        topology: None,
        cluster_id: None,
        horizons: Horizons::default(),
        history: History { began: UnixMs(1), counted: Incarnation::new(2), newest: Hlc(3) },
        cluster: "test".into(),
        node: NodeId::from("node-1"),
        release: Release::PREVIOUS,
        fingerprint: 0xf1,
        settings: vec![("replication_factor".into(), "3".into()), ("virtual_nodes".into(), "256".into())],
        incarnation: Incarnation::new(7),
        sync_state: SyncState::Syncing,
        flush_markers: flush_markers(),
        secret: None,
    };
    let with_id = Hello { cluster_id: ClusterId::new(42), ..plain.clone() };
    vec![
        ("secret", Hello { secret: Some(b"swordfish\xff".to_vec()), ..plain.clone() }),
        ("plain", plain),
        ("horizons", Hello { horizons: horizons(), ..with_id.clone() }),
        ("id", with_id),
    ]
}

fn hello_replies() -> Vec<(&'static str, HelloReply)> {
    let hello_reply = HelloReply {
        cluster_id: None,
        horizons: Horizons::default(),
        topology: None,
        node: NodeId::from("node-2"),
        incarnation: Incarnation::new(7),
        known_incarnation: Incarnation::new(6),
        clock: Hlc(0x1234),
        wall_clock: UnixMs(1_700_000_000_000),
        sync_state: SyncState::InSync,
        flush_markers: flush_markers(),
        release: Release::PREVIOUS,
    };
    let with_id = HelloReply { cluster_id: ClusterId::new(42), ..hello_reply.clone() };
    vec![
        ("welcome", hello_reply),
        ("horizons", HelloReply { horizons: horizons(), ..with_id.clone() }),
        ("id", with_id),
    ]
}

fn horizons() -> Horizons {
    [(NodeNumber(1), Hlc(5)), (NodeNumber(2), Hlc(9))].into_iter().collect()
}

fn value_requests() -> Vec<(&'static str, ValueRequest<'static>)> {
    let request: &[&[u8]] = &[b"RSET", b"k", b"", b"0000000000001234-0002-000000000007"];
    let places = |values: &[(u64, usize)]| ValueRequest::Use { values: values.into(), request: request.to_vec() };
    vec![
        ("put", ValueRequest::Put { number: 7, bytes: 300_000, chunk: b"part\xff" }),
        ("use", places(&[(7, 2)])),
        ("use-two", places(&[(7, 2), (8, 3)])),
        ("get", ValueRequest::Get { number: 9, bytes: 65_280 }),
        ("drop", ValueRequest::Drop { number: 7 }),
        ("decline", ValueRequest::Decline { number: 9 }),
        ("zeros", ValueRequest::Zeros { number: 7, bytes: 300_000 }),
    ]
}

fn updates_omitting_values() -> Vec<(&'static str, PeerRequest<'static>)> {
    let (key, ballot, known) = (b"k\r\n\x00".as_slice(), version(9), version(5));
    let prepare =
        |force, omitted| PeerRequest::Update(UpdateRequest::Prepare { key, ballot, force, omitted, oldest_id: None });
    vec![
        ("prepare-knowing", prepare(false, OmittedValues::Known(known))),
        ("prepare-knowing-insist", prepare(true, OmittedValues::Known(known))),
        ("prepare-briefly", prepare(false, OmittedValues::Long)),
        ("prepare-briefly-insist", prepare(true, OmittedValues::Long)),
    ]
}

fn transactions() -> Vec<(&'static str, PeerRequest<'static>)> {
    let (ballot, base) = (version(9), version(5));
    let keys: Vec<&[u8]> = vec![b"a", b"k\r\n\x00"];
    let write = |key, value, expires_at| TransactionWrite { record: Record { key, value, expires_at }, base };
    let writes = vec![
        write(keys[0], Some(Payload::string(b"v\xff".as_slice())), None),
        write(keys[1], None, None),
        write(b"c", Some(Payload::string(b"")), Some(UnixMs(1_700_000_000_000))),
    ];
    let requests = vec![
        ("begin", TransactionRequest::Begin { ballot, settles: false, keys: keys.clone() }),
        ("begin-settling", TransactionRequest::Begin { ballot, settles: true, keys: keys.clone() }),
        ("accept", TransactionRequest::Accept { ballot, writes, entry: &[] }),
        ("revert", TransactionRequest::Revert { ballot, keys }),
        ("resolve", TransactionRequest::Resolve { ballot, has_settled: false }),
        ("resolve-settled", TransactionRequest::Resolve { ballot, has_settled: true }),
        ("list", TransactionRequest::List),
    ];
    requests.into_iter().map(|(name, request)| (name, PeerRequest::Transaction(request))).collect()
}

fn intents() -> Vec<(&'static str, PeerReply)> {
    let keys = vec![Bytes::from_static(b"a"), Bytes::from_static(b"k\r\n\x00")];
    let intent = |hlc, settles| Intent { ballot: version(hlc), settles, keys: keys.clone() };
    vec![
        ("intents", PeerReply::Intents(vec![intent(9, false), intent(5, true)])),
        ("intents-none", PeerReply::Intents(Vec::new())),
    ]
}

fn collection_requests() -> Vec<(&'static str, PeerRequest<'static>)> {
    let (key, ballot, base) = (b"k".as_slice(), version(9), version(5));
    let accept = |format, expires_at| {
        let value = Some(Payload { format, bytes: b"v".as_slice() });
        PeerRequest::Update(UpdateRequest::Accept {
            record: Record { key, value, expires_at }.into(),
            ballot,
            base,
            entry: &[],
        })
    };
    let prepare =
        UpdateRequest::Prepare { key, ballot, force: false, omitted: OmittedValues::Nothing, oldest_id: None };
    vec![
        ("get-whole", PeerRequest::ReadWhole { key }),
        ("get-brief", PeerRequest::ReadBrief { marks: b"01", keys: vec![key, b"l"] }),
        ("prepare-whole", PeerRequest::Update(prepare)),
        ("accept-collection", accept(Format::Collection, None)),
        ("accept-delta", accept(Format::Delta, Some(UnixMs(17)))),
        ("count-in", PeerRequest::CountIn { alive: vec![NodeNumber(2)], database: Database::DEFAULT }),
        ("uses-databases", PeerRequest::UsesDatabases(ballot)),
    ]
}

fn publish_requests() -> Vec<(&'static str, PeerRequest<'static>)> {
    let publish = |is_sharded| PeerRequest::Publish(Message { is_sharded, channel: b"c\r\n", payload: b"m\xff" });
    let query = |kind, filter| PeerRequest::Subscriptions(SubscriptionQuery { kind, filter });
    vec![
        ("publish", publish(false)),
        ("publish-to-shard-channel", publish(true)),
        ("channels", query(SubscriptionKind::Channel, NameFilter::Any)),
        ("matching-shard-channels", query(SubscriptionKind::ShardChannel, NameFilter::Matching(b"a*"))),
        ("named-patterns", query(SubscriptionKind::Pattern, NameFilter::Names(vec![b"a*", b"MATCH"]))),
    ]
}

/// The debug output of the one request in `bytes`.
fn request_in(bytes: &[u8]) -> String {
    let requests = decode_requests(bytes);
    assert_eq!(requests.len(), 1);
    format!("{:?}", PeerRequest::parse(&requests.first()).expect("a request"))
}

fn hello_in(bytes: &[u8]) -> Hello {
    let requests = decode_requests(bytes);
    Hello::parse_args(&requests.first().args().collect::<Vec<_>>()).expect("a hello")
}

fn hello_reply_in(bytes: &[u8]) -> HelloReply {
    HelloReply::from_frame(decode_replies(bytes).remove(0)).expect("a welcome")
}

#[test]
fn requests_keep_their_bytes() {
    let messages = [
        (PROTOCOL_5, "request:", requests()),
        (PROTOCOL_5, "update:", updates()),
        (PROTOCOL_6, "update:", updates_omitting_values()),
        (PROTOCOL_6, "transaction:", transactions()),
        (PUBSUB, "request:", publish_requests()),
        (MEMBERSHIP, "request:", vec![("member", PeerRequest::Membership(b"{}"))]),
        (COLLECTIONS, "request:", collection_requests()),
        (ONE_ROUND, "request:", vec![("write", conditional_write())]),
        (DISK, "request:", disk_requests()),
        (
            DATABASE_FLUSHES,
            "request:",
            vec![
                ("flush", PeerRequest::flush(database_marker(), false)),
                ("flush-decided", PeerRequest::flush(database_marker(), true)),
            ],
        ),
        (CONTENTION, "request:", contention_requests()),
        (REMOVALS, "request:", removal_requests()),
        (
            SETTLING,
            "request:",
            vec![("settle", PeerRequest::Transaction(TransactionRequest::Settle { keys: vec![b"a", b"b"] }))],
        ),
    ];
    for (golden, kind, messages) in messages {
        assert_golden_requests(golden, kind, messages);
    }
}

/// As [`assert_golden`], for requests.
pub(super) fn assert_golden_requests(golden: &str, kind: &str, messages: Vec<(&'static str, PeerRequest<'_>)>) {
    let encoded = |(name, request): (&'static str, PeerRequest<'_>)| {
        let mut bytes = Vec::new();
        request.encode(&mut bytes);
        (name, (bytes, format!("{request:?}")))
    };
    let messages: Vec<_> = messages.into_iter().map(encoded).collect();
    let read = |bytes: &[u8]| (bytes.to_vec(), request_in(bytes));
    assert_golden(golden, kind, &messages, |(bytes, _), out| out.extend_from_slice(bytes), read);
}

#[test]
fn replies_keep_their_bytes() {
    let read = |bytes: &[u8]| PeerReply::from_frame(decode_replies(bytes).remove(0)).expect("a reply");
    assert_golden(PROTOCOL_5, "reply:", &replies(), PeerReply::encode, read);
    assert_golden(PROTOCOL_6, "reply:", &intents(), PeerReply::encode, read);
    let value = Some(ReadValue::Summary(Summary { kind: Kind::Hash, bytes: 81_920 }));
    let summary = PeerReply::Record(ReadRecord { value, ..record(None, None) });
    assert_golden(COLLECTIONS, "reply:", &[("summary", summary)], PeerReply::encode, read);
    let subscribers = PeerReply::Subscribers(vec![(Bytes::from_static(b"a"), 2), (Bytes::from_static(b"b\xff"), 1)]);
    assert_golden(PUBSUB, "reply:", &[("subscribers", subscribers)], PeerReply::encode, read);
    let mut flush_markers = FlushMarkers::default();
    flush_markers.advance(version(5).into(), true);
    flush_markers.advance(database_marker(), false);
    let digests = PeerReply::Digests { flush_markers, digests: Vec::new() };
    assert_golden(DATABASE_FLUSHES, "reply:", &[("digests", digests)], PeerReply::encode, read);
}

#[test]
fn the_handshake_keeps_its_bytes() {
    assert_golden(HANDSHAKE, "hello:", &hellos(), Hello::encode, hello_in);
    assert_golden(HANDSHAKE, "welcome:", &hello_replies(), HelloReply::encode, hello_reply_in);
}

#[test]
fn messages_with_the_id_of_the_cluster_keep_their_bytes() {
    let cluster_id = ClusterId::new(42);
    let report = PeerReply::Disk(Box::new(DiskReport { cluster_id, ..DiskReport::default() }));
    let read = |bytes: &[u8]| PeerReply::from_frame(decode_replies(bytes).remove(0)).expect("a reply");
    assert_golden(CLUSTER_ID, "reply:", &[("report", report)], PeerReply::encode, read);
}

#[test]
fn requests_about_watched_keys_keep_their_bytes() {
    let watched = PeerRequest::Removal(RemovalRequest::Watched(vec![1, 258]));
    let stamp = PeerRequest::Removal(RemovalRequest::Stamp(vec![1]));
    assert_golden_requests(WATCHES, "request:", vec![("watched", watched), ("stamp", stamp)]);
}

#[test]
fn messages_about_horizons_keep_their_bytes() {
    let nodes = vec![NodeNumber(1), NodeNumber(2)];
    let absent = PeerRequest::Removal(RemovalRequest::Absent { epoch: 4, nodes: nodes.clone() });
    let exclude = PeerRequest::Removal(RemovalRequest::Exclude { epoch: 4, horizon: Hlc(9), nodes });
    assert_golden_requests(HORIZONS, "request:", vec![("absent", absent), ("exclude", exclude)]);
}

#[test]
fn the_messages_about_large_values_keep_their_bytes() {
    let values = value_requests().into_iter().map(|(name, request)| (name, PeerRequest::Value(request)));
    assert_golden_requests(PROTOCOL_6, "value:", values.collect());

    let offers = vec![("plain", None), ("expiring", Some(UnixMs(1_700_000_000_000)))];
    let write = |expires_at: &Option<UnixMs>, out: &mut Vec<u8>| {
        encode_offer(9, 300_000, (version(5), *expires_at), crate::Format::String, out);
    };
    let read = |bytes: &[u8]| ValueOffer::from_frame(&decode_replies(bytes)[0]).expect("an offer").record.expires_at;
    assert_golden(PROTOCOL_6, "offer:", &offers, write, read);
}

#[test]
fn the_previous_release_may_ask_for_digests_without_naming_their_kind() {
    assert_eq!(
        request_in(b"*2\r\n$5\r\nRSUMS\r\n$1\r\n0\r\n"),
        format!("{:?}", PeerRequest::SlotDigests(vec![Slot::FIRST]))
    );
}

#[test]
fn every_command_is_in_a_golden_file() {
    assert_eq!(super::golden::missing(super::wire::NAMES.into_iter().map(str::to_owned)), [""; 0]);
}

fn database_marker() -> FlushMarker {
    FlushMarker { database: Database::new(3), version: version(9) }
}

fn conditional_write() -> PeerRequest<'static> {
    PeerRequest::Update(UpdateRequest::Conditional(vec![ConditionalWrite {
        record: Record::new(b"k", Some(Payload::string(b"v")), Some(UnixMs(17))),
        base: Base { version: version(5), is_live: true },
        ballot: Some(version(9)),
        is_large: false,
        has_next: false,
        entry: &[],
    }]))
}

fn contention_requests() -> Vec<(&'static str, PeerRequest<'static>)> {
    let done =
        |result, versions| PeerRequest::Update(UpdateRequest::ForwardResult { id: 3, result, versions, times: None });
    let not_done = |reason| done(UpdateResult::NotDone { reason, message: b"ERR" }, Vec::new());
    let changed_slots = [Slot::of_key(b"k")].as_slice().into();
    let part = TransactionRequest::Part { ballot: version(9), settles: true, before: 2, total: 5, keys: vec![b"k"] };
    vec![
        ("deferred", PeerRequest::Transaction(TransactionRequest::Ask { version: version(9), key: b"k" })),
        ("release", PeerRequest::Transaction(TransactionRequest::Release { ballot: version(9), keys: vec![b"k"] })),
        ("announce", PeerRequest::Transaction(TransactionRequest::Announce { ballot: version(9), keys: vec![b"k"] })),
        ("part", PeerRequest::Transaction(part)),
        ("renew", PeerRequest::Transaction(TransactionRequest::Renew { ballot: version(9) })),
        ("done", done(UpdateResult::Done { reply: b":1\r\n", changed_slots }, vec![(b"k", version(9))])),
        ("done-unknown", done(UpdateResult::Unknown { message: b"ERR" }, Vec::new())),
        ("done-unavailable", not_done(Reason::Unavailable)),
        ("done-in-use", not_done(Reason::InUseAt(NodeNumber(2)))),
        ("done-contended", not_done(Reason::Contended)),
        ("done-large", not_done(Reason::TooLarge)),
        ("done-divide", not_done(Reason::TooMuchAtOnce)),
        ("done-refused", not_done(Reason::Refused)),
        ("stop", PeerRequest::Update(UpdateRequest::Stop(Incarnation::new(7)))),
    ]
}

fn removal_requests() -> Vec<(&'static str, PeerRequest<'static>)> {
    let (epoch, keys) = (4, || vec![RemovedKey { key: b"k", version: version(9) }]);
    let positions = vec![(NodeNumber(2), LogPosition { incarnation: Incarnation::new(7), sequence: 8 })];
    let requests = [
        ("check", RemovalRequest::Check { epoch, keys: keys() }),
        ("hold", RemovalRequest::Hold { epoch, keys: keys() }),
        ("drain", RemovalRequest::Drain { epoch, up_to: version(9) }),
        ("drained", RemovalRequest::Drained { generation: 3 }),
        ("drop", RemovalRequest::Drop { epoch, positions, keys: keys() }),
        ("keep", RemovalRequest::Keep { needed: version(5), up_to: version(9) }),
        ("witness", RemovalRequest::Witness(keys())),
    ];
    requests.into_iter().map(|(name, request)| (name, PeerRequest::Removal(request))).collect()
}

fn disk_requests() -> Vec<(&'static str, PeerRequest<'static>)> {
    let keys = DiskRequest::Keys { slot: Slot::FIRST, from: 1, since: Hlc(2), merged: Incarnation::new(3) };
    vec![
        ("report", PeerRequest::Disk(DiskRequest::Report)),
        ("sync", PeerRequest::Disk(DiskRequest::Sync)),
        ("keys", PeerRequest::Disk(keys)),
        ("read-held", PeerRequest::ReadHeld { key: b"k" }),
        ("evict", PeerRequest::Evict { horizon: Version::default() }),
        ("slots", PeerRequest::Disk(DiskRequest::Slots)),
    ]
}

#[test]
fn replies_about_disks_keep_their_bytes() {
    let [current, durable, yours] =
        [1, 3, 5].map(|number| LogPosition { incarnation: Incarnation::new(number), sequence: number + 1 });
    let records = vec![ListedRecord { key: Bytes::from_static(b"k"), value_bytes: 9, ..ListedRecord::default() }];
    let replies = [
        (
            "report",
            PeerReply::Disk(Box::new(DiskReport {
                log: LogState::On,
                current,
                durable,
                yours,
                is_full: true,
                cluster_id: None,
            })),
        ),
        ("held", PeerReply::Held { is_syncing: true, older_sum: 255, records, next: Some(7) }),
    ];
    let read = |bytes: &[u8]| PeerReply::from_frame(decode_replies(bytes).remove(0)).expect("a reply");
    assert_golden(DISK, "reply:", &replies, PeerReply::encode, read);
}

#[test]
fn the_scan_of_one_database_keeps_its_bytes() {
    let database = ringkv_base::database::Database::new(7);
    let scan =
        PeerScanRequest { from: ScanPosition::FIRST, end_slot: 16384, count: 10, nodes: vec![NodeNumber(2)], database };
    let mut bytes = Vec::new();
    PeerRequest::Scan(scan.clone()).encode(&mut bytes);
    assert_eq!(bytes, bytes_of(lines(DATABASE_SCANS)["request:scan"]));
    let decoded = decode_requests(&bytes);
    assert_eq!(PeerRequest::parse(&decoded.first()), Ok(PeerRequest::Scan(scan)));
}

#[test]
fn a_result_with_times_keeps_its_bytes() {
    let micros = [1, 2, 3, 4, 5, 6, 5].map(u32::to_be_bytes);
    let times = ringkv_base::util::phases::PhaseTimes::decode(&[micros.as_flattened(), &[0, 2]].concat()).map(Box::new);
    let result = UpdateResult::NotDone { reason: Reason::UnknownScript, message: &b"ERR"[..] };
    let request = PeerRequest::Update(UpdateRequest::ForwardResult { id: 3, result, versions: Vec::new(), times });
    assert_golden_requests(super::golden::FORWARDED, "result:", vec![("unknown-script-with-times", request)]);
}
