//! Keys that blocked clients wait for, and which of them have changed.
//!
//! Only updates and copies can bring a collection, so plain writes do not look here.

use std::collections::{BTreeSet, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use foldhash::fast::RandomState;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The keys whose changes are reported.
#[derive(Default)]
pub struct AwaitedKeys {
    /// Whether there are any, so that otherwise nothing is locked.
    has_any: AtomicBool,
    keys: Mutex<KeySets>,
    has_changed: Notify,
}

#[derive(Default)]
struct KeySets {
    awaited: HashSet<Bytes, RandomState>,
    changed: BTreeSet<Bytes>,
}

impl AwaitedKeys {
    /// Reports a key now, and after each change from now on.
    pub fn insert(&self, key: &Bytes) {
        let mut keys = self.keys.lock();
        keys.awaited.insert(key.clone());
        keys.changed.insert(key.clone());
        self.has_any.store(true, Ordering::Release);
        self.has_changed.notify_one();
    }

    /// Reports a key no longer.
    pub fn remove(&self, key: &[u8]) {
        let mut keys = self.keys.lock();
        keys.awaited.remove(key);
        self.has_any.store(!keys.awaited.is_empty(), Ordering::Release);
    }

    /// Notes a change. The caller holds the lock of the key's slot, so a reader of the report sees the change.
    #[inline]
    pub(crate) fn note_change(&self, key: &[u8]) {
        if self.has_any.load(Ordering::Acquire) {
            let mut keys = self.keys.lock();
            if let Some(key) = keys.awaited.get(key).cloned() {
                keys.changed.insert(key);
                self.has_changed.notify_one();
            }
        }
    }

    /// Waits for keys to report, and takes them.
    pub async fn changed(&self) -> BTreeSet<Bytes> {
        self.has_changed.notified().await;
        std::mem::take(&mut self.keys.lock().changed)
    }
}
