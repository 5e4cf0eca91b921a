//! Hashes with expiring fields: their bytes, their deltas, and a model.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::time::UnixMs;

/// The field `0`, which expires at the time 5.
const SAMPLE: &[u8] =
    b"\x81\x02\x01\x05\x62\x9e\x1a\xe00\x01v\x02\x0a\x00\0\0\0\0\0\0\0\x050\x00\x02\x010\x08\0\0\0\0\0\0\0\x05";

fn with_expiry(value: &Value, field: &[u8], expires_at: Option<u64>) -> Value {
    let mut hash = Hash::open(Some(value.as_ref())).unwrap();
    hash.set_expiry(field, expires_at.map(UnixMs));
    hash.into_value().unwrap()
}

#[test]
fn a_hash_with_an_expiry_has_these_bytes() {
    let value = with_expiry(&collection(Kind::Hash, 1, 1), b"0", Some(5));
    assert_eq!(encoded(&value), SAMPLE);
    assert_eq!(Value::decode_collection(SAMPLE.into()), Ok(value));
}

#[test]
fn expiries_that_contradict_each_other_or_have_no_field_are_refused() {
    // Each changes the time or the field in one of the two entries, and the last the field in both.
    for positions in [&[21][..], &[22], &[26], &[35], &[22, 26]] {
        let mut bytes = SAMPLE.to_vec();
        for &position in positions {
            bytes[position] += 1;
        }
        assert!(Value::decode_collection(bytes.into()).is_err(), "{positions:?}");
    }
}

#[test]
fn a_large_hash_is_sent_whole_only_for_its_first_expiry() {
    let mut value = with_expiry(&collection(Kind::Hash, 5000, 1), b"7", Some(5));
    let mut copy = transferred(&value);
    for expires_at in [Some(6), None, Some(7)] {
        let next = with_expiry(&value, b"7", expires_at);
        let delta = delta::diff(value.as_ref(), next.as_ref()).unwrap();
        assert!(delta.len() < 100, "{}", delta.len());
        (copy, value) = (delta::apply(copy.as_ref(), &delta).unwrap(), next);
        assert_eq!((&copy, &transferred(&value)), (&value, &value));
    }
}

proptest! {
    #[test]
    fn a_hash_with_expiries_acts_as_a_map_that_drops_fields_on_time(
        steps in prop::collection::vec((0..6_u8, 0..12_u8, 1..20_u64), 1..120),
    ) {
        let (mut value, mut model) = (None::<Value>, BTreeMap::<u8, (u64, Option<u64>)>::new());
        for (now, (action, field, number)) in (1_u64..).zip(steps) {
            model.retain(|_, (_, expiry)| expiry.is_none_or(|at| at > now));
            let mut hash = Hash::open(value.as_ref().map(Value::as_ref)).unwrap().at(UnixMs(now));
            match action {
                0 => assert_eq!(hash.insert(&[field], &now.to_be_bytes()), model.insert(field, (now, None)).is_none()),
                1 => {
                    hash.update(&[field], &now.to_be_bytes());
                    model.entry(field).or_default().0 = now;
                }
                2 => assert_eq!(hash.remove(&[field]), model.remove(&field).is_some()),
                3 => hash.remove_expired(1),
                _ if let Some((_, expiry)) = model.get_mut(&field) => {
                    *expiry = (number > 2).then_some(now + number);
                    hash.set_expiry(&[field], expiry.map(UnixMs));
                }
                _ => {}
            }
            assert_eq!(hash.len(), model.len());
            for field in 0..12 {
                let time = |bytes: &[u8]| u64::from_be_bytes(bytes.try_into().unwrap());
                let found = hash.get(&[field]).map(|bytes| (time(bytes), hash.expiry(&[field]).map(|at| at.0)));
                assert_eq!(found.as_ref(), model.get(&field));
            }
            value = hash.into_value();
            assert_eq!(value.is_none(), model.is_empty());
            if let Some(value) = &value {
                let last = model.values().try_fold(0, |last, (_, expiry)| Some(last.max((*expiry)?)));
                assert_eq!((value.as_ref().ends_at(None), &transferred(value)), (last.map(UnixMs), value));
            }
        }
    }
}
