//! The part of the replica that has a large value: it shows its deltas, and keeps a snapshot for each peer that needs a copy.
//!
//! A snapshot shares its memory with the value. It belongs to the peer and not to a connection, so a copy goes on after a link
//! was down.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::value::Encoder;
use ringkv_base::version::Version;
use ringkv_peer::{BacklogRequest, CHUNK_BYTES, CHUNKS_MAX, PeerReply, RecordAccess, SnapshotHeader, ValueChanges};
use tokio::time::Instant;

use crate::replica::{LargeRecord, Replica, Trees};

/// A reply to a peek ends with the delta with which it has so many bytes.
const PAGE_BYTES: usize = 4 << 20;
/// For how many `request_timeout`s a delta is kept at most, unless it is pinned.
const DELTA_TIMEOUTS: u64 = 120;

/// Serves the replicas that are behind.
pub(in crate::node) struct ValueSource {
    replica: Arc<Replica>,
    readers: Mutex<BTreeMap<(Bytes, NodeNumber), Reader>>,
}

/// A peer that copies one key.
struct Reader {
    /// It needs the deltas above this version.
    version: Version,
    stage: Stage,
    asked_at: Instant,
}

enum Stage {
    Copying(Snapshot),
    ApplyingDeltas,
    UpToDate,
}

struct Snapshot {
    unsent: Encoder,
    /// How many chunks the peer has, and those that were made after them.
    received: usize,
    unconfirmed: VecDeque<Bytes>,
}

impl ValueSource {
    pub(super) fn new(replica: Arc<Replica>) -> Self {
        Self { replica, readers: Mutex::default() }
    }

    /// Appends the reply to a request of the peer `from`. A large record is returned with its key instead, for the caller to send.
    #[cold]
    pub(in crate::node) fn serve<'r>(
        &self,
        from: NodeNumber,
        request: BacklogRequest<'r>,
        now: UnixMs,
        out: &mut Vec<u8>,
    ) -> Option<(&'r [u8], LargeRecord)> {
        let replica = &self.replica;
        let reply = match request {
            BacklogRequest::Changes { key, known, access } => {
                let slot = Slot::of_key(key);
                let read = match access {
                    RecordAccess::Peek => None,
                    RecordAccess::Read => Some(replica.read((from, slot), key, Trees::Whole, now, out)?),
                    RecordAccess::ReadHeld => Some(replica.read_held(slot, key, now, out)?),
                };
                let changes = match read {
                    None => self.peek(key, &known, now),
                    Some(record) => match self.in_place_of(&record, key, &known) {
                        Some(changes) => changes,
                        None => return Some((key, record)),
                    },
                };
                self.note_progress(from, key, &changes);
                PeerReply::Text(changes.encode())
            }
            BacklogRequest::Snapshot(key) => {
                self.open(from, key, now).map_or(PeerReply::Missing, |header| PeerReply::Text(header.encode()))
            }
            BacklogRequest::Chunk { key, version, number, received } => {
                let mut readers = self.readers.lock();
                let reader = readers.get_mut(&(Bytes::copy_from_slice(key), from));
                reader
                    .and_then(|reader| reader.chunk(version, number, received))
                    .map_or(PeerReply::Missing, PeerReply::Text)
            }
            BacklogRequest::Behind(slot) => {
                replica.behind.note(slot, from, Instant::now() + replica.config.request_timeout());
                PeerReply::Ok
            }
        };
        reply.encode(out);
        None
    }

    fn peek(&self, key: &[u8], known: &[Version], now: UnixMs) -> ValueChanges {
        let (base, record) = self.replica.store.base(Slot::of_key(key), key, now);
        let bytes = record.and_then(|record| Some(record.info()?.bytes));
        ValueChanges {
            newest: base.version,
            is_large: bytes.is_some_and(|bytes| self.replica.is_large_value(bytes)),
            deltas: self.replica.backlog.deltas(key, known, base.version, PAGE_BYTES),
        }
    }

    /// What a peer gets in place of a large record that it has read: the deltas, or only the version if it has a later one.
    fn in_place_of(&self, record: &LargeRecord, key: &[u8], known: &[Version]) -> Option<ValueChanges> {
        let newest = record.version;
        let is_large = self.replica.is_large_value(record.value.as_ref().byte_len());
        let deltas = self.replica.backlog.deltas(key, known, newest, usize::MAX);
        let is_enough = deltas.is_some() || is_large && known.iter().any(|&version| version > newest);
        is_enough.then_some(ValueChanges { newest, is_large, deltas })
    }

    fn open(&self, from: NodeNumber, key: &[u8], now: UnixMs) -> Option<SnapshotHeader> {
        let key = Bytes::copy_from_slice(key);
        // Locked first, so that no sweep removes the pin.
        let mut readers = self.readers.lock();
        let LargeRecord { version, expires_at, value } = self.replica.backlog.pin(&self.replica.store, &key, now)?;
        let is_string = value.as_ref().as_string().is_some();
        let unsent = Encoder::new(value);
        let header = SnapshotHeader { version, expires_at, is_string, bytes: unsent.remaining() };
        let stage = Stage::Copying(Snapshot { unsent, received: 0, unconfirmed: VecDeque::new() });
        readers.insert((key, from), Reader { version, stage, asked_at: Instant::now() });
        Some(header)
    }

    /// Frees what a reader no longer needs, if it is sent these changes.
    fn note_progress(&self, from: NodeNumber, key: &[u8], changes: &ValueChanges) {
        if let Some(deltas) = &changes.deltas
            && let Some(reader) = self.readers.lock().get_mut(&(Bytes::copy_from_slice(key), from))
        {
            let version = deltas.first().map_or(changes.newest, |delta| delta.base);
            let stage = if changes.is_complete() { Stage::UpToDate } else { Stage::ApplyingDeltas };
            *reader = Reader { version, stage, asked_at: Instant::now() };
        }
    }

    /// Forgets the readers that are up to date or have not asked for `lifetime`. One that still catches up on other keys
    /// will need the deltas afterwards.
    pub(super) fn sweep_readers(&self, lifetime: Duration) {
        let is_at_work =
            |reader: &Reader| !matches!(reader.stage, Stage::UpToDate) && reader.asked_at.elapsed() < lifetime;
        let catches_up = |node| self.replica.is_linked(node) && self.replica.is_peer_syncing(node);
        self.readers.lock().retain(|&(_, node), reader| is_at_work(reader) || catches_up(node));
    }

    /// Drops the deltas that no reader needs, if they are old or take more than `bytes_max`.
    pub(super) fn sweep_deltas(&self, bytes_max: usize) {
        let replica = &self.replica;
        let oldest = UnixMs(replica.wall.now().0.saturating_sub(DELTA_TIMEOUTS * replica.config.request_timeout_ms));
        let readers = self.readers.lock();
        replica.backlog.sweep_deltas(readers.iter().map(|((key, _), reader)| (key, reader.version)), bytes_max, oldest);
    }
}

impl Reader {
    /// A chunk of the snapshot of this version, if it lies within a window of those that the peer has `received`.
    fn chunk(&mut self, version: Version, number: usize, received: usize) -> Option<Bytes> {
        let snapshot = match &mut self.stage {
            Stage::Copying(snapshot) if version == self.version => snapshot,
            Stage::Copying(_) | Stage::ApplyingDeltas | Stage::UpToDate => return None,
        };
        self.asked_at = Instant::now();
        while snapshot.received < received && snapshot.unconfirmed.pop_front().is_some() {
            snapshot.received += 1;
        }
        let position = number.checked_sub(snapshot.received).filter(|&position| position < CHUNKS_MAX)?;
        while snapshot.unconfirmed.len() <= position {
            snapshot.unconfirmed.push_back(snapshot.unsent.take(CHUNK_BYTES.min(snapshot.unsent.remaining()))?);
        }
        Some(snapshot.unconfirmed[position].clone())
    }
}
