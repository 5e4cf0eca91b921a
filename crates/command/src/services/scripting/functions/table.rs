//! The libraries that a node knows, the rules by which commands change them, and their bytes.
//!
//! A library is its text and the number of its functions, each with its name, its flags and perhaps a description.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::RandomState;
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::sort;
use ringkv_base::value::wire::{Reader, put_bytes, put_number};
use ringkv_base::version::Version;
use ringkv_lua::{Library, LibraryFunction, ScriptFlags};
use ringkv_peer::ServerRequest;
use smallvec::SmallVec;

use crate::errors::CommandError;
use crate::services::named_table::{self, Entries, Named};

/// The size of all libraries. A node that lacks them gets them in one message.
pub(super) const BYTES_MAX: usize = 16 << 20;
/// What a library or a function takes beside its texts.
const ENTRY_BYTES: usize = 64;

pub(crate) const FUNCTION_NOT_FOUND: &str = "ERR Function not found";

/// The libraries of a node.
pub(super) type LibraryTable = Entries<Library>;

/// A function with its library.
#[derive(Clone, Debug)]
pub(crate) struct FoundFunction {
    pub(crate) library: Arc<Library>,
    /// The name and the version of the library, for a call.
    pub(crate) origin: (Bytes, Version),
    index: usize,
}

impl FoundFunction {
    pub(crate) fn function(&self) -> &LibraryFunction {
        &self.library.functions[self.index]
    }

    /// The bytes of its library, for a call that carries them.
    pub(crate) fn encode_library(&self) -> Bytes {
        let mut out = Vec::new();
        put_bytes(&mut out, self.library.name.as_bytes());
        self.library.encode(&mut out);
        out.into()
    }

    /// The function with this name, in any case, in a library that a call carries.
    pub(crate) fn in_encoded_library(name: &[u8], encoded: &[u8]) -> Option<Self> {
        let mut reader = Reader(encoded);
        let library = Library::decode(Library::valid_name(reader.bytes().ok()?)?, &mut reader)?;
        let index =
            library.functions.iter().position(|function| function.name.as_bytes().eq_ignore_ascii_case(name))?;
        let origin = (Bytes::from(library.name.clone()), Version::default());
        Some(Self { library: Arc::new(library), origin, index })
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

impl Named for Library {
    const PLURAL: &'static str = "functions";

    /// The functions of all libraries, by their names in lower case.
    type Lookup = HashMap<Box<[u8]>, FoundFunction, RandomState>;

    /// Two libraries have a function of the same name only if different nodes have loaded them at the same time. Then the
    /// name belongs to the newer one.
    fn lookup(mut libraries: Vec<(&String, Version, &Arc<Self>)>) -> Self::Lookup {
        sort::by_key(&mut libraries, |(_, version, _)| *version);
        let mut functions = Self::Lookup::default();
        for (name, version, library) in libraries {
            let origin = (Bytes::from(name.clone()), version);
            for (index, function) in library.functions.iter().enumerate() {
                let found = FoundFunction { library: Arc::clone(library), origin: origin.clone(), index };
                functions.insert(function.name.to_ascii_lowercase().into_bytes().into(), found);
            }
        }
        functions
    }

    fn request(offer: &[u8]) -> ServerRequest<'_> {
        ServerRequest::Functions(offer)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        put_bytes(out, &self.source);
        put_number(out, self.functions.len());
        for LibraryFunction { name, description, flags } in &self.functions {
            put_bytes(out, name.as_bytes());
            put_bytes(out, flags.names().join(",").as_bytes());
            put_number(out, description.is_some().into());
            if let Some(description) = description {
                put_bytes(out, description);
            }
        }
    }

    fn decode(name: &str, reader: &mut Reader<'_>) -> Option<Self> {
        let (source, count) = (reader.bytes().ok()?, reader.number().ok()?);
        let functions = (0..count).map(|_| read_function(reader)).collect::<Option<_>>()?;
        Some(Self::new(Self::valid_name(name.as_bytes())?.to_owned(), source, functions))
    }
}

fn read_function(reader: &mut Reader<'_>) -> Option<LibraryFunction> {
    let (name, mut flags) = (Library::valid_name(reader.bytes().ok()?)?.to_owned(), ScriptFlags::default());
    let are_known = reader.bytes().ok()?.split(|&byte| byte == b',').all(|flag| flag.is_empty() || flags.set(flag));
    let description = if reader.number().ok()? == 0 { None } else { Some(reader.bytes().ok()?.to_vec()) };
    are_known.then_some(LibraryFunction { name, description, flags })
}

impl LibraryTable {
    /// The libraries, sorted by name.
    pub(super) fn libraries(&self) -> impl Iterator<Item = &Arc<Library>> {
        self.iter().map(|(.., library)| library)
    }

    /// The function with this name, in any case.
    pub(super) fn find(&self, name: &[u8]) -> Option<&FoundFunction> {
        self.lookup.get(&*name.iter().map(u8::to_ascii_lowercase).collect::<SmallVec<[u8; 64]>>())
    }

    /// Whether another node than `here` has already done exactly what this command asks for.
    pub(super) fn was_done_elsewhere(&self, edit: &Edit, here: NodeNumber) -> bool {
        let is_done = |name: &str, library: Option<&Library>| {
            self.version_of(name).is_some_and(|version| version.node() != here)
                && self.get(name).map(|(_, known)| &known.source) == library.map(|library| &library.source)
        };
        let is_added = |library: &Library| is_done(&library.name, Some(library));
        match edit {
            Edit::Delete(name) => is_done(name, None),
            Edit::Load(library, policy) => *policy == Policy::Append && is_added(library),
            Edit::Restore(libraries, policy) => *policy == Policy::Append && libraries.iter().all(is_added),
        }
    }

    /// The changes that a command makes.
    pub(super) fn decide(&self, edit: Edit) -> Result<named_table::Edit<Library>, CommandError> {
        let (added, policy) = match edit {
            Edit::Delete(name) if self.contains(&name) => {
                return Ok(named_table::Edit { flushes: false, changes: vec![(name, None)] });
            }
            Edit::Delete(_) => return Err(CommandError::text("ERR Library not found")),
            Edit::Load(library, Policy::Append) if self.contains(&library.name) => {
                return Err(CommandError::text(format!("ERR Library '{}' already exists", library.name)));
            }
            Edit::Load(library, policy) => (vec![library], policy),
            Edit::Restore(libraries, policy) => (libraries, policy),
        };
        self.check_addition(&added, policy)?;
        let changes = added.into_iter().map(|library| (library.name.clone(), Some(library))).collect();
        Ok(named_table::Edit { flushes: policy == Policy::Flush, changes })
    }

    fn contains(&self, name: &str) -> bool {
        self.get(name).is_some()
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
