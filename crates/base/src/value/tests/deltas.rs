//! Deltas are as small as the change, and are refused where they do not fit.

use std::ops::Range;

use super::*;

/// The length of the delta, after checking that it gives `new` from a copy of `base`.
fn delta_len(base: &Value, new: &Value) -> usize {
    let delta = delta::diff(base.as_ref(), new.as_ref()).unwrap();
    let copy = if matches!(base, Value::String(_)) { base.clone() } else { transferred(base) };
    assert_eq!(delta::apply(copy.as_ref(), &delta).as_ref(), Ok(new));
    delta.len()
}

fn without(value: &Value, ranges: &[Range<usize>]) -> Value {
    let mut list = List::open(Some(value.as_ref())).unwrap();
    for range in ranges {
        list.remove_range(range.clone());
    }
    list.into_value().unwrap()
}

#[test]
fn a_small_change_gives_a_small_delta() {
    for (kind, len) in KINDS.into_iter().flat_map(|kind| [(kind, 30), (kind, 5000)]) {
        let base = collection(kind, len, 16);
        assert!(delta_len(&base, &base) < 25, "{kind:?} {len}");
        assert!(delta_len(&base, &with_member(&base, b"new")) < 64, "{kind:?} {len}");
    }
}

#[test]
fn trimming_a_list_sends_no_element_even_if_the_tree_gets_lower() {
    let base = collection(Kind::List, 3000, 200);
    for ranges in [[2999..3000, 0..1], [1502..3000, 0..1499], [1700..3000, 0..1301], [5..2990, 1..2]] {
        assert!(delta_len(&base, &without(&base, &ranges)) < 32, "{ranges:?}");
    }
}

#[test]
fn long_neighbours_of_a_change_are_not_sent() {
    let base = collection(Kind::List, 10, 10_000);
    let mut list = List::open(Some(base.as_ref())).unwrap();
    list.insert(0, b"new");
    list.remove_range(10..11);
    assert!(delta_len(&base, &list.into_value().unwrap()) < 32);
}

#[test]
fn a_string_sends_what_lies_between_its_common_ends() {
    let base = Value::from(vec![0; 1000]);
    for (before, inserted, after) in [(0, 1, 999), (128, 3, 700), (1000, 3, 0), (1000, 0, 3), (500, 0, 0), (0, 0, 1000)]
    {
        let new = Value::from([vec![0; before], vec![1; inserted], vec![0; after]].concat());
        assert!(delta_len(&base, &new) < 16);
    }
}

#[test]
fn unrelated_values_have_no_delta() {
    let (flat, tree) = (collection(Kind::Hash, 100, 1), collection(Kind::Hash, 2000, 1));
    for (base, new) in [
        (&flat, &tree),
        (&tree, &transferred(&tree)),
        (&Value::from(encoded(&flat)), &flat),
        (&Value::from(vec![0; 100]), &Value::from(vec![1; 100])),
    ] {
        assert_eq!(delta::diff(base.as_ref(), new.as_ref()), None);
    }
}

#[test]
fn a_delta_is_refused_by_another_base_and_damage_causes_no_panic() {
    for base in KINDS.into_iter().flat_map(|kind| [collection(kind, 30, 1), small_tree(kind, 30)]) {
        let new = with_member(&base, b"new");
        let delta = delta::diff(base.as_ref(), new.as_ref()).unwrap();
        assert!(delta::apply(new.as_ref(), &delta).is_err());
        assert!(delta::apply(ValueRef::String(&encoded(&base)), &delta).is_err());
        for index in 0..delta.len() {
            assert!(delta::apply(base.as_ref(), &delta[..index]).is_err());
            for bit in 0..8 {
                let mut damaged = delta.clone();
                damaged[index] ^= 1 << bit;
                if let Ok(result) = delta::apply(base.as_ref(), &damaged) {
                    assert_eq!(result.as_ref().byte_len(), new.as_ref().byte_len());
                    with_member(&result, b"more");
                }
            }
        }
    }
}
