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
    let mut ranks: Registers = [0; REGISTERS];
    for (ranks, packed) in ranks.as_chunks_mut().0.iter_mut().zip(body.as_chunks().0) {
        *ranks = unpack_eight(*packed);
    }
    for (register, rank) in registers.iter_mut().zip(ranks) {
        *register = rank.max(*register);
    }
}

/// Writes all registers.
pub(super) fn encode(registers: &Registers, body: &mut [u8]) {
    for (packed, ranks) in body.as_chunks_mut().0.iter_mut().zip(registers.as_chunks().0) {
        *packed = pack(*ranks);
    }
}

/// The eight registers in six bytes. Each step moves the upper half of each group of bits away from the lower half.
fn unpack_eight(packed: [u8; 6]) -> [u8; 8] {
    let mut bytes = [0; 8];
    bytes[..6].copy_from_slice(&packed);
    let all = u64::from_le_bytes(bytes);
    let fours = all & 0x00ff_ffff | (all & 0xffff_ff00_0000) << 8;
    let pairs = fours & 0x0000_0fff_0000_0fff | (fours & 0x00ff_f000_00ff_f000) << 4;
    (pairs & 0x003f_003f_003f_003f | (pairs & 0x0fc0_0fc0_0fc0_0fc0) << 2).to_le_bytes()
}

fn unpack([a, b, c]: [u8; 3]) -> [u8; 4] {
    [a, (a >> 6) | (b << 2), (b >> 4) | (c << 4), c >> 2].map(|rank| rank & 0x3f)
}

fn pack([a, b, c, d]: [u8; 4]) -> [u8; 3] {
    [a | (b << 6), (b >> 2) | (c << 4), (c >> 4) | (d << 2)]
}
