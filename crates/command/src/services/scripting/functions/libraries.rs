//! The libraries that the sessions of a node share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ringkv_base::util::fsync::SmallFiles;
use ringkv_base::version::Version;
use ringkv_lua::Library;

use super::running::RunningCalls;
use super::table::FoundFunction;
use crate::services::named_table::{NamedTable, TableFileError};

/// All libraries of a node.
#[derive(Default, Debug)]
pub struct Libraries {
    pub(super) table: Arc<NamedTable<Library>>,
    /// Whether the node has just started, and has not asked its peers yet for what it has missed.
    is_catching_up: AtomicBool,
    /// The slow calls of their functions.
    pub(crate) running: RunningCalls,
}

impl Libraries {
    /// Adds the libraries that are kept in `directory`, where all changes are saved from now on.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged.
    pub fn load(&self, directory: Arc<dyn SmallFiles>) -> Result<(), TableFileError> {
        self.table.load(directory)
    }

    /// The libraries, sorted by name.
    pub(crate) fn all(&self) -> Vec<Arc<Library>> {
        self.table.read().libraries().cloned().collect()
    }

    /// How many libraries there are, and how many functions.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let table = self.table.read();
        (table.libraries().count(), table.lookup.len())
    }

    /// The function with this name, in any case.
    pub(crate) fn find(&self, name: &[u8]) -> Option<FoundFunction> {
        self.table.read().find(name).cloned()
    }

    /// Whether this node knows the library `name` in this version, or a later change of it.
    pub(crate) fn has(&self, name: &[u8], version: Version) -> bool {
        str::from_utf8(name).is_ok_and(|name| self.table.read().has(name, version))
    }

    /// Whether the libraries may be those from before the node's absence.
    pub(crate) fn is_catching_up(&self) -> bool {
        self.is_catching_up.load(Ordering::Acquire)
    }

    pub(super) fn begin_catching_up(&self) {
        self.is_catching_up.store(true, Ordering::Release);
    }

    pub(super) fn finish_catching_up(&self) {
        self.is_catching_up.store(false, Ordering::Release);
    }
}
