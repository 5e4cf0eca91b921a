//! Compares the bytes of every message between nodes with the files in `tests/golden/`.
//!
//! Nodes of the previous release send and expect these bytes, so a line stays as it is for as long as a supported
//! release sends its message. A new message gets a line in the file of its topic, and an entry in the list of its test.
//! `RINGKV_GOLDEN=show cargo test golden -- --nocapture` prints the lines as this build writes them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::Protocol;
use ringkv_base::database::Database;
use ringkv_base::flush::{FlushMarker, FlushMarkers};
use ringkv_base::pubsub::{Deposit, Lane, Message, MessageNumber, NameFilter, SubscriptionKind, SubscriptionQuery};
use ringkv_base::record::Record;
use ringkv_base::ring::{NodeId, NodeNumber, ScanPosition, Slot};
use ringkv_base::scan_filter::ScanFilter;
use ringkv_base::time::UnixMs;
use ringkv_base::topology::ClusterId;
use ringkv_base::util::phases::PhaseTimes;
use ringkv_base::value::Kind;
use ringkv_base::version::{Base, Hlc, Incarnation, LogPosition, Version};

use crate::{ConditionalWrite, Format, Payload, ReadValue, Summary};

use super::golden::{
    DISK, FLUSHES, FORWARDED, HANDSHAKE, LISTINGS, MEMBERSHIP, PUBSUB, READS, REMOVALS, TRANSACTIONS, UPDATES, VALUES,
    WRITES, bytes_of, lines,
};
use crate::testing::{decode_replies, decode_requests};
use crate::values::{ValueOffer, ValueRequest, encode_offer};
use crate::{
    BatchedWrite, Digest, DigestScope, DigestState, DiskReport, DiskRequest, Hello, HelloReply, History, Horizons,
    Intent, ListedRecord, LogState, OmittedValues, PeerReply, PeerRequest, PeerScanReply, PeerScanRequest, ReadRecord,
    ReadResult, ReadResults, Reason, Release, RemovalRequest, RemovedKey, ScannedKey, SyncState, TransactionRequest,
    TransactionWrite, UpdateRequest, UpdateResult, Watermark,
};

const KEY: &[u8] = b"k\r\n\x00";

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

/// Checks the lines of a file that begin with `reply:`, as [`assert_golden`] does.
fn assert_golden_replies(golden: &str, replies: &[(&str, PeerReply)]) {
    let read = |bytes: &[u8]| PeerReply::from_frame(decode_replies(bytes).remove(0)).expect("a reply");
    assert_golden(golden, "reply:", replies, PeerReply::encode, read);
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

pub(super) fn version(hlc: u64) -> Version {
    Version::new(Hlc(hlc), NodeNumber(2), Incarnation::new(7))
}

fn flush_markers() -> FlushMarkers {
    FlushMarkers { started: version(9).into(), committed: version(8).into() }
}

fn database_marker() -> FlushMarker {
    FlushMarker { database: Database::new(3), version: version(9) }
}

fn horizons() -> Horizons {
    [(NodeNumber(1), Hlc(5)), (NodeNumber(2), Hlc(9))].into_iter().collect()
}

fn watermark(sync_state: SyncState) -> PeerRequest<'static> {
    PeerRequest::Watermark(Watermark { incarnation: Incarnation::new(7), lowest_uncommitted: Hlc(0x1234), sync_state })
}

fn record(value: Option<&'static [u8]>, expires_at: Option<u64>) -> ReadRecord {
    ReadRecord {
        version: version(5),
        expires_at: expires_at.map(UnixMs),
        value: value.map(Bytes::from_static).map(Into::into),
    }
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

#[test]
fn the_handshake_keeps_its_bytes() {
    assert_golden(HANDSHAKE, "hello:", &hellos(), Hello::encode, hello_in);
    assert_golden(HANDSHAKE, "welcome:", &hello_replies(), HelloReply::encode, hello_reply_in);
}

#[test]
fn writes_keep_their_bytes() {
    let (key, value, version) = (KEY, b"v\xff".as_slice(), version(0x1234));
    let at = Some(UnixMs(1_700_000_000_000));
    let writes = |hlcs: &[u64]| {
        let write = |&hlc: &u64| BatchedWrite { key, value, version: self::version(hlc) };
        PeerRequest::WriteMany(hlcs.iter().map(write).collect())
    };
    let requests = vec![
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
        ("mark-blank", watermark(SyncState::Empty)),
        ("mark-syncing", watermark(SyncState::Syncing)),
        ("mark-caught-up", watermark(SyncState::InSync)),
        ("beat", PeerRequest::Heartbeat),
    ];
    assert_golden_requests(WRITES, "request:", requests);

    let refusals = vec![PeerReply::Ok, PeerReply::Stale(version), PeerReply::Syncing, PeerReply::Aborted];
    let replies = [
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
        ("integer", PeerReply::Integer(1 << 63)),
        ("refused", PeerReply::Refused("ERR no record expires that late".into())),
    ];
    assert_golden_replies(WRITES, &replies);
}

#[test]
fn reads_keep_their_bytes() {
    let requests = vec![
        ("get", PeerRequest::Read { key: KEY }),
        ("gets", PeerRequest::ReadMany(vec![KEY, b"other"])),
        ("get-whole", PeerRequest::ReadWhole { key: b"k" }),
        ("get-brief", PeerRequest::ReadBrief { marks: b"01", keys: vec![b"k", b"l"] }),
    ];
    assert_golden_requests(READS, "request:", requests);

    let value = Some(b"v\xff".as_slice());
    let results = vec![
        ReadResult::Record(record(value, None)),
        ReadResult::Record(record(value, Some(1_700_000_000_000))),
        ReadResult::Record(record(None, None)),
        ReadResult::Missing,
        ReadResult::Syncing,
        ReadResult::Large,
    ];
    let summary = ReadValue::Summary(Summary { kind: Kind::Hash, bytes: 81_920 });
    let replies = [
        ("missing", PeerReply::Missing),
        ("unsure", PeerReply::Unsure(version(5))),
        ("record", PeerReply::Record(record(value, None))),
        ("record-expiring", PeerReply::Record(record(value, Some(1_700_000_000_000)))),
        ("record-tombstone", PeerReply::Record(record(None, None))),
        ("records", PeerReply::ReadResults(ReadResults(results))),
        ("summary", PeerReply::Record(ReadRecord { value: Some(summary), ..record(None, None) })),
    ];
    assert_golden_replies(READS, &replies);
}

#[test]
fn requests_for_listings_keep_their_bytes() {
    let key = KEY;
    let slot = |number| Slot::new(number).expect("a slot");
    let nodes = vec![NodeNumber(0), NodeNumber(2)];
    let scan = PeerScanRequest {
        from: ScanPosition::of_key(key),
        end_slot: 16384,
        count: 10,
        nodes: nodes.clone(),
        database: None,
        filter: None,
    };
    let of_database = PeerScanRequest {
        from: ScanPosition::FIRST,
        nodes: vec![NodeNumber(2)],
        database: Database::new(7),
        ..scan.clone()
    };
    let filter = ScanFilter::new(b"a*", Some(Kind::Set)).map(Arc::new);
    let filtered = PeerScanRequest { filter, ..of_database.clone() };
    let requests = vec![
        ("keys", PeerRequest::Keys { slot: slot(16383), from: 0 }),
        ("keys-further", PeerRequest::Keys { slot: slot(0), from: 7 }),
        ("digest", PeerRequest::Digest(DigestScope::All)),
        ("digest-groups", PeerRequest::Digest(DigestScope::Groups)),
        ("digest-group", PeerRequest::Digest(DigestScope::Group(127))),
        ("count", PeerRequest::Count { alive: nodes.clone() }),
        ("count-in", PeerRequest::CountIn { alive: vec![NodeNumber(2)], database: Database::DEFAULT }),
        ("scan", PeerRequest::Scan(scan)),
        ("scan-database", PeerRequest::Scan(of_database)),
        ("scan-filtered", PeerRequest::Scan(filtered)),
        ("pick", PeerRequest::RandomKey { random: [1, u64::MAX], nodes }),
        ("sums", PeerRequest::SlotDigests(vec![slot(1), slot(16383)])),
    ];
    assert_golden_requests(LISTINGS, "request:", requests);
}

#[test]
fn listings_keep_their_bytes() {
    let key = Bytes::from_static(KEY);
    let version = version(0x1234);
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
        left_out: 0,
    };
    let mut with_database = FlushMarkers::default();
    with_database.advance(self::version(5).into(), true);
    with_database.advance(database_marker(), false);
    let replies = [
        ("keys", PeerReply::Keys { records: vec![listed(false, 2), listed(true, 0)], next: None }),
        ("keys-further", PeerReply::Keys { records: Vec::new(), next: Some(7) }),
        ("digests", PeerReply::Digests { flush_markers: flush_markers(), digests }),
        ("digests-with-database", PeerReply::Digests { flush_markers: with_database, digests: Vec::new() }),
        ("scan", PeerReply::Scan(scan(None))),
        ("scan-stop", PeerReply::Scan(scan(Some(position)))),
        ("scan-filtered", PeerReply::Scan(PeerScanReply { keys: Vec::new(), left_out: 12, ..scan(None) })),
    ];
    assert_golden_replies(LISTINGS, &replies);
}

#[test]
fn the_previous_release_may_ask_for_digests_without_naming_their_kind() {
    assert_eq!(
        request_in(b"*2\r\n$5\r\nRSUMS\r\n$1\r\n0\r\n"),
        format!("{:?}", PeerRequest::SlotDigests(vec![Slot::FIRST]))
    );
}

#[test]
fn flushes_keep_their_bytes() {
    let version = version(0x1234);
    let requests = vec![
        ("clock", PeerRequest::Clock),
        ("clock-hold", PeerRequest::PausePromises),
        ("clock-promises", PeerRequest::MaxPromise),
        ("flush", PeerRequest::Flush { version, is_committed: false }),
        ("flush-decided", PeerRequest::Flush { version, is_committed: true }),
        ("flush-database", PeerRequest::flush(database_marker(), false)),
        ("flush-database-decided", PeerRequest::flush(database_marker(), true)),
        ("uses-databases", PeerRequest::UsesDatabases(self::version(9))),
    ];
    assert_golden_requests(FLUSHES, "request:", requests);
}

#[test]
fn updates_keep_their_bytes() {
    let (ballot, base) = (version(9), version(5));
    let value = Some(Payload::string(b"v\xff".as_slice()));
    let at = Some(UnixMs(1_700_000_000_000));
    let prepare = |key, force, omitted| UpdateRequest::Prepare { key, ballot, force, omitted, oldest_id: None };
    let accept = |key, value, expires_at| UpdateRequest::Accept {
        record: Record { key, value, expires_at }.into(),
        ballot,
        base,
        entry: &[],
    };
    let base_record = |value, expires_at| UpdateRequest::BaseRecord {
        record: Record { key: KEY, value, expires_at },
        version: base,
        ballot,
    };
    let value_in = |format| Some(Payload { format, bytes: b"v".as_slice() });
    let conditional = ConditionalWrite {
        record: Record::new(b"k", Some(Payload::string(b"v")), Some(UnixMs(17))),
        base: Base { version: base, is_live: true },
        ballot: Some(ballot),
        is_large: false,
        has_next: false,
        entry: &[],
    };
    let requests = [
        ("prepare", prepare(KEY, false, OmittedValues::Trees)),
        ("prepare-insist", prepare(KEY, true, OmittedValues::Trees)),
        ("prepare-knowing", prepare(KEY, false, OmittedValues::Known(base))),
        ("prepare-knowing-insist", prepare(KEY, true, OmittedValues::Known(base))),
        ("prepare-briefly", prepare(KEY, false, OmittedValues::Long)),
        ("prepare-briefly-insist", prepare(KEY, true, OmittedValues::Long)),
        ("prepare-whole", prepare(b"k", false, OmittedValues::Nothing)),
        ("accept", accept(KEY, value, None)),
        ("accept-expiring", accept(KEY, value, at)),
        ("accept-delete", accept(KEY, None, None)),
        ("accept-collection", accept(b"k", value_in(Format::Collection), None)),
        ("accept-delta", accept(b"k", value_in(Format::Delta), Some(UnixMs(17)))),
        ("base", base_record(value, None)),
        ("base-expiring", base_record(value, at)),
        ("base-tombstone", base_record(None, None)),
        ("conditional", UpdateRequest::Conditional(vec![conditional])),
    ];
    assert_golden_requests(
        UPDATES,
        "request:",
        requests.map(|(name, request)| (name, PeerRequest::Update(request))).into(),
    );
}

#[test]
fn forwarded_updates_and_their_results_keep_their_bytes() {
    let forward =
        |protocol| UpdateRequest::Forward { id: 3, protocol, command: [b"INCR".as_slice(), KEY].as_slice().into() };
    let done = |result, versions| UpdateRequest::ForwardResult { id: 3, result, versions, times: None };
    let not_done = |reason| done(UpdateResult::NotDone { reason, message: b"ERR" }, Vec::new());
    let changed_slots = [Slot::of_key(b"k")].as_slice().into();
    let micros = [1, 2, 3, 4, 5, 6, 5].map(u32::to_be_bytes);
    let with_times = UpdateRequest::ForwardResult {
        id: 3,
        result: UpdateResult::NotDone { reason: Reason::UnknownScript, message: &b"ERR"[..] },
        versions: Vec::new(),
        times: PhaseTimes::decode(&[micros.as_flattened(), &[0, 2]].concat()).map(Box::new),
    };
    let requests = [
        ("call", forward(Protocol::Resp2)),
        ("call-resp3", forward(Protocol::Resp3)),
        (
            "done",
            done(UpdateResult::Done { reply: b":1\r\n", changed_slots, is_durable: true }, vec![(b"k", version(9))]),
        ),
        ("done-unknown", done(UpdateResult::Unknown { message: b"ERR" }, Vec::new())),
        ("done-unavailable", not_done(Reason::Unavailable)),
        ("done-in-use", not_done(Reason::InUseAt(NodeNumber(2)))),
        ("done-contended", not_done(Reason::Contended)),
        ("done-large", not_done(Reason::TooLarge)),
        ("done-divide", not_done(Reason::TooMuchAtOnce)),
        ("done-refused", not_done(Reason::Refused)),
        ("done-with-times", with_times),
        ("stop", UpdateRequest::Stop(Incarnation::new(7))),
    ];
    assert_golden_requests(
        FORWARDED,
        "request:",
        requests.map(|(name, request)| (name, PeerRequest::Update(request))).into(),
    );
}

#[test]
fn transactions_keep_their_bytes() {
    let (ballot, base) = (version(9), version(5));
    let keys: Vec<&[u8]> = vec![b"a", b"k\r\n\x00"];
    let write = |key, value, expires_at| TransactionWrite { record: Record { key, value, expires_at }, base };
    let writes = vec![
        write(keys[0], Some(Payload::string(b"v\xff".as_slice())), None),
        write(keys[1], None, None),
        write(b"c", Some(Payload::string(b"")), Some(UnixMs(1_700_000_000_000))),
    ];
    let requests = [
        ("begin", TransactionRequest::Begin { ballot, settles: false, keys: keys.clone() }),
        ("begin-settling", TransactionRequest::Begin { ballot, settles: true, keys: keys.clone() }),
        ("accept", TransactionRequest::Accept { ballot, writes, entry: &[] }),
        ("revert", TransactionRequest::Revert { ballot, keys }),
        ("resolve", TransactionRequest::Resolve { ballot, has_settled: false }),
        ("resolve-settled", TransactionRequest::Resolve { ballot, has_settled: true }),
        ("list", TransactionRequest::List),
        ("deferred", TransactionRequest::Ask { version: ballot, key: b"k" }),
        ("release", TransactionRequest::Release { ballot, keys: vec![b"k"] }),
        ("announce", TransactionRequest::Announce { ballot, keys: vec![b"k"] }),
        ("part", TransactionRequest::Part { ballot, settles: true, before: 2, total: 5, keys: vec![b"k"] }),
        ("renew", TransactionRequest::Renew { ballot }),
        ("settle", TransactionRequest::Settle { keys: vec![b"a", b"b"] }),
    ];
    assert_golden_requests(
        TRANSACTIONS,
        "request:",
        requests.map(|(name, request)| (name, PeerRequest::Transaction(request))).into(),
    );

    let keys = vec![Bytes::from_static(b"a"), Bytes::from_static(b"k\r\n\x00")];
    let intent = |hlc, settles| Intent { ballot: version(hlc), settles, keys: keys.clone() };
    let replies = [
        ("intents", PeerReply::Intents(vec![intent(9, false), intent(5, true)])),
        ("intents-none", PeerReply::Intents(Vec::new())),
    ];
    assert_golden_replies(TRANSACTIONS, &replies);
}

#[test]
fn large_values_keep_their_bytes() {
    let request: &[&[u8]] = &[b"RSET", b"k", b"", b"0000000000001234-0002-000000000007"];
    let places = |values: &[(u64, usize)]| ValueRequest::Use { values: values.into(), request: request.to_vec() };
    let requests = [
        ("put", ValueRequest::Put { number: 7, bytes: 300_000, chunk: b"part\xff" }),
        ("use", places(&[(7, 2)])),
        ("use-two", places(&[(7, 2), (8, 3)])),
        ("get", ValueRequest::Get { number: 9, bytes: 65_280 }),
        ("drop", ValueRequest::Drop { number: 7 }),
        ("decline", ValueRequest::Decline { number: 9 }),
        ("zeros", ValueRequest::Zeros { number: 7, bytes: 300_000 }),
    ];
    assert_golden_requests(
        VALUES,
        "request:",
        requests.map(|(name, request)| (name, PeerRequest::Value(request))).into(),
    );

    let offers = vec![("plain", None), ("expiring", Some(UnixMs(1_700_000_000_000)))];
    let write = |expires_at: &Option<UnixMs>, out: &mut Vec<u8>| {
        encode_offer(9, 300_000, (version(5), *expires_at), crate::Format::String, out);
    };
    let read = |bytes: &[u8]| ValueOffer::from_frame(&decode_replies(bytes)[0]).expect("an offer").record.expires_at;
    assert_golden(VALUES, "offer:", &offers, write, read);
}

#[test]
fn removals_keep_their_bytes() {
    let (epoch, keys) = (4, || vec![RemovedKey { key: b"k", version: version(9) }]);
    let positions = vec![(NodeNumber(2), LogPosition { incarnation: Incarnation::new(7), sequence: 8 })];
    let nodes = vec![NodeNumber(1), NodeNumber(2)];
    let requests = [
        ("check", RemovalRequest::Check { epoch, keys: keys() }),
        ("hold", RemovalRequest::Hold { epoch, keys: keys() }),
        ("drain", RemovalRequest::Drain { epoch, up_to: version(9) }),
        ("drained", RemovalRequest::Drained { generation: 3 }),
        ("drop", RemovalRequest::Drop { epoch, positions, keys: keys() }),
        ("keep", RemovalRequest::Keep { needed: version(5), up_to: version(9) }),
        ("witness", RemovalRequest::Witness(keys())),
        ("published", RemovalRequest::Published(keys())),
        ("expire", RemovalRequest::Expire(vec![b"k"])),
        ("watched", RemovalRequest::Watched(vec![1, 258])),
        ("stamp", RemovalRequest::Stamp(vec![1])),
        ("absent", RemovalRequest::Absent { epoch, nodes: nodes.clone() }),
        ("exclude", RemovalRequest::Exclude { epoch, horizon: Hlc(9), nodes }),
    ];
    assert_golden_requests(
        REMOVALS,
        "request:",
        requests.map(|(name, request)| (name, PeerRequest::Removal(request))).into(),
    );
}

#[test]
fn messages_about_disks_keep_their_bytes() {
    let keys = DiskRequest::Keys { slot: Slot::FIRST, from: 1, since: Hlc(2), merged: Incarnation::new(3) };
    let requests = vec![
        ("report", PeerRequest::Disk(DiskRequest::Report)),
        ("sync", PeerRequest::Disk(DiskRequest::Sync)),
        ("keys", PeerRequest::Disk(keys)),
        ("read-held", PeerRequest::ReadHeld { key: b"k" }),
        ("evict", PeerRequest::Evict { horizon: Version::default() }),
        ("slots", PeerRequest::Disk(DiskRequest::Slots)),
    ];
    assert_golden_requests(DISK, "request:", requests);

    let [current, durable, yours] =
        [1, 3, 5].map(|number| LogPosition { incarnation: Incarnation::new(number), sequence: number + 1 });
    let records = vec![ListedRecord { key: Bytes::from_static(b"k"), value_bytes: 9, ..ListedRecord::default() }];
    let with_id = DiskReport { cluster_id: ClusterId::new(42), ..DiskReport::default() };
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
        ("report-with-cluster-id", PeerReply::Disk(Box::new(with_id))),
        ("held", PeerReply::Held { is_syncing: true, older_sum: 255, records, next: Some(7) }),
    ];
    assert_golden_replies(DISK, &replies);
}

pub(super) fn message_number() -> MessageNumber {
    MessageNumber { sender: NodeNumber(2), incarnation: Incarnation::new(7), lane: Lane::AtOnce, position: 3 }
}

#[test]
fn messages_to_subscribers_keep_their_bytes() {
    let message = |is_sharded| Message { is_sharded, channel: b"c\r\n", payload: b"m\xff" };
    let query = |kind, filter| PeerRequest::Subscriptions(SubscriptionQuery { kind, filter });
    let requests = vec![
        ("publish", PeerRequest::Publish(message(false), None)),
        ("publish-to-shard-channel", PeerRequest::Publish(message(true), None)),
        ("publish-with-number", PeerRequest::Publish(message(false), Some(message_number()))),
        ("last-message", PeerRequest::LastMessage(message_number())),
        ("deposit", PeerRequest::Deposit(Deposit { receiver: NodeNumber(1), number: message_number() })),
        ("channels", query(SubscriptionKind::Channel, NameFilter::Any)),
        ("matching-shard-channels", query(SubscriptionKind::ShardChannel, NameFilter::Matching(b"a*"))),
        ("named-patterns", query(SubscriptionKind::Pattern, NameFilter::Names(vec![b"a*", b"MATCH"]))),
    ];
    assert_golden_requests(PUBSUB, "request:", requests);

    let subscribers = vec![(Bytes::from_static(b"a"), 2), (Bytes::from_static(b"b\xff"), 1)];
    assert_golden_replies(PUBSUB, &[("subscribers", PeerReply::Subscribers(subscribers))]);
}

#[test]
fn requests_about_members_keep_their_bytes() {
    assert_golden_requests(MEMBERSHIP, "request:", vec![("member", PeerRequest::Membership(b"{}"))]);
}

#[test]
fn every_command_is_in_a_golden_file() {
    assert_eq!(super::golden::missing(super::wire::NAMES.into_iter().map(str::to_owned)), [""; 0]);
}
