//! The golden bytes of every [`ServerRequest`], and the errors for malformed ones.

use std::num::NonZeroU64;
use std::time::Duration;

use ringkv_base::codec::Protocol;
use ringkv_base::pubsub::{KeyState, SubscriptionKind};
use ringkv_base::ring::NodeNumber;
use ringkv_base::version::{Hlc, Version};

use super::*;
use crate::messages::golden::{BLOCKING, CLAIMS, LINKS, SERVER, bytes_of, lines};
use crate::messages::golden_tests::{assert_golden_requests, version};
use crate::{Health, PeerRequest};

const KEY: &[u8] = b"k\r\n\x00";

fn assert_golden<T>(kind: &str, wrap: fn(T) -> ServerRequest<'static>, requests: Vec<(&'static str, T)>) {
    let requests = requests.into_iter().map(|(name, request)| (name, PeerRequest::Server(wrap(request))));
    assert_golden_requests(SERVER, kind, requests.collect());
}

fn parse(line: &str) -> Result<PeerRequest<'_>, ParseError> {
    PeerRequest::parse_args(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>())
}

#[test]
fn requests_about_wait_queues_keep_their_golden_bytes() {
    let entry = QueueEntry { began: 17, client: 5, key: KEY };
    let requests = [
        ("wait", WaitQueueRequest::Wait(entry, vec![b"BLPOP", KEY, b"0"])),
        ("renew", WaitQueueRequest::Renew(vec![entry, QueueEntry { began: 18, client: 6, key: b"l" }])),
        ("done", WaitQueueRequest::Done(entry)),
        ("wake", WaitQueueRequest::Wake(entry)),
        ("lost", WaitQueueRequest::Lost(entry)),
    ];
    let requests = requests.map(|(name, request)| (name, PeerRequest::Server(ServerRequest::WaitQueue(request))));
    assert_golden_requests(BLOCKING, "block:", requests.into());
}

#[test]
fn requests_about_waves_and_blocked_keys_keep_their_golden_bytes() {
    let (entry, place) = (QueueEntry { began: 17, client: 5, key: KEY }, Place { wave: version(9), rank: 1, size: 4 });
    let requests = [
        ("wake", WaitQueueRequest::WakeInWave(entry, NodeNumber(3), place)),
        ("pass", WaitQueueRequest::Pass(place)),
        ("blocked", WaitQueueRequest::Blocked(vec![KEY, b"l"])),
        ("unblocked", WaitQueueRequest::Unblocked(KEY)),
        ("wait-for", WaitQueueRequest::WaitFor(entry, Duration::from_millis(1500), vec![b"BLPOP", KEY, b"2"])),
        ("await", WaitQueueRequest::Await(8, KEY)),
        ("served", WaitQueueRequest::Served(8, Version::default())),
    ];
    let requests = requests.map(|(name, request)| (name, PeerRequest::Server(ServerRequest::WaitQueue(request))));
    assert_golden_requests(BLOCKING, "waves:", requests.into());
}

#[test]
fn claims_keep_their_golden_bytes() {
    let claim = |serial, keys: &'static [u8], unreached| {
        PeerRequest::Server(ServerRequest::Claim(ClaimRequest { age: version(9), serial, keys, unreached }))
    };
    let requests = vec![
        ("make", claim(0, b"12345678", vec![NodeNumber(0), NodeNumber(3)])),
        ("end", claim(0, b"", Vec::new())),
        ("with-serial", claim(7, b"12345678", vec![NodeNumber(3)])),
    ];
    assert_golden_requests(CLAIMS, "claim:", requests);
}

#[test]
fn requests_about_clients_keep_their_golden_bytes() {
    let requests = vec![
        ("list", ClientsRequest::List(Vec::new())),
        ("list-some", ClientsRequest::List(vec![b"TYPE", b"normal"])),
        ("kill", ClientsRequest::Kill(vec![b"ID", b"5"])),
        ("unblock", ClientsRequest::Unblock { client: 5, with_error: false }),
        ("unblock-error", ClientsRequest::Unblock { client: 5, with_error: true }),
    ];
    assert_golden("clients:", ServerRequest::Clients, requests);

    let state = KeyState { version: Version::of_writer(Hlc(1), 2), content: NonZeroU64::new(3) };
    let requests = vec![
        ("watch", TrackingRequest::Watch),
        ("all", TrackingRequest::All),
        ("states", TrackingRequest::States(vec![(KEY, Some(state)), (b"l", None)])),
        ("find", TrackingRequest::Find { client: 5 }),
        ("tell", TrackingRequest::Tell { client: 5, run_id: b"ab", names: vec![KEY, b"l"] }),
        ("tell-all", TrackingRequest::Tell { client: 5, run_id: b"ab", names: Vec::new() }),
    ];
    assert_golden("track:", ServerRequest::Tracking, requests);
}

#[test]
fn requests_about_frequencies_and_captures_keep_their_golden_bytes() {
    assert_golden("idle:", ServerRequest::IdleTime, vec![("key", b"k")]);
    assert_golden("frequency:", ServerRequest::Frequency, vec![("key", b"k")]);
    assert_golden("capture:", ServerRequest::Capture, vec![("step", b"step")]);
}

#[test]
fn requests_for_scripts_keep_their_golden_bytes() {
    let requests = vec![
        ("add", ScriptRequest::Add(b"return 1")),
        ("clear", ScriptRequest::Clear),
        ("get", ScriptRequest::Get(b"e0e1f9fabfc9d4800c877a703b823ac0578ff8db")),
        ("kill", ScriptRequest::Kill),
        ("running-2", ScriptRequest::Running(Protocol::Resp2)),
        ("running-3", ScriptRequest::Running(Protocol::Resp3)),
    ];
    assert_golden("script:", ServerRequest::Script, requests);

    let requests = vec![("begin", BarrierRequest::Begin(7)), ("done", BarrierRequest::Done(7))];
    assert_golden("barrier:", ServerRequest::Barrier, requests);

    let counts = vec![
        (SubscriptionKind::Channel, KEY.into(), 2),
        (SubscriptionKind::Pattern, "a*".into(), 1),
        (SubscriptionKind::ShardChannel, "l".into(), 0),
    ];
    let requests = vec![
        ("start", FollowRequest::Start),
        ("clear", FollowRequest::Clear),
        ("set", FollowRequest::Set(counts)),
        ("complete", FollowRequest::Complete),
    ];
    assert_golden("follow:", ServerRequest::Follow, requests);
}

#[test]
fn requests_about_indexes_keep_their_golden_bytes() {
    let requests = vec![("definitions", ServerRequest::Indexes(b"offer")), ("one", ServerRequest::Search(b"request"))];
    assert_golden("search:", std::convert::identity, requests);
}

#[test]
fn tables_and_reports_keep_their_golden_bytes() {
    let events = |letters: &str| ServerRequest::Events { changed_at: 17, classes: letters.parse().unwrap() };
    let requests = vec![
        ("users", ServerRequest::Users(b"0000000000000009-0002-000000000007\tgone\n")),
        ("functions", ServerRequest::Functions(b"\x220000000000000009-0002-000000000007")),
        ("events", events("KEA")),
        ("events-off", events("")),
        ("sentinel", ServerRequest::Sentinel(b"{}")),
        ("info", ServerRequest::Info(vec![b"server", b"ring"])),
    ];
    assert_golden("request:", std::convert::identity, requests);
}

#[test]
fn the_settings_keep_their_golden_bytes() {
    let requests = vec![("empty", ServerRequest::Settings(b"{}")), ("get", ServerRequest::GetSettings)];
    assert_golden("settings:", std::convert::identity, requests);
}

#[test]
fn turns_keep_their_golden_bytes() {
    let steps = [
        ("ask", TurnStep::Ask),
        ("promise", TurnStep::Promise(Hlc(7))),
        ("keep", TurnStep::Keep),
        ("end", TurnStep::End),
    ];
    let id = Version::of_writer(Hlc(1), 2);
    assert_golden("turn:", ServerRequest::Turn, steps.map(|(name, step)| (name, TurnRequest { id, step })).into());
    assert_golden("read-users:", ServerRequest::GetUsers, vec![("digest", &b"d"[..])]);
}

#[test]
fn reports_of_slowness_keep_their_golden_bytes() {
    let report = |cause| PaceReport { cause, round_trip: Duration::from_millis(17) };
    let slow = SlowCause::ALL.into_iter().map(|cause| (cause.word(), report(Some(cause))));
    assert_golden("pace:", ServerRequest::Pace, slow.chain([("none", report(None))]).collect());
}

#[test]
fn messages_about_broken_links_keep_their_golden_bytes() {
    let relay = ServerRequest::Relay(NodeNumber(2), Message { is_sharded: false, channel: b"c", payload: b"m" });
    let requests = [
        ("links", ServerRequest::Links),
        ("relay", relay),
        ("room", ServerRequest::Room),
        ("no-room", ServerRequest::NoRoom),
    ];
    assert_golden_requests(
        LINKS,
        "request:",
        requests.map(|(name, request)| (name, PeerRequest::Server(request))).into(),
    );

    let report = LinkReport(vec![(NodeNumber(2), Health::Down), (NodeNumber(4), Health::Suspect)]);
    let mut bytes = Vec::new();
    report.to_reply().encode(&mut bytes);
    assert_eq!(bytes, bytes_of(lines(LINKS)["reply:links"]));
    for report in [report, LinkReport::default()] {
        assert_eq!(LinkReport::from_reply(&report.to_reply()), Some(report));
    }
}

#[test]
fn relayed_questions_keep_their_golden_bytes() {
    let (id, request) = (Version::default(), b"*1\r\n$7\r\nRSCRIPT\r\n");
    let requests = [
        ("ask", RelayRequest::Ask { id, node: NodeNumber(2), request }),
        ("answer", RelayRequest::Answer { id, reply: b":1\r\n" }),
    ];
    let requests = requests.map(|(name, request)| (name, PeerRequest::Server(ServerRequest::Relayed(request))));
    assert_golden_requests(LINKS, "relayed:", requests.into());
}

#[test]
fn errors_name_what_is_malformed() {
    for (line, error) in [
        ("RBLOCK WAIT 1 2 k", "wrong arguments for 'RBLOCK'"),
        ("RBLOCK WAITFOR 1 2 k 3", "wrong arguments for 'RBLOCK'"),
        ("RBLOCK RENEW 1 2 k 3", "wrong arguments for 'RBLOCK'"),
        ("RBLOCK PASS 1 2", "wrong arguments for 'RBLOCK'"),
        ("RBLOCK WAVE 1 2 k 0 wave 0 2", "'wave' is not a version"),
        ("RBLOCK DONE now 2 k", "'now' is not a time"),
        ("RCLAIM 9-2-7 12345678", "wrong arguments for 'RCLAIM'"),
        ("RCLAIM 9-2-7 123 HASHES", "wrong arguments for 'RCLAIM'"),
        ("RCLIENTS PAUSE", "wrong arguments for 'RCLIENTS'"),
        ("RCLIENTS UNBLOCK -1", "'-1' is not a client id"),
        ("RTRACK STATES k", "wrong arguments for 'RTRACK'"),
        ("RTRACK STATES k short", "'short' is not a state of a key"),
        ("RTRACK TELL 5", "wrong arguments for 'RTRACK'"),
        ("RSCRIPT KILL ONE", "wrong arguments for 'RSCRIPT'"),
        ("RSCRIPT RUNNING 4", "'4' is not a version of RESP"),
        ("RBARRIER BEGIN x", "'x' is not a number of a barrier"),
        ("RFOLLOW SET C k", "wrong arguments for 'RFOLLOW'"),
        ("RFOLLOW SET X k 1", "'X' is not a kind of channel"),
        ("RNOTIFY 1 ?", "'?' is not a list of event classes"),
        ("RPACE disk", "wrong arguments for 'RPACE'"),
        ("RPACE memory 1", "'memory' is not a cause"),
        ("RPACE none -1", "'-1' is not a time"),
        ("rfunctions", "wrong arguments for 'RFUNCTIONS'"),
    ] {
        assert_eq!(parse(line).unwrap_err().to_string(), error, "{line}");
    }
}
