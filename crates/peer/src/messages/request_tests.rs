//! A round trip of every request, and the error for every kind of malformed one.

use proptest::prelude::*;
use ringkv_base::codec::Protocol;
use ringkv_base::record::Record;

use super::*;
use crate::testing::{decode_requests, versions};
use crate::{OmittedValues, Payload, UpdateResult};

/// A request that owns its bytes, for proptest.
#[derive(Clone, Debug)]
struct Parts {
    kind: u8,
    key: Vec<u8>,
    value: Option<Vec<u8>>,
    version: Version,
    expires_at: Option<UnixMs>,
    numbers: Vec<u16>,
}

prop_compose! {
    fn parts()(
        kind in 0_u8..17,
        key in any::<Vec<u8>>(),
        value in any::<Option<Vec<u8>>>(),
        version in versions(),
        expires_at in any::<Option<u64>>(),
        numbers in any::<Vec<u16>>(),
    ) -> Parts {
        Parts { kind, key, value, version, expires_at: expires_at.map(UnixMs), numbers }
    }
}

fn request(parts: &Parts) -> PeerRequest<'_> {
    let Parts { key, value, version, expires_at, .. } = parts;
    let (key, version, expires_at, value) = (key.as_slice(), *version, *expires_at, value.as_deref());
    match parts.kind {
        0 => PeerRequest::Write { record: Record::new(key, value, value.and(expires_at)), version },
        1 => PeerRequest::Copy { record: Record::new(key, value.map(Payload::string), expires_at), version },
        2 => PeerRequest::Revert { key, version },
        3 => PeerRequest::Read { key },
        4 => PeerRequest::Watermark(Watermark {
            incarnation: version.incarnation(),
            lowest_uncommitted: version.hlc(),
            sync_state: [SyncState::Empty, SyncState::Syncing, SyncState::InSync][(version.hlc().0 % 3) as usize],
        }),
        5 => PeerRequest::Keys {
            slot: Slot::new(version.node().0 % ringkv_base::ring::SLOT_COUNT).unwrap(),
            from: u32::try_from(version.hlc().0 % 3).unwrap() << 20,
        },
        8 => PeerRequest::Digest(match version.node().0 {
            0 => DigestScope::All,
            1 => DigestScope::Groups,
            node => DigestScope::Group((node % 128) as u8),
        }),
        6 => PeerRequest::Count { alive: parts.numbers.iter().copied().map(NodeNumber).collect() },
        7 if version.hlc().0.is_multiple_of(3) => PeerRequest::PausePromises,
        7 if version.hlc().0.is_multiple_of(2) => PeerRequest::MaxPromise,
        7 => PeerRequest::Clock,
        9 => PeerRequest::Heartbeat,
        10 if version.node().0.is_multiple_of(2) => PeerRequest::RetryWrite {
            record: Record::new(&parts.key, parts.value.as_deref().unwrap_or_default(), parts.expires_at),
            version,
        },
        10 => PeerRequest::Flush { version, is_committed: version.hlc().0.is_multiple_of(2) },
        16 => PeerRequest::ReadMany(vec![key, key, value.unwrap_or_default()]),
        _ => PeerRequest::Update(update(parts)),
    }
}

fn update(parts: &Parts) -> UpdateRequest<'_> {
    let Parts { key, value, version, expires_at, .. } = parts;
    let (key, ballot, expires_at, value) = (key.as_slice(), *version, *expires_at, value.as_deref());
    let (base, version, id) = (Version::default(), Version::default(), ballot.hlc().0);
    match parts.kind {
        11 => {
            let omitted = match ballot.hlc().0 % 6 / 2 {
                0 => OmittedValues::Trees,
                1 => OmittedValues::Known(version),
                _ => OmittedValues::Long,
            };
            UpdateRequest::Prepare { key, ballot, force: ballot.hlc().0.is_multiple_of(2), omitted, oldest_id: None }
        }
        12 => UpdateRequest::Accept {
            record: Record::new(key, value.map(Payload::string), expires_at).into(),
            ballot,
            base,
            entry: &[],
        },
        13 => UpdateRequest::BaseRecord {
            record: Record::new(key, value.map(Payload::string), expires_at),
            version,
            ballot,
        },
        14 => UpdateRequest::Forward {
            id,
            protocol: Protocol::Resp3,
            command: [b"INCR".as_slice(), key].as_slice().into(),
        },
        _ => UpdateRequest::ForwardResult {
            times: id.is_multiple_of(2).then(Box::default),
            id,
            result: UpdateResult::Unknown { message: key },
            versions: [(key, parts.version)].into_iter().collect(),
        },
    }
}

proptest! {
    #[test]
    fn every_request_survives_a_round_trip(parts in prop::collection::vec(parts(), 1..8)) {
        let mut bytes = Vec::new();
        for parts in &parts {
            request(parts).encode(&mut bytes);
        }

        let decoded = decode_requests(&bytes);

        prop_assert_eq!(decoded.len(), parts.len());
        for (decoded, parts) in decoded.iter().zip(&parts) {
            prop_assert_eq!(PeerRequest::parse(&decoded), Ok(request(parts)));
        }
    }
}

fn parse<'a>(line: &'a str) -> Result<PeerRequest<'a>, ParseError> {
    let args: Vec<&'a [u8]> = line.split(' ').map(str::as_bytes).collect();
    PeerRequest::parse_args(&args)
}

#[test]
fn command_names_may_be_in_lower_case() {
    assert_eq!(parse("rclock"), Ok(PeerRequest::Clock));
    assert_eq!(
        parse("rSet k v 0000000000000001-0001-000000000001 pxat 5"),
        parse("RSET k v 0000000000000001-0001-000000000001 PXAT 5")
    );
}

#[test]
fn errors_name_what_is_malformed() {
    for (line, words) in [
        ("GET k", "unknown peer command 'GET'"),
        ("RHELLOHELLO", "unknown peer command 'RHELLOHELLO'"),
        ("", "unknown peer command ''"),
        ("RSET k v", "wrong arguments for 'RSET'"),
        ("RSET k v 0000000000000001-0001-000000000001 PX 5", "wrong arguments for 'RSET'"),
        ("RCLOCK now", "wrong arguments for 'RCLOCK'"),
        ("RBEAT now", "wrong arguments for 'RBEAT'"),
        ("RSET k v one", "'one' is not a version"),
        ("RSET k v 0000000000000001-0001-000000000001 PXAT -5", "'-5' is not a time in Unix milliseconds"),
        (
            "RCOPY k 0000000000000001-0001-000000000001 18446744073709551616",
            "'18446744073709551616' is not a time in Unix milliseconds",
        ),
        ("RKEYS 16384", "'16384' is not a slot"),
        ("RKEYS 1 4294967296", "'4294967296' is not a position"),
        ("RDIGEST slots", "wrong arguments for 'RDIGEST'"),
        ("RDIGEST group 128", "'128' is not a group of slots"),
        ("RCOUNT 1,,2", "'1,,2' is not a list of nodes"),
        ("RMARK 281474976710656 1 syncing", "'281474976710656' is not a start number"),
        ("RMARK 1 x\r\ny syncing", "'x\\r\\ny' is not a clock reading"),
        ("RMARK 1 1 asleep", "'asleep' is not a state"),
    ] {
        assert_eq!(parse(line).unwrap_err().to_string(), words, "{line}");
    }
    assert!(matches!(PeerRequest::parse_args(&[]), Err(ParseError::UnknownCommand(_))));
}
