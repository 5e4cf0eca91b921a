//! The registers of an estimate, whatever their encoding.

use crate::errors::CommandError;

/// The bits of an element's hash that choose its register.
pub(super) const INDEX_BITS: usize = 14;

/// The other bits, which give the element's rank: the position of the lowest one that is set, counted from 1.
pub(super) const RANK_BITS: usize = 64 - INDEX_BITS;

pub(super) const REGISTERS: usize = 1 << INDEX_BITS;

/// For each register, the highest rank among its elements. All are below 64.
pub(super) type Registers = [u8; REGISTERS];

/// A sparse value whose runs do not add up to the number of registers.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Corrupt;

impl From<Corrupt> for CommandError {
    fn from(_: Corrupt) -> Self {
        Self::text("INVALIDOBJ Corrupted HLL object detected")
    }
}
