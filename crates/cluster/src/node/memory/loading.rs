//! Loads cold values before the work that needs them begins, so that no thread which serves clients waits for the disk.

use bytes::Bytes;
use ringkv_base::memory::working::Need;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::util::lanes::{Lane, Owner};
use ringkv_base::util::task::in_lane;
use ringkv_store::{LocalKvStore, StoredRecord, Stub};

use super::Memory;

/// Cold values that some work is about to use.
#[derive(Default)]
pub struct Unloaded {
    records: Vec<StoredRecord>,
    bytes: usize,
}

/// Keeps loaded values in memory until it is dropped.
#[derive(Default, Debug)]
pub struct Loaded {
    _records: Vec<StoredRecord>,
}

impl Unloaded {
    /// A thread that serves clients loads no more than this for one request.
    pub const QUICK_BYTES_MAX: usize = 256 << 10;
    /// Several requests share a load of up to this size. Such a load is never refused.
    pub const SHARED_BYTES_MAX: usize = 2 << 20;

    /// Adds the value of a key, if it has to be read from the disk.
    #[inline]
    pub fn add(&mut self, store: &LocalKvStore, slot: Slot, key: &[u8], now: UnixMs) {
        if let Some(record) = store.peek_unloaded(slot, key, now) {
            self.push(record);
        }
    }

    /// Adds a record whose value has to be loaded.
    pub fn push(&mut self, record: StoredRecord) {
        self.bytes += record.value_bytes();
        self.records.push(record);
    }

    /// Those of these keys.
    pub(crate) fn of(store: &LocalKvStore, keys: &mut dyn Iterator<Item = &[u8]>, now: UnixMs) -> Self {
        let mut values = Self::default();
        for key in keys.take_while(|_| store.cold().has_any()) {
            values.add(store, Slot::of_key(key), key, now);
        }
        values
    }

    /// Whether they are too much for work that cannot be refused, even without the largest one.
    pub(crate) fn are_many(&self) -> bool {
        self.bytes - self.records.iter().map(StoredRecord::value_bytes).max().unwrap_or(0) > Self::SHARED_BYTES_MAX
    }

    /// Whether there is room now for the cold values of keys that a command such as SORT has found.
    #[inline(never)]
    pub(crate) fn fit(memory: &Memory, keys: &[Bytes], now: UnixMs) -> bool {
        let bytes = Self::of(&memory.replica.store, &mut keys.iter().map(|key| &key[..]), now).deduplicate();
        bytes <= Self::SHARED_BYTES_MAX || memory.replica.working_memory.admit_quick_work(Need { bytes, growth: 0 })
    }

    /// A request may name a key many times. Returns the size of the different values.
    fn deduplicate(&mut self) -> usize {
        self.records.sort_unstable_by(|one, other| one.key().cmp(other.key()));
        self.records.dedup_by_key(|record| record.address());
        self.records.iter().map(StoredRecord::value_bytes).sum()
    }

    /// The total size of the values to load.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes over the values of another request, unless they are too much together.
    pub fn try_merge(&mut self, other: &mut Self) -> bool {
        let fits = self.bytes + other.bytes <= Self::SHARED_BYTES_MAX;
        if fits {
            self.bytes += std::mem::take(&mut other.bytes);
            self.records.append(&mut other.records);
        }
        fits
    }

    /// Loads them on this thread, if they are small and in the page cache. Returns whether all are loaded.
    #[inline]
    pub fn try_load(&self, memory: &Memory) -> bool {
        self.records.is_empty()
            || self.bytes <= Self::QUICK_BYTES_MAX && !memory.wake_cooling() && self.stubs().all(Stub::load_if_cached)
    }

    /// Waits for room, and loads them on another thread. `None` if they do not fit into the working memory.
    pub async fn load(mut self, memory: &Memory, owner: Owner) -> Option<Loaded> {
        let bytes = self.deduplicate();
        memory.wait_for_cooling(false).await;
        let mut reservation = memory.replica.working_memory.empty_reservation();
        if !reservation.wait_for(Need { bytes, growth: 0 }).await && bytes > Self::SHARED_BYTES_MAX {
            return None;
        }
        Some(self.read(owner).await)
    }

    /// The same for work that peers wait for, which is neither refused nor kept waiting for long.
    pub async fn load_for_peer(self, memory: &Memory, owner: Owner) -> Loaded {
        memory.wait_for_cooling(true).await;
        let _charge = memory.replica.working_memory.charge(self.bytes);
        self.read(owner).await
    }

    async fn read(self, owner: Owner) -> Loaded {
        // The attempt without waiting has made the device begin. On a busy node, it is done when the other clients have had their turn.
        tokio::task::yield_now().await;
        if self.bytes <= Self::QUICK_BYTES_MAX && self.stubs().all(Stub::load_if_cached) {
            return Loaded { _records: self.records };
        }
        let read = move |_permit| {
            self.stubs().skip(1).for_each(Stub::announce_load);
            self.stubs().for_each(Stub::load);
            Loaded { _records: self.records }
        };
        in_lane(Lane::Disk, owner, read).await
    }

    fn stubs(&self) -> impl Iterator<Item = &Stub> {
        self.records.iter().filter_map(StoredRecord::unloaded)
    }
}
