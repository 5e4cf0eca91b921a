//! Compares the bytes of `RCHECK` and its reply with `tests/golden/checks.txt`.

use ringkv_base::version::Base;

use super::golden::CHECKS;
use super::golden_tests::{assert_golden, assert_golden_requests, version};
use crate::{CheckRequest, CheckedKey, DatedAnswer, Difference, PeerRequest};

fn state() -> Base {
    Base { version: version(5), is_live: true }
}

#[test]
fn a_request_keeps_its_bytes_and_a_part_of_one_is_refused() {
    let key = CheckedKey { key: b"k", state: state(), is_use: true, is_read_twice: false };
    let mut entries = Vec::new();
    key.encode(&mut entries);

    let requests = [
        ("keys", CheckRequest::Keys { entries: &entries, id: None }),
        ("keys-with-id", CheckRequest::Keys { entries: b"", id: Some(version(9)) }),
        ("since", CheckRequest::Since { entries: b"", count: 12 }),
        ("early-answer", CheckRequest::EarlyAnswer { differences: b"", id: version(9) }),
    ];
    let mut requests = Vec::from(requests.map(|(name, check)| (name, PeerRequest::Check(check))));
    requests.push(("read-decided", PeerRequest::ReadDecided { key: b"k" }));
    assert_golden_requests(CHECKS, "request:", requests);
    assert_eq!(CheckedKey::decode_all(&entries), Some(vec![key]));
    assert!((1..entries.len()).all(|end| CheckedKey::decode_all(&entries[..end]).is_none()));
    assert_eq!(entries[16], u8::from(state().is_live));
    for (flagged, flag) in [(CheckedKey { is_use: false, ..key }, 2), (CheckedKey { is_read_twice: true, ..key }, 4)] {
        let mut bytes = Vec::new();
        flagged.encode(&mut bytes);
        assert_eq!(bytes[16] ^ entries[16], flag);
        assert_eq!(CheckedKey::decode_all(&bytes), Some(vec![flagged]));
    }
}

#[test]
fn a_reply_keeps_its_bytes() {
    let differences = vec![Difference { position: 1, shown: None }, Difference { position: 2, shown: Some(state()) }];
    let write = |differences: &Vec<Difference>, out: &mut Vec<u8>| {
        for difference in differences {
            difference.encode(out);
        }
    };
    let read = |bytes: &[u8]| Difference::decode_all(bytes).unwrap();

    assert_golden(CHECKS, "differences:", &[("two", differences)], write, read);
}

#[test]
fn a_dated_answer_is_read_back_unless_it_is_cut() {
    let answer =
        DatedAnswer { count: 7, young: vec![1, 300], differences: vec![Difference { position: 2, shown: None }] };
    let bytes = answer.encode();
    assert_eq!(bytes, [0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 2, 0, 0, 0, 1, 0, 0, 1, 44, 0, 0, 0, 2, 0]);
    assert_eq!(DatedAnswer::decode(&bytes), Some(answer));
    assert!((0..20).chain(21..bytes.len()).all(|end| DatedAnswer::decode(&bytes[..end]).is_none()));
}
