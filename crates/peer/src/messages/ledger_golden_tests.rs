//! Compares the bytes of the ledger's messages with `tests/golden/ledger.txt`, and checks that malformed ones are refused.

use bytes::Bytes;
use ringkv_base::ledger::{Doubt, Entry, Excerpt, KeyUse, LedgerQuery, Receipt, Standing, Verdict};
use ringkv_base::record::Record;
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Base, Hlc};
use smallvec::smallvec;

use super::golden::{LEDGER, bytes_of, lines};
use super::golden_tests::{assert_golden, assert_golden_requests, message_number, version};
use super::wire::encode_words;
use crate::testing::decode_requests;
use crate::{
    ConditionalWrite, LedgerRequest, OmittedValues, Payload, PeerRequest, Reason, TransactionRequest, TransactionWrite,
    UpdateRequest, UpdateResult,
};

/// The message `m` for the channel `c`.
const MESSAGES: &[u8] = b"\0\0\0\0\x01c\0\0\0\x01m";

fn golden(name: &str) -> Vec<u8> {
    bytes_of(lines(LEDGER)[name])
}

fn ledger_requests() -> Vec<(&'static str, PeerRequest<'static>)> {
    let doubts = vec![Doubt { id: version(3), is_plain_write: true }, Doubt { id: version(8), is_plain_write: false }];
    let queries = vec![LedgerQuery { key: b"k", since: version(3), base: version(5), doubts }];
    let requests = [
        ("show", LedgerRequest::Show { queries: queries.clone(), ballot: None }),
        ("show-ballot", LedgerRequest::Show { queries, ballot: Some(version(9)) }),
        ("list", LedgerRequest::List(6)),
        ("store", LedgerRequest::Store(b"excerpt")),
        ("mark", LedgerRequest::Mark(vec![(b"k", version(5)), (b"r", version(4))])),
        ("floor", LedgerRequest::Floor(Hlc(8))),
        ("floors", LedgerRequest::Floors),
        ("lost", LedgerRequest::Lost),
        ("answered", LedgerRequest::Answered(vec![version(5)])),
        ("publish", LedgerRequest::Publish { ballot: version(9), messages: MESSAGES, number: None }),
        (
            "publish-with-number",
            LedgerRequest::Publish { ballot: version(9), messages: MESSAGES, number: Some(message_number()) },
        ),
    ];
    requests.map(|(name, request)| (name, PeerRequest::Ledger(request))).into()
}

/// The requests of updates that carry an id, an entry or a fence.
fn update_requests() -> Vec<(&'static str, PeerRequest<'static>)> {
    let ballot = version(9);
    let base = version(5);
    let entry = b"entry";
    let record = Record::new(b"k", Some(Payload::string(b"v")), Some(UnixMs(17)));
    let prepare = |force, omitted| {
        PeerRequest::Update(UpdateRequest::Prepare { key: b"k", ballot, force, omitted, oldest_id: Some(Hlc(8)) })
    };
    let accept = |record| PeerRequest::Update(UpdateRequest::Accept { record: Box::new(record), ballot, base, entry });
    let writes = vec![TransactionWrite { record, base }];
    let conditional = ConditionalWrite {
        record,
        base: Base { version: base, is_live: true },
        ballot: Some(ballot),
        is_large: false,
        has_next: false,
        entry,
    };
    let read = ConditionalWrite {
        record: Record::new(b"j", None, None),
        ballot: None,
        has_next: true,
        entry: &[],
        ..conditional
    };
    let result = UpdateResult::NotDone { reason: Reason::Fenced(Hlc(8)), message: b"ERR".as_slice() };
    vec![
        ("prepare", prepare(false, OmittedValues::Trees)),
        ("prepare-known", prepare(true, OmittedValues::Known(base))),
        ("accept", accept(record)),
        ("accept-tombstone", accept(Record::new(b"k", None, None))),
        ("transaction", PeerRequest::Transaction(TransactionRequest::Accept { ballot, writes, entry })),
        ("conditional", PeerRequest::Update(UpdateRequest::Conditional(vec![conditional]))),
        ("conditional-group", PeerRequest::Update(UpdateRequest::Conditional(vec![read, conditional]))),
        ("assign", PeerRequest::Transaction(TransactionRequest::Assign { id: ballot, keys: vec![b"k"] })),
        (
            "done-fenced",
            PeerRequest::Update(UpdateRequest::ForwardResult { id: 3, result, versions: Vec::new(), times: None }),
        ),
    ]
}

#[test]
fn requests_keep_their_bytes() {
    assert_golden_requests(LEDGER, "request:", ledger_requests().into_iter().chain(update_requests()).collect());
}

#[test]
fn entries_keep_their_bytes() {
    let verdict = Verdict::encode(version(3), [version(5)].into_iter());
    let written = KeyUse { verdict: Verdict(&verdict), ..KeyUse::written(b"k", version(5)) };
    let read = KeyUse { is_written: false, ..KeyUse::written(b"r", version(4)) };
    let attempt = Entry {
        is_mark: false,
        ballot: version(9),
        keys: smallvec![written, read],
        receipts: smallvec![Receipt { id: version(8), reply: b":1\r\n" }],
        messages: MESSAGES,
    };
    for (name, entry) in [("entry:attempt", attempt), ("entry:mark", Entry::mark(b"k", version(5)))] {
        let bytes = golden(name);
        assert_eq!(entry.to_vec(), bytes, "{name} as it is written");
        assert_eq!(format!("{:?}", Entry::decode(&bytes)), format!("{:?}", Some(entry)), "{name} as it is read");
    }
}

#[test]
fn excerpts_keep_their_bytes() {
    let standings = vec![Standing::Uncounted, Standing::PassedBase, Standing::Counted];
    let full = Excerpt { forgotten: Hlc(2), next: 6, standings, entries: vec![golden("entry:mark").into()] };
    let excerpts = [("empty", Excerpt::default()), ("full", full)];
    let read = |bytes: &[u8]| Excerpt::decode(&Bytes::copy_from_slice(bytes)).expect("an excerpt");
    assert_golden(LEDGER, "excerpt:", &excerpts, |excerpt, out| out.extend(excerpt.encode()), read);
}

#[test]
fn malformed_entries_are_refused() {
    let bytes = golden("entry:attempt");
    for len in 0..bytes.len() - MESSAGES.len() {
        assert_eq!(Entry::decode(&bytes[..len]), None, "cut to {len} bytes");
    }
    assert_eq!(Entry::decode(&Entry::default().to_vec()), None, "no key");
}

#[test]
fn malformed_excerpts_are_refused() {
    let mut bytes = golden("excerpt:full");
    let entries_at = bytes.len() - golden("entry:mark").len() - size_of::<u32>();
    for len in (0..bytes.len()).filter(|&len| len != entries_at) {
        assert_eq!(Excerpt::decode(&Bytes::copy_from_slice(&bytes[..len])), None, "cut to {len} bytes");
    }
    bytes[entries_at - 1] = 3;
    assert_eq!(Excerpt::decode(&bytes.into()), None, "an unknown standing");
    let excerpt = Excerpt { entries: vec![Bytes::from_static(b"entry")], ..Excerpt::default() };
    assert_eq!(Excerpt::decode(&excerpt.encode()), None, "a malformed entry");
}

/// Whether a golden request is refused after this change of its words.
fn is_refused(name: &str, change: impl FnOnce(&mut Vec<Vec<u8>>)) -> bool {
    let requests = decode_requests(&golden(&format!("request:{name}")));
    let mut words: Vec<_> = requests.first().args().map(<[u8]>::to_vec).collect();
    change(&mut words);
    let mut bytes = Vec::new();
    encode_words(&[], &words.iter().map(Vec::as_slice).collect::<Vec<_>>(), &mut bytes);
    PeerRequest::parse(&decode_requests(&bytes).first()).is_err()
}

#[test]
fn malformed_requests_are_refused() {
    for (name, _) in ledger_requests().into_iter().chain(update_requests()) {
        assert!(!is_refused(name, |_| {}), "{name} as it is");
        match name {
            "assign" => assert!(is_refused(name, |words| drop(words.pop())), "{name} without a key"),
            _ => assert!(
                is_refused(name, |words| words.extend([b"x".to_vec(), b"x".to_vec()])),
                "{name} with further words"
            ),
        }
    }
    for name in ["show", "mark", "conditional"] {
        assert!(is_refused(name, |words| _ = words[2].pop()), "{name} with a byte less");
        assert!(is_refused(name, |words| words[2].push(0)), "{name} with a byte more");
    }
    for (name, position, word) in [
        ("lost", 1, "OTHER"),
        ("show-ballot", 3, "x"),
        ("list", 2, "-1"),
        ("floor", 2, "x"),
        ("publish", 2, "x"),
        ("prepare", 5, "x"),
        ("accept", 4, "OTHER"),
        ("accept", 5, ""),
        ("transaction", 4, ""),
        ("done-fenced", 2, "FENCED x"),
    ] {
        assert!(is_refused(name, |words| words[position] = word.into()), "{name} with {word:?} as word {position}");
    }
}
