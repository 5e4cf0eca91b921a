//! Reads the primitives of the format: lengths, strings and times.

use std::io::Read;

use super::parts::Parts;
use super::{RdbError, lzf};
use crate::memory::job;

/// The longest string that is accepted, as in Redis.
const STRING_BYTES_MAX: u64 = 512 << 20;
/// The most memory that is reserved for a string before its bytes have arrived.
const RESERVED_BYTES_MAX: usize = 64 << 10;

/// A source of RDB data. It reads no byte more than it is asked for.
pub(super) struct Input<'a> {
    source: &'a mut dyn Read,
    consumed: u64,
}

impl<'a> Input<'a> {
    pub(super) fn new(source: &'a mut dyn Read) -> Self {
        Self { source, consumed: 0 }
    }

    /// How many bytes were read.
    pub(super) fn consumed(&self) -> u64 {
        self.consumed
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], RdbError> {
        let mut bytes = [0; N];
        self.source.read_exact(&mut bytes)?;
        self.consumed += N as u64;
        Ok(bytes)
    }

    pub(super) fn byte(&mut self) -> Result<u8, RdbError> {
        self.array().map(|[byte]| byte)
    }

    pub(super) fn bytes(&mut self, len: u64) -> Result<Vec<u8>, RdbError> {
        let expected = string_len(len)?;
        let mut bytes = Vec::with_capacity(expected.min(RESERVED_BYTES_MAX));
        if (&mut self.source).take(len).read_to_end(&mut bytes)? < expected {
            return Err(RdbError::Truncated);
        }
        self.consumed += len;
        Ok(bytes)
    }

    /// Milliseconds since 1970. An earlier time reads as 0.
    pub(super) fn time(&mut self) -> Result<u64, RdbError> {
        Ok(u64::try_from(i64::from_le_bytes(self.array()?)).unwrap_or(0))
    }

    /// A number of 6, 14, 32 or 64 bits.
    pub(super) fn length(&mut self) -> Result<u64, RdbError> {
        let first = self.byte()?;
        self.rest_of_length(first)
    }

    pub(super) fn skip_lengths(&mut self, count: usize) -> Result<(), RdbError> {
        (0..count).try_for_each(|_| self.length().map(drop))
    }

    fn rest_of_length(&mut self, first: u8) -> Result<u64, RdbError> {
        match first {
            0..0x40 => Ok(first.into()),
            0x40..0x80 => Ok(u16::from_be_bytes([first & 0x3F, self.byte()?]).into()),
            0x80 => Ok(u32::from_be_bytes(self.array()?).into()),
            0x81 => Ok(u64::from_be_bytes(self.array()?)),
            _ => Err(RdbError::Invalid("length")),
        }
    }

    /// A string, which is stored as it is, as an integer, or compressed.
    pub(super) fn string(&mut self) -> Result<Vec<u8>, RdbError> {
        self.string_in_parts(&mut Parts::default())
    }

    /// The last part of a string.
    pub(super) fn string_in_parts(&mut self, parts: &mut Parts<'_>) -> Result<Vec<u8>, RdbError> {
        let number = match self.byte()? {
            0xC0 => i8::from_le_bytes(self.array()?).into(),
            0xC1 => i16::from_le_bytes(self.array()?).into(),
            0xC2 => i32::from_le_bytes(self.array()?),
            0xC3 => {
                let (compressed_len, len) = (self.length()?, string_len(self.length()?)?);
                job::reserve_more(len).map_err(|_| std::io::Error::from(std::io::ErrorKind::OutOfMemory))?;
                return lzf::decompress(&self.bytes(compressed_len)?, len).ok_or(RdbError::Invalid("compression"));
            }
            first => {
                let mut left = string_len(self.rest_of_length(first)?)?;
                while left > parts.bytes_max() {
                    let part = self.bytes(parts.bytes_max() as u64)?;
                    left -= part.len();
                    parts.count(part.len());
                    parts.end_if_full(|| Some(part.into()))?;
                }
                return self.bytes(left as u64);
            }
        };
        Ok(number.to_string().into_bytes())
    }
}

fn string_len(len: u64) -> Result<usize, RdbError> {
    usize::try_from(len).ok().filter(|_| len <= STRING_BYTES_MAX).ok_or(RdbError::Invalid("string of more than 512 MB"))
}

/// The number that `text` spells.
pub(super) fn parse<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}
