//! Tests of the encodings and the estimator. The conformance suite covers the commands.

use super::registers::Corrupt;
use super::*;

fn registers_of(sketch: &Sketch<'_>) -> Result<Registers, Corrupt> {
    let mut registers = [0; REGISTERS];
    sketch.merge_into(&mut registers).map(|()| registers)
}

#[test]
fn counts_and_lengths_are_those_of_redis() {
    // From redis-server 7.0.15.
    for (elements, count, bytes) in
        [(10, 10, 48), (1000, 997, 1897), (1600, 1604, 2886), (1700, 1706, 12_304), (100_000, 100_039, 12_304)]
    {
        let mut sketch = Sketch::EMPTY;
        for number in 0..elements {
            let (index, rank) = hash::register_and_rank(format!("element:{number}").as_bytes());
            sketch.raise(index, rank).unwrap();
        }
        assert_eq!(estimate::cardinality(&registers_of(&sketch).unwrap()), count);
        let stored = sketch.into_bytes();
        assert_eq!((Sketch::open(&stored).unwrap().count(), stored.len()), (Ok(count), bytes));
    }
}

#[test]
fn both_encodings_keep_the_highest_rank_of_each_register() {
    let mut random = fastrand::Rng::with_seed(1);
    for (indices, rank_max, ends_dense) in
        [(0..300, 2, false), (16_000..REGISTERS, 32, false), (0..REGISTERS, 51, true)]
    {
        let (mut sketch, mut expected) = (Sketch::EMPTY, [0; REGISTERS]);
        for _ in 0..1000 {
            let (index, rank) = (random.usize(indices.clone()), random.u8(1..=rank_max));
            assert_eq!(sketch.raise(index, rank), Ok(rank > expected[index]));
            expected[index] = rank.max(expected[index]);
        }
        assert_eq!(sketch.is_dense(), ends_dense);
        assert_eq!(registers_of(&sketch), Ok(expected));
    }
}

#[test]
fn a_value_with_too_many_registers_stays_corrupt_whatever_is_added() {
    let mut random = fastrand::Rng::with_seed(2);
    for _ in 0..200 {
        let mut bytes = Sketch::EMPTY.into_bytes();
        bytes.extend((0..random.u8(1..8)).map(|_| random.u8(..)));
        let mut sketch = Sketch::open(&bytes).unwrap();
        assert_eq!(sketch.raise(REGISTERS - 1, random.u8(1..=32)), Ok(true));
        assert_eq!(sketch.raise(0, 33), Err(Corrupt));
        assert_eq!(registers_of(&sketch), Err(Corrupt));
    }
}

#[test]
fn the_estimate_covers_empty_and_full_registers() {
    assert_eq!(estimate::cardinality(&[0; REGISTERS]), 0);
    assert_eq!(estimate::cardinality(&[51; REGISTERS]), u64::MAX);
    assert_eq!(estimate::cardinality(&[63; REGISTERS]), u64::MAX);
}
