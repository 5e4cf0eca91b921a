//! Writes the keys that this node holds into an RDB file, for `REPLCONF own-copy 1`.
//!
//! That is the last resort when the quorums are lost. So it uses no capture, which a node refuses while it catches up.

use std::io;

use bytes::Bytes;
use ringkv_base::database::Database;
use ringkv_base::rdb::{PayloadCopy, PayloadEncoder, StreamFormat, Writer};
use ringkv_base::ring::{ScanPosition, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::util::task::spawn_blocking;
use ringkv_base::value::pieces::PIECE_BYTES;
use ringkv_cluster::replica::Replica;
use ringkv_store::{StoredRecord, Stub};

/// How many keys are listed at once.
const LISTED_KEYS: usize = 2048;

/// What is left to write of this node's keys.
pub(super) struct OwnCopy {
    /// Where the keys begin that are not listed yet; `None` if all are listed.
    unlisted: Option<ScanPosition>,
    /// The keys that are listed and not read.
    listed: Vec<Bytes>,
    /// The keys that are read and not written whole. The last one is written first.
    unwritten: Vec<(PayloadCopy, PayloadEncoder)>,
}

impl OwnCopy {
    pub(super) fn new() -> Self {
        Self { unlisted: Some(ScanPosition::FIRST), listed: Vec::new(), unwritten: Vec::new() }
    }

    /// Writes one piece of a key, or reads some more keys. Returns false if none is left.
    pub(super) async fn write_next(&mut self, replica: &Replica, writer: &mut Writer<Vec<u8>>) -> io::Result<bool> {
        if let Some((copy, encoder)) = self.unwritten.last_mut() {
            let mut piece = Vec::new();
            let is_complete = encoder.append(&mut piece, PIECE_BYTES);
            writer.copy_piece(copy, &piece)?;
            if is_complete {
                self.unwritten.pop();
            }
            return Ok(true);
        }
        let records = self.read_some(replica).await;
        if records.is_empty() {
            return Ok(false);
        }
        let now = replica.wall.now();
        self.unwritten = spawn_blocking(move || prepare(&records, now)).await?;
        Ok(true)
    }

    /// The records for about one piece, also those whose writes may still be reverted.
    async fn read_some(&mut self, replica: &Replica) -> Vec<StoredRecord> {
        let mut records = Vec::new();
        let mut bytes = 0;
        while bytes < PIECE_BYTES {
            if let Some(key) = self.listed.pop() {
                let record = replica.store.peek(Slot::of_key(&key), &key, replica.wall.now());
                bytes += record.as_ref().map_or(0, |record| key.len() + record.value_bytes());
                records.extend(record);
            } else if let Some(from) = self.unlisted {
                self.list(replica, from);
                tokio::task::yield_now().await;
            } else {
                break;
            }
        }
        records
    }

    /// Lists some keys of one slot. What is left of a slot that this node has handed over may be outdated.
    fn list(&mut self, replica: &Replica, from: ScanPosition) {
        let slot = from.slot();
        self.unlisted = Slot::new(slot.number() + 1).map(|next| ScanPosition::new(next, 0));
        if !replica.topology.replicas(slot).contains(replica.number) {
            return;
        }
        let page = replica.store.scan(slot, None, None, from.hash(), LISTED_KEYS, replica.wall.now());
        if page.end < ScanPosition::HASHES {
            self.unlisted = Some(ScanPosition::new(slot, page.end));
        }
        let shown = page.keys.into_iter().filter(|entry| !entry.is_gone && !Database::of(&entry.key).is_hidden());
        self.listed.extend(shown.map(|entry| entry.key));
    }
}

/// Begins to encode the values of these records. It blocks, since it reads cold values and takes a pass over each.
fn prepare(records: &[StoredRecord], now: UnixMs) -> Vec<(PayloadCopy, PayloadEncoder)> {
    records.iter().filter_map(StoredRecord::unloaded).for_each(Stub::announce_load);
    let begin = |record: &StoredRecord| {
        let encoder = PayloadEncoder::new(record.to_value_once()?.without_expired_fields(now)?, StreamFormat::Old);
        Some((PayloadCopy::new(record.key(), record.expires_at(), encoder.payload_len()), encoder))
    };
    records.iter().filter_map(begin).collect()
}
