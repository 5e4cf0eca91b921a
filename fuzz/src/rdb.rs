//! RDB files and payloads of RESTORE. An input with the header of a file is one; any other is a payload without its checksum.

use ringkv::rdb::{self, Entry, Item, Payload, RdbVersion, Reader, Writer};
use ringkv::time::UnixMs;
use ringkv::value::Value;

use crate::value;

/// Reads the input as data of Redis, and checks the values in it.
pub fn check(input: &[u8]) {
    match Reader::new(input) {
        Ok(reader) => check_file(reader),
        Err(_) => check_payload(input),
    }
}

fn check_payload(input: &[u8]) {
    let payload = [input, &crc64(input).to_le_bytes()].concat();
    match Payload::parse(&payload) {
        Ok(payload) => payload.decode().ok().and_then(|decoded| decoded.value).iter().for_each(check_value),
        Err(error) => assert!(input.len() < 3, "the checksum is right: {error}"),
    }
}

fn check_value(value: &Value) {
    let dumped = value::check(value.as_ref());
    let restored = Payload::parse(&dumped).and_then(Payload::decode).expect("a dump is restored");
    assert!(restored.unsupported.is_empty());
    assert_eq!(restored.value.expect("a dump has a value").as_ref().kind(), value.as_ref().kind());
}

/// The checksum of a file is its last part, so it keeps nothing from being read.
fn check_file(mut reader: Reader<&[u8]>) {
    let mut entries = Vec::new();
    while let Ok(Some(item)) = reader.next_item() {
        if let Item::Entry(Entry { database, key, expires_at, content, .. }) = item {
            entries.extend(content.value.map(|value| (database, key, expires_at, value)));
        }
    }
    for (.., value) in &entries {
        check_value(value);
    }
    for version in [RdbVersion::Redis5, RdbVersion::Redis7] {
        let mut writer = Writer::with_version(Vec::new(), version, UnixMs(0)).expect("a vector takes any bytes");
        for (database, key, expires_at, value) in &entries {
            writer.entry(*database, key, *expires_at, value.as_ref()).expect("a vector takes any bytes");
        }
        let file = writer.finish().expect("a vector takes any bytes");
        let mut reader = Reader::new(file.as_slice()).expect("an export has a header");
        for (database, key, expires_at, value) in &entries {
            let Some(Item::Entry(read)) = reader.next_item().expect("an export is read") else {
                panic!("a key is missing")
            };
            assert_eq!((read.database, &read.key, read.expires_at), (*database, key, *expires_at));
            let read = read.content.value.expect("an export has the value");
            assert!(!version.holds(value.as_ref()) || rdb::dump(read.as_ref()) == rdb::dump(value.as_ref()));
        }
        assert_eq!(reader.next_item().expect("an export ends with its checksum"), None);
    }
}

/// The checksum of Redis bit by bit, so that this also checks the tables of the crate.
fn crc64(bytes: &[u8]) -> u64 {
    let step = |sum: u64, _| sum >> 1 ^ (0x95AC_9329_AC4B_C9B5 * (sum & 1));
    bytes.iter().fold(0, |sum, &byte| (0..8).fold(sum ^ u64::from(byte), step))
}
