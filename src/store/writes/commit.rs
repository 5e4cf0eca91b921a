//! When an uncommitted record is committed.
//!
//! Normally its coordinator's watermark does so. A coordinator may be dead or cut off, so a replica also commits on its
//! own, after 2 × `request_timeout_ms` or when memory runs short. It remembers up to which time it has done so: below
//! that it no longer knows which versions were here, and confirms no revert of a version that it cannot find.

use std::hash::{BuildHasher, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use foldhash::fast::RandomState;

use super::watermark::Watermarks;
use crate::store::changes::journal::Journal;
use crate::store::changes::observers::Observers;
use crate::store::records::max_hlc::MaxHlc;
use crate::store::records::record::StoredRecord;
use crate::store::removal::expired_fields::ExpiredFields;
use crate::store::{ColdValues, LocalKvStore, StoreOptions};
use crate::time::{LastClockStep, UnixMs};
use crate::version::{Hlc, Version};

/// What determines whether a version is committed, shared by all slots.
pub(in crate::store) struct CommitRules {
    /// False if each key has one replica: then every write is committed at once, and deletes leave no tombstone.
    pub(in crate::store) replicated: AtomicBool,
    commit_timeout_ms: AtomicU64,
    /// When the node's clock was last set.
    pub(in crate::store) monotonic_since: LastClockStep,
    pub(in crate::store) watermarks: Watermarks,
    /// Where changes are noted if the node has a disk.
    pub(in crate::store) journal: Option<Arc<Journal>>,
    pub(in crate::store) observers: Observers,
    pub(in crate::store) cold: ColdValues,
    pub(in crate::store) expired_fields: ExpiredFields,
    /// Memory of the tombstones that replicated keys leave, once it is counted.
    pub(in crate::store) tombstone_bytes: Arc<AtomicUsize>,
    /// The latest time of a version that was committed here without its coordinator's watermark.
    ///
    /// It is raised and read under the lock of the slot whose key it concerns; other slots may see it late.
    locally_committed: AtomicU64,
}

/// What an operation on a slot needs besides the slot itself.
#[derive(Clone, Copy)]
pub(in crate::store) struct SlotContext<'a> {
    pub(in crate::store) now: UnixMs,
    pub(in crate::store) commit_rules: &'a CommitRules,
    pub(in crate::store) hash_state: &'a RandomState,
    /// Whether the store has memory for one more abort marker.
    pub(in crate::store) has_room: bool,
    /// The largest timestamp in the slot.
    pub(in crate::store) max_hlc: &'a MaxHlc,
}

impl CommitRules {
    pub(in crate::store) fn new(options: &StoreOptions) -> Self {
        Self {
            monotonic_since: LastClockStep::default(),
            replicated: options.replicated.into(),
            commit_timeout_ms: options.commit_timeout_ms.into(),
            watermarks: Watermarks::new(options.nodes),
            journal: None,
            observers: Observers::default(),
            cold: ColdValues::default(),
            expired_fields: ExpiredFields::default(),
            tombstone_bytes: Arc::default(),
            locally_committed: AtomicU64::new(0),
        }
    }

    #[inline]
    pub(in crate::store) fn commit_timeout_ms(&self) -> u64 {
        self.commit_timeout_ms.load(Ordering::Relaxed)
    }

    #[inline]
    pub(in crate::store) fn is_replicated(&self) -> bool {
        self.replicated.load(Ordering::Relaxed)
    }

    /// Notes that a version loses its undo entry although its coordinator's watermark has not committed it.
    pub(in crate::store) fn commit_locally(&self, version: Version) {
        self.locally_committed.fetch_max(version.hlc().0, Ordering::Relaxed);
    }

    /// Whether a version could have been here and be gone without a trace.
    pub(super) fn may_have_forgotten(&self, version: Version) -> bool {
        self.watermarks.is_committed(version) || version.hlc() <= Hlc(self.locally_committed.load(Ordering::Relaxed))
    }
}

impl LocalKvStore {
    /// Changes [`StoreOptions::commit_timeout_ms`].
    pub(crate) fn set_commit_timeout_ms(&self, timeout_ms: u64) {
        self.commit_rules.commit_timeout_ms.store(timeout_ms, Ordering::Relaxed);
    }
}

impl SlotContext<'_> {
    /// Tells the observers, if any, that `record` becomes the newest of its key in place of `before`.
    #[inline]
    pub(in crate::store) fn note_change(&self, before: Option<&StoredRecord>, record: &StoredRecord) {
        if self.commit_rules.observers.any() {
            let now = self.now;
            self.commit_rules.report(before, record, move || {
                // A write from before the expiry may arrive after it.
                before.is_some_and(|before| before.is_expired(now.min(record.version().hlc().wall())))
            });
        }
    }

    /// The table hash of a key.
    pub(in crate::store) fn hash(&self, key: &[u8]) -> u64 {
        hash(self.hash_state, key)
    }

    /// Whether the table keeps such a record: without replicas, no tombstones.
    pub(in crate::store) fn keeps(&self, record: &StoredRecord) -> bool {
        self.commit_rules.is_replicated() || !record.is_tombstone()
    }

    /// Whether a new write with this version may still be reverted when it arrives.
    pub(in crate::store) fn arrives_uncommitted(&self, version: Version) -> bool {
        self.commit_rules.is_replicated() && !self.is_committed(version)
    }

    /// Whether the coordinator's watermark has committed `version`.
    pub(in crate::store) fn is_committed(&self, version: Version) -> bool {
        self.commit_rules.watermarks.is_committed(version)
    }

    /// Whether a record that arrived then has passed the commit timeout, or seems so by a clock that was set: to commit
    /// it early costs nothing but that a revert may be refused.
    #[inline]
    pub(in crate::store) fn is_timed_out(&self, arrived_at: UnixMs) -> bool {
        self.now.0.abs_diff(arrived_at.0) >= self.commit_rules.commit_timeout_ms()
    }

    /// Whether the commit timeout has certainly passed since then, whatever the clock did.
    pub(super) fn is_surely_timed_out(&self, started_at: UnixMs) -> bool {
        let last_step = &self.commit_rules.monotonic_since;
        last_step.age_ms(started_at, self.now) >= last_step.with_margin(self.commit_rules.commit_timeout_ms())
    }
}

/// The table hash of a key: seeded, since clients choose the keys.
pub(in crate::store) fn hash(state: &RandomState, key: &[u8]) -> u64 {
    let mut hasher = state.build_hasher();
    hasher.write(key);
    hasher.finish()
}
