//! How a replica gets a large value on which it is behind, while others go on writing it.
//!
//! A plain fetch would not do: it takes so long that the value is outdated when it arrives. So the replica asks for the deltas
//! that it lacks (`transfer.rs`). If no replica has them any more, it copies a snapshot (`download.rs`), whose source keeps
//! the deltas from then on (`source.rs`).
//!
//! The result is only *staged* (`replica/backlog`), so a transfer needs no promise and has no time limit. A short step
//! stores it: an update that builds on it (`coordinator/update/recovery/repair.rs`), or a read of the last deltas (`../fetch/records.rs`).

mod download;
mod source;
mod transfer;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_base::value::Value;
use ringkv_base::version::Version;
use ringkv_peer::{ListedRecord, NodeCommunicator};
use tokio::sync::Semaphore;

use crate::replica::Replica;

use download::Download;
use source::ValueSource;
pub(in crate::node) use transfer::DeltaQuery;
use transfer::Transfer;

/// How many snapshots arrive at a time. Further ones wait.
const DOWNLOADS_MAX: usize = 4;
/// What a transfer has left is dropped when it was not used for so many `request_timeout`s.
const IDLE_TIMEOUTS: u32 = 20;
/// The deltas take at most this fraction of the memory that `maxmemory` leaves free.
const FREE_BYTES_DIVISOR: usize = 2;
/// A value of up to so many times the size of the smallest large one is read without a transfer, which would add round trips.
const READ_AT_ONCE_FACTOR: usize = 4;

/// Locked by the one transfer of a key that runs. It has the snapshot that is arriving, which so outlasts a cancelled caller.
type Turn = Arc<tokio::sync::Mutex<Option<Download>>>;

/// The transfers of large values from and to this node.
pub(crate) struct LargeValues {
    replica: Arc<Replica>,
    pub(in crate::node) source: ValueSource,
    turns: Mutex<BTreeMap<Bytes, Turn>>,
    downloads: Semaphore,
}

impl LargeValues {
    pub(in crate::node) fn new(replica: Arc<Replica>) -> Self {
        let source = ValueSource::new(Arc::clone(&replica));
        Self { replica, source, turns: Mutex::default(), downloads: Semaphore::new(DOWNLOADS_MAX) }
    }

    /// Stages the value that `source` has of a key, unless it is small or outdated. Returns its version; `None` if that has failed.
    pub(crate) async fn stage(&self, peers: &dyn NodeCommunicator, source: NodeNumber, key: &Bytes) -> Option<Version> {
        let turn = Arc::clone(self.turns.lock().entry(key.clone()).or_default());
        let transfer = Transfer { replica: &self.replica, peers, key, downloads: &self.downloads };
        let result = Box::pin(transfer.run(source, &mut *turn.lock().await)).await;
        result.inspect_err(|error| tracing::debug!(%error, source = source.0, "a large value has not arrived")).ok()
    }

    /// Whether a listed record has to be staged before it is read.
    pub(in crate::node) fn needs_staging(&self, record: &ListedRecord) -> bool {
        self.replica.is_large_value(record.value_bytes / READ_AT_ONCE_FACTOR)
    }

    /// The question for deltas by which a listed record is read, if it is large.
    pub(in crate::node) fn query(&self, record: &ListedRecord) -> Option<DeltaQuery> {
        self.replica.is_large_value(record.value_bytes).then(|| DeltaQuery::new(&self.replica, &record.key))
    }

    /// About how many bytes have to be fetched of a listed value. Of a large one that is changed by deltas, it is what that has grown by.
    pub(in crate::node) fn missing_bytes(&self, record: &ListedRecord) -> usize {
        let replica = &self.replica;
        if !replica.is_large_value(record.value_bytes) {
            return record.value_bytes;
        }
        let held = replica.backlog.held(&replica.store, &record.key, replica.wall.now());
        let trees = held.iter().filter(|held| matches!(held.value, Value::Tree(_)));
        record.value_bytes.saturating_sub(trees.map(|held| held.value.as_ref().byte_len()).max().unwrap_or(0))
    }

    /// Drops what transfers have left, and keeps the deltas within a part of the `free_bytes`. Peers that copy for a `change` of the members
    /// need the deltas until that has ended.
    pub(in crate::node) fn sweep(&self, free_bytes: usize, change: Option<u64>) {
        let lifetime = self.replica.config.request_timeout() * IDLE_TIMEOUTS;
        if change.is_none() {
            self.source.sweep_readers(lifetime);
        }
        self.source.sweep_deltas(free_bytes / FREE_BYTES_DIVISOR);
        self.replica.backlog.sweep_values(&self.replica.store, lifetime, self.replica.wall.now());
        self.turns.lock().retain(|_, turn| {
            let is_recent = |download: &Download| download.active_at.elapsed() < lifetime;
            Arc::get_mut(turn).is_none_or(|unused| unused.get_mut().as_ref().is_some_and(is_recent))
        });
    }
}
