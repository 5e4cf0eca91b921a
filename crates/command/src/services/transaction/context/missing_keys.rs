//! Whether a watched key that is missing now has been missing since WATCH.

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::version::Version;
use ringkv_cluster::coordinator::{RunScope, Seen, WatchedKey};

pub(super) fn has_stayed_missing(watched: &WatchedKey, RunScope { replica, group, .. }: RunScope<'_>) -> bool {
    let store = &replica.store;
    match watched.seen() {
        Seen::Value(_) => false,
        _ if is_on(Mutation::WatchIgnoresTombstone) => true,
        Seen::Stamp(stamp) => {
            replica.topology.is_unreplicated()
                && store.observers().with_watched_keys(|keys| keys.stamp_of(&watched.key)) == Some(stamp)
        }
        Seen::Tombstone { version, time } => {
            // Each eviction raises the flush marker of all keys. One from before the WATCH hides no later write.
            let is_old_marker =
                |stored: Version| stored.hlc() < time && stored <= store.flush_markers().committed.of_all();
            let stored = group.and_then(|group| group.get(&watched.key)?.stored_version());
            stored.is_some_and(|stored| stored <= version || is_old_marker(stored))
        }
    }
}
