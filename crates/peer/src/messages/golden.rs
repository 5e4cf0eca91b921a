//! The golden files in `tests/golden/`: the bytes of every message between nodes, one file for each topic.
//!
//! A line has a name, a space, and the bytes, in which `\r`, `\n` and `\xff` stand for themselves.

#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "a test that cannot go on has failed")]
#![allow(missing_docs, reason = "each constant is named after its file")]
#![cfg_attr(not(test), expect(dead_code, reason = "the tests of other crates read only some of the files"))]

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use ringkv_base::codec::{DecodeLimits, Protocol, RequestDecoder};
use tokio_util::codec::Decoder;

use crate::{PeerRequest, UpdateRequest};

pub(crate) const BACKLOG: &str = include_str!("../../../../tests/golden/backlog.txt");
pub(crate) const BLOCKING: &str = include_str!("../../../../tests/golden/blocking.txt");
pub(crate) const CHECKS: &str = include_str!("../../../../tests/golden/checks.txt");
pub(crate) const CLAIMS: &str = include_str!("../../../../tests/golden/claims.txt");
pub(crate) const DISK: &str = include_str!("../../../../tests/golden/disk.txt");
pub const FLUSHES: &str = include_str!("../../../../tests/golden/flushes.txt");
pub const FORWARDED: &str = include_str!("../../../../tests/golden/forwarded.txt");
pub const HANDSHAKE: &str = include_str!("../../../../tests/golden/handshake.txt");
pub(crate) const LEDGER: &str = include_str!("../../../../tests/golden/ledger.txt");
pub(crate) const LINKS: &str = include_str!("../../../../tests/golden/links.txt");
pub const LISTINGS: &str = include_str!("../../../../tests/golden/listings.txt");
pub(crate) const MEMBERSHIP: &str = include_str!("../../../../tests/golden/membership.txt");
pub const PUBSUB: &str = include_str!("../../../../tests/golden/pubsub.txt");
pub const READS: &str = include_str!("../../../../tests/golden/reads.txt");
pub(crate) const REMOVALS: &str = include_str!("../../../../tests/golden/removals.txt");
pub(crate) const SERVER: &str = include_str!("../../../../tests/golden/server.txt");
pub(crate) const SLOT_CHANGES: &str = include_str!("../../../../tests/golden/slot-changes.txt");
pub(crate) const STEPS: &str = include_str!("../../../../tests/golden/steps.txt");
pub const TRANSACTIONS: &str = include_str!("../../../../tests/golden/transactions.txt");
pub const UPDATES: &str = include_str!("../../../../tests/golden/updates.txt");
pub const VALUES: &str = include_str!("../../../../tests/golden/values.txt");
pub const WRITES: &str = include_str!("../../../../tests/golden/writes.txt");

/// The lines of a golden file, by name, with the bytes in the form of `escape_ascii`.
#[must_use]
pub fn lines(golden: &str) -> BTreeMap<&str, &str> {
    let lines = golden.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|line| line.split_once(' ').expect("a name and bytes"))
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
