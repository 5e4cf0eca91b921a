//! A library of FUNCTION LOAD: its text, and the functions that this registers.
//!
//! A library is known in full without a VM, so nodes store and exchange it without running any Lua.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use super::shebang::{self, ScriptFlags};

/// Redis words it so for the names of functions, too.
pub(super) const INVALID_NAME: &str =
    "Library names can only contain letters, numbers, or underscores(_) and must be at least one character long";

/// A library whose text has run without an error.
#[derive(Debug)]
pub struct Library {
    /// The name in its first line.
    pub name: String,
    /// Its whole text.
    pub source: Bytes,
    /// Its functions, in the order of their registration.
    pub functions: Vec<LibraryFunction>,
    /// Tells it from all other libraries of this process, so that a VM finds its callbacks without hashing the text.
    pub(super) serial: u64,
}

/// What `redis.register_function` was told of a function.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LibraryFunction {
    /// The name by which FCALL finds it, in any case.
    pub name: String,
    /// The text that FUNCTION LIST shows.
    pub description: Option<Vec<u8>>,
    /// What it says of itself.
    pub flags: ScriptFlags,
}

impl Library {
    /// The library whose text is known to register these functions.
    #[must_use]
    pub fn new(name: String, source: &[u8], functions: Vec<LibraryFunction>) -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        Self { name, source: Bytes::copy_from_slice(source), functions, serial: COUNT.fetch_add(1, Ordering::Relaxed) }
    }

    /// The name in the first line of a library's text, such as `#!lua name=jobs`.
    ///
    /// # Errors
    ///
    /// The text of Redis' error reply, with its code.
    pub fn name_in(source: &[u8]) -> Result<String, String> {
        let rest = source.strip_prefix(b"#!").ok_or("ERR Missing library metadata")?;
        let end = memchr::memchr(b'\n', rest).ok_or("ERR Invalid library metadata")?;
        let line = String::from_utf8_lossy(&source[..end + 2]);
        let mut words = line.split_ascii_whitespace();
        let (engine, mut name) = (&words.next().unwrap_or("#!")[2..], None);
        for word in words.map(shebang::unquoted) {
            let Some((_, value)) = word.split_at_checked(5).filter(|(key, _)| key.eq_ignore_ascii_case("name=")) else {
                return Err(format!("ERR Invalid metadata value given: {word}"));
            };
            if name.replace(shebang::unquoted(value)).is_some() {
                return Err("ERR Invalid metadata value, name argument was given multiple times".to_owned());
            }
        }
        let name = name.ok_or("ERR Library name was not given")?;
        let name = Self::valid_name(name.as_bytes()).ok_or_else(|| format!("ERR {INVALID_NAME}"))?;
        if engine.eq_ignore_ascii_case("lua") {
            Ok(name.to_owned())
        } else {
            Err(format!("ERR Engine '{engine}' not found"))
        }
    }

    /// The text of a word that a library or a function may have as its name.
    #[must_use]
    pub fn valid_name(word: &[u8]) -> Option<&str> {
        let is_valid = !word.is_empty() && word.iter().all(|&byte| byte.is_ascii_alphanumeric() || byte == b'_');
        str::from_utf8(word).ok().filter(|_| is_valid)
    }
}
