//! The header of a record, and values that are stored outside the record's block.
//!
//! Copying a value of ten megabytes takes milliseconds, in which the thread serves no other request. Such a value
//! already lies in a buffer that holds hardly anything else: the one that it was received into. So the record shares
//! that buffer. The tree of a large collection is shared in the same way.
//!
//! This must cost records of ordinary size nothing: one byte of the header has few valid values, and Rust
//! uses invalid ones to mark a pointer to [`ExternalValue`] or [`Stub`]. Both begin with the header, so one branch serves them.

use std::hint::cold_path;
use std::sync::atomic::AtomicU8;

use ringkv_base::time::UnixMs;
use ringkv_base::value::Value;
use ringkv_base::version::{Hlc, Version};

use crate::cold::stub::Stub;

/// Size of a writer ID or an expiry before the key.
pub(super) const WORD_BYTES: usize = 8;

/// The metadata of a record, and where its value is.
pub(super) enum BlockHeader {
    /// The value lies in the block, behind the key.
    Inline(RecordHeader),
    /// The value lies elsewhere, and the block ends with the key.
    External(Box<ExternalValue>),
    /// The value lies on disk, and the block ends with the key.
    Stub(Box<Stub>),
}

/// The metadata of a record, wherever its value is.
#[derive(Default)]
pub(crate) struct RecordHeader {
    pub(crate) hlc: Hlc,
    pub(crate) key_bytes: u32,
    /// The index of the version's writer ID in [`WRITER_IDS`](super::writer_ids::WRITER_IDS), or a number that says
    /// that the ID is in the block.
    pub(crate) writer: u16,
    /// What stands before the key.
    pub(super) prefix: PrefixWords,
    /// Changed only under the lock of the record's slot, so relaxed access suffices.
    pub(crate) flags: AtomicU8,
}

/// The header and value of a record whose value was not copied into the block.
#[repr(C)]
pub(super) struct ExternalValue {
    pub(crate) header: RecordHeader,
    pub(crate) value: Value,
}

/// How many words stand before the key, in bytes. An enum, because [`BlockHeader`] needs its invalid values.
#[derive(Clone, Copy, Default)]
#[repr(u8)]
pub(super) enum PrefixWords {
    #[default]
    None = 0,
    One = 8,
    Two = 16,
}

const _: () = assert!(PrefixWords::One as usize == WORD_BYTES && PrefixWords::Two as usize == 2 * WORD_BYTES);

impl BlockHeader {
    #[inline]
    pub(super) fn record_header(&self) -> &RecordHeader {
        match self {
            Self::Inline(header) => header,
            Self::External(external) => {
                cold_path();
                &external.header
            }
            Self::Stub(stub) => {
                cold_path();
                &stub.header
            }
        }
    }

    #[inline]
    pub(super) fn record_header_mut(&mut self) -> &mut RecordHeader {
        match self {
            Self::Inline(header) => header,
            Self::External(external) => {
                cold_path();
                &mut external.header
            }
            Self::Stub(stub) => {
                cold_path();
                &mut stub.header
            }
        }
    }
}

impl Default for BlockHeader {
    fn default() -> Self {
        Self::Inline(RecordHeader::default())
    }
}

impl PrefixWords {
    /// The words for a writer ID, an expiry, both or neither.
    #[inline]
    pub(crate) fn of(writer: bool, expiry: bool) -> Self {
        match (writer, expiry) {
            (false, false) => Self::None,
            (true, true) => Self::Two,
            _ => Self::One,
        }
    }

    #[inline]
    pub(crate) fn bytes(self) -> usize {
        self as usize
    }
}

impl RecordHeader {
    /// Where the key ends.
    #[inline]
    pub(super) fn key_end(&self) -> usize {
        self.prefix.bytes() + self.key_bytes as usize
    }
}

/// Writes a version's writer ID to the beginning of `slice`.
pub(super) fn write_writer_id(slice: &mut [u8], version: Version) {
    if let Some(word) = slice.first_chunk_mut() {
        *word = version.writer_id().to_ne_bytes();
    }
}

/// Writes the words before the key: the writer ID of `version` and the expiry, if given.
pub(super) fn write_prefix(prefix: &mut [u8], version: Option<Version>, expires_at: Option<UnixMs>) {
    if let Some(version) = version {
        write_writer_id(prefix, version);
    }
    if let Some(expires_at) = expires_at {
        write_expiry(prefix, expires_at);
    }
}

/// Writes an expiry to the last word before the key.
pub(super) fn write_expiry(prefix: &mut [u8], expires_at: UnixMs) {
    if let Some(word) = prefix.last_chunk_mut() {
        *word = expires_at.0.to_ne_bytes();
    }
}
