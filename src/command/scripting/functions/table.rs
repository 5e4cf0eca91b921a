//! The libraries that a node knows, and the rules by which they change.
//!
//! Each name has its latest change, and the higher version wins. A deletion is kept as a change, and FUNCTION FLUSH as the
//! version below which nothing counts. So changes may arrive in any order and any number of times, and a node that was
//! away brings back no library.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::RandomState;
use smallvec::SmallVec;

use super::offer::{Change, Content, Offer};
use crate::command::errors::CommandError;
use crate::script::{Library, LibraryFunction};
use crate::util::sort;
use crate::version::Version;

/// The size of all libraries. A node that lacks them gets them in one message.
pub(super) const BYTES_MAX: usize = 16 << 20;
/// What a library or a function takes beside its texts.
const ENTRY_BYTES: usize = 64;
/// How many deletions are kept. A node that has missed more than these can bring back the libraries of the oldest.
pub(super) const DELETIONS_MAX: usize = 4096;

pub(in crate::command) const FUNCTION_NOT_FOUND: &str = "ERR Function not found";

/// The libraries of a node.
#[derive(Default, Debug)]
pub(super) struct LibraryTable {
    /// The version of the latest FUNCTION FLUSH. No change has a lower one.
    flushed: Version,
    /// The latest change of each name; a deletion has no library.
    changes: BTreeMap<String, (Version, Option<Arc<Library>>)>,
    /// The functions of all libraries, by their names in lower case.
    functions: HashMap<Box<[u8]>, FoundFunction, RandomState>,
}

/// A function with its library.
#[derive(Clone, Debug)]
pub(in crate::command) struct FoundFunction {
    pub(in crate::command) library: Arc<Library>,
    /// The name and the version of the library, for a call.
    pub(in crate::command) origin: (Bytes, Version),
    index: usize,
}

impl FoundFunction {
    pub(in crate::command) fn function(&self) -> &LibraryFunction {
        &self.library.functions[self.index]
    }
}

/// What a command does to the libraries.
pub(super) enum Edit {
    /// FUNCTION LOAD.
    Load(Library, Policy),
    /// FUNCTION RESTORE, or FUNCTION FLUSH as that of no libraries.
    Restore(Vec<Library>, Policy),
    /// FUNCTION DELETE.
    Delete(String),
}

/// What becomes of the libraries that exist when others are added.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Policy {
    /// They stay, and one with the name of a new one is an error.
    Append,
    /// Those with the names of new ones are replaced.
    Replace,
    /// All are deleted.
    Flush,
}

impl LibraryTable {
    /// The libraries, sorted by name.
    pub(super) fn libraries(&self) -> impl Iterator<Item = &Arc<Library>> {
        self.changes.values().filter_map(|(_, library)| library.as_ref())
    }

    pub(super) fn function_count(&self) -> usize {
        self.functions.len()
    }

    /// The function with this name, in any case.
    pub(super) fn find(&self, name: &[u8]) -> Option<&FoundFunction> {
        self.functions.get(&*name.iter().map(u8::to_ascii_lowercase).collect::<SmallVec<[u8; 64]>>())
    }

    /// Whether the table has the change of the library `name` with this version, or one that overrules it.
    pub(super) fn has(&self, name: &str, version: Version) -> bool {
        version < self.flushed || self.changes.get(name).is_some_and(|(known, _)| *known >= version)
    }

    /// Carries out a command, with a version of at least `version` and above all that it has seen. After an error nothing
    /// has changed.
    pub(super) fn edit(&mut self, edit: Edit, version: Version) -> Result<(), CommandError> {
        let newest = self.changes.values().map(|(version, _)| *version).fold(self.flushed, Version::max);
        let version = Version::new(version.hlc().max(newest.hlc().next()), version.node(), version.incarnation());
        let (added, policy) = match edit {
            Edit::Delete(name) if self.contains(&name) => {
                let changes = vec![Change { name, version, content: Content::Deleted }];
                self.merge(&Offer { flushed: self.flushed, changes });
                return Ok(());
            }
            Edit::Delete(_) => return Err(CommandError::text("ERR Library not found")),
            Edit::Load(library, Policy::Append) if self.contains(&library.name) => {
                return Err(CommandError::text(format!("ERR Library '{}' already exists", library.name)));
            }
            Edit::Load(library, policy) => (vec![library], policy),
            Edit::Restore(libraries, policy) => (libraries, policy),
        };
        self.check_addition(&added, policy)?;
        let change = |library: Library| Change {
            name: library.name.clone(),
            version,
            content: Content::Library(Arc::new(library)),
        };
        let flushed = if policy == Policy::Flush { version } else { self.flushed };
        self.merge(&Offer { flushed, changes: added.into_iter().map(change).collect() });
        Ok(())
    }

    fn contains(&self, name: &str) -> bool {
        matches!(self.changes.get(name), Some((_, Some(_))))
    }

    /// Checks that the `added` libraries fit beside each other, and beside those that stay.
    fn check_addition(&self, added: &[Library], policy: Policy) -> Result<(), CommandError> {
        let mut names = HashSet::new();
        for Library { name, .. } in added {
            if !names.insert(name) {
                return Err(CommandError::text(format!("ERR Library '{name}' already exists")));
            }
            if policy == Policy::Append && self.contains(name) {
                return Err(CommandError::text(format!("ERR Library {name} already exists")));
            }
        }
        let kept = || self.libraries().filter(|library| policy != Policy::Flush && !names.contains(&library.name));
        let mut taken: HashSet<String> =
            kept().flat_map(|library| &library.functions).map(|function| function.name.to_ascii_lowercase()).collect();
        for LibraryFunction { name, .. } in added.iter().flat_map(|library| &library.functions) {
            if !taken.insert(name.to_ascii_lowercase()) {
                return Err(CommandError::text(format!("ERR Function {name} already exists")));
            }
        }
        if kept().map(Arc::as_ref).chain(added).map(size_of_library).sum::<usize>() > BYTES_MAX {
            return Err(too_large());
        }
        Ok(())
    }

    /// Takes what is new in an offer. Returns whether there was anything.
    pub(super) fn merge(&mut self, offer: &Offer) -> bool {
        let mut has_changed = offer.flushed > self.flushed;
        if has_changed {
            self.flushed = offer.flushed;
            self.changes.retain(|_, (version, _)| *version >= offer.flushed);
        }
        for Change { name, version, content } in &offer.changes {
            let library = match content {
                Content::Omitted => continue,
                Content::Deleted => None,
                Content::Library(library) => Some(Arc::clone(library)),
            };
            if !self.has(name, *version) {
                self.changes.insert(name.clone(), (*version, library));
                has_changed = true;
            }
        }
        if has_changed {
            self.forget_oldest_deletions();
            self.index_functions();
        }
        has_changed
    }

    fn forget_oldest_deletions(&mut self) {
        let deletions = self.changes.values().filter(|(_, library)| library.is_none());
        let mut versions: Vec<Version> = deletions.map(|(version, _)| *version).collect();
        if let Some(excess) = versions.len().checked_sub(DELETIONS_MAX) {
            let oldest_kept = *versions.select_nth_unstable(excess).1;
            self.changes.retain(|_, (version, library)| library.is_some() || *version >= oldest_kept);
        }
    }

    /// Two libraries have a function of the same name only if different nodes have loaded them at the same time. Then the
    /// name belongs to the newer one.
    fn index_functions(&mut self) {
        let libraries = self.changes.values().filter_map(|(version, library)| Some((*version, library.as_ref()?)));
        let mut libraries: Vec<_> = libraries.collect();
        sort::by_key(&mut libraries, |(version, _)| *version);
        self.functions.clear();
        for (version, library) in libraries {
            let origin = (Bytes::from(library.name.clone()), version);
            for (index, function) in library.functions.iter().enumerate() {
                let found = FoundFunction { library: Arc::clone(library), origin: origin.clone(), index };
                self.functions.insert(function.name.to_ascii_lowercase().into_bytes().into(), found);
            }
        }
    }

    /// All changes, with those libraries in full that a peer lacks by its own offer; with none if it has made none yet.
    pub(super) fn offer(&self, theirs: Option<&Offer>) -> Offer {
        let known: HashMap<&String, Version> =
            theirs.iter().flat_map(|offer| &offer.changes).map(|change| (&change.name, change.version)).collect();
        let changes = self.changes.iter().map(|(name, &(version, ref library))| {
            let is_lacked = theirs.is_some() && known.get(name).is_none_or(|known| *known < version);
            let content = match library {
                None => Content::Deleted,
                Some(library) if is_lacked => Content::Library(Arc::clone(library)),
                Some(_) => Content::Omitted,
            };
            Change { name: name.clone(), version, content }
        });
        Offer { flushed: self.flushed, changes: changes.collect() }
    }
}

/// The error for libraries of more than [`BYTES_MAX`].
pub(super) fn too_large() -> CommandError {
    CommandError::text(format!("ERR all libraries together may take {BYTES_MAX} bytes; delete some, or shorten them"))
}

/// What a library counts toward [`BYTES_MAX`].
pub(super) fn size_of_library(library: &Library) -> usize {
    let of_function = |function: &LibraryFunction| {
        ENTRY_BYTES + function.name.len() + function.description.as_ref().map_or(0, Vec::len)
    };
    ENTRY_BYTES + library.source.len() + library.functions.iter().map(of_function).sum::<usize>()
}
