//! The memory of one index. One that does not fit is dropped, and is built again once that may succeed.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::ring::Slot;
use ringkv_base::util::lanes::Lane;
use ringkv_base::util::task::off_thread;
use ringkv_cluster::node::{IndexCharge, IndexStage, Node};
use tokio::time::{Instant, timeout};

use super::followed::Followed;
use super::messages::Failure;

/// How often an index that was dropped looks for room.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Deleted documents may let it fit into little more room. That is tried after so many times as long as its build has taken.
const RETRY_FACTOR: u32 = 10;
const RETRY_DELAY_MIN: Duration = Duration::from_secs(3);
/// Where keys are evicted, documents of this fraction of the room are indexed between two looks at the eviction.
const PIECE_DIVISOR: usize = 64;

/// What a search gets in place of an index that was dropped.
pub(super) fn refusal() -> Failure {
    Failure::Refused(
        "OOM the index does not fit into memory: raise 'maxmemory', delete keys, or index fewer fields".to_owned(),
    )
}

/// What counts for one index, and how much more it may take.
pub(super) struct IndexRoom {
    node: Arc<Node>,
    followed: Arc<Followed>,
    /// Its stage while it is not built.
    build: IndexStage,
    pub(super) charge: Mutex<IndexCharge>,
}

impl IndexRoom {
    pub(super) fn new(node: Arc<Node>, followed: Arc<Followed>, build: IndexStage) -> Self {
        Self { charge: Mutex::new(node.memory.charge_index()), node, followed, build }
    }

    fn stage(&self) -> IndexStage {
        if self.followed.percent().is_some() { self.build } else { IndexStage::Built }
    }

    /// A function that says whether the index may have so many bytes. After one refusal it refuses all.
    pub(super) fn limit(&self) -> impl FnMut(usize) -> bool {
        let stage = self.stage();
        let mut charge = self.charge.lock();
        let mut fits = true;
        move |bytes| {
            fits = fits && charge.try_grow(&self.node.memory, bytes, stage);
            fits
        }
    }

    /// Counts the index as so large.
    pub(super) fn count(&self, bytes: usize) {
        self.followed.state.lock().memory = bytes;
        self.charge.lock().resize(&self.node.memory, bytes, self.stage());
    }

    /// How many of these keys are indexed next: at least one.
    pub(super) fn piece_len(&self, keys: &[Bytes]) -> usize {
        if !self.node.memory.evicts() && !self.node.replica.store.cold().has_any() {
            return keys.len();
        }
        let (store, now) = (&self.node.replica.store, self.node.replica.wall.now());
        let bytes_max = self.node.memory.index_room(IndexStage::Built) / PIECE_DIVISOR;
        let mut bytes = 0;
        let fills_piece = |key: &Bytes| {
            bytes += store.peek(Slot::of_key(key), key, now).map_or(0, |record| record.value_bytes());
            bytes >= bytes_max
        };
        keys.iter().position(fills_piece).map_or(keys.len(), |last| last + 1)
    }

    /// Waits a little if the index grows faster than keys are evicted. If many are gone already, it returns these instead, with the
    /// evictions so far. The sources would tell of them only after all earlier changes.
    pub(super) async fn evicted_keys(&self) -> Option<(Vec<Bytes>, u64)> {
        let memory = &self.node.memory;
        if !memory.is_eviction_behind() {
            return None;
        }
        if !self.charge.lock().has_much_to_free(self.node.replica.store.used_bytes()) {
            memory.wait_for_eviction().await;
            return None;
        }
        let evicted = memory.indexes.evicted();
        let index = self.followed.read().await;
        let replica = Arc::clone(&self.node.replica);
        let find = move || {
            let now = replica.wall.now();
            let gone = index.keys().filter(|key| replica.store.peek(Slot::of_key(key), key, now).is_none());
            gone.map(Bytes::copy_from_slice).collect()
        };
        Some((off_thread(Lane::Indexes, find).await, evicted))
    }

    /// Refuses searches until a further build may succeed. The index was dropped at this size, after so long.
    pub(super) async fn wait_for_room(&self, dropped_bytes: usize, build_time: Duration) {
        let room = || self.node.memory.index_room(self.build);
        let (dropped_at, mut least_room) = (Instant::now(), room());
        let retry_delay = RETRY_DELAY_MIN.max(build_time * RETRY_FACTOR);
        loop {
            for waiter in self.followed.take_waiters() {
                // The search may have ended.
                drop(waiter.send(Err(refusal())));
            }
            _ = timeout(CHECK_INTERVAL, self.followed.has_waiters.notified()).await;
            least_room = least_room.min(room());
            let has_much_more = room() / 2 > dropped_bytes && dropped_at.elapsed() >= CHECK_INTERVAL;
            let has_more = room() > least_room.min(dropped_bytes);
            if has_much_more || has_more && dropped_at.elapsed() >= retry_delay {
                return;
            }
        }
    }
}
