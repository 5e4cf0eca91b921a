//! Finds out whether a library names a global variable, without running it.
//!
//! Lua's compiler does the work, so comments, strings, fields and local variables of the same name do not count.

use mlua::{Function, Lua, LuaOptions, StdLib};

/// Whether the text of a library names the global variable `name`.
///
/// # Errors
/// The compiler's message, if the text does not compile.
pub fn uses_global(source: &[u8], name: &str) -> Result<bool, String> {
    let body = &source[memchr::memchr(b'\n', source).unwrap_or(source.len())..];
    is_captured(body, name).map_err(|error| error.to_string())
}

/// Whether a function with this body captures a variable `name` that is declared before it.
fn is_captured(body: &[u8], name: &str) -> mlua::Result<bool> {
    let lua = Lua::new_with(StdLib::NONE, LuaOptions::default())?;
    // A body that compiles by itself cannot end the function around it, so none of it runs.
    lua.load(body).into_function()?;
    let enclosed = [b"local ", name.as_bytes(), b" return function(...)", body, b"\nend"].concat();
    Ok(lua.load(enclosed).call::<Function>(())?.info().num_upvalues > 0)
}
