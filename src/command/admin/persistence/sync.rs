//! REPLCONF and SYNC, as far as `redis-cli --rdb` needs them: all keys of the cluster as one RDB file.
//!
//! The file is made while it is sent, so its length is not known, and a random mark stands before and behind it. No
//! stream of writes follows. So a client has to say that it wants none, which keeps servers from becoming replicas.

use std::io;

use bytes::Bytes;

use crate::command::client::state::SyncOptions;
use crate::command::context::{Context, Flow};
use crate::command::errors::CommandError;
use crate::coordinator::{ConsistentHashingKvStore, ScanRange};
use crate::database::{Database, name_of};
use crate::peer::{ReadRecord, ReadValue};
use crate::rdb::{self, Payload};
use crate::time::UnixMs;

const NO_REPLICAS: &str =
    "ERR ringkv only sends whole RDB files; use --rdb of redis-cli 6.2 or later, or `ringkv export`";
const MARK_BYTES: usize = 40;
/// How many keys are listed at once, and how many values are in memory at once.
const LISTED_KEYS: usize = 1024;
const READ_KEYS: usize = 32;

/// REPLCONF [option value ...].
pub(crate) fn configure(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let words: Vec<Vec<u8>> = context.request.args().skip(1).map(<[u8]>::to_ascii_lowercase).collect();
    let (pairs, []) = words.as_chunks() else { return Err(CommandError::Syntax) };
    let options = &mut context.state.sync_options;
    for [name, value] in pairs {
        match name.as_slice() {
            b"capa" => options.supports_eof_marker |= value == b"eof",
            b"rdb-only" => options.wants_file_only = value == b"1",
            _ => return Err(CommandError::text(NO_REPLICAS)),
        }
    }
    Ok(context.ok())
}

/// SYNC.
pub(crate) fn sync(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    if context.state.sync_options != (SyncOptions { supports_eof_marker: true, wants_file_only: true }) {
        return Err(CommandError::text(NO_REPLICAS));
    }
    // Earlier replies leave first.
    Ok(if context.batch.is_empty() { Flow::Sync } else { Flow::Barrier })
}

/// The reply to SYNC, piece by piece. It has every write that was acknowledged before it began.
pub(crate) struct RdbStream {
    /// `None` after the last piece.
    writer: Option<rdb::Writer<Vec<u8>>>,
    mark: String,
    /// The keys that are not listed yet, and those that are listed and not read.
    unlisted: Option<ScanRange>,
    listed: Vec<Bytes>,
}

impl RdbStream {
    pub(crate) fn new(now: UnixMs) -> Self {
        let mark: String = std::iter::repeat_with(|| fastrand::digit(16)).take(MARK_BYTES).collect();
        let writer = rdb::Writer::new(format!("$EOF:{mark}\r\n").into_bytes(), now).expect("a vector takes any bytes");
        Self { writer: Some(writer), mark, unlisted: Some(ScanRange::ALL), listed: Vec::new() }
    }

    /// The next piece, if there is one. It fails if too few replicas of a key reply.
    pub(crate) async fn next(&mut self, store: &ConsistentHashingKvStore) -> io::Result<Option<Vec<u8>>> {
        let Some(mut writer) = self.writer.take() else { return Ok(None) };
        while self.listed.is_empty() {
            let Some(range) = self.unlisted else {
                return Ok(Some([&writer.finish()?, self.mark.as_bytes()].concat()));
            };
            let page = store.scan(range, LISTED_KEYS).await.map_err(io::Error::other)?;
            (self.listed, self.unlisted) = (page.keys, page.next.map(|next| range.from(next)));
            self.listed.retain(|key| Database::of(key) != Database::INTERNAL);
        }
        let keys = self.listed.split_off(self.listed.len().saturating_sub(READ_KEYS));
        let records =
            store.read_whole(store.quorum().after_updates(store.quorum()), &keys).await.map_err(io::Error::other)?;
        for (key, record) in keys.iter().zip(records) {
            if let Some(ReadRecord { value: Some(ReadValue::Whole(value)), expires_at, .. }) = record {
                let dumped = rdb::dump(value.as_ref());
                let payload = Payload::parse(&dumped).map_err(io::Error::other)?;
                writer.entry(Database::of(key).number().into(), name_of(key), expires_at, payload)?;
            }
        }
        Ok(Some(std::mem::take(self.writer.insert(writer).sink_mut())))
    }
}
