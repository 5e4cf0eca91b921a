//! The memory of search indexes: how much each may take, and how much it is going to free.
//!
//! An index drops an evicted document only at its next refresh. Until then it is taken to lose the same share as the keys have lost.
//! Otherwise eviction would go on, and would take all keys to free what is about to be free.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use slab::Slab;

use super::Memory;
use super::budget::AtLimit;
use crate::replica::Charge;

/// After a start, an index may exceed the limit by this fraction. A full node would otherwise lose it by a restart.
const REBUILD_DIVISOR: usize = 16;
/// An index asks for more whenever it has grown by so many bytes. Thousands of indexes may each take them unasked.
const STEP_BYTES: usize = 4 << 10;
/// A look at all documents is worth its time once this fraction of the keys has been evicted.
const SWEEP_DIVISOR: usize = 16;

/// The memory of all indexes of a node.
#[derive(Default)]
pub struct IndexMemory {
    /// The sum of `each`.
    counted: AtomicUsize,
    /// That of the builds which count as working memory.
    tentative: AtomicUsize,
    /// The memory of all keys that were ever evicted.
    evicted: AtomicU64,
    each: Mutex<Slab<Counted>>,
}

/// What counts of one index as keys do.
struct Counted {
    bytes: usize,
    /// The evictions that it agrees with, as [`IndexMemory::evicted`] counts them.
    evicted: u64,
}

/// How far an index has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IndexStage {
    /// It is being built, and was defined after the node started.
    FirstBuild,
    /// It was defined before the node has started.
    Rebuild,
    /// Its build is complete, and it only follows changes.
    Built,
}

/// The memory of one index.
pub struct IndexCharge {
    memory: Arc<IndexMemory>,
    id: usize,
    bytes: usize,
    /// The size up to which it may grow without asking.
    granted: usize,
    /// Where nothing is evicted, a build is working memory, so that one which does not fit gets no write refused.
    tentative: Charge,
}

impl IndexMemory {
    pub(crate) fn bytes(&self) -> usize {
        self.counted.load(Ordering::Relaxed)
    }

    pub(super) fn tentative_bytes(&self) -> usize {
        self.tentative.load(Ordering::Relaxed)
    }

    pub(crate) fn note_evicted(&self, bytes: usize) {
        self.evicted.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// The evictions so far, for [`IndexCharge::agree_with`].
    pub fn evicted(&self) -> u64 {
        self.evicted.load(Ordering::Relaxed)
    }

    /// About what the indexes are going to free, if keys of so many bytes are left.
    pub(crate) fn freed_later(&self, key_bytes: usize) -> usize {
        let evicted = self.evicted();
        self.each
            .lock()
            .iter()
            .filter(|(_, index)| index.evicted < evicted)
            .map(|(_, index)| index.freed_later(evicted, key_bytes))
            .sum()
    }
}

impl Counted {
    fn freed_later(&self, evicted: u64, key_bytes: usize) -> usize {
        let lost = u128::from(evicted.saturating_sub(self.evicted));
        usize::try_from(self.bytes as u128 * lost / (lost + key_bytes as u128).max(1)).unwrap_or(self.bytes)
    }
}

impl IndexCharge {
    /// Notes that the index has dropped the keys of these evictions.
    pub fn agree_with(&self, evicted: u64) {
        let index = &mut self.memory.each.lock()[self.id];
        index.evicted = index.evicted.max(evicted);
    }

    /// Whether many of its documents may have been evicted, if keys of so many bytes are left.
    #[must_use]
    pub fn has_much_to_free(&self, key_bytes: usize) -> bool {
        self.memory.each.lock()[self.id].freed_later(self.memory.evicted(), key_bytes) > self.bytes / SWEEP_DIVISOR
    }

    /// Counts the index as so large, unless it has grown and that does not fit.
    pub fn try_grow(&mut self, memory: &Memory, bytes: usize, stage: IndexStage) -> bool {
        if bytes <= self.granted {
            return true;
        }
        let growth = bytes.saturating_sub(self.bytes);
        let fits = growth <= memory.index_room(stage);
        if fits {
            self.granted = bytes + STEP_BYTES;
            self.resize(memory, bytes, stage);
        }
        fits
    }

    /// Counts the index as so large.
    pub fn resize(&mut self, memory: &Memory, bytes: usize, stage: IndexStage) {
        memory.replica.working_memory.growth().note(bytes.saturating_sub(self.bytes));
        let is_tentative = stage != IndexStage::Built && memory.limit() > 0 && memory.at_limit() == AtLimit::Refuses;
        self.count(bytes, is_tentative);
    }

    fn count(&mut self, bytes: usize, is_tentative: bool) {
        let (counted, tentative) = if is_tentative { (0, bytes) } else { (bytes, 0) };
        let before = std::mem::replace(&mut self.memory.each.lock()[self.id].bytes, counted);
        self.memory.counted.fetch_add(counted.wrapping_sub(before), Ordering::Relaxed);
        self.memory.tentative.fetch_add(tentative.wrapping_sub(self.tentative.bytes()), Ordering::Relaxed);
        self.tentative.resize(tentative);
        self.bytes = bytes;
        self.granted = self.granted.min(bytes + STEP_BYTES);
    }
}

impl Drop for IndexCharge {
    fn drop(&mut self) {
        self.count(0, false);
        self.memory.each.lock().remove(self.id);
    }
}

impl Memory {
    /// The charge of a new index.
    pub fn charge_index(&self) -> IndexCharge {
        let id = self.indexes.each.lock().insert(Counted { bytes: 0, evicted: self.indexes.evicted() });
        let tentative = self.replica.working_memory.charge(0);
        IndexCharge { memory: Arc::clone(&self.indexes), id, bytes: 0, granted: STEP_BYTES, tentative }
    }

    /// By how much an index may grow. One that is built gets more, since it follows writes that were acknowledged.
    pub fn index_room(&self, stage: IndexStage) -> usize {
        let Some(budget) = self.budget() else {
            let reserve = self.machine.lock().filter(|_| stage != IndexStage::Built).map_or(0, super::Machine::reserve);
            return self.room().growth.saturating_sub(reserve);
        };
        let beyond_limit = match (stage, self.at_limit()) {
            (IndexStage::Built, _) | (_, AtLimit::Evicts) => budget.allowance,
            (IndexStage::Rebuild, AtLimit::Refuses) => budget.limit / REBUILD_DIVISOR,
            (IndexStage::FirstBuild, AtLimit::Refuses) => 0,
        };
        let taken = budget.stored + self.indexes.tentative_bytes();
        budget.limit.saturating_add(beyond_limit).saturating_sub(taken)
    }

    /// Whether it has a limit, at which it evicts keys.
    pub fn evicts(&self) -> bool {
        self.limit() > 0 && self.at_limit() == AtLimit::Evicts
    }
}
