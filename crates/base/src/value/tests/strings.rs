//! A string in pages holds what a plain one would, and its deltas are as small as its changes.

use std::borrow::Cow;

use proptest::prelude::*;

use super::*;

fn edited(base: &Value, writes: &[(usize, Vec<u8>)]) -> Value {
    let mut editor = StringEditor::open(Some(base.as_ref())).unwrap();
    for (position, bytes) in writes {
        editor.write(*position, bytes);
    }
    editor.into_value()
}

fn bytes_of(value: &Value) -> Cow<'_, [u8]> {
    value.as_ref().as_string().unwrap().to_bytes()
}

fn writes() -> impl Strategy<Value = Vec<(usize, Vec<u8>)>> {
    let near_page_end = (1_usize..12, 0_usize..6).prop_map(|(page, offset)| page * 4076 - 3 + offset);
    let bytes = (prop_oneof![0_usize..5, 0_usize..9000], 0_u8..3).prop_map(|(len, byte)| vec![byte; len]);
    prop::collection::vec((prop_oneof![0_usize..50_000, near_page_end], bytes), 0..4)
}

proptest! {
    #[test]
    fn pages_hold_what_a_block_would(len in 0_usize..45_000, groups in prop::collection::vec(writes(), 1..4), from in 0_usize..60_000) {
        let mut model = vec![1; len];
        let mut value = Value::from(model.clone());
        for writes in groups {
            let (base, block) = (value.clone(), Value::from(model.clone()));
            for (position, bytes) in &writes {
                model.resize(model.len().max(position + bytes.len()), 0);
                model[*position..][..bytes.len()].copy_from_slice(bytes);
            }
            value = edited(&base, &writes);
            let string = value.as_ref().as_string().unwrap();
            prop_assert!(base == block && *bytes_of(&value) == model && encoded(&value) == model);
            prop_assert!(*string.slice(from..from + 5000) == model[from.min(model.len())..model.len().min(from + 5000)]);
            prop_assert_eq!((string.byte(from), value.as_ref().byte_len()), (model.get(from).copied().unwrap_or(0), model.len()));
            let mut encoder = Encoder::new(value.clone());
            let chunks = model.chunks(5000).map(|chunk| encoder.take(chunk.len()).unwrap());
            prop_assert!(chunks.eq(model.chunks(5000)) && encoder.remaining() == 0);

            let steps = delta::diff_in_steps(base.as_ref(), value.as_ref());
            let deltas = [delta::diff(base.as_ref(), value.as_ref()), steps.as_ref().map(|steps| steps.concat())];
            for (delta, held) in deltas.iter().flatten().flat_map(|delta| [(delta, &base), (delta, &block)]) {
                prop_assert!(delta::apply(held.as_ref(), delta).unwrap() == value);
            }
            // A log is replayed over a snapshot that may have the result already.
            for step in steps.iter().flat_map(|steps| &steps[1..]) {
                prop_assert!(delta::apply(value.as_ref(), step).unwrap() == value);
            }
        }
    }
}

#[test]
fn changes_far_apart_give_a_small_delta_and_copy_nothing() {
    let block = Value::from(vec![0; 4 << 20]);
    let base = edited(&block, &[(9, vec![1])]);
    let new = edited(&base, &[(0, vec![1]), (2 << 20, vec![1]), (4 << 20, vec![1])]);
    let delta = delta::diff_in_steps(base.as_ref(), new.as_ref()).unwrap().concat();
    assert!(delta.len() < 64 && delta::diff(base.as_ref(), new.as_ref()).is_none());
    assert_eq!([&base, &block].map(|held| delta::copied_bytes(held.as_ref(), &delta)), [0, 4 << 20]);
    for end in 0..delta.len() {
        assert!(!delta::apply(base.as_ref(), &delta[..end]).is_ok_and(|applied| applied == new));
    }
}

#[test]
fn a_delta_that_moves_bytes_applies_to_pages_too() {
    let (old, new) = (vec![0; 100_000], [vec![0; 500], vec![1], vec![0; 90_000]].concat());
    let delta = delta::diff(ValueRef::String(&old), ValueRef::String(&new)).unwrap();
    let pages = edited(&Value::from(old), &[(0, vec![0])]);
    assert!(pages.as_ref().is_paged() && delta::apply(pages.as_ref(), &delta).unwrap() == Value::from(new));
}
