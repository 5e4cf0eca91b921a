//! The values that one node sends for a page of a capture. A large one is encoded chunk by chunk, as the chunks are asked for.

use std::collections::VecDeque;

use bytes::Bytes;
use ringkv_base::memory::working::{Charge, WorkingMemory};
use ringkv_base::rdb::{self, PayloadEncoder, StreamFormat};
use ringkv_base::time::UnixMs;
use ringkv_store::{StoredRecord, Stub};

use super::messages::{Answer, DumpHeader};

/// The size of a chunk. Values that take more together are prepared on a thread that serves no clients.
pub(super) const CHUNK_BYTES: usize = 256 << 10;

/// A [`DumpHeader`] and a payload for each of some records.
pub(super) struct Dump {
    /// What is not in a chunk yet.
    segments: VecDeque<Segment>,
    /// The latest chunk, which may be asked for again, and its offset.
    chunk: Bytes,
    offset: usize,
    _charge: Charge,
}

enum Segment {
    Encoded(Bytes),
    Payload(Box<PayloadEncoder>),
}

impl Dump {
    /// Prepares the dump of the `records` as they are at `now`. This takes a pass over their values.
    pub(super) fn new(records: &[Option<StoredRecord>], now: UnixMs, memory: &WorkingMemory) -> Self {
        records.iter().flatten().filter_map(StoredRecord::unloaded).for_each(Stub::announce_load);
        let mut segments = VecDeque::new();
        let mut encoded = Vec::new();
        let mut held_bytes = 0;
        for record in records {
            let live = record.as_ref().filter(|record| record.is_live(now));
            let value = live.and_then(|record| record.to_value_once()?.without_expired_fields(now));
            let Some((record, value)) = live.zip(value) else {
                DumpHeader::default().encode(&mut encoded);
                continue;
            };
            let header =
                |payload_len| DumpHeader { version: record.version(), expires_at: record.expires_at(), payload_len };
            if value.as_ref().byte_len() <= CHUNK_BYTES {
                let payload = rdb::dump(value.as_ref());
                header(payload.len()).encode(&mut encoded);
                encoded.extend_from_slice(&payload);
                continue;
            }
            // A cold value is read for this dump alone.
            let loaded_bytes = if record.stub().is_some() { value.as_ref().memory_len() } else { 0 };
            let encoder = PayloadEncoder::new(value, StreamFormat::Old);
            header(encoder.payload_len()).encode(&mut encoded);
            held_bytes += encoded.len() + encoder.memory_len() + loaded_bytes;
            segments.push_back(Segment::Encoded(std::mem::take(&mut encoded).into()));
            segments.push_back(Segment::Payload(Box::new(encoder)));
        }
        // Backups cause neither `OOM` nor eviction, so this is only shown.
        let charge = memory.charge_shared(held_bytes + encoded.len());
        if !encoded.is_empty() {
            segments.push_back(Segment::Encoded(encoded.into()));
        }
        Self { segments, chunk: Bytes::new(), offset: 0, _charge: charge }
    }

    /// The chunk at `offset`, which has to be the latest one or the next.
    pub(super) fn chunk_at(&mut self, offset: usize) -> Answer {
        if offset == self.offset + self.chunk.len() {
            self.chunk = self.next_chunk();
            self.offset = offset;
        }
        if offset != self.offset {
            return Answer::Busy;
        }
        Answer::Chunk { is_last: self.segments.is_empty(), bytes: self.chunk.clone() }
    }

    fn next_chunk(&mut self) -> Bytes {
        let mut chunk = Vec::new();
        while chunk.len() < CHUNK_BYTES
            && let Some(segment) = self.segments.front_mut()
        {
            let is_complete = match segment {
                Segment::Encoded(bytes) => {
                    chunk.extend_from_slice(&bytes.split_to(bytes.len().min(CHUNK_BYTES - chunk.len())));
                    bytes.is_empty()
                }
                Segment::Payload(encoder) => encoder.append(&mut chunk, CHUNK_BYTES),
            };
            if is_complete {
                self.segments.pop_front();
            }
        }
        chunk.into()
    }
}
