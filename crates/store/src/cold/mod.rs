//! Cold values: those that have moved to the disk, because the memory is full.
//!
//! A *stub* stays in the place of such a record. It gives its value like any other record, if need be by a read that blocks.
//! `docs/internals/cold-values.md` has the rules.

pub(super) mod at_once;
pub(super) mod copied;
pub(super) mod edit;
pub(super) mod file;
pub(super) mod footprint;
pub(super) mod stub;
pub(super) mod sweep;

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use ringkv_base::util::file::File;

use super::removal::eviction::KeyMemory;
use file::{ColdFile, Reads};

/// The log and the next snapshot matter more. So many bytes stay free for them, and this fraction of the cold bytes.
const FREE_BYTES_MIN: u64 = 128 << 20;
const FREE_DIVISOR: u64 = 2;
/// The same beside what a snapshot needs that is about to free the spill file.
const LAST_FREE_BYTES_MIN: u64 = 32 << 20;
const LAST_FREE_DIVISOR: u64 = 16;

/// Whether the disk has room for more cold values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum DiskRoom {
    Enough,
    /// It has once a snapshot has freed the spill file. Until then writers wait, as for a slow disk.
    AfterSnapshot,
    Full,
}

impl DiskRoom {
    /// `snapshot_bytes` is what such a snapshot still needs, if one runs or can begin.
    fn of(free_bytes: u64, cold_bytes: u64, snapshot_bytes: Option<u64>) -> Self {
        let last_reserve = LAST_FREE_BYTES_MIN + cold_bytes / LAST_FREE_DIVISOR;
        match snapshot_bytes {
            _ if free_bytes >= ColdValues::disk_reserve(cold_bytes) => Self::Enough,
            Some(needed) if free_bytes >= needed + last_reserve => Self::Enough,
            Some(_) => Self::AfterSnapshot,
            None => Self::Full,
        }
    }
}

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
    /// The earlier spill files, with their sizes. Each stays on the disk until its last stub is gone.
    earlier_spills: Mutex<Vec<(Weak<ColdFile>, u64)>>,
    /// The room that a snapshot still needs which frees the spill file, if one runs or can begin.
    snapshot_bytes: Mutex<Option<u64>>,
    /// Whether the last attempt to create or write the spill file has failed.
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
                tracing::error!(%error, "cannot move values to the disk; they stay in memory, and maxmemory_policy applies");
            }
            (true, None) => tracing::info!("values move to the disk again"),
            (false, None) | (true, Some(_)) => {}
        }
    }

    /// Notes that a snapshot has been written, so the disk works. If it has room, too, values may move to it again.
    ///
    /// Writes resume after that snapshot, and would fill the memory until the next [`Self::probe_disk`].
    /// This writes nothing itself, because the sweep has to be the only one that appends to the spill file.
    pub fn note_snapshot(&self) {
        let is_enough = |free_bytes| DiskRoom::of(free_bytes, self.bytes() as u64, None) == DiskRoom::Enough;
        if self.has_failed() && self.free_disk_bytes().is_some_and(is_enough) {
            self.note_attempt(None);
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

    /// The room that the manual advises for a disk with this `cold_bytes_max`: a snapshot, the logs, and the spill files.
    #[must_use]
    pub fn advised_disk_bytes(cold_bytes_max: u64) -> u64 {
        cold_bytes_max.saturating_mul(3)
    }

    /// A file at which stubs may point.
    pub fn file(&self, name: String, file: Arc<dyn File>) -> Arc<ColdFile> {
        Arc::new(ColdFile { name, file, counts: Arc::clone(&self.counts) })
    }

    /// Has values appended to this empty file from now on. The one before it is closed with its last stub.
    pub fn set_spill_file(&self, file: Arc<dyn File>) {
        self.replace_spill_file(Some(self.file("the spill file".to_owned(), file)));
    }

    /// Has no further value appended to the spill file.
    pub fn end_spill_file(&self) {
        self.replace_spill_file(None);
    }

    fn replace_spill_file(&self, next: Option<Arc<ColdFile>>) {
        let mut spill = self.spill.lock();
        let bytes = self.spill_bytes.swap(0, Relaxed);
        let mut earlier = self.earlier_spills.lock();
        earlier.retain(|(file, _)| file.strong_count() > 0);
        earlier.extend(spill.as_ref().map(|file| (Arc::downgrade(file), bytes)));
        drop(earlier);
        *spill = next;
    }

    /// How much room the disk of the spill file has left; `None` if there is no such file, or the sweep is going to meet an error.
    pub fn free_disk_bytes(&self) -> Option<u64> {
        let spill = self.spill.lock().clone()?;
        spill.file.free_bytes().ok()
    }

    /// Whether further values with so many bytes can move to the disk, even after the log has taken them, too.
    pub fn has_disk_room_for(&self, bytes: usize) -> bool {
        let needed = Self::disk_reserve(self.bytes() as u64) + 2 * bytes as u64;
        !self.has_failed() && self.free_disk_bytes().is_some_and(|free| free >= needed)
    }

    /// Says how much room a snapshot still needs that frees the spill file; `None` if none runs or can begin.
    pub fn expect_snapshot(&self, needed_bytes: Option<u64>) {
        *self.snapshot_bytes.lock() = needed_bytes;
    }

    /// The size of all spill files that are on the disk. They have no names, so no listing shows them.
    pub fn all_spill_bytes(&self) -> u64 {
        let earlier = self.earlier_spills.lock();
        let open = earlier.iter().filter(|(file, _)| file.strong_count() > 0);
        self.spill_bytes() + open.map(|(_, bytes)| bytes).sum::<u64>()
    }

    /// The size of the present spill file.
    pub fn spill_bytes(&self) -> u64 {
        self.spill_bytes.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_full_only_if_no_snapshot_can_free_room() {
        for (free, needed, room) in [
            (328, None, DiskRoom::Enough),
            (327, None, DiskRoom::Full),
            (57, Some(0), DiskRoom::Enough),
            (56, Some(0), DiskRoom::AfterSnapshot),
            (156, Some(100), DiskRoom::AfterSnapshot),
        ] {
            assert_eq!(DiskRoom::of(free << 20, 400 << 20, needed.map(|needed| needed << 20)), room, "{free} MiB");
        }
    }

    /// An empty file on a disk with so many free bytes.
    struct FileWithRoom(u64);

    impl File for FileWithRoom {
        fn size(&self) -> std::io::Result<u64> {
            Ok(0)
        }

        fn read(&self, _: u64, _: &mut [u8]) -> std::io::Result<()> {
            Err(std::io::ErrorKind::UnexpectedEof.into())
        }

        fn append(&self, _: &[u8]) -> std::io::Result<()> {
            panic!("only the sweep may append")
        }

        fn sync(&self) -> std::io::Result<()> {
            Ok(())
        }

        fn free_bytes(&self) -> std::io::Result<u64> {
            Ok(self.0)
        }
    }

    #[test]
    fn a_snapshot_ends_a_failure_only_if_the_disk_has_room() {
        for (free_bytes, stays_failed) in [(FREE_BYTES_MIN - 1, true), (FREE_BYTES_MIN, false)] {
            let cold = ColdValues::default();
            cold.set_bytes_max(1 << 30);
            cold.set_spill_file(Arc::new(FileWithRoom(free_bytes)));
            cold.note_attempt(Some(&std::io::ErrorKind::StorageFull.into()));
            cold.note_snapshot();
            assert_eq!(cold.has_failed(), stays_failed, "{free_bytes} bytes are free");
        }
    }
}
