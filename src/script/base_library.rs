//! Functions of Lua's base library that would let a script out of its sandbox, or into the next script.
//!
//! * `load` and `loadstring` accept text only: Lua 5.1 does not verify bytecode, and a wrong one overwrites memory.
//! * `rawset` respects the guards of read-only tables.
//! * `collectgarbage` changes no setting that would last.

use std::rc::Rc;

use mlua::chunk::ChunkMode;
use mlua::{Error, Function, Lua, MultiValue, Table, Value};

use super::arguments::Arguments;
use super::run_state::RunState;
use super::{errors, numbers};

/// What `load` accepts at most; the VM's memory limit does not count it.
const LOADED_BYTES_MAX: usize = 16 << 20;

/// With this begins every binary chunk.
const BYTECODE_START: &[u8] = b"\x1b";

/// The functions for prelude.lua.
pub(super) fn table(lua: &Lua, state: &Rc<RunState>) -> mlua::Result<Table> {
    let native = lua.create_table()?;
    let run = state.clone();
    let visible = move |lua: &Lua, error: Value| errors::to_lua(lua, error, run.carried.take());
    native.raw_set("visible", lua.create_function(visible)?)?;
    native.raw_set("collectgarbage", lua.create_function(collectgarbage)?)?;
    native.raw_set("gcinfo", lua.create_function(|lua, _: MultiValue| Ok(lua.used_memory() / 1024))?)?;
    let run = state.clone();
    native.raw_set("load", lua.create_function(move |lua, args| load(lua, &run, args))?)?;
    native.raw_set("loadstring", lua.create_function(loadstring)?)?;
    native.raw_set("rawset", lua.create_function(rawset)?)?;
    Ok(native)
}

fn collectgarbage(lua: &Lua, args: MultiValue) -> mlua::Result<f64> {
    let args = Arguments::new(lua, args);
    let option = if args.is_none_or_nil(1) { b"collect".to_vec() } else { args.string(1)?.as_bytes().to_vec() };
    let _ = args.integer_or(2, 0)?;
    match &*option {
        b"collect" => lua.gc_collect().map(|()| 0.0),
        b"count" => Ok(numbers::from_integer(i64::try_from(lua.used_memory()).unwrap_or(i64::MAX)) / 1024.0),
        b"step" => lua.gc_step().map(|done| f64::from(u8::from(done))),
        b"stop" | b"restart" | b"setpause" | b"setstepmul" => Ok(0.0),
        other => Err(args.bad(1, &format!("invalid option '{}'", String::from_utf8_lossy(other)))),
    }
}

fn loadstring(lua: &Lua, args: MultiValue) -> mlua::Result<(Option<Function>, Option<Value>)> {
    let args = Arguments::new(lua, args);
    let source = args.string(1)?;
    let name = if args.is_none_or_nil(2) { source.clone() } else { args.string(2)? };
    let (source, name) = (source.as_bytes(), name.to_string_lossy());
    compile(lua, &source, &name)
}

fn load(lua: &Lua, run: &RunState, args: MultiValue) -> mlua::Result<(Option<Function>, Option<Value>)> {
    let args = Arguments::new(lua, args);
    let reader = args.function(1)?;
    let name = if args.is_none_or_nil(2) { "=(load)".to_owned() } else { args.string(2)?.to_string_lossy() };
    let mut source = Vec::new();
    while !source.starts_with(BYTECODE_START) {
        match run.call_lua(reader, ()).map(|mut results| results.pop_front().unwrap_or_default()) {
            Ok(Value::Nil) => break,
            Ok(Value::String(piece)) if piece.as_bytes().is_empty() => break,
            Ok(Value::String(piece)) if source.len() + piece.as_bytes().len() <= LOADED_BYTES_MAX => {
                source.extend_from_slice(&piece.as_bytes());
            }
            Ok(Value::String(_)) => return refused(lua, "not enough memory"),
            Ok(_) => return refused(lua, "reader function must return a string"),
            Err(error) => {
                let error = errors::to_lua(lua, Value::Error(Box::new(error)), run.carried.take())?;
                return Ok((None, Some(error)));
            }
        }
    }
    compile(lua, &source, &name)
}

fn compile(lua: &Lua, source: &[u8], name: &str) -> mlua::Result<(Option<Function>, Option<Value>)> {
    if source.starts_with(BYTECODE_START) {
        return refused(lua, "attempt to load chunk with wrong mode");
    }
    match lua.load(source).set_name(name).set_mode(ChunkMode::Text).into_function() {
        Ok(function) => Ok((Some(function), None)),
        Err(Error::SyntaxError { message, .. }) => refused(lua, &message),
        Err(error) => Err(error),
    }
}

fn refused(lua: &Lua, text: &str) -> mlua::Result<(Option<Function>, Option<Value>)> {
    Ok((None, Some(Value::String(lua.create_string(text)?))))
}

fn rawset(lua: &Lua, args: MultiValue) -> mlua::Result<Table> {
    let args = Arguments::new(lua, args);
    let table = args.table(1)?;
    let (key, value) = (args.any(2)?, args.any(3)?);
    // The metatable of a guard is hidden by `false`; no script can make such a one that is not its own.
    if table.metatable().is_some_and(|meta| matches!(meta.raw_get("__metatable"), Ok(Value::Boolean(false)))) {
        return Err(errors::Raised::Text(b"Attempt to modify a readonly table".to_vec()).into());
    }
    table.raw_set(key, value)?;
    Ok(table.clone())
}
