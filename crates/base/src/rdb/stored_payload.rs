//! A payload of ringkv that is kept in a file because it is large. Its value can go into an RDB file without being decoded.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use super::format::value_type;
use super::payload::FOOTER_BYTES;
use super::{RdbError, RdbVersion, StreamFormat, crc64};
use crate::value::Kind;
use crate::value::pieces::PIECE_BYTES;

/// So many bytes of a piece are searched again with the next one, since a header may lie across their border.
const OVERLAP_BYTES: usize = 8;

/// A payload whose checksum is right.
#[derive(Debug)]
pub struct StoredPayload<'a> {
    file: &'a File,
    /// Where the value ends. It begins behind the type.
    value_end: u64,
    kind: Kind,
    pub(super) value_type: u8,
    version: u16,
    depends_on_stream_format: bool,
}

impl<'a> StoredPayload<'a> {
    /// Checks the payload that fills `file`.
    ///
    /// # Errors
    /// If the file cannot be read, the checksum is wrong, or ringkv does not write this record type.
    pub fn check(file: &'a File) -> Result<Self, RdbError> {
        let value_end = file.metadata()?.len().checked_sub(FOOTER_BYTES as u64).ok_or(RdbError::Checksum)?;
        let mut first = [0];
        let mut footer = [0; FOOTER_BYTES];
        file.read_exact_at(&mut first, 0)?;
        file.read_exact_at(&mut footer, value_end)?;
        let [low, high, stated @ ..] = footer;
        let mut payload = Self {
            file,
            value_end,
            kind: kind_of(first[0]).ok_or(RdbError::UnknownType(first[0]))?,
            value_type: first[0],
            version: u16::from_le_bytes([low, high]),
            depends_on_stream_format: false,
        };
        let mut checksum = crc64::update(0, &first);
        let mut searched = Vec::new();
        let mut has_long_string = false;
        payload.for_each_piece(|piece| {
            checksum = crc64::update(checksum, piece);
            if payload.kind == Kind::Stream {
                searched.drain(..searched.len().saturating_sub(OVERLAP_BYTES));
                searched.extend_from_slice(piece);
                has_long_string |= StreamFormat::may_matter_in(&searched);
            }
            Ok(())
        })?;
        if crc64::update(checksum, &[low, high]) != u64::from_le_bytes(stated) {
            return Err(RdbError::Checksum);
        }
        payload.depends_on_stream_format = has_long_string;
        Ok(payload)
    }

    /// The type of its value.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Whether the servers of `version` restore it.
    #[must_use]
    pub fn is_read_by(&self, version: RdbVersion) -> bool {
        version.reads(self.version)
    }

    /// Whether it is a stream that may have a string for which the [formats](StreamFormat) differ.
    #[must_use]
    pub fn depends_on_stream_format(&self) -> bool {
        self.depends_on_stream_format
    }

    /// Visits the bytes of its value.
    pub(super) fn for_each_piece(&self, mut visit: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        let mut buffer = vec![0; PIECE_BYTES];
        let mut position = 1;
        while position < self.value_end {
            let len = usize::try_from(self.value_end - position).map_or(PIECE_BYTES, |left| left.min(PIECE_BYTES));
            self.file.read_exact_at(&mut buffer[..len], position)?;
            visit(&buffer[..len])?;
            position += len as u64;
        }
        Ok(())
    }
}

/// The kind of a record type that DUMP of ringkv returns.
fn kind_of(value_type: u8) -> Option<Kind> {
    Some(match value_type {
        value_type::STRING => Kind::String,
        value_type::LIST => Kind::List,
        value_type::SET => Kind::Set,
        value_type::SORTED_SET => Kind::SortedSet,
        value_type::HASH | value_type::EXPIRING_HASH_2 => Kind::Hash,
        value_type::STREAM_1 | value_type::STREAM_2 => Kind::Stream,
        value_type::MODULE => Kind::Json,
        _ => return None,
    })
}
