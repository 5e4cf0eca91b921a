//! The *value cache*: values of keys that this node has lately proposed updates for, and does not keep.
//!
//! Without it, each transaction would fetch these values whole, and a script would take them for absent when it looks for its
//! keys. No rule depends on what is here. A value is used only once a quorum has shown its version, so it needs no invalidation.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use foldhash::HashMap;
use parking_lot::Mutex;
use ringkv_base::config::VALUE_CACHE_BYTES_DEFAULT;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::record::Record;
use ringkv_base::time::UnixMs;
use ringkv_base::value::{Value, ValueRef};
use ringkv_base::version::Version;

use crate::records::external::{NewValue, build_record};
use crate::records::record::StoredRecord;

/// Values below this size have a budget of their own, so that a stream of small keys does not push out a long queue.
const LARGE_BYTES_MIN: usize = 1 << 10;
const SMALL_TOTAL_BYTES_MAX: usize = 8 << 20;
/// What an entry takes beside its record and a second copy of its key.
const ENTRY_BYTES: usize = 160;
/// An entry that is not used for this long is dropped.
const IDLE_MS_MAX: u64 = 60_000;
/// A small value counts as busy from so many uses on.
const BUSY_USES_MIN: u32 = 16;
/// How often a busy key is announced at most.
const ANNOUNCEMENT_INTERVAL_MS: u64 = 1000;

/// The value cache of a node. When it is full, the value that was used least recently goes.
pub struct ValueCache {
    entries: Mutex<Entries>,
    large_bytes_max: AtomicUsize,
    /// How often a long value that replicas had left out was here.
    pub hits: AtomicU64,
    /// How often it had to be fetched.
    pub misses: AtomicU64,
}

#[derive(Default)]
struct Entries {
    by_key: HashMap<Bytes, Entry>,
    /// The small values, and the large ones.
    classes: [Class; 2],
    last_use: u64,
}

#[derive(Default)]
struct Class {
    /// The keys by the number of their last use.
    by_use: BTreeMap<u64, Bytes>,
    bytes: usize,
}

struct Entry {
    record: StoredRecord,
    last_use: u64,
    used_at: UnixMs,
    uses: u32,
    announced_at: UnixMs,
}

impl Entry {
    fn value_bytes(&self) -> usize {
        self.record.value().map_or(0, ValueRef::memory_len)
    }

    fn is_large(&self) -> bool {
        self.value_bytes() >= LARGE_BYTES_MIN
    }

    fn bytes(&self) -> usize {
        ENTRY_BYTES + 2 * self.record.key().len() + self.value_bytes()
    }
}

impl Entries {
    fn remove(&mut self, key: &[u8]) -> Option<(Bytes, Entry)> {
        let (key, entry) = self.by_key.remove_entry(key)?;
        let class = &mut self.classes[usize::from(entry.is_large())];
        class.by_use.remove(&entry.last_use);
        class.bytes -= entry.bytes();
        Some((key, entry))
    }

    /// Removes the least recently used entries of a class as long as `goes` says so of the class's size and that entry.
    fn remove_oldest(&mut self, class: usize, goes: impl Fn(usize, &Entry) -> bool) {
        while let Some((_, key)) = self.classes[class].by_use.first_key_value()
            && goes(self.classes[class].bytes, &self.by_key[key])
        {
            self.remove(&key.clone());
        }
    }
}

impl Default for ValueCache {
    fn default() -> Self {
        let (entries, hits, misses) = Default::default();
        Self { entries, large_bytes_max: VALUE_CACHE_BYTES_DEFAULT.into(), hits, misses }
    }
}

impl ValueCache {
    /// How much memory large values may take.
    #[must_use]
    pub fn bytes_max(&self) -> usize {
        self.large_bytes_max.load(Ordering::Relaxed)
    }

    /// Sets that. What is too much goes within a second.
    pub fn set_bytes_max(&self, bytes: usize) {
        self.large_bytes_max.store(bytes, Ordering::Relaxed);
    }

    /// The number of its keys, and its memory.
    #[must_use]
    pub fn size(&self) -> (usize, usize) {
        let entries = self.entries.lock();
        (entries.by_key.len(), entries.classes.iter().map(|class| class.bytes).sum())
    }

    /// The record of a key, which may be out of date or have expired.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<StoredRecord> {
        self.entries.lock().by_key.get(key).map(|entry| entry.record.clone())
    }

    /// The value of a key, if it is here in exactly this version.
    #[must_use]
    pub fn value_at(&self, key: &[u8], version: Version) -> Option<Value> {
        self.get(key).filter(|record| record.version() == version || is_on(Mutation::CacheIgnoresVersion))?.to_value()
    }

    /// Notes what a key holds in this version, and that it is in use.
    pub fn put(&self, record: Record<'_, Option<&Value>>, version: Version, now: UnixMs) {
        let entries = &mut *self.entries.lock();
        let before = entries.remove(record.key);
        if record.value.is_none_or(|value| value.as_ref().memory_len() > self.bytes_max()) {
            return;
        }
        let build = || detached_record(record, version, now);
        let (key, record, uses, announced_at) = match before {
            Some((key, Entry { record, uses, announced_at, .. })) => {
                (key, if record.version() == version { record } else { build() }, uses, announced_at)
            }
            None => (Bytes::copy_from_slice(record.key), build(), 0, UnixMs::default()),
        };
        entries.last_use += 1;
        let entry =
            Entry { record, last_use: entries.last_use, used_at: now, uses: uses.saturating_add(1), announced_at };
        let class = usize::from(entry.is_large());
        entries.classes[class].by_use.insert(entry.last_use, key.clone());
        entries.classes[class].bytes += entry.bytes();
        entries.by_key.insert(key, entry);
        entries.remove_oldest(class, |bytes, _| bytes > self.budgets()[class]);
    }

    fn budgets(&self) -> [usize; 2] {
        [SMALL_TOTAL_BYTES_MAX, self.bytes_max()]
    }

    /// Whether the other nodes are to be told now that this one proposes the key: its value is large or busy.
    pub fn takes_announcement(&self, key: &[u8], now: UnixMs) -> bool {
        let mut entries = self.entries.lock();
        let Some(entry) = entries.by_key.get_mut(key) else { return false };
        let is_due = (entry.is_large() || entry.uses >= BUSY_USES_MIN)
            && now.0.abs_diff(entry.announced_at.0) >= ANNOUNCEMENT_INTERVAL_MS;
        if is_due {
            entry.announced_at = now;
        }
        is_due
    }

    /// Drops the oldest values until neither the small nor the large ones take more than `room`.
    pub fn shrink_to(&self, room: usize) {
        let mut entries = self.entries.lock();
        for class in 0..entries.classes.len() {
            entries.remove_oldest(class, |bytes, _| bytes > room);
        }
    }

    /// Drops the values that are not in use.
    pub fn sweep(&self, now: UnixMs) {
        let mut entries = self.entries.lock();
        for (class, budget) in self.budgets().into_iter().enumerate() {
            entries
                .remove_oldest(class, |bytes, entry| bytes > budget || now.0.abs_diff(entry.used_at.0) >= IDLE_MS_MAX);
        }
        if entries.by_key.is_empty() {
            entries.by_key.shrink_to_fit();
        }
    }
}

/// A record that belongs to no slot of this node.
pub fn detached_record(record: Record<'_, Option<&Value>>, version: Version, now: UnixMs) -> StoredRecord {
    let new = record.with_value(record.value.map(NewValue::from));
    build_record(new, now, |content| StoredRecord::committed(content, version))
}

#[cfg(test)]
mod tests {
    use ringkv_base::ring::NodeNumber;
    use ringkv_base::version::{Hlc, Incarnation};

    use super::*;

    const NOW: UnixMs = UnixMs(100_000);

    fn version(hlc: u64) -> Version {
        Version::new(Hlc(hlc), NodeNumber(0), Incarnation::FIRST)
    }

    fn put(cache: &ValueCache, key: &str, bytes: usize) {
        cache.put(Record::new(key.as_bytes(), Some(&vec![0; bytes].into()), None), version(1), NOW);
    }

    #[test]
    fn each_class_stays_within_its_budget_and_the_least_recent_value_goes() {
        let cache = ValueCache::default();
        cache.set_bytes_max(25_000);
        for key in ["a", "b", "a", "c"] {
            put(&cache, key, 10_000);
        }
        put(&cache, "too large", 30_000);
        (0..20_000).for_each(|number| put(&cache, &number.to_string(), 500));
        let has = |key: &str| cache.value_at(key.as_bytes(), version(1)).is_some();
        assert_eq!(["a", "b", "c", "too large", "0", "19999"].map(has), [true, false, true, false, false, true]);
        assert!(cache.size().1 <= SMALL_TOTAL_BYTES_MAX + 25_000 && cache.value_at(b"a", version(2)).is_none());
        cache.sweep(UnixMs(NOW.0 + IDLE_MS_MAX));
        assert_eq!(cache.size(), (0, 0));
    }

    #[test]
    fn a_key_is_announced_once_a_second_if_it_is_large_or_busy() {
        let cache = ValueCache::default();
        let announces = |key: &str, after_ms| cache.takes_announcement(key.as_bytes(), UnixMs(NOW.0 + after_ms));
        put(&cache, "large", LARGE_BYTES_MIN);
        put(&cache, "small", 1);
        assert_eq!([0, 999, 1000].map(|after_ms| announces("large", after_ms)), [true, false, true]);
        assert!(!announces("small", 0));
        (1..BUSY_USES_MIN).for_each(|_| put(&cache, "small", 1));
        assert!(announces("small", 0));
    }
}
