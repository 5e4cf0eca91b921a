//! What a replica can say about a value that has expired, or was evicted, at another one.
//!
//! The other one may have missed the write that prolonged, replaced or deleted the value. Such a write was acknowledged
//! by W replicas. So the value is really gone if N - W + 1 replicas have seen nothing take its place before it went.

use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_peer::{DueEvent, PeerReply, Release, RemovedKey, Witness};

use crate::replica::Replica;

pub(super) fn witness(replica: &Replica, RemovedKey { key, version }: RemovedKey<'_>, now: UnixMs) -> Witness {
    let (store, slot) = (&replica.store, Slot::of_key(key));
    // A reply at the asking node may wait for the event, and it may be this node's turn to publish that.
    store.expire_key(slot, key, now);
    // A removal is noted before the record changes, so it has to be looked for after the record.
    let (newest, live) = store.base(slot, key, now);
    // Without a record, the newest version is that of a flush or of the horizon of an eviction, and of no write.
    let is_overwritten = newest.version > version && store.version_of(slot, key).is_some();
    // A removal is marked as published before it is closed, so the mark has to be looked for last.
    let has_turn = store.observers().is_removal_open(key, version) || newest.version == version && live.is_some();
    match store.observers().recent_removal(key, version) {
        Some(removal) if removal.is_published => Witness::Published,
        _ if replica.syncing.contains(slot) => Witness::NotYet,
        Some(removal) if is_overwritten && removal.is_preceded_by(newest.version) => Witness::Replaced,
        None if is_overwritten => Witness::Replaced,
        None if newest.version > version => Witness::Flushed,
        // A horizon is announced before the slots apply it.
        None if newest.version == version && live.is_some() && version > store.flush_markers().committed.of_all() => {
            Witness::NotYet
        }
        Some(_) | None if has_turn || !replica.all_have(Release::V0_7) => Witness::Gone,
        Some(_) | None => Witness::Unnoticed,
    }
}

/// Notes that another replica has published the events of these removals.
pub(super) fn note_published(replica: &Replica, keys: &[RemovedKey<'_>]) -> PeerReply {
    let observers = replica.store.observers();
    for &RemovedKey { key, version } in keys {
        observers.mark_published(key, version);
        observers.close_removal(key, version);
    }
    PeerReply::Ok
}

/// Drops the key if it has expired, and says which of its events is still to come.
pub(super) fn due_event(replica: &Replica, key: &[u8], now: UnixMs) -> DueEvent {
    let due_at = replica.store.expire_key(Slot::of_key(key), key, now);
    match due_at {
        _ if replica.store.observers().await_removal(key) => DueEvent::Removal,
        Some(at) if at <= now => DueEvent::Fields,
        Some(at) if u128::from(at.0 - now.0) <= replica.config.request_timeout().as_millis() => DueEvent::Soon,
        Some(_) | None => DueEvent::Nothing,
    }
}
