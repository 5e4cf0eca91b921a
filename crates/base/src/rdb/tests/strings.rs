//! Payloads of strings, compared with those of redis-server 7.0.15.

use proptest::prelude::*;

use super::*;

/// What DUMP of redis-server 7.0.15 returned, for values that it does not compress.
const PLAIN: &[(&[u8], &[u8])] = &[
    (b"", b"\x00\x00\x0a\x00]\x9b\\@\x0f\x7f\xa2\xda"),
    (b"a", b"\x00\x01a\x0a\x00\xbf\xfe\xef\x9b\x8f6}\xb4"),
    (b"0", b"\x00\xc0\x00\x0a\x00\x98@\xa7x\xf8P\x03\x08"),
    (b"-1", b"\x00\xc0\xff\x0a\x00\x0c\x93~$\x85\x08\x9d\xc5"),
    (b"127", b"\x00\xc0\x7f\x0a\x00\x0d\xb5\xeb1RT\xc5\x14"),
    (b"128", b"\x00\xc1\x80\x00\x0a\x00\xebz\xb3\xb5\x10\xcfKe"),
    (b"-128", b"\x00\xc0\x80\x0a\x00\x99f2m/\x0c[\xd9"),
    (b"-129", b"\x00\xc1\x7f\xff\x0a\x00\x17`\x82(T\x80\x84\x80"),
    (b"32768", b"\x00\xc2\x00\x80\x00\x00\x0a\x00E\xd8.\xed\xd5\xbd\xa9\x10"),
    (b"-32768", b"\x00\xc1\x00\x80\x0a\x00\xb5@\x06GS\xbb\x1a\xce"),
    (b"2147483647", b"\x00\xc2\xff\xff\xff\x7f\x0a\x00,t\xe5\x9e\xe0.\xad\xa1"),
    (b"2147483648", b"\x00\x0a2147483648\x0a\x00\xe7\xb1)\xa3L\x1dv\xee"),
    (b"-2147483648", b"\x00\xc2\x00\x00\x00\x80\x0a\x00\xc7O\x87>3U\x81\x87"),
    (b"9223372036854775807", b"\x00\x139223372036854775807\x0a\x00:e~\x94\x81\xe8_\""),
    (b"01", b"\x00\x0201\x0a\x00l\xdd\xc4A\x14L}\xa4"),
    (b"abcdefghijklmnopqrstuvwxyz", b"\x00\x1aabcdefghijklmnopqrstuvwxyz\x0a\x00\x9e\x1b?4\xab\xfc_y"),
];

/// The same for values that it does compress.
const COMPRESSED: &[(&[u8], &[u8])] = &[
    (&[b'x'; 21], b"\x00\xc3\x06\x15\x01xx\xe0\x0a\x00\x0a\x00\x94\x1a\x83g`\x17\x19/"),
    (&[b'a'; 100], b"\x00\xc3\x09@d\x01aa\xe0W\x00\x01aa\x0a\x00\xe8\xa3\xb5\x07\xb0m\xf2q"),
    (&[b'x'; 64], b"\x00\xc3\x09@@\x01xx\xe03\x00\x01xx\x0a\x00vq\xd5v\xc5yTB"),
];

fn encode(value: &[u8]) -> Vec<u8> {
    dump(ValueRef::String(value))
}

fn decode(payload: &[u8]) -> Option<Vec<u8>> {
    restore(payload).ok()?.value?.as_ref().as_string().map(|string| string.to_bytes().into_owned())
}

#[test]
fn payloads_are_those_of_redis_where_it_does_not_compress_but_with_the_version_of_redis_5() {
    for (value, payload) in PLAIN {
        assert_eq!(encode(value), versioned(&payload[..payload.len() - 10], 9), "{}", value.escape_ascii());
    }
}

#[test]
fn payloads_of_redis_are_read_compressed_or_not() {
    for (value, payload) in PLAIN.iter().chain(COMPRESSED) {
        assert_eq!(decode(payload).as_deref(), Some(*value), "{}", value.escape_ascii());
    }
}

#[test]
fn every_way_to_write_a_length_is_read() {
    for object in
        [&b"\x00\x01a"[..], b"\x00\x40\x01a", b"\x00\x80\0\0\0\x01a", b"\x00\x81\0\0\0\0\0\0\0\x01a", b"\x00\x01aXYZ"]
    {
        assert_eq!(decode(&payload(object)).as_deref(), Some(&b"a"[..]), "{}", object.escape_ascii());
    }
    assert_eq!(decode(&payload(b"\x00\xc3\x00\x00")).as_deref(), Some(&b""[..]));
    for len in [0, 0x3F, 0x40, 0x3FFF, 0x4000, 0x10000] {
        assert_eq!(decode(&encode(&vec![b'v'; len])).map(|value| value.len()), Some(len));
    }
}

#[test]
fn malformed_data_are_refused_without_allocating_the_length_they_claim() {
    for object in [
        &b""[..],
        b"\x63\x01\x01a",
        b"\x00",
        b"\x00\x05a",
        b"\x00\x81\x7f\xff\xff\xff\xff\xff\xff\xffa",
        b"\x00\x82\0\0\0\0\0\0\0\x01a",
        b"\x00\xbf\0\0\0\0\0\0\0\x01a",
        b"\x00\xc1\xff",
        b"\x00\xc4\0\0\0\x80",
        b"\x00\xc3\x03\x05\x01ab",
        b"\x00\xc3\x03\x01\x01ab",
        b"\x00\xc3\x05\x05\x01ab\x20\x05",
        b"\x00\xc3\x05\x81\x00\xff\xff\xff\xff\xff\xff\xff\x00a\xe0\x01\x00",
        b"\x00\xc3\x05\x80\x20\x00\x00\x00\x00a\xe0\x01\x00",
    ] {
        assert!(restore(&payload(object)).is_err(), "{}", object.escape_ascii());
    }
}

#[test]
fn strings_of_any_version_are_read() {
    // Redis 7.0, 7.2, 7.4 and 8, Valkey 9, and possible later versions.
    for version in [0, 10, 11, 12, 13, 80, u16::MAX] {
        assert_eq!(decode(&versioned(b"\x00\x01a", version)).as_deref(), Some(&b"a"[..]), "{version}");
    }
}

/// `KeyDB` puts a field of its own behind the value.
#[test]
fn a_payload_of_keydb_is_read() {
    assert_eq!(decode(&versioned(b"\x00\x01a\xfa\x0bmvcc-tstamp\xc0\0", 9)).as_deref(), Some(&b"a"[..]));
}

#[test]
fn wrong_checksums_are_refused() {
    let mut torn = payload(b"\x00\x01a");
    torn[2] = b'b';
    let mut other_version = payload(b"\x00\x01a");
    other_version[3] += 1;
    for payload in [torn, other_version, b"123456789".to_vec(), Vec::new()] {
        assert!(matches!(restore(&payload), Err(RdbError::Checksum)));
    }
}

proptest! {
    #[test]
    fn every_value_comes_back(value in prop::collection::vec(any::<u8>(), 0..300)) {
        prop_assert_eq!(decode(&encode(&value)), Some(value));
    }

    #[test]
    fn every_number_comes_back(number: i64) {
        for number in [number, number >> 32, number >> 48, number >> 56] {
            let value = number.to_string().into_bytes();
            prop_assert_eq!(decode(&encode(&value)), Some(value));
        }
    }

    #[test]
    fn any_payload_is_read_or_refused(object in prop::collection::vec(any::<u8>(), 0..60)) {
        let _ = decode(&payload(&object));
        let _ = decode(&payload(&[&[format::value_type::STRING], &object[..]].concat()));
        let _ = decode(&payload(&[&[format::value_type::STRING, 0xC3], &object[..]].concat()));
    }
}
