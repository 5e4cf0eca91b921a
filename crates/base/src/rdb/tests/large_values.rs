//! Values of every kind that are written in pieces, and read in parts.

use std::io::Write;

use super::*;
use crate::time::UnixMs;
use crate::value::Value;
use crate::value::pieces::PIECE_BYTES;
use crate::value::stream::Progress;

/// One value of each kind that can be divided, with about so many elements of 1 kB and one of 300 kB.
fn values(count: u32) -> Vec<Value> {
    let mut list = List::default();
    let mut set = Set::default();
    let mut hash = Hash::default();
    let mut expiring = Hash::default();
    let mut sorted_set = SortedSet::default();
    let mut stream = Stream::default();
    let mut string = Vec::new();
    for number in 1..=count {
        let element = match number {
            7 => vec![b'x'; 300_000],
            _ if number.is_multiple_of(10) => number.to_string().into_bytes(),
            _ => format!("{number:x>1000}").into_bytes(),
        };
        let name = number.to_string().into_bytes();
        string.extend_from_slice(&element);
        list.push_back(&element);
        set.insert(&element);
        hash.insert(&name, &element);
        expiring.insert(&name, &element);
        expiring.set_expiry(&name, number.is_multiple_of(3).then_some(UnixMs(9_000_000_000_000 + u64::from(number))));
        sorted_set.insert(&element, f64::from(number % 100));
        assert!(stream.append(StreamId::new(number.into(), 1), [(&name, &element)]));
    }
    stream.put_group(b"group", Progress { last_delivered: StreamId::new(5, 1), entries_read: Some(5) });
    let collections = [
        list.into_value(),
        set.into_value(),
        hash.into_value(),
        expiring.into_value(),
        sorted_set.into_value(),
        stream.into_value(),
    ];
    collections.into_iter().flatten().chain([string.into()]).collect()
}

#[test]
fn the_pieces_of_a_payload_are_short_and_add_up_to_it() {
    for value in values(400) {
        let kind = value.as_ref().kind();
        let whole = dump(value.as_ref());
        assert!(restore(&whole).unwrap().value.as_ref() == Some(&value), "{kind:?}");
        for size in [1000, PIECE_BYTES] {
            let mut encoder = PayloadEncoder::new(value.clone(), StreamFormat::Old);
            assert_eq!(encoder.payload_len(), whole.len(), "{kind:?}");
            let mut all = Vec::new();
            let mut is_complete = false;
            while !is_complete {
                let mut piece = Vec::new();
                is_complete = encoder.append(&mut piece, size);
                // An entry of a stream is never divided.
                assert!(piece.len() < size + 1100 || kind == Kind::Stream, "{kind:?}: {}", piece.len());
                all.extend(piece);
            }
            assert!(all == whole, "{kind:?} in pieces of {size}");
        }
    }
}

#[test]
fn the_parts_of_a_value_in_a_file_join_to_it() {
    for value in values(7000) {
        let kind = value.as_ref().kind();
        let mut writer = Writer::new(Vec::new(), UnixMs(1)).unwrap();
        writer.entry(3, b"key", Some(UnixMs(77)), value.as_ref()).unwrap();
        let file = writer.finish().unwrap();
        let mut reader = Reader::new(&file[..]).unwrap();
        let mut items = Vec::new();
        let keep = |part| {
            items.push(part);
            Ok::<(), ()>(())
        };
        let last = reader.next_item_in_parts(keep).unwrap().unwrap();
        items.extend(last);
        assert!(items.len() >= 3 && reader.next_item().unwrap().is_none(), "{kind:?}");
        let mut joined: Option<Value> = None;
        for (count, item) in items.iter().enumerate() {
            let (Item::Entry(entry) | Item::Part(entry)) = item else { panic!("{kind:?} has another item") };
            assert_eq!((entry.database, &entry.key[..], entry.expires_at), (3, &b"key"[..], Some(UnixMs(77))));
            assert_eq!((entry.earlier.count, entry.has_more), (count, count + 1 < items.len()));
            let part = entry.content.value.clone().unwrap();
            joined = Some(joined.map_or(part.clone(), |earlier| earlier.as_ref().with_part(part.as_ref()).unwrap()));
        }
        assert!(joined == Some(value), "{kind:?}");
    }
}

#[test]
fn the_error_of_a_visitor_ends_the_decoding() {
    let payload = dump(ValueRef::String(&vec![b'x'; 2 * FIRST_PART_BYTES]));
    let result = Payload::parse(&payload).unwrap().decode_in_parts(|_, _| Err("full"));
    assert_eq!(result.err(), Some("full"));
}

#[test]
fn a_stored_payload_is_checked_and_copied_into_a_file() {
    let file_with = |write: &dyn Fn(&mut Writer<Vec<u8>>)| {
        let mut writer = Writer::new(Vec::new(), UnixMs(1)).unwrap();
        write(&mut writer);
        writer.finish().unwrap()
    };
    let stored = |payload: &[u8]| {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(payload).unwrap();
        file
    };
    for value in values(400) {
        let mut payload = dump(value.as_ref());
        let file = stored(&payload);
        let checked = StoredPayload::check(&file).unwrap();
        let copied = file_with(&|writer| {
            assert!(writer.can_copy(&checked));
            writer.copy_entry(0, b"key", None, &checked).unwrap();
        });
        let mut reader = Reader::new(&copied[..]).unwrap();
        let Some(Item::Entry(entry)) = reader.next_item().unwrap() else { panic!("the file has no key") };
        assert!(reader.next_item().unwrap().is_none());
        assert!(entry.content.value.as_ref() == Some(&value) && checked.kind() == value.as_ref().kind());
        payload[200_000] ^= 1;
        assert!(matches!(StoredPayload::check(&stored(&payload)), Err(RdbError::Checksum)));
    }
}
