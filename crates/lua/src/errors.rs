//! Errors that a library function raises in a script.
//!
//! mlua turns an error of a Rust function into a userdata that Lua code cannot read. So a function raises a [`Raised`], and
//! `pcall`, `xpcall` and `coroutine.resume` (prelude.lua) let [`to_lua`] make of it what Redis has there: a string, or a table with
//! the field `err`.

use std::borrow::Cow;
use std::fmt;

use mlua::{Error, Lua, Value};

/// The name of every script's chunk in its error texts, and that of every library's.
pub(super) const SCRIPT_CHUNK_NAME: &str = "@user_script";
pub(super) const LIBRARY_CHUNK_NAME: &str = "@user_function";

/// The name of the chunk of prelude.lua.
pub(super) const PRELUDE_NAME: &str = "=prelude";
/// How far down the stack the script's line is looked for. Each tail call counts as a level, so there can be billions.
const LEVELS_MAX: usize = 32;

/// An error as a script sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Raised {
    /// A string.
    Text(Vec<u8>),
    /// A table with the text, which begins with a code such as `ERR`, in the field `err`.
    Reply(Vec<u8>),
    /// The script is to end: no `pcall` may go on.
    End,
    /// The value that the VM keeps in `carried`: an error of a Lua function that a Rust function has called.
    Carried,
}

impl fmt::Display for Raised {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) | Self::Reply(text) => formatter.write_str(&String::from_utf8_lossy(text)),
            Self::End => formatter.write_str("the script has ended"),
            Self::Carried => formatter.write_str("an error of a Lua function"),
        }
    }
}

impl std::error::Error for Raised {}

impl From<Raised> for Error {
    fn from(raised: Raised) -> Self {
        Self::external(raised)
    }
}

/// A string with the caller's position in front, as `luaL_error` makes it.
pub(super) fn text(lua: &Lua, message: impl AsRef<[u8]>) -> Error {
    text_at(lua, 1, message)
}

/// The same with the position of any level of the stack.
pub(super) fn text_at(lua: &Lua, level: usize, message: impl AsRef<[u8]>) -> Error {
    let mut text = position(lua, level).into_bytes();
    text.extend_from_slice(message.as_ref());
    Raised::Text(text).into()
}

/// What an allocation above the VM's limit fails with.
pub(super) fn out_of_memory() -> Error {
    Raised::Text(b"not enough memory".to_vec()).into()
}

/// An error reply; `message` begins with its code.
pub(super) fn reply(message: impl Into<Vec<u8>>) -> Error {
    Raised::Reply(message.into()).into()
}

/// `user_script:<line>: ` of the function at a level of the stack; nothing if it is not one of Lua. A function of prelude.lua
/// stands for its caller.
fn position(lua: &Lua, level: usize) -> String {
    let found = lua.inspect_stack(level, |frame| {
        let (line, source) = (frame.current_line()?, frame.source());
        if source.source.as_deref() == Some(PRELUDE_NAME) && level < LEVELS_MAX {
            return Some(position(lua, level + 1));
        }
        Some(format!("{}:{line}: ", source.short_src?))
    });
    found.flatten().unwrap_or_default()
}

/// The line of the script that is being executed: that of the innermost function which is the script's own.
pub(super) fn script_line(lua: &Lua) -> Option<usize> {
    for level in 1..=LEVELS_MAX {
        let line = lua.inspect_stack(level, |frame| {
            let own = matches!(frame.source().source.as_deref(), Some(SCRIPT_CHUNK_NAME | LIBRARY_CHUNK_NAME));
            own.then(|| frame.current_line()).flatten()
        })?;
        if line.is_some() {
            return line;
        }
    }
    None
}

/// `bad argument #<number> to '<function>' (<what>)`, as `luaL_argerror` words it.
pub(super) fn bad_argument(lua: &Lua, number: usize, what: &str) -> Error {
    let name = lua.inspect_stack(0, |frame| {
        let names = frame.names();
        (names.name.map(Cow::into_owned), names.name_what)
    });
    let (name, kind) = name.unwrap_or_default();
    let name = name.unwrap_or_else(|| "?".to_owned());
    let message = match (kind, number) {
        (Some("method"), 1) => format!("calling '{name}' on bad self ({what})"),
        (Some("method"), _) => format!("bad argument #{} to '{name}' ({what})", number - 1),
        _ => format!("bad argument #{number} to '{name}' ({what})"),
    };
    text(lua, message)
}

/// An error value as Lua code may see it.
pub(super) fn to_lua(lua: &Lua, value: Value, carried: Option<Value>) -> mlua::Result<Value> {
    let Value::Error(error) = value else { return Ok(value) };
    match error.downcast_ref::<Raised>() {
        Some(Raised::Text(text)) => lua.create_string(text).map(Value::String),
        Some(Raised::Reply(text)) => error_table(lua, text),
        Some(Raised::Carried) => Ok(carried.unwrap_or(Value::Nil)),
        Some(Raised::End) => Err(Raised::End.into()),
        None => lua.create_string(describe(&error)).map(Value::String),
    }
}

/// The text of an error, without what mlua adds to it.
pub(super) fn describe(error: &Error) -> String {
    match error {
        Error::CallbackError { cause, .. } => describe(cause),
        Error::MemoryError(_) => "not enough memory".to_owned(),
        Error::RuntimeError(text) => text.clone(),
        other => other.to_string(),
    }
}

/// What `redis.pcall` returns for an error.
pub(super) fn error_table(lua: &Lua, text: &[u8]) -> mlua::Result<Value> {
    let table = lua.create_table_with_capacity(0, 2)?;
    table.raw_set("err", lua.create_string(text)?)?;
    Ok(Value::Table(table))
}
