//! Tests of values through their public interface.

mod deltas;
mod field_expiries;
mod formats;
mod models;
mod packed;
mod strings;

use super::*;

fn encoded(value: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.as_ref().encode(&mut bytes);
    bytes
}

/// An equal collection that shares nothing and has another shape, as a replica holds it.
fn transferred(value: &Value) -> Value {
    Value::decode_collection(encoded(value).into()).unwrap()
}

/// A collection of `len` numbered members, each padded to `width` bytes.
fn collection(kind: Kind, len: u32, width: usize) -> Value {
    let (mut hash, mut list, mut set, mut sorted_set) = <(Hash<'_>, List<'_>, Set<'_>, SortedSet<'_>)>::default();
    for number in 0..len {
        let member = format!("{number:width$}").into_bytes();
        match kind {
            Kind::Hash => assert!(hash.insert(&member, b"v")),
            Kind::List => list.push_back(&member),
            Kind::Set => assert!(set.insert(&member)),
            _ => assert!(sorted_set.insert(&member, number.into()).is_none()),
        }
    }
    hash.into_value().or(list.into_value()).or(set.into_value()).or(sorted_set.into_value()).unwrap()
}

const KINDS: [Kind; 4] = [Kind::Hash, Kind::List, Kind::Set, Kind::SortedSet];

/// Reads all of a collection and adds a member to it.
fn with_member(value: &Value, member: &[u8]) -> Value {
    let value = Some(value.as_ref());
    let changed = if let Ok(mut hash) = Hash::open(value) {
        assert_eq!(hash.iter().count(), hash.len());
        hash.insert(member, b"v");
        hash.into_value()
    } else if let Ok(mut list) = List::open(value) {
        assert_eq!(list.iter().count(), list.len());
        list.push_back(member);
        list.into_value()
    } else if let Ok(mut set) = Set::open(value) {
        assert_eq!(set.iter().count(), set.len());
        set.insert(member);
        set.into_value()
    } else {
        let mut sorted_set = SortedSet::open(value).unwrap();
        assert_eq!(sorted_set.iter().count(), sorted_set.len());
        sorted_set.insert(member, 1.5);
        sorted_set.into_value()
    };
    changed.unwrap()
}

/// A tree of a few short members, which is what remains of a collection that has shrunk.
fn small_tree(kind: Kind, len: u32) -> Value {
    let Value::Tree(mut value) = with_member(&collection(kind, len, 1), &[0; 9000]) else { panic!("not a tree") };
    for tree in &mut Arc::make_mut(&mut value).trees {
        let long = tree.iter().position(|(key, value)| key.len() + value.len() >= 9000).unwrap();
        tree.remove_range(long..long + 1);
    }
    Value::Tree(value)
}
