//! What the early drop of tombstones shares with hints, fetches and the limit of memory.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::version::Version;

/// What a node keeps for the early drop.
#[derive(Default)]
pub(in crate::replica) struct EarlyDropState {
    /// No hint up to this version is sent any more: a tombstone that deletes its value may be gone.
    hint_floor: Mutex<Version>,
    /// The requests for records of other replicas whose replies are not stored yet.
    fetches: AtomicUsize,
    /// Whether tombstones have had to stay for some time, as when a member is away.
    pub(in crate::replica) is_stalled: AtomicBool,
}

/// Keeps drains from ending while it exists.
pub(in crate::replica) struct FetchGuard<'a>(&'a AtomicUsize);

impl EarlyDropState {
    pub(in crate::replica) fn hint_floor(&self) -> Version {
        *self.hint_floor.lock()
    }

    pub(super) fn raise_hint_floor(&self, version: Version) {
        let mut floor = self.hint_floor.lock();
        *floor = version.max(*floor);
    }

    pub(super) fn is_fetching(&self) -> bool {
        self.fetches.load(Ordering::SeqCst) > 0
    }

    /// To be held from before records are requested until they are stored.
    pub(in crate::replica) fn begin_fetch(&self) -> FetchGuard<'_> {
        self.fetches.fetch_add(1, Ordering::SeqCst);
        FetchGuard(&self.fetches)
    }
}

impl Drop for FetchGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}
