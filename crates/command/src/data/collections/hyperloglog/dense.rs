//! The dense encoding: six bits for each register, least significant first, so that three bytes hold four registers.

use super::registers::{REGISTERS, Registers};

/// The length of all registers in this encoding.
pub(super) const BYTES: usize = REGISTERS / 4 * 3;

/// Reads one register.
pub(super) fn get(body: &[u8], index: usize) -> u8 {
    unpack(body.as_chunks().0[index / 4])[index % 4]
}

/// Writes one register.
pub(super) fn set(body: &mut [u8], index: usize, rank: u8) {
    let packed = &mut body.as_chunks_mut().0[index / 4];
    let mut ranks = unpack(*packed);
    ranks[index % 4] = rank;
    *packed = pack(ranks);
}

/// All registers, four at a time.
pub(super) fn ranks(body: &[u8]) -> impl Iterator<Item = [u8; 4]> {
    body.as_chunks().0.iter().copied().map(unpack)
}

/// Raises each of `registers` to the one in `body`.
pub(super) fn merge_into(body: &[u8], registers: &mut Registers) {
    for (registers, ranks) in registers.as_chunks_mut::<4>().0.iter_mut().zip(ranks(body)) {
        for (register, rank) in registers.iter_mut().zip(ranks) {
            *register = rank.max(*register);
        }
    }
}

/// The bytes of the registers.
pub(super) fn encode(registers: &Registers) -> impl Iterator<Item = u8> {
    registers.as_chunks().0.iter().copied().flat_map(pack)
}

fn unpack([a, b, c]: [u8; 3]) -> [u8; 4] {
    [a, (a >> 6) | (b << 2), (b >> 4) | (c << 4), c >> 2].map(|rank| rank & 0x3f)
}

fn pack([a, b, c, d]: [u8; 4]) -> [u8; 3] {
    [a | (b << 6), (b >> 2) | (c << 4), (c >> 4) | (d << 2)]
}
