//! Finds out whether the format of streams matters for a value, and which format a server uses.

use memchr::memmem;

use crate::rdb::format::value_type::{STREAM_1, STREAM_2};
use crate::rdb::input::Input;
use crate::rdb::{Payload, StreamFormat};
use crate::value::stream::{Entry, StreamId};
use crate::value::{Stream, ValueRef};

/// The tag of a long string in a listpack. Its length follows in four bytes.
const LONG_STRING: u8 = 0xF0;

impl StreamFormat {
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
        matches!(payload.value_type, STREAM_1 | STREAM_2) && Self::may_matter_in(payload.body)
    }

    /// Whether these bytes of a stream have what looks like the header of a string for which the formats differ.
    pub(super) fn may_matter_in(bytes: &[u8]) -> bool {
        Self::DIFFERING_LENGTHS.iter().any(|len| {
            let header = [&[LONG_STRING], &len.to_le_bytes()[..4]].concat();
            memmem::find(bytes, &header).is_some()
        })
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
}
