//! What results add to the keys before the limit of a node sees it.
//!
//! A short request can add much, as COPY does, and many results are computed before the first one is stored. If each were
//! compared only with the stored keys, all of them would fit. So a result counts as *pending* until it is stored or dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::working::{Room, SMALL_BYTES};
use crate::mutation::{Mutation, is_on};

/// A result that adds no more than this is checked only with its batch, as a plain write is.
pub const MINOR_GROWTH_BYTES: usize = 512;

/// The sums of what results add to the keys of one node.
#[derive(Default, Debug)]
pub struct KeyGrowth {
    /// The sum of all [`PendingGrowth`].
    pending: AtomicUsize,
    /// What may have been stored since [`Self::forget_recent`].
    recent: AtomicUsize,
    /// The size of all values that further keys have got without a copy.
    shared: AtomicUsize,
}

impl KeyGrowth {
    /// Whether a result for which the keys need so much room could be admitted now.
    pub(super) fn admits(&self, room: Room, needed: usize) -> bool {
        admits(room, self.pending.load(Relaxed), needed)
    }

    /// The bytes of the results that are on their way to the replicas.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.pending.load(Relaxed)
    }

    /// Notes an addition to the keys, for a node that goes by its resident memory.
    pub fn note(&self, bytes: usize) {
        self.recent.fetch_add(bytes, Relaxed);
    }

    /// The bytes that were noted since the last call of [`Self::forget_recent`].
    #[must_use]
    pub fn recent(&self) -> usize {
        self.recent.load(Relaxed)
    }

    /// Forgets so many of the [recent](Self::recent) bytes, which a measurement has seen.
    pub fn forget_recent(&self, bytes: usize) {
        self.recent.fetch_sub(bytes, Relaxed);
    }

    /// Notes that a further key gets a value of this size without a copy. Only the next start makes that copy.
    pub fn note_shared(&self, bytes: usize) {
        self.shared.fetch_add(bytes, Relaxed);
    }

    /// The most by which the keys may exceed their resident memory, because they share values.
    #[must_use]
    pub fn shared(&self) -> usize {
        self.shared.load(Relaxed)
    }
}

/// Whether a result that needs so much room may join `others` of so many bytes that are pending.
///
/// A small result waits for eviction, but is not refused for its size: whether the node is full decides that.
fn admits(room: Room, others: usize, needed: usize) -> bool {
    let is_exempt = needed <= SMALL_BYTES && (!room.evicts || room.declines_values);
    others <= room.pending_growth_max && (is_exempt || needed <= room.growth.saturating_sub(others))
}

/// Bytes that results are about to add to the keys. Whoever has the results keeps this until they are stored.
#[derive(Debug)]
pub struct PendingGrowth {
    sums: Arc<KeyGrowth>,
    bytes: usize,
}

impl PendingGrowth {
    /// Begins with no bytes.
    #[must_use]
    pub fn new(sums: &Arc<KeyGrowth>) -> Self {
        Self { sums: Arc::clone(sums), bytes: 0 }
    }

    /// Adds `bytes`, if the keys have the `needed` room beside the other results that are pending.
    #[must_use]
    pub fn try_add(&mut self, room: Room, bytes: usize, needed: usize) -> bool {
        if is_on(Mutation::CopiesTakeNoRoom) {
            return true;
        }
        let add = |pending: usize| admits(room, pending - self.bytes, needed).then_some(pending + bytes);
        let is_added = self.sums.pending.fetch_update(Relaxed, Relaxed, add).is_ok();
        if is_added {
            self.bytes += bytes;
        }
        is_added
    }

    /// Makes it a part of `total`.
    pub fn add_to(mut self, total: &mut Option<Self>) {
        match total {
            Some(total) => total.bytes += std::mem::take(&mut self.bytes),
            None => *total = Some(self),
        }
    }
}

impl Drop for PendingGrowth {
    fn drop(&mut self) {
        self.sums.note(self.bytes);
        self.sums.pending.fetch_sub(self.bytes, Relaxed);
    }
}
