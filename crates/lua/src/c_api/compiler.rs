//! Compiles Lua within a time limit.
//!
//! The compiler calls no hook, and needs quadratic time for a long chain of `and` or `elseif`. So it gets its text in pieces, and
//! none after its time is up. No Lua code runs between two pieces: a garbage collection there would free the chunk's name.

use std::ffi::{CString, c_char, c_void};

use mlua::{Function, Lua, LuaString, Value, ffi, lua_State};

/// How much text the compiler reads between two looks at the clock.
const PIECE_BYTES: usize = 4096;

/// What has become of a text.
pub(crate) enum Compilation {
    Compiled(Function),
    /// The compiler's error.
    Failed(LuaString),
    /// It is bytecode. Lua does not verify that, and a wrong one overwrites memory.
    Binary,
    TimedOut,
}

struct Reader<'a> {
    pieces: std::slice::Chunks<'a, u8>,
    is_late: &'a dyn Fn() -> bool,
    has_begun: bool,
    timed_out: bool,
}

/// Compiles a chunk, unless `is_late` says so before its last piece. The name ends at its first NUL.
pub(crate) fn compile(lua: &Lua, source: &[u8], name: &[u8], is_late: &dyn Fn() -> bool) -> mlua::Result<Compilation> {
    if source.starts_with(b"\x1b") {
        return Ok(Compilation::Binary);
    }
    let name = name.split(|&byte| byte == 0).next().unwrap_or_default();
    let name = CString::new(name).map_err(mlua::Error::external)?;
    let mut reader = Reader { pieces: source.chunks(PIECE_BYTES), is_late, has_begun: false, timed_out: false };
    let (data, name) = ((&raw mut reader).cast(), name.as_ptr());
    // SAFETY: the reader and the name outlive the call, which leaves one value on the stack: the function or an error.
    let result = unsafe { lua.exec_raw((), |state| _ = ffi::lua_load(state, next_piece, data, name)) }?;
    match result {
        _ if reader.timed_out => Ok(Compilation::TimedOut),
        Value::Function(function) => Ok(Compilation::Compiled(function)),
        error => lua.unpack(error).map(Compilation::Failed),
    }
}

unsafe extern "C-unwind" fn next_piece(_: *mut lua_State, data: *mut c_void, length: *mut usize) -> *const c_char {
    // SAFETY: `data` is the reader of `compile`, which nothing else uses meanwhile.
    let reader = unsafe { &mut *data.cast::<Reader<'_>>() };
    let mut piece = reader.pieces.next().unwrap_or_default();
    if reader.has_begun && !piece.is_empty() && (reader.timed_out || (reader.is_late)()) {
        (reader.timed_out, piece) = (true, &[]);
    }
    reader.has_begun = true;
    // SAFETY: Lua passes a place for the length.
    unsafe { *length = piece.len() };
    piece.as_ptr().cast()
}
