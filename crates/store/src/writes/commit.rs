//! When an uncommitted record is committed.
//!
//! Normally its coordinator's watermark does so. A coordinator may be dead or cut off, so a replica also commits on its
//! own, after 2 × `request_timeout_ms` or when memory runs short. It remembers up to which time it has done so: below
//! that it no longer knows which versions were here, and confirms no revert of a version that it cannot find.

use std::hash::{BuildHasher, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use foldhash::fast::SeedableRandomState;
use ringkv_base::time::{LastClockStep, UnixMs};
use ringkv_base::version::{Hlc, Version};

use super::watermark::Watermarks;
use crate::changes::journal::Journal;
use crate::changes::observers::Observers;
use crate::records::max_hlc::MaxHlc;
use crate::records::record::StoredRecord;
use crate::removal::expired_fields::ExpiredFields;
use crate::{ColdValues, LocalKvStore, StoreOptions};

/// What determines whether a version is committed, shared by all slots.
pub(crate) struct CommitRules {
    /// False if each key has one replica: then every write is committed at once, and deletes leave no tombstone.
    pub(crate) replicated: AtomicBool,
    commit_timeout_ms: AtomicU64,
    /// When the node's clock was last set.
    pub(crate) monotonic_since: LastClockStep,
    pub(crate) watermarks: Watermarks,
    /// Where changes are noted if the node has a disk.
    pub(crate) journal: Option<Arc<Journal>>,
    pub(crate) observers: Observers,
    pub(crate) cold: ColdValues,
    pub(crate) expired_fields: ExpiredFields,
    /// Memory of the tombstones that replicated keys leave, once it is counted.
    pub(crate) tombstone_bytes: Arc<AtomicUsize>,
    /// The latest time of a version that was committed here without its coordinator's watermark.
    ///
    /// It is raised and read under the lock of the slot whose key it concerns; other slots may see it late.
    locally_committed: AtomicU64,
}

/// What an operation on a slot needs besides the slot itself.
#[derive(Clone, Copy)]
pub(crate) struct SlotContext<'a> {
    pub(crate) now: UnixMs,
    pub(crate) commit_rules: &'a CommitRules,
    pub(crate) hash_state: &'a SeedableRandomState,
    /// Whether the store has memory for one more abort marker.
    pub(crate) has_room: bool,
    /// The largest timestamp in the slot.
    pub(crate) max_hlc: &'a MaxHlc,
}

impl CommitRules {
    pub(crate) fn new(options: &StoreOptions) -> Self {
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
    pub(crate) fn commit_timeout_ms(&self) -> u64 {
        self.commit_timeout_ms.load(Ordering::Relaxed)
    }

    #[inline]
    pub(crate) fn is_replicated(&self) -> bool {
        self.replicated.load(Ordering::Relaxed)
    }

    /// Notes that a version loses its undo entry although its coordinator's watermark has not committed it.
    pub(crate) fn commit_locally(&self, version: Version) {
        self.locally_committed.fetch_max(version.hlc().0, Ordering::Relaxed);
    }

    /// Whether a version could have been here and be gone without a trace.
    pub(super) fn may_have_forgotten(&self, version: Version) -> bool {
        self.watermarks.is_committed(version) || version.hlc() <= Hlc(self.locally_committed.load(Ordering::Relaxed))
    }
}

impl LocalKvStore {
    /// Changes [`StoreOptions::commit_timeout_ms`].
    pub fn set_commit_timeout_ms(&self, timeout_ms: u64) {
        self.commit_rules.commit_timeout_ms.store(timeout_ms, Ordering::Relaxed);
    }
}

impl SlotContext<'_> {
    /// Tells the observers, if any, that `record` becomes the newest of its key in place of `before`.
    #[inline]
    pub(crate) fn note_change(&self, before: Option<&StoredRecord>, record: &StoredRecord) {
        if self.commit_rules.observers.any() {
            let now = self.now;
            self.commit_rules.report(before, record, move || {
                // A write from before the expiry may arrive after it.
                before.is_some_and(|before| before.is_expired(now.min(record.version().hlc().wall())))
            });
        }
    }

    /// The table hash of a key.
    pub(crate) fn hash(&self, key: &[u8]) -> u64 {
        hash(self.hash_state, key)
    }

    /// Whether the table keeps such a record: without replicas, no tombstones.
    pub(crate) fn keeps(&self, record: &StoredRecord) -> bool {
        self.commit_rules.is_replicated() || !record.is_tombstone()
    }

    /// Whether a new write with this version may still be reverted when it arrives.
    pub(crate) fn arrives_uncommitted(&self, version: Version) -> bool {
        self.commit_rules.is_replicated() && !self.is_committed(version)
    }

    /// Whether the coordinator's watermark has committed `version`.
    pub(crate) fn is_committed(&self, version: Version) -> bool {
        self.commit_rules.watermarks.is_committed(version)
    }

    /// Whether a record that arrived then has passed the commit timeout, or seems so by a clock that was set: to commit
    /// it early costs nothing but that a revert may be refused.
    #[inline]
    pub(crate) fn is_timed_out(&self, arrived_at: UnixMs) -> bool {
        self.now.0.abs_diff(arrived_at.0) >= self.commit_rules.commit_timeout_ms()
    }

    /// Whether the commit timeout has certainly passed since then, whatever the clock did.
    pub(super) fn is_surely_timed_out(&self, started_at: UnixMs) -> bool {
        let last_step = &self.commit_rules.monotonic_since;
        last_step.age_ms(started_at, self.now) >= last_step.with_margin(self.commit_rules.commit_timeout_ms())
    }
}

/// The table hash of a key: seeded, since clients choose the keys.
pub(crate) fn hash(state: &SeedableRandomState, key: &[u8]) -> u64 {
    let mut hasher = state.build_hasher();
    hasher.write(key);
    hasher.finish()
}
