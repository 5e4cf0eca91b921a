//! The compiled functions of one VM. Compiling takes as long as twenty runs of a short script.

use std::collections::HashMap;
use std::fmt::Display;
use std::time::Duration;

use foldhash::fast::RandomState;
use mlua::{Function, Lua, RegistryKey};
use ringkv_base::util::stopwatch::{Counted, Stopwatch};

use super::c_api::{self, Compilation};
use super::errors::{LIBRARY_CHUNK_NAME, SCRIPT_CHUNK_NAME};
use super::library::Library;
use super::{ScriptDigest, shebang};

/// How many functions a VM keeps.
const FUNCTIONS_MAX: usize = 1000;
/// Bytes of all their sources. A compiled function takes several times as much, which counts towards the VM's memory.
const SOURCE_BYTES_MAX: usize = 2 << 20;
/// The same for libraries, of which an application has few and large ones.
const LIBRARY_BYTES_MAX: usize = 4 << 20;
/// The compiler gets at least this much time, enough for about a megabyte. With only the few milliseconds of a run on a thread that
/// serves clients, a long script would never get into that thread's VM.
pub(super) const COMPILER_TIME_MIN: Duration = Duration::from_millis(50);

/// Why a script or a library has no function.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CompileError {
    /// Redis' reply.
    Invalid(String),
    /// Compiling it, or running the library's top-level code, has exceeded the time limit.
    TimedOut,
}

/// Functions by their digests, or else by their sources: to hash a source this way takes a tenth of its SHA1. They are in the VM's
/// registry, since mlua can hold only 8000 values.
///
/// When the bounds are reached, all are dropped: an application has few scripts, and one that makes a new script for each call
/// would fill any cache.
#[derive(Default)]
pub(super) struct CompiledScripts {
    by_digest: HashMap<ScriptDigest, RegistryKey, RandomState>,
    by_source: HashMap<Box<[u8]>, RegistryKey, RandomState>,
    source_bytes: usize,
}

impl CompiledScripts {
    /// The function of a source, compiled within this time if it is new.
    pub(super) fn get(
        &mut self,
        lua: &Lua,
        source: &[u8],
        digest: Option<ScriptDigest>,
        time: Duration,
    ) -> Result<Function, CompileError> {
        if source.len() > SOURCE_BYTES_MAX {
            return compile(lua, source, time);
        }
        if let Some(key) = digest.map_or_else(|| self.by_source.get(source), |digest| self.by_digest.get(&digest)) {
            return lua.registry_value(key).map_err(|error| invalid(&error));
        }
        let function = compile(lua, source, time)?;
        if self.by_digest.len() + self.by_source.len() == FUNCTIONS_MAX
            || self.source_bytes + source.len() > SOURCE_BYTES_MAX
        {
            *self = Self::default();
            lua.expire_registry_values();
        }
        let key = lua.create_registry_value(&function).map_err(|error| invalid(&error))?;
        match digest {
            Some(digest) => self.by_digest.insert(digest, key),
            None => self.by_source.insert(source.into(), key),
        };
        self.source_bytes += source.len();
        Ok(function)
    }
}

/// The callbacks of the libraries that a VM has run, by the names of these. When the bounds are reached, all are dropped.
#[derive(Default)]
pub(super) struct LoadedLibraries(HashMap<String, LoadedLibrary, RandomState>);

struct LoadedLibrary {
    /// [`Library::serial`].
    serial: u64,
    source_bytes: usize,
    callbacks: HashMap<String, RegistryKey, RandomState>,
}

impl LoadedLibraries {
    /// The callbacks of a library by the names of its functions, if the VM has run this very library.
    pub(super) fn get(&self, library: &Library) -> Option<&HashMap<String, RegistryKey, RandomState>> {
        self.0.get(&library.name).filter(|loaded| loaded.serial == library.serial).map(|loaded| &loaded.callbacks)
    }

    /// Keeps the callbacks of a library, in place of those of its predecessor.
    pub(super) fn insert(
        &mut self,
        lua: &Lua,
        library: &Library,
        callbacks: impl Iterator<Item = (String, RegistryKey)>,
    ) {
        self.0.remove(&library.name);
        let (source_bytes, kept_bytes) = (library.source.len(), self.0.values().map(|loaded| loaded.source_bytes));
        if self.0.len() == FUNCTIONS_MAX || source_bytes + kept_bytes.sum::<usize>() > LIBRARY_BYTES_MAX {
            self.0.clear();
        }
        lua.expire_registry_values();
        let loaded = LoadedLibrary { serial: library.serial, source_bytes, callbacks: callbacks.collect() };
        self.0.insert(library.name.clone(), loaded);
    }
}

fn compile(lua: &Lua, source: &[u8], time: Duration) -> Result<Function, CompileError> {
    let (_, code) = shebang::parse(source).map_err(CompileError::Invalid)?;
    compile_chunk(lua, code, SCRIPT_CHUNK_NAME, time, invalid)
}

/// The function that registers the functions of a library. Its first line is no Lua, but counts as a line.
pub(super) fn compile_library(lua: &Lua, source: &[u8], time: Duration) -> Result<Function, CompileError> {
    let code = &source[memchr::memchr(b'\n', source).unwrap_or(source.len())..];
    let invalid = |error: &dyn Display| CompileError::Invalid(format!("ERR Error compiling function: {error}"));
    compile_chunk(lua, code, LIBRARY_CHUNK_NAME, time, invalid)
}

fn compile_chunk(
    lua: &Lua,
    code: &[u8],
    name: &str,
    time: Duration,
    invalid: fn(&dyn Display) -> CompileError,
) -> Result<Function, CompileError> {
    // The compiler waits for nothing, so all other time is that of a busy machine.
    let stopwatch = Stopwatch::start(Counted::Processor);
    let is_late = || stopwatch.time() >= time.max(COMPILER_TIME_MIN);
    match c_api::compile(lua, code, name.as_bytes(), &is_late).map_err(|error| invalid(&error))? {
        Compilation::Compiled(function) => Ok(function),
        Compilation::Failed(error) => Err(invalid(&error.display())),
        Compilation::Binary => Err(invalid(&"attempt to load a binary chunk (mode is 't')")),
        Compilation::TimedOut => Err(CompileError::TimedOut),
    }
}

fn invalid(error: &dyn Display) -> CompileError {
    CompileError::Invalid(format!("ERR Error compiling script (new function): {error}"))
}
