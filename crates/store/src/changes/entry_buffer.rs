//! Entries on their way to the disk. A large value is not copied among them, but encoded piece by piece as it is written.

use std::collections::VecDeque;
use std::mem;

use bytes::Bytes;
use ringkv_base::value::{Encoder, Kind, Value, ValueRef};

use super::entry::{Body, ValueHead, encode_record};
use crate::cold::file::ReadAhead;
use crate::records::record::StoredRecord;

/// The size of a piece. A value that is no larger is copied.
const PIECE_BYTES: usize = 256 << 10;

/// Consecutive entries.
#[derive(Default)]
pub struct EntryBuffer {
    /// All up to the end of the last large value.
    front: Pieces,
    /// The entries behind that. Further ones are appended here.
    pub tail: Vec<u8>,
}

impl EntryBuffer {
    /// The size of all entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.front.remaining + self.tail.len()
    }

    /// Whether no bytes are left to write.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Appends the entry that holds a whole record.
    pub(super) fn push_record(&mut self, record: &StoredRecord, reader: &mut ReadAhead) {
        if let Some(whole) = record.without_edit() {
            self.push_record(&whole, reader);
        } else if let Some(stub) = record.stub() {
            head_of(record, stub.info().kind, stub.encoded_bytes()).encode(&mut self.tail);
            stub.copy_encoded(reader, &mut self.tail);
        } else if record.value_bytes() > PIECE_BYTES
            && let Some(value) = record.to_value()
        {
            self.push_large(record, value);
        } else {
            copy_record(record, &mut self.tail);
        }
    }

    fn push_large(&mut self, record: &StoredRecord, value: Value) {
        let kind = value.as_ref().kind();
        let encoder = Encoder::new(value);
        head_of(record, kind, encoder.remaining()).encode(&mut self.tail);
        self.end_tail();
        self.front.push(encoder);
    }

    /// Takes all entries, unless the tail has them all.
    pub fn take_pieces(&mut self) -> Option<Pieces> {
        (self.front.remaining > 0).then(|| {
            self.end_tail();
            mem::take(&mut self.front)
        })
    }

    /// Drops all entries, including large values that are partly written.
    pub fn clear(&mut self) {
        self.front.encoders.clear();
        self.front.remaining = 0;
        self.tail.clear();
    }

    fn end_tail(&mut self) {
        self.front.push(Encoder::new(mem::take(&mut self.tail).into()));
    }
}

/// The bytes of entries in pieces of a bounded size. A clone shares their values, and yields the same bytes.
#[derive(Clone, Default)]
pub struct Pieces {
    encoders: VecDeque<Encoder>,
    remaining: usize,
}

impl Pieces {
    /// How many bytes have not been taken.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.remaining
    }

    fn push(&mut self, encoder: Encoder) {
        self.remaining += encoder.remaining();
        self.encoders.push_back(encoder);
    }
}

impl Iterator for Pieces {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let encoder = self.encoders.front_mut()?;
        let piece = encoder.take(encoder.remaining().min(PIECE_BYTES))?;
        if encoder.remaining() == 0 {
            self.encoders.pop_front();
        }
        self.remaining -= piece.len();
        Some(piece)
    }
}

fn head_of(record: &StoredRecord, kind: Kind, value_bytes: usize) -> ValueHead<'_> {
    ValueHead {
        key: record.key(),
        version: record.version(),
        expires_at: record.expires_at(),
        is_string: kind == Kind::String,
        value_bytes,
    }
}

/// Appends the entry that holds a whole record, with a copy of its value.
pub(super) fn copy_record(record: &StoredRecord, out: &mut Vec<u8>) {
    let mut encoded = Vec::new();
    let body = match record.value() {
        None => Body::Tombstone,
        Some(ValueRef::String(bytes)) => Body::String(bytes),
        Some(ValueRef::Flat(bytes)) => Body::Collection(bytes),
        Some(value) => {
            value.encode(&mut encoded);
            if value.is_paged() { Body::String(&encoded) } else { Body::Collection(&encoded) }
        }
    };
    encode_record(record.key(), record.version(), record.expires_at(), body, out);
}
