//! The files of cold values: the spill file, and the marker of a directory that may hold more than fits into memory.
//!
//! A spill file is removed right after its creation, so it ends with the process. The log and the snapshots have all its values.

use std::io;
use std::time::Duration;

use ringkv_base::time::UnixMs;
use ringkv_store::{ColdValues, LocalKvStore, Sweep, SweepGoal};
use tokio::time::Instant;

use super::{Directory, OpenError};

const SPILL: &str = "spill";
const MARKER: &str = "cold-values";
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A snapshot does not replace a smaller file, or each one that fails would leave one more open.
const REPLACED_BYTES_MIN: u64 = 16 << 20;
/// While a directory is loaded, this fraction of the memory is freed at a time.
const FREED_DIVISOR: usize = 8;

/// Where the disk is short of room, a snapshot is worth its cost from this fraction of the cold bytes in the spill file on.
const WORTHWHILE_DIVISOR: u64 = 8;

/// The figures that decide when a snapshot frees the spill file, beside the size at which it replaces a log.
#[derive(Clone, Copy)]
#[expect(clippy::struct_field_names, reason = "each names its unit")]
pub(super) struct Compaction {
    spill_bytes: u64,
    cold_bytes: u64,
    /// About the size of the next snapshot.
    data_bytes: u64,
    /// The size of the parts that it removes while it is written. Without a log, the old snapshot stays until the end.
    replaced_bytes: u64,
    /// The room on the disk, if the spill file is worth a snapshot.
    free_bytes: Option<u64>,
}

impl Compaction {
    pub(super) fn of(store: &LocalKvStore, replaced_bytes: u64) -> Self {
        let cold = store.cold();
        let spill_bytes = cold.spill_bytes();
        let cold_bytes = cold.bytes() as u64;
        let is_worthwhile = spill_bytes >= REPLACED_BYTES_MIN.max(cold_bytes / WORTHWHILE_DIVISOR);
        Self {
            spill_bytes,
            cold_bytes,
            data_bytes: store.footprint().total() as u64,
            replaced_bytes,
            free_bytes: if is_worthwhile { cold.free_disk_bytes() } else { None },
        }
    }

    /// The room that a snapshot still needs once it has written so much.
    pub(super) fn needed_bytes(self, written_bytes: u64) -> u64 {
        let growth = self.data_bytes.saturating_sub(self.replaced_bytes);
        growth.min(self.data_bytes.saturating_sub(written_bytes))
    }

    /// Whether a snapshot would free much, and has room.
    pub(super) fn is_possible(self) -> bool {
        self.free_bytes.is_some_and(|free| free >= self.needed_bytes(0))
    }

    /// Whether the disk is about to be short of room, or most values of the spill file have been deleted.
    pub(super) fn is_due(self) -> bool {
        let reserve = self.needed_bytes(0) + ColdValues::disk_reserve(self.cold_bytes);
        let is_short = self.free_bytes.is_some_and(|free| free < reserve);
        self.is_possible() && (is_short || self.spill_bytes > 2 * self.data_bytes)
    }
}

/// Which of these files a directory has.
#[derive(Default)]
pub(super) struct SpillFiles {
    has_marker: bool,
    has_spill: bool,
    retry_at: Option<Instant>,
}

impl SpillFiles {
    pub(super) fn of(directory: &dyn Directory) -> io::Result<Self> {
        Ok(Self { has_marker: directory.list()?.iter().any(|name| name == MARKER), ..Self::default() })
    }

    /// Begins or ends the spill file, as `cold_bytes_max` has changed.
    pub(super) fn follow_setting(&mut self, directory: &dyn Directory, cold: &ColdValues, now: Instant) {
        if cold.bytes_max() == 0 {
            if std::mem::take(&mut self.has_spill) {
                cold.end_spill_file();
            }
        } else if !self.has_spill && Some(now) >= self.retry_at {
            cold.note_attempt(self.begin(directory, cold).err().as_ref());
            self.retry_at = Some(now + RETRY_DELAY);
        }
    }

    /// Begins a new spill file before a snapshot, which then frees the old one.
    pub(super) fn replace(&mut self, directory: &dyn Directory, cold: &ColdValues) -> io::Result<()> {
        if cold.spill_bytes() >= REPLACED_BYTES_MIN { self.begin(directory, cold) } else { Ok(()) }
    }

    fn begin(&mut self, directory: &dyn Directory, cold: &ColdValues) -> io::Result<()> {
        if !self.has_marker {
            directory.create(MARKER)?;
            directory.sync()?;
            self.has_marker = true;
        }
        let file = directory.create(SPILL)?;
        directory.remove(SPILL)?;
        cold.set_spill_file(file.into());
        self.has_spill = true;
        Ok(())
    }

    /// Whether cold values were switched off. The files may still have more than fits, until a snapshot has replaced them.
    pub(super) fn is_marker_outdated(&self, cold: &ColdValues) -> bool {
        self.has_marker && cold.bytes_max() == 0
    }

    /// Removes such a marker, after that snapshot.
    pub(super) fn remove_outdated_marker(&mut self, directory: &dyn Directory, cold: &ColdValues) -> io::Result<()> {
        if self.is_marker_outdated(cold) {
            self.has_marker = false;
            directory.remove(MARKER)?;
        }
        Ok(())
    }
}

/// Keeps a store within its memory while a directory is loaded.
pub(super) struct LoadLimit<'a> {
    store: &'a LocalKvStore,
    directory: &'a dyn Directory,
    files: &'a mut SpillFiles,
    /// The memory for keys.
    limit: usize,
    /// The memory at which the next sweep begins. It is higher after one that could not free enough.
    sweep_at: usize,
    sweep: Sweep,
    cold_bytes_max: usize,
}

impl<'a> LoadLimit<'a> {
    /// `None` if all values are loaded into memory. Until [`Self::finish`], any amount may be cold: the logs may delete it again.
    pub(super) fn new(
        store: &'a LocalKvStore,
        directory: &'a dyn Directory,
        files: &'a mut SpillFiles,
        limit: usize,
    ) -> Option<Self> {
        let cold_bytes_max = store.cold().bytes_max();
        (limit > 0 && (cold_bytes_max > 0 || files.has_marker)).then(|| {
            store.count_memory();
            store.cold().set_bytes_max(u64::MAX);
            Self { store, directory, files, limit, sweep_at: limit, sweep: Sweep::default(), cold_bytes_max }
        })
    }

    /// Whether further values stay in their files. The rest of the memory is left to their stubs.
    pub(super) fn wants_stubs(&self) -> bool {
        self.memory() > self.limit / 2
    }

    /// Moves values to a spill file if the memory is full all the same, as by the results of deltas.
    pub(super) fn make_room(&mut self) {
        if self.memory() <= self.sweep_at {
            return;
        }
        self.files.follow_setting(self.directory, self.store.cold(), Instant::now());
        let step = self.limit / FREED_DIVISOR;
        while let bytes @ 1.. = self.memory().saturating_sub(self.limit - step)
            && self.sweep.step(
                self.store,
                SweepGoal { bytes: bytes.max(step), may_write: true, has_indexes: false, now: UnixMs(0) },
            )
        {}
        self.sweep_at = self.limit.max(self.memory() + step);
    }

    /// Fails if cold values are switched off, and the data do not fit without them.
    pub(super) fn finish(self) -> Result<(), OpenError> {
        self.store.cold().set_bytes_max(self.cold_bytes_max as u64);
        let needed = self.store.used_bytes() + self.store.cold().bytes();
        match self.cold_bytes_max == 0 && self.store.cold().has_any() && needed > self.limit {
            true => Err(OpenError::NeedsColdValues { needed, limit: self.limit }),
            false => Ok(()),
        }
    }

    fn memory(&self) -> usize {
        self.store.used_bytes() + self.store.cold().loaded_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_frees_the_spill_file_before_the_disk_is_full_and_after_deletions() {
        for (data, replaced, free, is_due) in [
            (400, 400, Some(328), false),
            (400, 400, Some(327), true),
            // Without a log, the disk holds two snapshots.
            (400, 0, Some(727), true),
            (400, 0, Some(399), false),
            (400, 400, None, false),
            (49, 400, Some(9999), true),
        ] {
            let compaction = Compaction {
                spill_bytes: 100 << 20,
                cold_bytes: data << 20,
                data_bytes: data << 20,
                replaced_bytes: replaced << 20,
                free_bytes: free.map(|free| free << 20),
            };
            assert_eq!(compaction.is_due(), is_due, "{data} MiB, of which {replaced} are saved, and {free:?} free");
        }
    }
}
