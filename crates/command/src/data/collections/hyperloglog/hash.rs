//! Maps an element to its register and its rank.

use super::registers::{INDEX_BITS, RANK_BITS, REGISTERS};

/// The seed is part of the format: values made with different seeds cannot be merged.
const SEED: u64 = 0xadc8_3b19;
const MULTIPLIER: u64 = 0xc6a4_a793_5bd1_e995;

/// The index of the element's register, and a rank from 1 to 51.
#[expect(clippy::cast_possible_truncation, reason = "the index has 14 bits and the rank has 6")]
pub(super) fn register_and_rank(element: &[u8]) -> (usize, u8) {
    let hash = murmur64a(element);
    let zeros = ((hash >> INDEX_BITS) | (1 << RANK_BITS)).trailing_zeros();
    (hash as usize % REGISTERS, zeros as u8 + 1)
}

/// Austin Appleby's `MurmurHash64A`, on little-endian words.
fn murmur64a(bytes: &[u8]) -> u64 {
    let multiply = |word: u64| word.wrapping_mul(MULTIPLIER);
    let mix = |word: u64| word ^ (word >> 47);
    let (words, rest) = bytes.as_chunks();
    let mut hash = SEED ^ multiply(bytes.len() as u64);
    for &word in words {
        hash = multiply(hash ^ multiply(mix(multiply(u64::from_le_bytes(word)))));
    }
    if !rest.is_empty() {
        hash = multiply(hash ^ rest.iter().rfold(0, |word, &byte| (word << 8) | u64::from(byte)));
    }
    mix(multiply(mix(hash)))
}
