//! Estimates the number of elements from the registers, by Otmar Ertl's improved estimator. Its functions σ and τ
//! correct for registers that are still zero and for those that have the highest rank.
//!
//! The order of the operations decides how they round, and so whether a count equals that of Redis.

use super::registers::{RANK_BITS, Registers};

/// The estimator's constant for many registers, 1 / (2 ln 2).
const ALPHA: f64 = std::f64::consts::LOG2_E / 2.0;

/// The estimated number of distinct elements.
pub(super) fn cardinality(registers: &Registers) -> u64 {
    cardinality_of(registers.as_chunks().0.iter().copied())
}

/// As [`cardinality`], for registers that come four at a time.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "never negative, and meant to saturate")]
pub(super) fn cardinality_of(registers: impl Iterator<Item = [u8; 4]>) -> u64 {
    // Neighbours often have the same rank. With a histogram for each, no increment has to wait for the one before it.
    let mut histograms = [[0_u32; 64]; 4];
    for ranks in registers {
        for (histogram, rank) in histograms.iter_mut().zip(ranks) {
            histogram[usize::from(rank) % 64] += 1;
        }
    }
    let histogram: [f64; 64] = std::array::from_fn(|rank| histograms.iter().map(|part| f64::from(part[rank])).sum());
    let all: f64 = histogram.iter().sum();
    let highest = all * tau(1.0 - histogram[RANK_BITS + 1] / all);
    let nonzero = histogram[1..=RANK_BITS].iter().rfold(highest, |sum, count| (sum + count) * 0.5);
    (ALPHA * all * all / (nonzero + all * sigma(histogram[0] / all))).round() as u64
}

/// σ(x) = x + Σ x^(2^k) · 2^(k-1), for k from 1.
fn sigma(x: f64) -> f64 {
    if x >= 1.0 {
        return f64::INFINITY;
    }
    let (mut power, mut weight) = (x, 0.5);
    series(x, || {
        (power, weight) = (power * power, weight * 2.0);
        power * weight
    })
}

/// τ(x) = (1 - x - Σ (1 - x^(2^-k))² · 2^-k) / 3, for k from 1.
fn tau(x: f64) -> f64 {
    if x <= 0.0 || x >= 1.0 {
        return 0.0;
    }
    let (mut root, mut weight) = (x, 1.0);
    let sum = series(1.0 - x, || {
        (root, weight) = (root.sqrt(), weight * 0.5);
        -(1.0 - root).powi(2) * weight
    });
    sum / 3.0
}

/// Adds terms to `sum` until one is too small to change it.
fn series(mut sum: f64, mut next_term: impl FnMut() -> f64) -> f64 {
    loop {
        let next = sum + next_term();
        if next.to_bits() == sum.to_bits() {
            return sum;
        }
        sum = next;
    }
}
