//! The Lua engine behind EVAL and FCALL: runs a script whose commands somebody else executes.
//!
//! Scripts of applications are written for Redis: for Lua 5.1, for Redis' conversions between replies and Lua values, for its
//! libraries and its error texts. And they come from clients, so that none may stop the node: not by an endless loop inside
//! of `pcall`, not by a string of a gigabyte, not by a pattern that tries 2^40 ways.
//!
//! [`run`] is synchronous. Each thread has a VM of its own, made when it is first needed.
//!
//! # Boundaries
//!
//! This crate knows Lua and the replies of RESP. It must not know keys, nodes or sessions: a [`CommandHost`] executes
//! the commands.
//!
//! # Invariants
//!
//! * A script cannot escape its limits of time and memory.
//! * What a script leaves behind is gone before the next one begins, so its host may drop a run and begin it again.
//!   Only the local variables of a library outlast a call of its functions.
//! * All `unsafe` code is in `c_api`.

mod arguments;
mod base_library;
mod bit_library;
mod buffer;
mod c_api;
mod cache;
mod compiled;
mod current_host;
mod errors;
mod from_reply;
mod globals;
mod json_library;
mod json_reader;
mod json_settings;
mod library;
mod limits;
mod msgpack_library;
pub mod numbers;
mod os_library;
mod outcome;
mod pattern;
mod random;
mod redis_library;
mod registration;
mod run_state;
mod shebang;
mod string_library;
mod struct_library;
mod table_library;
#[cfg(test)]
mod tests;
mod to_reply;
mod vm;
mod vm_memory;

pub use cache::ScriptCache;
pub use compiled::CompileError;
pub use globals::uses_global;
pub use library::{Library, LibraryFunction};
pub use shebang::ScriptFlags;
pub use vm_memory::vm_bytes;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use ringkv_base::codec::Protocol;

pub use outcome::{ScriptOutcome, TimeLimit};
pub use ringkv_base::util::script_digest::ScriptDigest;
pub(crate) use ringkv_base::util::stopwatch::Counted;

/// The script ends at once and has no result; the host knows why.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stop;

/// What executes the commands of a script.
pub trait CommandHost {
    /// Executes one command and appends its reply to `out`, as RESP of `protocol`; an error begins with `-`.
    ///
    /// `args` has at least one element, the command's name.
    ///
    /// # Errors
    ///
    /// [`Stop`] ends the script, whatever `pcall` it is in.
    fn call(&mut self, args: &[&[u8]], protocol: Protocol, out: &mut Vec<u8>) -> Result<(), Stop>;

    /// What `redis.acl_check_cmd` returns: whether the user may execute the command; `None` if there is no such command.
    fn may_call(&mut self, args: &[&[u8]]) -> Option<bool>;

    /// How much memory the script may use.
    fn memory_bytes_max(&self) -> usize {
        limits::MEMORY_BYTES_DEFAULT
    }

    /// Which time counts towards the limit of the run.
    fn counted_time(&self) -> Counted {
        Counted::Elapsed
    }

    /// The time that a run has left, if that may differ from its limit. A run that counts elapsed time asks every few milliseconds.
    fn revised_time_left(&mut self) -> Option<Duration> {
        None
    }

    /// A switch that another thread may set. Then the script ends as if its time were over.
    fn kill_switch(&mut self) -> Option<Arc<AtomicBool>> {
        None
    }
}

/// A script and what it is given.
#[derive(Clone, Copy, Debug)]
pub struct Script<'a> {
    /// Its text, with the line that begins with `#!` if it has one.
    pub source: &'a [u8],
    /// The table `KEYS`.
    pub keys: &'a [&'a [u8]],
    /// The table `ARGV`.
    pub args: &'a [&'a [u8]],
    /// Where the sequence of `math.random` begins. Each request should have another one, but all runs of one request the same, so that
    /// they touch the same keys.
    pub random_seed: u32,
}

/// Runs a script and appends its reply in `protocol` to `out`.
pub fn run(
    script: &Script<'_>,
    protocol: Protocol,
    limit: TimeLimit,
    host: &mut dyn CommandHost,
    out: &mut Vec<u8>,
) -> ScriptOutcome {
    run_with_digest(script, None, protocol, limit, host, out)
}

/// The same for a script whose digest may be known. Then its function is found without a pass over its text.
pub fn run_with_digest(
    script: &Script<'_>,
    digest: Option<ScriptDigest>,
    protocol: Protocol,
    limit: TimeLimit,
    host: &mut dyn CommandHost,
    out: &mut Vec<u8>,
) -> ScriptOutcome {
    vm::with_vm(|vm| vm.run(script, vm::Code::Text(digest), protocol, limit, host, out))
}

/// As [`run`], for the function of a library with this name. It gets the keys and the arguments of `call`, whose text is not used.
pub fn run_function(
    function: (&Library, &str),
    call: &Script<'_>,
    protocol: Protocol,
    limit: TimeLimit,
    host: &mut dyn CommandHost,
    out: &mut Vec<u8>,
) -> ScriptOutcome {
    vm::with_vm(|vm| vm.run(call, vm::Code::Function(function.0, function.1), protocol, limit, host, out))
}

/// Runs the text of a library to learn its functions, which can take a second.
///
/// # Errors
///
/// The text of Redis' error reply, with its code.
pub fn load_library(source: &[u8]) -> Result<Library, String> {
    let name = Library::name_in(source)?;
    let functions = vm::with_vm(|vm| vm.inspect_library(source))?;
    if functions.is_empty() {
        return Err("ERR No functions registered".to_owned());
    }
    Ok(Library::new(name, source, functions))
}

/// The flags in the first line of a script.
///
/// # Errors
///
/// The text of Redis' error reply, with its code.
pub fn flags(source: &[u8]) -> Result<ScriptFlags, String> {
    shebang::parse(source).map(|(flags, _)| flags)
}

/// Compiles a script without running it. The compiler gets this processor time, or the little that any thread can spare.
///
/// # Errors
/// The script is invalid, or compiling it exceeds the time or `bytes_max` of memory.
pub fn check(source: &[u8], time: Duration, bytes_max: usize) -> Result<(), CompileError> {
    vm::with_vm(|vm| vm.check(source, time, bytes_max))
}
