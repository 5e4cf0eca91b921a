//! The byte formats, which must never change, and the limits of the representations.

use super::*;

#[test]
fn collections_have_these_bytes() {
    // The CRC-32C of "0" is 629e1ae0, and that of "1" is 90f599e3.
    let cases: [(Value, &[u8]); 9] = [
        (collection(Kind::Hash, 2, 1), b"\x41\x02\x00\x010\x01v\x011\x01v"),
        (collection(Kind::List, 2, 1), b"\x02\x02\x00\x010\x011"),
        (collection(Kind::Set, 2, 1), b"\x43\x02\x00\x010\x011"),
        (collection(Kind::Set, 1, 130), &[&b"\x03\x01\x00\x82\x01"[..], &[b' '; 129], b"0"].concat()),
        (collection(Kind::SortedSet, 2, 1), b"\x44\x02\x00\x010\x00\x011\x02\x3f\xf0"),
        (small_tree(Kind::Hash, 1), b"\x81\x01\x01\x05\x62\x9e\x1a\xe00\x01v"),
        (small_tree(Kind::List, 2), b"\x82\x01\x02\x00\x010\x00\x011"),
        (small_tree(Kind::Set, 1), b"\x83\x01\x01\x05\x62\x9e\x1a\xe00\x00"),
        (
            small_tree(Kind::SortedSet, 2),
            b"\x84\x02\x02\x05\x62\x9e\x1a\xe00\x00\x05\x90\xf5\x99\xe31\x02\x3f\xf0\
              \x02\x09\x80\0\0\0\0\0\0\x000\x00\x09\xbf\xf0\0\0\0\0\0\x001\x00",
        ),
    ];
    for (value, bytes) in cases {
        assert_eq!(encoded(&value), bytes);
        assert_eq!(Value::decode_collection(Bytes::copy_from_slice(bytes)), Ok(value));
    }
}

#[test]
fn chunks_of_any_size_give_the_same_bytes_and_the_same_value() {
    let values = KINDS.into_iter().flat_map(|kind| [5, 130, 300].map(|width| collection(kind, 600, width)));
    for value in values.chain(Stream::default().into_value()) {
        for chunk_len in [7, 1000, 1 << 20] {
            let mut encoder = Encoder::new(value.clone());
            let mut bytes = encoder.take(2).unwrap().to_vec();
            let mut decoder = TreeDecoder::new(&bytes).unwrap();
            while encoder.remaining() > 0 {
                bytes.extend_from_slice(&encoder.take(chunk_len.min(encoder.remaining())).unwrap());
                decoder.advance(&bytes).unwrap();
            }
            assert_eq!(encoder.take(1), None);
            assert_eq!(bytes, encoded(&value));
            assert_eq!(decoder.finish(&bytes).as_ref(), Ok(&value));
        }
    }
}

#[test]
fn deltas_have_these_bytes() {
    let (flat, tree) = (collection(Kind::List, 20, 1), small_tree(Kind::List, 20));
    let cases: [(&Value, Value, &[u8]); 3] = [
        (&"a".repeat(20).into(), ("a".repeat(20) + "x").into(), b"\x00\x14\x15\x14\x00\x01x"),
        (&flat, with_member(&flat, b"x"), b"\x02\x02\x14\x00\x02\x15\x00\x32\x34\x32\x00\x02\x01x"),
        (&tree, with_member(&tree, b"x"), b"\x82\x14\x46\x15\x49\x01\x14\x00\x01\x00\x01x"),
    ];
    for (base, new, bytes) in cases {
        assert_eq!(delta::diff(base.as_ref(), new.as_ref()).unwrap(), bytes);
        assert_eq!(delta::apply(base.as_ref(), bytes), Ok(new));
    }
}

#[test]
fn representations_and_encodings_change_at_their_limits() {
    for (kind, len, width, is_flat, encoding) in [
        (Kind::Hash, 512, 1, true, "listpack"),
        (Kind::Hash, 513, 1, false, "hashtable"),
        (Kind::Hash, 244, 64, true, "listpack"),
        (Kind::Hash, 245, 64, false, "hashtable"),
        (Kind::Hash, 1, 65, true, "hashtable"),
        (Kind::Hash, 64, 100, true, "hashtable"),
        (Kind::Hash, 65, 100, false, "hashtable"),
        (Kind::Hash, 8, 1000, true, "hashtable"),
        (Kind::Hash, 9, 1000, false, "hashtable"),
        (Kind::List, 10, 100, true, "listpack"),
        (Kind::List, 11, 100, false, "listpack"),
        (Kind::List, 100, 100, false, "quicklist"),
        (Kind::Set, 512, 1, true, "intset"),
        (Kind::Set, 513, 1, false, "hashtable"),
        (Kind::Set, 1, 2, true, "listpack"),
        (Kind::Set, 1, 65, true, "hashtable"),
        (Kind::SortedSet, 128, 64, true, "listpack"),
        (Kind::SortedSet, 129, 64, false, "skiplist"),
        (Kind::SortedSet, 1, 65, true, "skiplist"),
    ] {
        let value = transferred(&collection(kind, len, width));
        let found = (value.as_ref().kind(), matches!(value, Value::Flat(_)), value.as_ref().encoding());
        assert_eq!(found, (kind, is_flat, Some(encoding)), "{len} members of {width} bytes");
    }
}

#[test]
fn bytes_that_break_a_rule_are_refused() {
    let cases: [(&[u8], &str); 12] = [
        (b"\x41\x00\x00", "an empty flat hash"),
        (b"\x82\x01\x00", "an empty list in a tree"),
        (b"\x41\x02\x00\x01a\x00\x01a\x00", "a field twice"),
        (b"\x43\x01\x00\x01a", "a letter in an intset"),
        (b"\x43\x02\x00\x0210\x019", "an intset out of order"),
        (b"\x44\x01\x00\x01a\x02\x7f\xf8", "NaN as a score"),
        (b"\x44\x02\x00\x01b\x00\x01a\x00", "a sorted set out of order"),
        (b"\x83\x01\x01\x05\x62\x9e\x1a\xe01\x00", "a wrong checksum"),
        (b"\x84\x02\x01\x05\x62\x9e\x1a\xe00\x00\x01\x09\x81\0\0\0\0\0\0\x000\x00", "two scores of a member"),
        (b"\x82\xff\xff\xff\xff\xff\x01", "a huge number of trees"),
        (b"\x82\x01\xff\xff\xff\xff\xff\x01", "a huge number of entries"),
        (b"\x02\x01\x00\x01ab", "bytes after the end"),
    ];
    for (bytes, what) in cases {
        assert!(Value::decode_collection(Bytes::from_static(bytes)).is_err(), "{what}");
    }
}

#[test]
fn damaged_bytes_are_refused_or_are_another_valid_collection() {
    for value in KINDS.into_iter().flat_map(|kind| [collection(kind, 12, 1), small_tree(kind, 12)]) {
        let bytes = Bytes::from(encoded(&value));
        for index in 0..bytes.len() {
            assert!(Value::decode_collection(bytes.slice(..index)).is_err());
            for bit in 0..8 {
                let mut damaged = bytes.to_vec();
                damaged[index] ^= 1 << bit;
                if let Ok(other) = Value::decode_collection(damaged.clone().into()) {
                    assert_eq!(encoded(&other), damaged);
                    let changed = with_member(&other, b"new");
                    assert_eq!(transferred(&changed), changed);
                }
            }
        }
    }
}
