//! The entries that the sessions of a node share, and their file in the node's directory.
//!
//! The file is a line that names its format, an offer with every entry, and a checksum. It is replaced whole.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use ringkv_base::util::fsync::SmallFiles;
use ringkv_base::util::task;
use ringkv_base::version::Version;
use tokio::sync::watch;

use super::entries::{Edit, Entries};
use super::offer::{Named, Offer};
use crate::errors::CommandError;

/// The file of the functions or of the indexes cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {}: {reason}; restore it, or remove it to take the {plural} from the other nodes", path.display())]
pub struct TableFileError {
    path: PathBuf,
    reason: String,
    plural: &'static str,
}

/// A node's copy of a table.
#[derive(Debug)]
pub(crate) struct NamedTable<T: Named> {
    entries: RwLock<Entries<T>>,
    /// Grows with every change, while `entries` is locked. It is 0 as long as there has been none.
    pub(crate) generation: watch::Sender<u64>,
    directory: OnceLock<Arc<dyn SmallFiles>>,
    /// The generation in which old deletions were last looked for.
    trimmed: AtomicU64,
    /// The generation that the file has. It changes while `writing` is locked.
    saved: AtomicU64,
    writing: Mutex<()>,
}

impl<T: Named> Default for NamedTable<T> {
    fn default() -> Self {
        Self {
            entries: RwLock::default(),
            generation: watch::Sender::default(),
            directory: OnceLock::new(),
            trimmed: AtomicU64::new(0),
            saved: AtomicU64::new(0),
            writing: Mutex::default(),
        }
    }
}

impl<T: Named> NamedTable<T> {
    /// Adds the entries that are kept in `directory`, where all changes are saved from now on.
    pub(crate) fn load(&self, directory: Arc<dyn SmallFiles>) -> Result<(), TableFileError> {
        let unusable =
            |reason: String| TableFileError { path: directory.path().join(T::PLURAL), reason, plural: T::PLURAL };
        if let Some(file) = directory.read_file(T::PLURAL).map_err(|error| unusable(error.to_string()))? {
            self.merge(&decode_file(&file).ok_or_else(|| unusable("it is damaged, or of a later release".to_owned()))?);
        }
        self.directory.get_or_init(|| directory);
        self.saved.store(self.generation(), Ordering::Release);
        Ok(())
    }

    /// The entries, which do not change while the result is held.
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Entries<T>> {
        self.entries.read()
    }

    pub(crate) fn generation(&self) -> u64 {
        *self.generation.borrow()
    }

    /// Carries out the edit that `decide` makes of the present entries. After an error nothing has changed.
    pub(super) fn edit(
        &self,
        decide: impl FnOnce(&Entries<T>) -> Result<Edit<T>, CommandError>,
        version: Version,
    ) -> Result<(), CommandError> {
        let mut entries = self.entries.write();
        let edit = decide(&entries)?;
        entries.apply(edit, version);
        self.generation.send_modify(|generation| *generation += 1);
        Ok(())
    }

    /// See [`Entries::merge`].
    pub(super) fn merge(&self, offer: &Offer<T>) {
        let mut entries = self.entries.write();
        if entries.merge(offer) {
            self.generation.send_modify(|generation| *generation += 1);
        }
    }

    /// Forgets the oldest deletions, unless the table has changed since the `generation` that every member has.
    pub(super) fn trim(&self, generation: u64) {
        if self.trimmed.swap(generation, Ordering::AcqRel) == generation {
            return;
        }
        let mut entries = self.entries.write();
        if self.generation() == generation {
            entries.forget_oldest_deletions();
        }
    }

    /// Returns once all changes so far are in the node's directory, if it has one.
    pub(super) async fn save(self: &Arc<Self>) -> io::Result<()> {
        let Some(directory) = self.directory.get().filter(|_| !self.is_saved()).cloned() else { return Ok(()) };
        let table = Arc::clone(self);
        let write = move || {
            let _writing = table.writing.lock();
            if !table.is_saved() {
                let generation = table.generation();
                let offer = table.read().offer(Some(&Offer::default()));
                directory.replace_file(T::PLURAL, &encode_file(&offer))?;
                table.saved.store(generation, Ordering::Release);
            }
            Ok(())
        };
        task::spawn_blocking(write).await?
    }

    fn is_saved(&self) -> bool {
        self.saved.load(Ordering::Acquire) == self.generation()
    }
}

fn header<T: Named>() -> String {
    format!("ringkv {} 1\n", T::PLURAL)
}

fn encode_file<T: Named>(offer: &Offer<T>) -> Vec<u8> {
    let content = offer.encode();
    [header::<T>().as_bytes(), &content, &crc32c::crc32c(&content).to_le_bytes()].concat()
}

fn decode_file<T: Named>(file: &[u8]) -> Option<Offer<T>> {
    let (content, checksum) = file.strip_prefix(header::<T>().as_bytes())?.split_last_chunk()?;
    Offer::decode(content).filter(|_| crc32c::crc32c(content) == u32::from_le_bytes(*checksum))
}
