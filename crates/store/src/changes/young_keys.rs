//! Tells which keys have changed since this store has given out a *count*. Those keys are *young*.
//!
//! A key that is not young has been as it is since before that count was heard. So a read that began after it needs
//! only one look at each of its keys: see `docs/internals/strict.md`. A change is noted under the lock that hides it
//! from lookups, so each one is either visible when the count is heard, or noted with a larger count.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use ringkv_base::database::name_of;

use super::last_changes::LastChanges;

/// The count with which each key has last changed. Nothing is noted until the first count is given out.
#[derive(Default)]
pub struct YoungKeys {
    /// The last count that was given out. The first is 1.
    count: AtomicU64,
    changes: OnceLock<LastChanges>,
}

impl YoungKeys {
    /// Gives out the next count. The caller has seen to it that changes are reported.
    pub(super) fn next_count(&self) -> u64 {
        self.changes.get_or_init(LastChanges::default);
        self.count.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// Notes a change of what a lookup of this key shows.
    pub(crate) fn note_key(&self, key: &[u8]) {
        if let Some(changes) = self.changes.get() {
            changes.note_key(key, self.count.load(Ordering::SeqCst) + 1);
        }
    }

    /// Notes a change that may concern any key, such as a flush.
    pub(crate) fn note_all_keys(&self) {
        if let Some(changes) = self.changes.get() {
            changes.note_all_keys(self.count.load(Ordering::SeqCst) + 1);
        }
    }

    pub(crate) fn is_in_use(&self) -> bool {
        self.changes.get().is_some()
    }

    /// Whether a key may have changed after `count` was given out. That is so for any number that never was.
    #[must_use]
    pub fn contain(&self, key: &[u8], count: u64) -> bool {
        let is_known = (1..=self.count.load(Ordering::SeqCst)).contains(&count);
        !is_known || self.changes.get().is_none_or(|changes| changes.of_name(name_of(key)) > count)
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::record::Record;
    use ringkv_base::ring::Slot;
    use ringkv_base::time::UnixMs;
    use ringkv_base::version::{Hlc, Version};

    use crate::{LocalKvStore, StoreOptions};

    #[test]
    fn each_kind_of_change_makes_its_key_young() {
        let options =
            StoreOptions { nodes: 1, replicated: true, commit_timeout_ms: 1000, uncommitted_bytes_max: 1 << 20 };
        let (store, now) = (LocalKvStore::new(options), UnixMs(1_000_000));
        let (slot, version) = (Slot::of_key(b"k"), |time| Version::of_writer(Hlc(time), 0));
        let write = |time| _ = store.write(slot, Record::new(b"k", Some(b"v"), None), version(time), now);
        write(1);
        store.begin_transaction(version(3), [b"k", b"l"].iter(), false, now);
        let changes: [(&str, &dyn Fn(), bool); 4] = [
            ("a write", &|| write(2), false),
            ("a revert", &|| _ = store.revert(slot, b"k", version(2), now), false),
            ("the end of an intent", &|| store.resolve_transaction(version(3), false), false),
            ("a flush", &|| drop(store.flush(version(4))), true),
        ];
        let young_keys = &store.observers().young_keys;
        for (name, change, concerns_others) in changes {
            let count = store.observers().count_changes();
            assert!(!young_keys.contain(b"k", count), "before {name}");
            assert!(young_keys.contain(b"k", 0) && young_keys.contain(b"k", count + 1), "unknown counts");
            change();
            assert!(young_keys.contain(b"k", count), "{name}");
            assert_eq!(young_keys.contain(b"other", count), concerns_others, "{name}");
        }
    }
}
