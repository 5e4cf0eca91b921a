//! The table of libraries that the sessions of a node share, and its file in the node's directory.
//!
//! The file is a line that names its format, an offer with every library, and a checksum. It is replaced whole.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use super::offer::Offer;
use super::running::RunningCalls;
use super::table::{Edit, FoundFunction, LibraryTable};
use crate::command::errors::CommandError;
use crate::script::Library;
use crate::util::fsync::SmallFiles;
use crate::util::task;
use crate::version::Version;

const FILE_NAME: &str = "functions";
const FILE_HEADER: &[u8] = b"ringkv functions 1\n";

/// The file of the libraries cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {}: {reason}; restore it, or remove it to take the functions from the other nodes", path.display())]
pub struct LibrariesError {
    path: PathBuf,
    reason: String,
}

/// All libraries of a node.
#[derive(Default, Debug)]
pub struct Libraries {
    table: RwLock<LibraryTable>,
    /// Grows with every change, while `table` is locked. It is 0 as long as there has been none.
    pub(super) generation: watch::Sender<u64>,
    /// Whether the node has just started, and has not asked its peers yet for what it has missed.
    is_catching_up: AtomicBool,
    directory: OnceLock<Arc<dyn SmallFiles>>,
    /// The generation that the file has. It changes while `writing` is locked.
    saved: AtomicU64,
    writing: Mutex<()>,
    /// The slow calls of their functions.
    pub(in crate::command) running: RunningCalls,
}

impl Libraries {
    /// Adds the libraries that are kept in `directory`, where all changes are saved from now on.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged.
    pub fn load(&self, directory: Arc<dyn SmallFiles>) -> Result<(), LibrariesError> {
        let unusable = |reason: String| LibrariesError { path: directory.path().join(FILE_NAME), reason };
        if let Some(file) = directory.read_file(FILE_NAME).map_err(|error| unusable(error.to_string()))? {
            self.merge(&decode_file(&file).ok_or_else(|| unusable("it is damaged, or of a later release".to_owned()))?);
        }
        self.directory.get_or_init(|| directory);
        self.saved.store(self.generation(), Ordering::Release);
        Ok(())
    }

    /// The libraries, sorted by name.
    pub(in crate::command) fn all(&self) -> Vec<Arc<Library>> {
        self.table.read().libraries().cloned().collect()
    }

    /// How many libraries there are, and how many functions.
    pub(in crate::command) fn counts(&self) -> (usize, usize) {
        let table = self.table.read();
        (table.libraries().count(), table.function_count())
    }

    /// The function with this name, in any case.
    pub(in crate::command) fn find(&self, name: &[u8]) -> Option<FoundFunction> {
        self.table.read().find(name).cloned()
    }

    /// Whether this node knows the library `name` in this version, or a later change of it.
    pub(in crate::command) fn has(&self, name: &[u8], version: Version) -> bool {
        str::from_utf8(name).is_ok_and(|name| self.table.read().has(name, version))
    }

    /// Whether the libraries may be those from before the node's absence.
    pub(in crate::command) fn is_catching_up(&self) -> bool {
        self.is_catching_up.load(Ordering::Acquire)
    }

    pub(super) fn begin_catching_up(&self) {
        self.is_catching_up.store(true, Ordering::Release);
    }

    pub(super) fn finish_catching_up(&self) {
        self.is_catching_up.store(false, Ordering::Release);
    }

    pub(super) fn generation(&self) -> u64 {
        *self.generation.borrow()
    }

    /// See [`LibraryTable::edit`].
    pub(super) fn edit(&self, edit: Edit, version: Version) -> Result<(), CommandError> {
        let mut table = self.table.write();
        table.edit(edit, version)?;
        self.generation.send_modify(|generation| *generation += 1);
        Ok(())
    }

    /// See [`LibraryTable::merge`].
    pub(super) fn merge(&self, offer: &Offer) {
        let mut table = self.table.write();
        if table.merge(offer) {
            self.generation.send_modify(|generation| *generation += 1);
        }
    }

    /// See [`LibraryTable::offer`].
    pub(super) fn offer(&self, theirs: Option<&Offer>) -> Offer {
        self.table.read().offer(theirs)
    }

    /// Returns once all changes so far are in the node's directory, if it has one.
    pub(super) async fn save(self: &Arc<Self>) -> io::Result<()> {
        let Some(directory) = self.directory.get().filter(|_| !self.is_saved()).cloned() else { return Ok(()) };
        let libraries = Arc::clone(self);
        let write = move || {
            let _writing = libraries.writing.lock();
            if !libraries.is_saved() {
                let generation = libraries.generation();
                directory.replace_file(FILE_NAME, &encode_file(&libraries.offer(Some(&Offer::default()))))?;
                libraries.saved.store(generation, Ordering::Release);
            }
            Ok(())
        };
        task::spawn_blocking(write).await?
    }

    fn is_saved(&self) -> bool {
        self.saved.load(Ordering::Acquire) == self.generation()
    }
}

fn encode_file(offer: &Offer) -> Vec<u8> {
    let content = offer.encode();
    [FILE_HEADER, &content, &crc32c::crc32c(&content).to_le_bytes()].concat()
}

fn decode_file(file: &[u8]) -> Option<Offer> {
    let (content, checksum) = file.strip_prefix(FILE_HEADER)?.split_last_chunk()?;
    Offer::decode(content).filter(|_| crc32c::crc32c(content) == u32::from_le_bytes(*checksum))
}
