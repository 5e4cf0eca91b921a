//! A packed value acts as the value that was packed.

use proptest::prelude::*;

use super::*;
use crate::time::UnixMs;
use crate::value::fingerprint::fingerprint;

fn assert_alike(packed: ValueRef<'_>, value: &Value) {
    let facts = |value: ValueRef<'_>| {
        let mut bytes = Vec::new();
        value.encode(&mut bytes);
        let times = [None, Some(UnixMs(5))].map(|at| value.ends_at(at));
        (bytes, value.byte_len(), value.encoding(), value.has_field_expiries(), times, fingerprint(Some(value), None))
    };
    assert!(matches!(packed, ValueRef::Packed(_)));
    assert_eq!(packed, value.as_ref());
    assert_eq!(facts(packed), facts(value.as_ref()));
    let changed = with_member(&packed.to_value(), b"77");
    let delta = delta::diff(packed, changed.as_ref()).unwrap();
    for base in [packed, value.as_ref()] {
        assert_eq!(delta::apply(base, &delta).unwrap(), changed);
    }
}

fn integer() -> impl Strategy<Value = i64> {
    prop_oneof![any::<i64>(), -300..300_i64, Just(i64::MIN), Just(i64::MAX)]
}

proptest! {
    #[test]
    fn a_set_of_integers_is_the_same_when_packed(
        numbers in prop::collection::btree_set(integer(), 20..60),
        other in integer(),
    ) {
        let texts: Vec<String> = numbers.iter().map(i64::to_string).collect();
        let value = texts.iter().map(String::as_bytes).collect::<Set<'_>>().into_value().unwrap();
        let bytes = value.as_ref().pack().unwrap();
        let (packed, _) = ValueRef::split_collection(&bytes);
        assert_alike(packed, &value);

        let mut set = Set::open(Some(packed)).unwrap();
        assert_eq!(set.len(), numbers.len());
        assert!(set.iter().eq(texts.iter().map(String::as_bytes)));
        assert!(texts.iter().all(|text| set.contains(text.as_bytes())));
        assert!(!["-0", "+1", "01", "1x", "9223372036854775808"].iter().any(|text| set.contains(text.as_bytes())));
        assert_eq!(set.contains(other.to_string().as_bytes()), numbers.contains(&other));
        assert_eq!(set.insert(other.to_string().as_bytes()), !numbers.contains(&other));
    }

    #[test]
    fn a_packed_set_is_edited_as_a_flat_one(
        numbers in prop::collection::btree_set(integer(), 20..60),
        edits in prop::collection::vec((any::<bool>(), any::<prop::sample::Index>(), integer()), 1..150),
    ) {
        let texts: Vec<String> = numbers.iter().map(i64::to_string).collect();
        let mut flat: Set<'_> = texts.iter().map(String::as_bytes).collect();
        let bytes = flat.clone().into_value().unwrap().as_ref().pack().unwrap();
        let mut packed = Set::open(Some(ValueRef::split_collection(&bytes).0)).unwrap();
        for (adds, known, other) in edits {
            let member = if other % 4 == 0 { other.to_string() } else { known.get(&texts).clone() };
            let edit = |set: &mut Set<'_>| if adds { set.insert(member.as_bytes()) } else { set.remove(member.as_bytes()) };
            assert_eq!(edit(&mut packed), edit(&mut flat));
            match (packed.clone().into_value(), flat.clone().into_value()) {
                (Some(value @ Value::Packed(_)), Some(expected)) => assert_alike(value.as_ref(), &expected),
                (value, expected) => assert_eq!(value, expected),
            }
        }
    }
}

#[test]
fn a_packed_set_leaves_its_form_where_a_flat_one_does() {
    let texts: Vec<String> =
        (0..crate::value::limits::SET_INTEGERS.get() - 1).map(|number| number.to_string()).collect();
    let flat: Set<'_> = texts.iter().map(String::as_bytes).collect();
    let bytes = flat.clone().into_value().unwrap().as_ref().pack().unwrap();
    for added in [&["-1"][..], &["-1", "-2"], &["text"], &["-1", "007"]] {
        let [packed, flat] =
            [Set::open(Some(ValueRef::split_collection(&bytes).0)).unwrap(), flat.clone()].map(|mut set| {
                assert!(added.iter().all(|member| set.insert(member.as_bytes())));
                set.into_value().unwrap()
            });
        assert_eq!((&packed, packed.as_ref().encoding()), (&flat, flat.as_ref().encoding()), "{added:?}");
    }
}

#[test]
fn a_small_hash_with_expiries_is_the_same_when_packed() {
    for (fields, expiring, width) in [(5, 1, 8), (5, 5, 8), (64, 64, 8), (5, 1, 1000)] {
        let plain = collection(Kind::Hash, fields, width);
        let mut hash = Hash::open(Some(plain.as_ref())).unwrap();
        for field in 0..expiring {
            hash.set_expiry(format!("{field:width$}").as_bytes(), Some(UnixMs(3 + field)));
        }
        let value = hash.into_value().unwrap();
        let mut bytes = value.as_ref().pack().unwrap();
        bytes.extend(b"more");
        let (packed, rest) = ValueRef::split_collection(&bytes);
        assert_eq!(rest, b"more");
        assert_alike(packed, &value);
        for field in (0..=fields).map(|field| format!("{field:width$}")) {
            for now in [2, 3, 5, 100].map(UnixMs) {
                let read = |hash| Hash::with_field(Some(hash), field.as_bytes(), now, |found| found.map(Vec::from));
                assert_eq!(read(packed), read(value.as_ref()), "{field} at {now}");
            }
        }
    }
}
