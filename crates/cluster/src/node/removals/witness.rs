//! What a replica can say about a value that has expired, or was evicted, at another one.
//!
//! The other one may have missed the write that prolonged, replaced or deleted the value. Such a write was acknowledged
//! by W replicas. So the value is really gone if N - W + 1 replicas have seen nothing take its place before it went.

use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_peer::{RemovedKey, Witness};

use crate::replica::Replica;

pub(super) fn witness(replica: &Replica, RemovedKey { key, version }: RemovedKey<'_>, now: UnixMs) -> Witness {
    let (store, slot) = (&replica.store, Slot::of_key(key));
    // A removal is noted before the record changes, so it has to be looked for after the record.
    let (newest, live) = store.base(slot, key, now);
    match store.observers().recent_removal(key, version) {
        Some(removal) if removal.is_published => Witness::Published,
        _ if replica.syncing.contains(slot) => Witness::NotYet,
        Some(removal) if newest.version > version && removal.is_preceded_by(newest.version) => Witness::Replaced,
        None if newest.version > version && store.version_of(slot, key).is_none() => Witness::Flushed,
        None if newest.version > version => Witness::Replaced,
        // A horizon is announced before the slots apply it.
        None if newest.version == version && live.is_some() && version > store.flush_markers().committed.of_all() => {
            Witness::NotYet
        }
        Some(_) | None => Witness::Gone,
    }
}
