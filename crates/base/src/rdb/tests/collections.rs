//! Payloads of collections: those of other servers, our own, and damaged ones.

use super::*;
use crate::value::Value;
use crate::value::stream::{Metadata, Progress};

/// What DUMP of Redis 8.8.0 returned, without its last ten bytes, for a stream with a group and an entry that XNACK
/// has released.
const STREAM_5: &[u8] = b"\x1b\x01\x10\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01,,\0\0\0\x11\0\x02\x01\0\x01\x01\x01\x81a\x02\0\x01\
    \x02\x01\0\x01\0\x01\x01\x01\x04\x01\0\x01\x01\x01\xdf\xff\x02\x01\x01\x81b\x02\x02\x01\x06\x01\xff\x02\x02\0\x01\x01\
    \0\0\x02\x01\x01g\x02\0\x02\x02\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\
    \0\0\0\0\0\0\0\0\xc2\xb7\xab\xaa\xa2\x01\0\0\x01\x01\x01c\xc2\xb7\xab\xaa\xa2\x01\0\0\xc2\xb7\xab\xaa\xa2\x01\0\0\x01\
    \0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01@d@d\0\0\0";

/// Objects with their version, their elements, and what is left out.
const OBJECTS: &[(&[u8], u16, &str, Option<Unsupported>)] = &[
    // Dumped by Redis 7.0.15, Redis 8.8.0 and Valkey 9.1.0.
    (b"\x12\x01\x02\x0a\x0a\0\0\0\x01\0\x81a\x02\xff", 10, "a", None),
    (b"\x10\x11\x11\0\0\0\x04\0\x81a\x02\x01\x01\x81b\x02\x02\x01\xff", 10, "a=1 b=2", None),
    (STREAM_5, 14, "1-1 a=1 2-0 b=2", None),
    (b"\x18\xff\x9frN\x18\t\0\0\x01\x01\x01a\xc0\x01", 14, "a=1@9999999999999", None),
    (
        b"\x19\xff\x9frN\x18\t\0\0\x1d\x1d\0\0\0\x06\0\x81a\x02\x01\x01\xf4\xff\x9frN\x18\t\0\0\t\x81b\x02\x02\x01\0\x01\xff",
        14, "a=1@9999999999999 b=2", None,
    ),
    (b"\x16\x01\x01a\xc0\x01\xff\x9frN\x18\t\0\0", 80, "a=1@9999999999999", None),
    // Constructed from the format.
    (b"\x16\x01\x01a\xc0\x01\xff\xff\xff\xff\xff\xff\xff\xff", 80, "a=1", None),
    (b"\x09\x0e\x02\x01a\x01\x021..\x01b\x01\x002\xff", 2, "a=1 b=2", None),
    (b"\x0b\x0c\x02\0\0\0\x02\0\0\0\xfe\xff\x05\0", 9, "-2 5", None),
    (b"\x0e\x01\x15\x15\0\0\0\x0f\0\0\0\x03\0\0\xfd\x02\xfe\x80\x03\xf0\0\0\x80\xff", 9, "12 -128 -8388608", None),
    (b"\x0c\x13\x13\0\0\0\x0d\0\0\0\x02\0\0\x01a\x03\x031.5\xff", 9, "a=1.5", None),
    (b"\x03\x02\x01a\xff\x01b\x031.5", 6, "a=-inf b=1.5", None),
    (b"\x0f\0\0\x05\0\x01\x01g\x05\0\0\0", 9, "", None),
    (b"\x12\x01\x01\x01a", 10, "a", None),
];

#[test]
fn each_encoding_is_read_and_survives_our_own_dump() {
    for (object, version, elements, unsupported) in OBJECTS {
        let decoded = restore(&versioned(object, *version)).unwrap();
        assert_eq!((text(&decoded).as_str(), &decoded.unsupported[..]), (*elements, unsupported.as_slice()));
        assert_eq!(restore(&dump(decoded.value.as_ref().unwrap().as_ref())).unwrap().value, decoded.value);
    }
}

#[test]
fn an_entry_that_xnack_has_released_stays_claimable() {
    let value = restore(&versioned(STREAM_5, 14)).unwrap().value.unwrap();
    let stream = crate::value::Stream::open(Some(value.as_ref())).unwrap();
    let (group, _) = stream.group(b"g").unwrap();
    let claimable: Vec<_> = stream.claimable(group, u64::MAX, crate::time::UnixMs(0)).collect();
    assert_eq!(claimable.iter().map(|pending| pending.id).collect::<Vec<_>>(), [StreamId::new(1, 1)]);
    assert_eq!(stream.delivery(&claimable[0]), None);
    assert_eq!(stream.visible_consumer_count(group), 1);
}

#[test]
fn only_a_stream_whose_counters_cannot_be_derived_needs_redis_7() {
    let record = |value: &Value| {
        let dumped = dump(value.as_ref());
        let payload = Payload::parse(&dumped).unwrap();
        assert_eq!(payload.decode().unwrap().value.as_ref(), Some(value));
        (payload.value_type, payload.version)
    };
    let has_no_expiries = |(_, _, elements, _): &&(_, _, &str, _)| !elements.contains('@');
    for (object, version, ..) in OBJECTS.iter().filter(has_no_expiries) {
        let (value_type, version) = record(&restore(&versioned(object, *version)).unwrap().value.unwrap());
        assert!(value_type <= 15 && version == 9, "{}", object.escape_ascii());
    }
    let (first, last) = (StreamId::new(1, 1), StreamId::new(2, 0));
    for (max_deleted_id, entries_added, entries_read, expected) in [
        (StreamId::MIN, 2, Some(1), (15, 9)),
        (StreamId::MIN, 2, None, (19, 10)),
        (StreamId::MIN, 3, Some(2), (19, 10)),
        (StreamId::new(1, 0), 2, Some(1), (19, 10)),
    ] {
        let mut stream = Stream::default();
        assert!([first, last].into_iter().all(|id| stream.append(id, [(b"a", b"1")])));
        stream.set_metadata(Metadata { last_id: last, max_deleted_id, entries_added });
        stream.put_group(b"g", Progress { last_delivered: first, entries_read });
        assert_eq!(record(&stream.into_value().unwrap()), expected);
    }
}

#[test]
fn a_damaged_object_is_refused_or_gives_a_value_that_peers_accept() {
    for (object, version, ..) in OBJECTS {
        for at in 0..object.len() {
            assert!(restore(&versioned(&object[..at], *version)).is_err());
            for byte in (0..=u8::MAX).filter(|byte| matches!(byte % 16, 0..=4 | 14 | 15)) {
                let damaged = [&object[..at], &[byte], &object[at + 1..]].concat();
                let value = restore(&versioned(&damaged, *version)).ok().and_then(|decoded| decoded.value);
                if let Some(value) = value.filter(|value| value.as_ref().kind() != Kind::String) {
                    let mut encoded = Vec::new();
                    value.as_ref().encode(&mut encoded);
                    assert_eq!(Value::decode_collection(encoded.into()).unwrap(), value);
                }
            }
        }
    }
}

#[test]
fn repeated_elements_invalid_scores_and_false_counts_are_refused() {
    for object in [
        &b"\x02\x02\x01a\x01a"[..],
        b"\x04\x02\x01a\x01x\x01a\x01y",
        b"\x03\x02\x01a\xfe\x01a\xff",
        b"\x03\x01\x01a\xfd",
        b"\x01\x81\xff\xff\xff\xff\xff\xff\xff\xff\x01a",
        b"\x14\x0a\x0a\0\0\0\x02\0\x81a\x02\xff",
        b"\x10\x0a\x0a\0\0\0\x01\0\x81a\x02\xff",
    ] {
        assert!(restore(&payload(object)).is_err(), "{}", object.escape_ascii());
    }
}

#[test]
fn shared_field_names_cannot_multiply_without_bound() {
    let mut node = packed::ListpackWriter::new(StreamFormat::Old);
    for number in [10_000, 0, 1] {
        node.integer(number);
    }
    node.string(&vec![b'n'; 1 << 20]);
    node.integer(0);
    // Deleted entries count as well, and keep this test small.
    (0..10_000).flat_map(|ms| [3, ms, 0, 0, 4]).for_each(|number| node.integer(number));
    let mut object = vec![format::value_type::STREAM_1, 1];
    output::string(&mut object, &[0; 16]);
    output::string(&mut object, &node.finish());
    assert!(restore(&payload(&object)).unwrap_err().to_string().contains("field names"));
}

#[test]
fn expiring_fields_are_written_as_redis_8_and_valkey_9_write_them() {
    let of_redis: &[u8] = b"\x18\xff\x9frN\x18\t\0\0\x01\x01\x01a\xc0\x01";
    let hash = restore(&versioned(of_redis, 12)).unwrap().value.unwrap();
    assert_eq!(dump(hash.as_ref()), versioned(of_redis, 12));
    for (version, object) in [
        (RdbVersion::Redis7, &b"\x04\x01\x01a\xc0\x01"[..]),
        (RdbVersion::Redis74, of_redis),
        (RdbVersion::Valkey9, b"\x16\x01\x01a\xc0\x01\xff\x9frN\x18\t\0\0"),
    ] {
        assert_eq!(dump_as(hash.as_ref(), version, StreamFormat::Old), versioned(object, version as u16));
        assert_eq!(version.holds(hash.as_ref()), version != RdbVersion::Redis7);
    }
}
