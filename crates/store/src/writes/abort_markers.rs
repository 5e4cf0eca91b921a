//! Abort markers: versions that must not take effect here any more, although they may still arrive.
//!
//! A coordinator's revert may overtake its own write. So a reverted version has a marker for as long as a write can
//! stay uncommitted; after that, no message with it can be under way any more. A marker refuses only the write itself:
//! a record that was read or committed at another replica is kept, marker or not.
//!
//! A version that was refused as `STALE` has no marker. It must not come as a copy either, and markers do not stop
//! copies; instead, the record that it was refused for stays (`write.rs`).
//!
//! Markers are bounded per slot. When there is no room, no marker is dropped, because that could bring a version back:
//! the revert is refused, which is always safe, and the coordinator says INDETERMINATE.

use std::collections::VecDeque;

use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;

use super::commit::SlotContext;

/// Markers per slot: its failing writes within 2 × `request_timeout_ms` and two seconds. A full slot takes 64 KB.
pub(crate) const ABORT_MARKERS_MAX: usize = 2048;

struct AbortMarker {
    /// The hash of the key.
    hash: u64,
    version: Version,
    created_at: UnixMs,
}

/// The abort markers of one slot, oldest first.
#[derive(Default)]
pub(super) struct AbortMarkers {
    markers: VecDeque<AbortMarker>,
}

impl AbortMarkers {
    /// Whether `version` of the key with this hash has a marker.
    pub(crate) fn contains(&self, hash: u64, version: Version, context: &SlotContext<'_>) -> bool {
        self.position(hash, version).is_some_and(|at| !context.is_surely_timed_out(self.markers[at].created_at))
    }

    /// Whether one more marker fits.
    pub(crate) fn has_room(&self) -> bool {
        self.markers.len() < ABORT_MARKERS_MAX
    }

    /// Adds a marker for a version, or renews it.
    pub(crate) fn insert(&mut self, hash: u64, version: Version, created_at: UnixMs) {
        self.remove(hash, version);
        self.markers.push_back(AbortMarker { hash, version, created_at });
    }

    /// Removes the marker of a version.
    pub(crate) fn remove(&mut self, hash: u64, version: Version) {
        if let Some(at) = self.position(hash, version) {
            self.markers.remove(at);
        }
    }

    /// Removes the expired markers, oldest first.
    pub(crate) fn expire(&mut self, context: &SlotContext<'_>) {
        while self.markers.front().is_some_and(|marker| context.is_surely_timed_out(marker.created_at)) {
            self.markers.pop_front();
        }
    }

    /// Removes the markers of versions up to the flush marker, which now refuses them for good.
    pub(crate) fn flush(&mut self, flush_marker: Version) {
        self.markers.retain(|marker| marker.version > flush_marker);
    }

    pub(crate) fn len(&self) -> usize {
        self.markers.len()
    }

    /// Memory of the markers, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.markers.len() * size_of::<AbortMarker>()
    }

    #[inline]
    pub(crate) fn shrink(&mut self) {
        super::undo::shrink(&mut self.markers);
    }

    fn position(&self, hash: u64, version: Version) -> Option<usize> {
        self.markers.iter().rposition(|marker| marker.hash == hash && marker.version == version)
    }
}
