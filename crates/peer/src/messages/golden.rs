//! The golden files in `tests/golden/`: the bytes of every message between nodes.

#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "a test that cannot go on has failed")]
#![allow(missing_docs, reason = "each constant is named after its file")]
#![cfg_attr(not(test), expect(dead_code, reason = "the tests of other crates read only some of the files"))]

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use ringkv_base::codec::{DecodeLimits, Protocol, RequestDecoder};
use tokio_util::codec::Decoder;

use crate::{PeerRequest, UpdateRequest};

pub const PROTOCOL_5: &str = include_str!("../../../../tests/golden/protocol-5.txt");
pub const PROTOCOL_6: &str = include_str!("../../../../tests/golden/protocol-6.txt");
pub(crate) const HANDSHAKE: &str = include_str!("../../../../tests/golden/handshake.txt");
pub(crate) const COLLECTIONS: &str = include_str!("../../../../tests/golden/collections.txt");
pub(crate) const MEMBERSHIP: &str = include_str!("../../../../tests/golden/membership.txt");
pub(crate) const ONE_ROUND: &str = include_str!("../../../../tests/golden/one-round.txt");
pub(crate) const CONTENTION: &str = include_str!("../../../../tests/golden/contention.txt");
pub(crate) const LEDGER: &str = include_str!("../../../../tests/golden/ledger.txt");
pub(crate) const CLAIMS: &str = include_str!("../../../../tests/golden/claims.txt");
pub(crate) const WAVES: &str = include_str!("../../../../tests/golden/waves.txt");
pub(crate) const BACKLOG: &str = include_str!("../../../../tests/golden/backlog.txt");
pub(crate) const CHECKS: &str = include_str!("../../../../tests/golden/checks.txt");
pub(crate) const STEPS: &str = include_str!("../../../../tests/golden/steps.txt");
pub(crate) const REMOVALS: &str = include_str!("../../../../tests/golden/removals.txt");
pub(crate) const SETTLING: &str = include_str!("../../../../tests/golden/settling.txt");
pub(crate) const DATABASE_FLUSHES: &str = include_str!("../../../../tests/golden/database-flushes.txt");
pub(crate) const DATABASE_SCANS: &str = include_str!("../../../../tests/golden/database-scans.txt");
pub(crate) const CLUSTER_ID: &str = include_str!("../../../../tests/golden/cluster-id.txt");
pub(crate) const HORIZONS: &str = include_str!("../../../../tests/golden/horizons.txt");
pub(crate) const WATCHES: &str = include_str!("../../../../tests/golden/watches.txt");
pub const PUBSUB: &str = include_str!("../../../../tests/golden/pubsub.txt");
pub const FORWARDED: &str = include_str!("../../../../tests/golden/forwarded.txt");
pub(crate) const LINKS: &str = include_str!("../../../../tests/golden/links.txt");
pub(crate) const SLOT_CHANGES: &str = include_str!("../../../../tests/golden/slot-changes.txt");
pub(crate) const RELAYS: &str = include_str!("../../../../tests/golden/relays.txt");
pub(crate) const SETTINGS: &str = include_str!("../../../../tests/golden/settings.txt");
pub(crate) const DISK: &str = include_str!("../../../../tests/golden/disk.txt");
pub(crate) const SERVER: &str = include_str!("../../../../tests/golden/server.txt");

/// The messages that only nodes before 0.3.0 send or are sent. Their lines stay, so that their bytes get no other meaning.
const RETIRED: [(&str, &str); 6] = [
    (PROTOCOL_5, "request:scan-rest"),
    (PROTOCOL_5, "reply:scan-rest"),
    (CONTENTION, "request:decide"),
    (CONTENTION, "request:adopted"),
    (CONTENTION, "request:abandon"),
    (SERVER, "track:keys"),
];

/// The lines of a golden file that are in use, by name, with the bytes in the form of `escape_ascii`.
#[must_use]
pub fn lines(golden: &str) -> BTreeMap<&str, &str> {
    let lines = golden.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|line| line.split_once(' ').expect("a name and bytes"))
        .filter(|&(name, _)| !RETIRED.contains(&(golden, name)))
        .map(|(name, bytes)| (name, bytes.trim()))
        .collect()
}

/// The bytes that a golden line stands for.
#[must_use]
pub fn bytes_of(escaped: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut rest = escaped.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'\\' => match rest.next().expect("something is escaped") {
                b'r' => b'\r',
                b'n' => b'\n',
                b't' => b'\t',
                b'x' => {
                    let digits = [rest.next(), rest.next()].map(|digit| char::from(digit.expect("two digits")));
                    u8::from_str_radix(&String::from_iter(digits), 16).expect("hexadecimal")
                }
                itself => itself,
            },
            byte => byte,
        });
    }
    bytes
}

/// The words of the forwarded update with this name.
pub fn forwarded_words(name: &str) -> Vec<Bytes> {
    let mut bytes = BytesMut::from(&bytes_of(lines(FORWARDED)[name])[..]);
    let requests = RequestDecoder::new(DecodeLimits::between_nodes()).decode(&mut bytes).unwrap().unwrap();
    match PeerRequest::parse(&requests.first()) {
        Ok(PeerRequest::Update(UpdateRequest::Forward { id: 3, protocol: Protocol::Resp2, command })) => {
            command.into_iter().map(Bytes::copy_from_slice).collect()
        }
        other => panic!("{name} is no forwarded update: {other:?}"),
    }
}

/// Those of these words that are in no message of any golden file.
pub fn missing(words: impl Iterator<Item = String>) -> Vec<String> {
    let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden")).unwrap();
    let all: String = files.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap()).collect();
    words.filter(|word| !all.contains(&format!(r"\n{word}\r"))).collect()
}
