//! Cold values: those that have moved to the disk, because the memory is full.
//!
//! A *stub* stays in the place of such a record. It gives its value like any other record, if need be by a read that blocks.
//! `docs/internals/cold-values.md` has the rules.

pub(super) mod at_once;
pub(super) mod file;
pub(super) mod footprint;
pub(super) mod stub;
pub(super) mod sweep;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};

use parking_lot::Mutex;
use ringkv_base::log;
use ringkv_base::util::file::File;

use super::removal::eviction::KeyMemory;
use file::{ColdFile, Reads};

/// The log and the next snapshot matter more. So many bytes stay free for them, and this fraction of the cold bytes.
const FREE_BYTES_MIN: u64 = 128 << 20;
const FREE_DIVISOR: u64 = 2;

/// The cold values of one store, and the room for more.
#[derive(Default)]
pub struct ColdValues {
    counts: Arc<Counts>,
    pub(super) key_memory: Arc<KeyMemory>,
    /// `cold_bytes_max`.
    bytes_max: AtomicUsize,
    /// The *spill file*, to which values are appended, and its size.
    spill: Mutex<Option<Arc<ColdFile>>>,
    spill_bytes: AtomicU64,
    /// Whether the last attempt to create or write that file has failed.
    has_failed: AtomicBool,
    /// The documents of indexes, which the last round of the sweep has had to leave in memory.
    indexed_bytes: AtomicUsize,
    held_bytes: AtomicUsize,
    moves_at_once: AtomicBool,
}

/// What stubs count themselves, since they may outlive their keys.
#[derive(Default)]
struct Counts {
    stubs: AtomicUsize,
    loaded_bytes: AtomicUsize,
    reads: Reads,
}

impl ColdValues {
    /// Whether any record is a stub.
    #[inline]
    pub fn has_any(&self) -> bool {
        self.keys() > 0
    }

    /// The number of stubs, with those that were replaced and are still in use.
    #[inline]
    pub fn keys(&self) -> usize {
        self.counts.stubs.load(Relaxed)
    }

    /// The size of the values that keys have on disk. Replaced ones do not count, or a backup that keeps them would cause evictions.
    pub fn bytes(&self) -> usize {
        self.key_memory.cold_bytes.load(Relaxed)
    }

    /// The memory of the values that are loaded.
    pub fn loaded_bytes(&self) -> usize {
        self.counts.loaded_bytes.load(Relaxed)
    }

    /// What the sweep has lately failed to free although it could move or was loaded, since requests or transactions hold it.
    pub fn held_bytes(&self) -> usize {
        self.held_bytes.load(Relaxed)
    }

    /// The reads of these values.
    pub fn reads(&self) -> &Reads {
        &self.counts.reads
    }

    /// How many bytes may be cold.
    #[inline]
    pub fn bytes_max(&self) -> usize {
        self.bytes_max.load(Relaxed)
    }

    /// Sets that limit. With 0 no further value moves, and those on disk stay readable.
    pub fn set_bytes_max(&self, bytes: u64) {
        self.bytes_max.store(usize::try_from(bytes).unwrap_or(usize::MAX), Relaxed);
    }

    /// Whether values may move, or some have.
    #[inline]
    pub fn is_in_use(&self) -> bool {
        self.bytes_max() > 0 || self.has_any()
    }

    /// Whether values stay in memory because the disk is full or has failed.
    pub fn has_failed(&self) -> bool {
        self.has_failed.load(Relaxed) && self.bytes_max() > 0
    }

    /// Notes how an attempt to create or write the spill file has ended.
    pub fn note_attempt(&self, error: Option<&std::io::Error>) {
        match (self.has_failed.swap(error.is_some(), Relaxed), error) {
            (false, Some(error)) => {
                log::error!(%error, "cannot move values to the disk; they stay in memory, and maxmemory_policy applies");
            }
            (true, None) => log::info!("values move to the disk again"),
            (false, None) | (true, Some(_)) => {}
        }
    }

    /// The memory of the values that could move, if search indexes did not hold them.
    pub(crate) fn indexed_bytes(&self) -> usize {
        self.indexed_bytes.load(Relaxed)
    }

    fn room(&self) -> usize {
        self.bytes_max().saturating_sub(self.bytes())
    }

    /// The room that has to be free on a disk with so many cold bytes for more values to move.
    #[must_use]
    pub fn disk_reserve(cold_bytes: u64) -> u64 {
        FREE_BYTES_MIN + cold_bytes / FREE_DIVISOR
    }

    /// A file at which stubs may point.
    pub fn file(&self, name: String, file: Arc<dyn File>) -> Arc<ColdFile> {
        Arc::new(ColdFile { name, file, counts: Arc::clone(&self.counts) })
    }

    /// Has values appended to this empty file from now on. The one before it is closed with its last stub.
    pub fn set_spill_file(&self, file: Arc<dyn File>) {
        let mut spill = self.spill.lock();
        *spill = Some(self.file("the spill file".to_owned(), file));
        self.spill_bytes.store(0, Relaxed);
    }

    /// Has no further value appended to the spill file.
    pub fn end_spill_file(&self) {
        *self.spill.lock() = None;
        self.spill_bytes.store(0, Relaxed);
    }

    /// The size of the spill file.
    pub fn spill_bytes(&self) -> u64 {
        self.spill_bytes.load(Relaxed)
    }
}
