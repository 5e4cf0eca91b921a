//! Each kind, flat and as trees, against a standard collection, with a replica that follows by deltas.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;

use super::*;

/// Runs random steps on a value and its model. Members come from supplies that keep the value flat or let it grow.
fn run<M: Default>(step: impl Fn(Option<ValueRef<'_>>, &mut M, &[Vec<u8>], &mut Rng) -> Option<Value>) {
    let (mut rng, mut flat_deltas, mut tree_deltas) = (Rng::with_seed(1), 0, 0);
    for (supply, width) in [(1, 1), (40, 1), (20, 5), (4, 70), (150, 100), (40, 300)] {
        let (mut value, mut replica, mut model) = (None::<Value>, None::<Value>, M::default());
        for round in 0..250 {
            let members: Vec<Vec<u8>> =
                (0..rng.u8(1..5)).map(|_| format!("{:width$}", rng.i32(-supply..supply)).into()).collect();
            let new = step(value.as_ref().map(Value::as_ref), &mut model, &members, &mut rng);
            let delta = value.as_ref().zip(new.as_ref()).and_then(|(old, new)| delta::diff(old.as_ref(), new.as_ref()));
            replica = match delta.filter(|_| round % 25 != 0) {
                Some(delta) => {
                    *(if matches!(new, Some(Value::Flat(_))) { &mut flat_deltas } else { &mut tree_deltas }) += 1;
                    Some(delta::apply(replica.unwrap().as_ref(), &delta).unwrap())
                }
                None => new.as_ref().map(transferred),
            };
            assert_eq!(replica, new);
            value = new;
        }
    }
    assert!(flat_deltas > 100 && tree_deltas > 100, "{flat_deltas} {tree_deltas}");
}

#[test]
fn a_hash_behaves_as_a_map() {
    run(|value, model: &mut BTreeMap<Vec<u8>, Vec<u8>>, fields, rng| {
        let mut hash = Hash::open(value).unwrap();
        for field in fields {
            assert_eq!(hash.get(field), model.get(field).map(Vec::as_slice));
            let value = vec![rng.u8(..); rng.usize(..10)];
            match rng.u8(..3) {
                0 => assert_eq!(hash.remove(field), model.remove(field).is_some()),
                _ => assert_eq!(hash.insert(field, &value), model.insert(field.clone(), value).is_none()),
            }
        }
        assert_eq!(hash.iter().filter(|&(field, value)| model[field] == value).count(), model.len());
        let position = rng.usize(..=hash.len());
        assert_eq!(hash.get_at(position), hash.iter().nth(position));
        hash.into_value()
    });
}

#[test]
fn a_set_behaves_as_a_set() {
    run(|value, model: &mut BTreeSet<Vec<u8>>, members, rng| {
        let mut set = Set::open(value).unwrap();
        for member in members {
            assert_eq!(set.contains(member), model.contains(member));
            match rng.u8(..3) {
                0 => assert_eq!(set.remove(member), model.remove(member)),
                _ => assert_eq!(set.insert(member), model.insert(member.clone())),
            }
        }
        assert!(set.len() == model.len() && set.iter().all(|member| model.contains(member)));
        if value.and_then(ValueRef::encoding) == Some("intset") {
            assert!(set.iter().is_sorted_by_key(|member| str::from_utf8(member).unwrap().parse::<i64>().unwrap()));
        }
        set.into_value()
    });
}

#[test]
fn a_list_behaves_as_a_vector() {
    run(|value, model: &mut Vec<Vec<u8>>, elements, rng| {
        let mut list = List::open(value).unwrap();
        for element in elements {
            let start = rng.usize(..=model.len());
            let end = start + rng.usize(..6);
            let existing = start..end.min(model.len());
            assert!(list.range(start..end).rev().eq(model[existing.clone()].iter().rev()));
            match rng.u8(..8) {
                0 => {
                    list.remove_range(start..end);
                    model.drain(existing);
                }
                1 if start < model.len() => {
                    list.set(start, element);
                    model[start].clone_from(element);
                }
                _ => {
                    list.insert(start, element);
                    model.insert(start, element.clone());
                }
            }
        }
        assert!(list.iter().eq(model.iter()));
        list.into_value()
    });
}

#[test]
fn a_sorted_set_behaves_as_a_sorted_vector() {
    const SCORES: [f64; 9] = [f64::NEG_INFINITY, -2.5, -5e-324, -0.0, 0.0, 5e-324, 0.1, 7.0, f64::INFINITY];
    run(|value, model: &mut Vec<(f64, Vec<u8>)>, members, rng| {
        let mut set = SortedSet::open(value).unwrap();
        for member in members {
            let (score, rank) = (rng.choice(SCORES).unwrap(), model.iter().position(|(_, other)| other == member));
            assert_eq!(set.rank(member), rank);
            assert_eq!(set.count_below_score(score, false), model.partition_point(|entry| entry.0 < score));
            assert_eq!(set.count_below_score(score, true), model.partition_point(|entry| entry.0 <= score));
            let old = rank.map(|rank| model.remove(rank).0);
            if rng.u8(..4) == 0 {
                assert_eq!(set.remove(member), old.is_some());
            } else {
                assert_eq!(set.insert(member, score), old);
                let entry = (score, member.clone());
                model.insert(model.partition_point(|other| *other < entry), entry);
            }
        }
        if rng.u8(..10) == 0 {
            let start = rng.usize(..=model.len());
            set.remove_range(start..start + 5);
            model.drain(start..model.len().min(start + 5));
        }
        assert!(set.iter().rev().eq(model.iter().rev().map(|(score, member)| (&member[..], *score))));
        set.into_value()
    });
}

#[test]
fn members_with_one_score_are_counted_by_their_bytes() {
    for len in [50, 1000_u16] {
        let mut set = SortedSet::default();
        (0..len).for_each(|number| assert!(set.insert(&(2 * number).to_be_bytes(), 1.0).is_none()));
        for bound in 0..2 * len {
            assert_eq!(set.count_below_member(&bound.to_be_bytes(), false), usize::from(bound.div_ceil(2)));
            assert_eq!(set.count_below_member(&bound.to_be_bytes(), true), usize::from(bound / 2 + 1));
        }
    }
}

#[test]
fn a_scan_returns_lasting_members_once_despite_writes_and_equal_checksums() {
    // All messages that end with their own CRC have the same CRC.
    let colliding = (0..50).map(|byte| [&[byte][..], &crc32c::crc32c(&[byte]).to_le_bytes()].concat());
    let lasting: BTreeSet<Vec<u8>> = (0..1000).map(|number| format!("m{number}").into()).chain(colliding).collect();
    let mut set: Set<'_> = lasting.iter().map(Vec::as_slice).collect();
    let (mut cursor, mut seen, mut largest_page) = (0, Vec::new(), 0);
    for round in 0_u32.. {
        set.insert(&round.to_be_bytes());
        set.remove(&(round / 2).to_be_bytes());
        let (next, page) = set.scan(cursor, 7);
        largest_page = largest_page.max(page.len());
        seen.extend(page.filter(|&member| lasting.contains(member)).map(<[u8]>::to_vec));
        cursor = next;
        if cursor == 0 {
            break;
        }
    }
    seen.sort();
    assert!(seen.iter().eq(&lasting));
    assert!((50..57).contains(&largest_page));
    assert_eq!(set.scan(u64::MAX, usize::MAX).1.len(), 0);
}
