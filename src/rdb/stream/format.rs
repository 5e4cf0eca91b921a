//! The two formats of streams, which differ only for strings of three lengths.
//!
//! Each element of a listpack ends with its size in groups of seven bits, and a server computes the number of groups from the
//! size. For 2^14 - 1, 2^21 - 1 and 2^28 - 1, older servers expect one group more than newer ones. No bytes satisfy both, such a
//! string has no other encoding, and no version number tells the two apart. A server that gets the wrong format loads the
//! stream, and aborts when it reads the entry. ringkv reads both.

use memchr::memmem;

use crate::rdb::Payload;
use crate::rdb::format::value_type::{STREAM_1, STREAM_2};
use crate::rdb::input::Input;
use crate::value::stream::{Entry, StreamId};
use crate::value::{Stream, ValueRef};

/// What a long string takes in a listpack before its bytes: this tag, and its length in four bytes.
const LONG_STRING: u8 = 0xF0;
const LONG_STRING_HEADER_BYTES: usize = 5;

/// How a server expects the strings of a stream to end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum StreamFormat {
    /// That of Redis before 8.8 and of Valkey before 9.1.
    #[default]
    Old,
    /// That of Redis 8.8 and Valkey 9.1.
    New,
}

impl StreamFormat {
    /// The lengths of the strings for which the formats differ.
    pub const DIFFERING_LENGTHS: [usize; 3] = [(1 << 14) - 6, (1 << 21) - 6, (1 << 28) - 6];

    /// Whether a value has different bytes in the two formats.
    #[must_use]
    pub fn matters_for(value: ValueRef<'_>) -> bool {
        Stream::open(Some(value)).is_ok_and(|stream| {
            let fields = stream.range(StreamId::ALL).flat_map(Entry::fields);
            fields.flat_map(|(name, value)| [name, value]).any(|text| Self::DIFFERING_LENGTHS.contains(&text.len()))
        })
    }

    /// Whether that may be so for the value in a payload of ringkv, which is never compressed. It is quicker than decoding.
    #[must_use]
    pub fn may_matter_for(payload: Payload<'_>) -> bool {
        let has_header = |len: &usize| {
            let header = [&[LONG_STRING], &len.to_le_bytes()[..4]].concat();
            memmem::find(payload.body, &header).is_some()
        };
        matches!(payload.value_type, STREAM_1 | STREAM_2) && Self::DIFFERING_LENGTHS.iter().any(has_header)
    }

    /// The format of a payload of a stream whose first entry has `text`, which has the first of the differing lengths.
    #[must_use]
    pub fn of_sample(mut payload: Payload<'_>, text: &[u8]) -> Option<Self> {
        let mut input = Input::new(&mut payload.body);
        let _nodes = input.length().ok()?;
        let _base_id = input.string().ok()?;
        let node = input.string().ok()?;
        match node[memmem::find(&node, text)? + text.len()..] {
            [0x00, 0xFF, 0xFF, ..] => Some(Self::Old),
            [0x7F, 0xFF, ..] => Some(Self::New),
            _ => None,
        }
    }

    /// The number of groups that hold the size of an element.
    pub(in crate::rdb) fn size_groups(self, size: usize) -> u32 {
        let differs = Self::DIFFERING_LENGTHS.iter().any(|len| LONG_STRING_HEADER_BYTES + len == size);
        size.ilog2() / 7 + 1 + u32::from(differs && self == Self::Old)
    }
}
