//! REPLCONF and SYNC, as far as backups and `redis-cli --rdb` need them: all keys and libraries of the cluster as one RDB file.
//!
//! The file is made while it is sent, so its length is not known, and a random mark stands before and behind it. No
//! stream of writes follows. So a client has to say that it wants none, which keeps servers from becoming replicas.

use std::io;

use bytes::Bytes;
use ringkv_base::database::{Database, name_of};
use ringkv_base::memory::job::NO_ROOM;
use ringkv_base::rdb::{self, ValueEncoder};
use ringkv_base::ring::{ScanPosition, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::util::lanes::Owner;
use ringkv_base::util::sort;
use ringkv_base::util::task::{BoxedFuture, spawn_blocking};
use ringkv_base::value::Value;
use ringkv_base::value::pieces::PIECE_BYTES;
use ringkv_base::version::Version;
use ringkv_cluster::coordinator::{ConsistentHashingKvStore, QuorumError, ScanRange};
use ringkv_cluster::node::{Loaded, Unloaded};
use ringkv_cluster::replica::Replica;
use ringkv_peer::{ReadRecord, ReadValue};

use crate::admin::client::state::SyncOptions;
use crate::errors::CommandError;
use crate::request::context::{Context, Flow};
use crate::server::Server;
use crate::services::scripting::functions::replication;

const NO_REPLICAS: &str =
    "ERR ringkv only sends whole RDB files; use --rdb of redis-cli 6.2 or later, or `ringkv export`";
const MARK_BYTES: usize = 40;
/// How many keys are listed at once.
const LISTED_KEYS: usize = 2048;
/// How many values of other nodes are in memory at once: if values are large, and if they are small.
const READ_KEYS_MIN: usize = 32;
const READ_KEYS_MAX: usize = 256;
/// The encoding of a value with so many bytes is prepared on a thread that serves no clients.
const SLOW_BYTES: usize = 512 << 10;

/// REPLCONF [option value ...].
pub(crate) fn configure(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let words: Vec<Vec<u8>> = context.request.args().skip(1).map(<[u8]>::to_ascii_lowercase).collect();
    let (pairs, []) = words.as_chunks() else { return Err(CommandError::Syntax) };
    let options = &mut context.state.sync_options;
    for [name, value] in pairs {
        match name.as_slice() {
            b"capa" => options.supports_eof_marker |= value == b"eof",
            b"rdb-only" => options.wants_file_only = value == b"1",
            b"own-copy" => options.wants_own_copy = value == b"1",
            _ => return Err(CommandError::text(NO_REPLICAS)),
        }
    }
    Ok(context.ok())
}

/// SYNC.
pub(crate) fn sync(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    if !matches!(context.state.sync_options, SyncOptions { supports_eof_marker: true, wants_file_only: true, .. }) {
        return Err(CommandError::text(NO_REPLICAS));
    }
    context.client.update_info(|client_info| client_info.no_evict = true);
    // Earlier replies leave first.
    Ok(if context.batch.is_empty() { Flow::Sync } else { Flow::Barrier })
}

/// The reply to SYNC, piece by piece. It has every write that was acknowledged before it began, unless it is the node's own copy.
pub struct RdbStream {
    is_own_copy: bool,
    /// `None` after the last piece.
    writer: Option<rdb::Writer<Vec<u8>>>,
    mark: String,
    /// The keys that are not listed yet, and those that are listed and not read, with their newest versions.
    unlisted: Option<ScanRange>,
    listed: Vec<(Bytes, Version)>,
    /// How many keys the next piece may read from other nodes. It grows while values are small.
    reads_max: usize,
    /// The keys that are read and not written yet, the last one first.
    found: Vec<Found>,
    /// The large value that the last piece has ended in.
    unfinished: Option<(Value, ValueEncoder)>,
}

/// A key with its expiry and its value.
type Found = (Bytes, Option<UnixMs>, Value);

impl RdbStream {
    /// Begins the file with the libraries of functions and the definitions of indexes.
    ///
    /// # Panics
    /// If writing to a buffer in memory fails, which would be a bug.
    pub async fn new(server: &Server, options: SyncOptions) -> Self {
        let ((), indexes) = tokio::join!(replication::catch_up(server), server.indexes.export());
        let mark: String = std::iter::repeat_with(|| fastrand::digit(16)).take(MARK_BYTES).collect();
        let writer = rdb::Writer::new(format!("$EOF:{mark}\r\n").into_bytes(), server.replica.wall.now());
        let mut writer = writer.expect("a vector takes any bytes");
        for library in server.libraries.all() {
            writer.library(&library.source).expect("a vector takes any bytes");
        }
        for index in &indexes {
            writer.index(index).expect("a vector takes any bytes");
        }
        Self {
            is_own_copy: options.wants_own_copy,
            writer: Some(writer),
            mark,
            unlisted: Some(ScanRange::ALL),
            listed: Vec::new(),
            reads_max: READ_KEYS_MIN,
            found: Vec::new(),
            unfinished: None,
        }
    }

    /// The next piece, if there is one.
    ///
    /// # Errors
    /// Too few replicas of a key reply, or a value cannot be loaded or encoded.
    pub fn next<'a>(
        &'a mut self,
        coordinator: &'a ConsistentHashingKvStore,
    ) -> BoxedFuture<'a, io::Result<Option<Vec<u8>>>> {
        Box::pin(async move {
            let Some(mut writer) = self.writer.take() else { return Ok(None) };
            if self.unfinished.is_none() && self.found.is_empty() && !self.read_next(coordinator).await? {
                return Ok(Some([&writer.finish()?, self.mark.as_bytes()].concat()));
            }
            let now = coordinator.replica.wall.now();
            while writer.sink_mut().len() < PIECE_BYTES {
                if let Some((value, encoder)) = &mut self.unfinished {
                    if writer.write_piece(encoder, value.as_ref())? {
                        self.unfinished = None;
                    }
                    continue;
                }
                let Some((key, expires_at, value)) = self.found.pop() else { break };
                let is_quick = value.as_ref().byte_len() < SLOW_BYTES;
                let begin = move || {
                    let Some(value) = value.without_expired_fields(now) else { return Ok((writer, None)) };
                    let database = Database::of(&key).number().into();
                    let encoder = writer.begin_entry(database, name_of(&key), expires_at, value.as_ref())?;
                    io::Result::Ok((writer, Some((value, encoder))))
                };
                (writer, self.unfinished) = if is_quick { begin() } else { spawn_blocking(begin).await? }?;
            }
            Ok(Some(std::mem::take(self.writer.insert(writer).sink_mut())))
        })
    }

    /// Reads some more keys. Returns false if none is left.
    async fn read_next(&mut self, coordinator: &ConsistentHashingKvStore) -> io::Result<bool> {
        while self.listed.is_empty() {
            let Some(range) = self.unlisted else { return Ok(false) };
            let next;
            (self.listed, next) = if self.is_own_copy {
                tokio::task::yield_now().await;
                own_page(&coordinator.replica, range.from)
            } else {
                let page = coordinator.scan_page(range, LISTED_KEYS).await.map_err(io::Error::other)?;
                (page.keys, page.next)
            };
            self.unlisted = next.map(|next| range.from(next));
            self.listed.retain(|(key, _)| Database::of(key) != Database::INTERNAL);
            sort::by_key(&mut self.listed, |(key, _)| Database::of(key).number());
        }
        let _loaded = self.load_next(coordinator).await?;
        self.found = match self.is_own_copy {
            true => self.read_own(&coordinator.replica),
            false => self.read_some(coordinator).await.map_err(io::Error::other)?,
        };
        self.found.reverse();
        let bytes: usize = self.found.iter().map(|(_, _, value)| value.as_ref().byte_len()).sum();
        self.reads_max = if bytes < PIECE_BYTES { READ_KEYS_MAX.min(2 * self.reads_max) } else { READ_KEYS_MIN };
        Ok(true)
    }

    /// Loads the cold values of the next piece.
    async fn load_next(&self, coordinator: &ConsistentHashingKvStore) -> io::Result<Loaded> {
        let (replica, memory) = (&coordinator.replica, &coordinator.node.memory);
        let (mut values, now) = (Unloaded::default(), replica.wall.now());
        for (key, _) in self.listed.iter().rev().take_while(|_| replica.store.cold().has_any()) {
            values.add(&replica.store, Slot::of_key(key), key, now);
            if values.bytes() >= PIECE_BYTES {
                break;
            }
        }
        if values.try_load(memory) {
            return Ok(Loaded::default());
        }
        values.load(memory, Owner::Unknown).await.ok_or_else(|| io::Error::other(NO_ROOM))
    }

    /// Reads some of the listed keys as this node has them, also if their writes may still be reverted.
    fn read_own(&mut self, replica: &Replica) -> Vec<Found> {
        let (mut found, mut bytes, now) = (Vec::new(), 0, replica.wall.now());
        while bytes < PIECE_BYTES
            && let Some((key, _)) = self.listed.pop()
        {
            let record = replica.store.peek(Slot::of_key(&key), &key, now);
            if let Some((expires_at, value)) = record.and_then(|record| Some((record.expires_at(), record.to_value()?)))
            {
                bytes += key.len() + value.as_ref().byte_len();
                found.push((key, expires_at, value));
            }
        }
        found
    }

    /// Reads some of the listed keys. The list has their newest versions among N - W + 1 replicas, so a key that this node
    /// has in that version needs no further read of others.
    async fn read_some(&mut self, coordinator: &ConsistentHashingKvStore) -> Result<Vec<Found>, QuorumError> {
        let (mut found, mut elsewhere, mut bytes, now) = (Vec::new(), Vec::new(), 0, coordinator.replica.wall.now());
        while bytes < PIECE_BYTES
            && elsewhere.len() < self.reads_max
            && let Some((key, version)) = self.listed.pop()
        {
            let own = coordinator.replica.store.read_decided(Slot::of_key(&key), &key, false, now, |lookup| {
                let record = lookup.live().filter(|record| record.version() == version)?;
                Some((record.expires_at(), record.to_value()?))
            });
            match own {
                Ok(Some((expires_at, value))) => {
                    bytes += key.len() + value.as_ref().byte_len();
                    found.push((key, expires_at, value));
                }
                Ok(None) | Err(_) => elsewhere.push(key),
            }
        }
        let records =
            coordinator.read_whole(coordinator.quorum().after_updates(coordinator.quorum()), &elsewhere).await?;
        for (key, record) in elsewhere.into_iter().zip(records) {
            if let Some(ReadRecord { value: Some(ReadValue::Whole(value)), expires_at, .. }) = record {
                found.push((key, expires_at, value));
            }
        }
        Ok(found)
    }
}

/// Keys that this node holds of one slot, and where the next page begins. What is left of slots that it has handed over may be outdated.
fn own_page(replica: &Replica, from: ScanPosition) -> (Vec<(Bytes, Version)>, Option<ScanPosition>) {
    let slot = from.slot();
    let next_slot = Slot::new(slot.number() + 1).map(|next| ScanPosition::new(next, 0));
    if !replica.topology.replicas(slot).contains(replica.number) {
        return (Vec::new(), next_slot);
    }
    let page = replica.store.scan(slot, None, from.hash(), LISTED_KEYS, replica.wall.now());
    let keys = page.keys.into_iter().filter(|entry| !entry.is_gone).map(|entry| (entry.key, entry.version));
    (keys.collect(), if page.end < ScanPosition::HASHES { Some(ScanPosition::new(slot, page.end)) } else { next_slot })
}
