//! Tests of the store: rule by rule, against a slow model, as algebraic laws, and from several threads.

mod bounds;
mod digests;
mod flush_and_expiry;
mod large_slots;
mod merging;
mod model;
mod promises;
mod reverts;
mod threads;
mod tombstones;
mod transactions;
mod writes;

use ringkv_base::record::Record;

use super::*;
use crate::NewValue;

const COMMIT_TIMEOUT_MS: u64 = 1000;
const NOW: UnixMs = UnixMs(1_000_000);
/// When everything that is uncommitted at [`NOW`] has timed out.
const LATER: UnixMs = UnixMs(NOW.0 + COMMIT_TIMEOUT_MS);
const INCARNATION: u64 = 1;
const OPTIONS: StoreOptions =
    StoreOptions { nodes: 3, replicated: true, commit_timeout_ms: COMMIT_TIMEOUT_MS, uncommitted_bytes_max: 1 << 20 };

/// The store of a single-node cluster, with room for whatever a test writes.
pub(super) fn single_node_store(replicated: bool) -> LocalKvStore {
    LocalKvStore::new(StoreOptions { nodes: 1, replicated, uncommitted_bytes_max: 1 << 30, ..OPTIONS })
}

/// A store with shorthands for a single slot.
struct Bench {
    store: LocalKvStore,
    slot: Slot,
}

impl Bench {
    fn new() -> Self {
        Self::with(OPTIONS)
    }

    fn unreplicated() -> Self {
        Self::with(StoreOptions { replicated: false, ..OPTIONS })
    }

    fn with(options: StoreOptions) -> Self {
        Self { store: LocalKvStore::new(options), slot: Slot::new(7).unwrap() }
    }

    fn set(&self, key: &str, value: &str, version: Version) -> WriteResult {
        self.store.write(self.slot, Record::new(key.as_bytes(), Some(value.as_bytes()), None), version, NOW)
    }

    fn delete(&self, key: &str, version: Version) -> WriteResult {
        self.store.write(self.slot, Record::new(key.as_bytes(), None, None), version, NOW)
    }

    fn copy(&self, key: &str, value: &str, version: Version) -> CopyResult {
        self.store.copy(
            self.slot,
            Record::new(key.as_bytes(), Some(NewValue::Copied(value.as_bytes())), None),
            version,
            NOW,
        )
    }

    fn revert(&self, key: &str, version: Version) -> RevertResult {
        self.store.revert(self.slot, key.as_bytes(), version, NOW)
    }

    fn get(&self, key: &str) -> Option<String> {
        self.get_at(key, NOW)
    }

    fn get_at(&self, key: &str, now: UnixMs) -> Option<String> {
        self.store.read(self.slot, key.as_bytes(), now, |found| {
            found.live().map(|record| String::from_utf8(record.string().unwrap().to_vec()).unwrap())
        })
    }

    /// The version of a key's newest record, without reading it.
    fn newest(&self, key: &str) -> Option<Version> {
        self.store.version_of(self.slot, key.as_bytes())
    }

    /// All records of a slot, sorted, however many pages it takes.
    fn list(&self, slot: Slot) -> Vec<RecordMeta> {
        let (mut listed, mut from) = (Vec::new(), Some(0));
        while let Some(position) = from {
            let page = self.store.page(slot, position, NOW);
            listed.extend(page.records);
            from = page.next;
        }
        listed.sort_unstable();
        listed
    }

    fn advance_watermark(&self, node: u16, lowest_uncommitted: u64) {
        self.store.advance_watermark(NodeNumber(node), Incarnation::new(INCARNATION), Hlc(lowest_uncommitted), NOW);
    }
}

/// A version of node 0.
fn v(hlc: u64) -> Version {
    of_node(hlc, 0)
}

fn of_node(hlc: u64, node: u16) -> Version {
    Version::new(Hlc(hlc), NodeNumber(node), Incarnation::new(INCARNATION))
}

fn applied(version: Version, live: bool) -> WriteResult {
    WriteResult::Applied { prior: Prior { version, live } }
}
