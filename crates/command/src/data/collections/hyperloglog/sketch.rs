//! The string that holds an estimate: a header, then the registers in one of two encodings.
//!
//! | bytes | content |
//! |---|---|
//! | 0 to 3 | `HYLL` |
//! | 4 | 0 for [`dense`], 1 for [`sparse`] |
//! | 5 to 7 | unused |
//! | 8 to 15 | the last count, little-endian; its highest bit is set if it is out of date |

use std::borrow::Cow;

use ringkv_base::value::limits::SPARSE_HYPERLOGLOG_BYTES;

use super::registers::{Corrupt, REGISTERS, Registers};
use super::{counts, dense, estimate, sparse};

const ENCODING_AT: usize = 4;
const COUNT_AT: usize = 8;
const HEADER_BYTES: usize = 16;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
/// The bit of the header's last byte which says that the count is out of date.
const STALE: u8 = 0x80;

/// A value with a valid header. It is copied when a register first changes.
pub(super) struct Sketch<'a>(Cow<'a, [u8]>);

impl<'a> Sketch<'a> {
    /// The value without elements: one run of zeros.
    pub(super) const EMPTY: Self = Self(Cow::Borrowed(b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\0\x7f\xff"));

    /// `None` if the string has no valid header, or is dense and has the wrong length.
    pub(super) fn open(bytes: &'a [u8]) -> Option<Self> {
        let (header, body) = bytes.split_at_checked(HEADER_BYTES)?;
        let has_encoding = matches!((header[ENCODING_AT], body.len()), (DENSE, dense::BYTES) | (SPARSE, _));
        (header.starts_with(b"HYLL") && has_encoding).then_some(Self(Cow::Borrowed(bytes)))
    }

    pub(super) fn is_dense(&self) -> bool {
        self.0[ENCODING_AT] == DENSE
    }

    /// The estimated number of distinct elements.
    pub(super) fn count(&self) -> Result<u64, Corrupt> {
        self.count_in_header().map_or_else(|| counts::RECENT.get_or(&self.0, || self.count_registers()), Ok)
    }

    fn count_registers(&self) -> Result<u64, Corrupt> {
        if self.is_dense() {
            return Ok(estimate::cardinality_of(dense::ranks(&self.0[HEADER_BYTES..])));
        }
        let mut registers = [0; REGISTERS];
        self.merge_into(&mut registers).map(|()| estimate::cardinality(&registers))
    }

    /// The count in the header, if it is up to date, as it may be in a value from Redis.
    fn count_in_header(&self) -> Option<u64> {
        let count = u64::from_le_bytes(*self.0[COUNT_AT..].first_chunk()?);
        (self.0[HEADER_BYTES - 1] & STALE == 0).then_some(count)
    }

    /// Raises each of `registers` to the one in this value.
    pub(super) fn merge_into(&self, registers: &mut Registers) -> Result<(), Corrupt> {
        let body = &self.0[HEADER_BYTES..];
        if !self.is_dense() {
            return sparse::merge_into(body, registers);
        }
        dense::merge_into(body, registers);
        Ok(())
    }

    /// Raises a register to `rank`, and returns whether it was lower.
    pub(super) fn raise(&mut self, index: usize, rank: u8) -> Result<bool, Corrupt> {
        if !self.is_dense() {
            let position = sparse::Position::find(&self.0, HEADER_BYTES, index)?;
            if position.rank() >= rank {
                return Ok(false);
            }
            if position.set(self.0.to_mut(), rank, SPARSE_HYPERLOGLOG_BYTES.get()) {
                return Ok(true);
            }
            self.make_dense()?;
        }
        let is_lower = dense::get(&self.0[HEADER_BYTES..], index) < rank;
        if is_lower {
            dense::set(&mut self.0.to_mut()[HEADER_BYTES..], index, rank);
        }
        Ok(is_lower)
    }

    /// Changes from the sparse to the dense encoding.
    fn make_dense(&mut self) -> Result<(), Corrupt> {
        let mut registers = [0; REGISTERS];
        self.merge_into(&mut registers)?;
        self.set_dense(&registers);
        Ok(())
    }

    /// Gives it these registers, in the dense encoding.
    pub(super) fn set_dense(&mut self, registers: &Registers) {
        let mut bytes = vec![0; HEADER_BYTES + dense::BYTES];
        let (header, body) = bytes.split_at_mut(HEADER_BYTES);
        header.copy_from_slice(&self.0[..HEADER_BYTES]);
        header[ENCODING_AT] = DENSE;
        dense::encode(registers, body);
        self.0 = bytes.into();
    }

    /// The string to store after a change, with its count marked as out of date.
    pub(super) fn into_bytes(self) -> Vec<u8> {
        let mut bytes = self.0.into_owned();
        bytes[HEADER_BYTES - 1] |= STALE;
        bytes
    }
}
