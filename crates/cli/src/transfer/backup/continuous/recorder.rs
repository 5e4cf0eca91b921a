//! Carries out the rounds of one chain.

use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use ringkv_base::rdb::Writer;
use ringkv_base::time::UnixMs;

use super::Options;
use super::chain::Step;
use super::inventory::Inventory;
use super::source::{Moment, Source};
use crate::Failure;
use crate::transfer::backup::file;
use crate::transfer::backup::increment::{self, Definitions, FileId};
use crate::transfer::backup::names::{IncrementName, Name};
use crate::transfer::backup::retention::SharpDrop;
use crate::transfer::backup::store::{Store, TAKEN_OVER};
use crate::transfer::backup::{report_backup, takeover_note};
use crate::transfer::capture::{CaptureError, Captured, Exported};
use crate::transfer::describe_key;
use crate::transfer::export::{unwritable, whole_key};

/// The store is listed after so many intervals, or after this time if that is less. Each listing has all files of the chain.
const CHECK_INTERVALS: u32 = 10;
const CHECK_TIME_MAX: Duration = Duration::from_secs(30);

/// What a round has stored.
pub(super) struct Stored {
    pub(super) name: IncrementName,
    /// For how long it has kept the cluster busy.
    pub(super) reading_time: Duration,
    /// The bytes and the description of its largest key.
    pub(super) largest: (usize, String),
}

pub(super) struct Recorder {
    pub(super) source: Source,
    /// The drop to its base of which the cluster warns.
    pub(super) sharp_drop: Option<SharpDrop>,
    base: Name,
    inventory: Inventory,
    /// When the store was last found to have those files.
    checked_at: Instant,
    /// The files of this chain that the next increment fits.
    follows: Vec<FileId>,
    /// Those of the last increment, if it is known to be stored.
    definitions: Option<Definitions>,
    /// The chain that ran while the base was read. The first increment continues it too, so a standby needs no new base.
    predecessor: Option<Box<Self>>,
}

impl Recorder {
    pub(super) fn new(
        source: Source,
        base: Name,
        id: FileId,
        inventory: Inventory,
        sharp_drop: Option<SharpDrop>,
    ) -> Self {
        Self {
            source,
            sharp_drop,
            base,
            inventory,
            checked_at: Instant::now(),
            follows: vec![id],
            definitions: None,
            predecessor: None,
        }
    }

    pub(super) fn after(self, mut predecessor: Self) -> Self {
        predecessor.predecessor = None;
        Self { predecessor: Some(Box::new(predecessor)), ..self }
    }

    /// Stores one moment. Only after [`CaptureError::Lost`] can the chain not go on.
    pub(super) fn round(&mut self, options: &Options<'_>) -> Result<Stored, CaptureError> {
        let outcome = self.try_round(options);
        self.source.chain.end_round(outcome.is_ok());
        outcome
    }

    fn try_round(&mut self, options: &Options<'_>) -> Result<Stored, CaptureError> {
        let (path, _stage) = options.store.stage_increment(&self.base)?;
        let lacks_base = matches!(options.store, Store::Directory(_)) && !path.with_file_name(file::NAME).exists();
        let is_due = self.checked_at.elapsed() >= (options.every * CHECK_INTERVALS).min(CHECK_TIME_MAX);
        if is_due || lacks_base || options.is_stopping() {
            self.check_store(options.store)?;
        }
        self.take_names()?;
        let mut moment = self.source.mark(options)?;
        self.source.chain.note_mark();
        // The clocks of nodes differ, and the names of files have to keep their order.
        moment.time = self.all_follows().iter().map(|id| UnixMs(id.time + 1)).fold(moment.time, Ord::max);
        let written = self.write(&moment, &path);
        moment.snapshot.close(&mut self.source.cluster);
        let stored = written?;
        let id = FileId::of(&path, moment.time)?;
        // The store may keep the file even if it reports an error.
        self.follows.push(id);
        self.definitions = None;
        self.inventory.begin(stored.name.to_string(), &path)?;
        self.source.poll_during(|| options.store.add_increment(&path, &self.base, stored.name))?;
        self.inventory.confirm();
        self.follows = vec![id];
        self.definitions = Some(moment.definitions);
        self.predecessor = None;
        Ok(stored)
    }

    /// Ends the chain if the store no longer has all its files. The cluster is told at once, since the next base may take long.
    fn check_store(&mut self, store: &Store) -> Result<(), CaptureError> {
        let began = Instant::now();
        let found = self.source.poll_during(|| store.sizes(&self.base))?;
        if let Some((path, damage)) = self.inventory.first_damage(&found) {
            report_backup(&mut self.source.cluster, &[b"FAILED"]);
            return Err(CaptureError::Lost(format!("{} {damage}", store.locate(&self.base, path))));
        }
        if found.contains_key(TAKEN_OVER) {
            takeover_note::report(&mut self.source.cluster, store, &self.base);
        }
        self.checked_at = began;
        Ok(())
    }

    fn all_follows(&self) -> Vec<FileId> {
        self.follows.iter().chain(self.predecessor.iter().flat_map(|earlier| &earlier.follows)).copied().collect()
    }

    fn take_names(&mut self) -> Result<(), CaptureError> {
        while self.source.chain.next_step() == Step::TakeNames {
            if let Some(earlier) = &mut self.predecessor {
                match earlier.source.take_names() {
                    Ok(()) => self.source.chain.continue_from(&mut earlier.source.chain),
                    Err(CaptureError::Lost(_)) => self.predecessor = None,
                    Err(error) => return Err(error),
                }
            }
            self.source.take_names()?;
        }
        Ok(())
    }

    fn write(&mut self, Moment { snapshot, time, definitions }: &Moment, path: &Path) -> Result<Stored, CaptureError> {
        let began = Instant::now();
        self.take_names()?;
        let changed = Some(definitions).filter(|&now| self.definitions.as_ref() != Some(now));
        let mut writer = increment::begin(path, *time, self.all_follows(), changed).map_err(file::unwritable(path))?;
        let mut largest = (0, String::new());
        let source = &mut self.source;
        while let Step::Read(names) = source.chain.next_step() {
            // A snapshot that is lost costs only its round.
            for entry in snapshot.read(&mut source.cluster, names, Some(&mut source.live)).map_err(Failure::from)? {
                write_key(&mut writer, &entry)?;
                if entry.payload_len() > largest.0 {
                    largest = (entry.payload_len(), describe_key(entry.database(), entry.name()));
                }
                source.note_read(entry);
            }
            source.poll()?;
        }
        writer.finish().map_err(unwritable)?;
        Ok(Stored {
            name: IncrementName { time: *time, keys: source.count_keys()? },
            reading_time: began.elapsed(),
            largest,
        })
    }
}

/// Writes a changed key into an increment.
fn write_key(writer: &mut Writer<impl Write>, entry: &Captured) -> Result<(), Failure> {
    let item = match entry.exported()? {
        None => return writer.deletion(entry.database(), entry.name()).map_err(unwritable),
        Some(Exported::Large(large)) if writer.can_copy(&large.payload) => {
            return large.copy_to(writer).map_err(unwritable);
        }
        Some(Exported::Large(large)) => large.decode()?,
        Some(Exported::Item(item)) => item,
    };
    let (key, value) = whole_key(&item)?;
    writer.entry(key.database, &key.key, key.expires_at, value).map_err(unwritable)
}
