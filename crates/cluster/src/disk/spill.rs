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
