//! Functions of Lua's base library that would let a script out of its sandbox, or into the next script.
//!
//! * `load` and `loadstring` accept text only, and compile it within the run's time.
//! * `collectgarbage` changes no setting that would last.

use std::rc::Rc;

use mlua::{Function, Lua, MultiValue, Table, Value};

use super::arguments::Arguments;
use super::buffer::Buffer;
use super::c_api::{self, Compilation};
use super::run_state::RunState;
use super::{ScriptOutcome, errors, numbers};

/// With this begins every binary chunk.
const BYTECODE_START: &[u8] = b"\x1b";

/// A function, or nil and an error.
type Loaded = (Option<Function>, Option<Value>);

/// The functions for prelude.lua.
pub(super) fn table(lua: &Lua, run: &Rc<RunState>) -> mlua::Result<Table> {
    let native = lua.create_table()?;
    native.raw_set("visible", run.function(lua, |lua, run, error| errors::to_lua(lua, error, run.carried.take()))?)?;
    native.raw_set("collectgarbage", run.function(lua, collectgarbage)?)?;
    native.raw_set("gcinfo", run.function(lua, |lua, _, ()| Ok(lua.used_memory() / 1024))?)?;
    native.raw_set("load", run.function(lua, load)?)?;
    native.raw_set("loadstring", run.function(lua, loadstring)?)?;
    Ok(native)
}

fn collectgarbage(lua: &Lua, run: &Rc<RunState>, args: MultiValue) -> mlua::Result<Value> {
    let args = Arguments::new(lua, args);
    let option = if args.is_none_or_nil(1) { b"collect".to_vec() } else { args.string(1)?.as_bytes().to_vec() };
    let _ = args.integer_or(2, 0)?;
    let collect = |result| {
        c_api::collect_garbage(lua);
        run.limits.check_time(lua).map(|()| result)
    };
    match &*option {
        b"collect" => collect(Value::Integer(0)),
        // Every step is a whole cycle.
        b"step" => collect(Value::Boolean(true)),
        b"count" => {
            Ok(Value::Number(numbers::from_integer(i64::try_from(lua.used_memory()).unwrap_or(i64::MAX)) / 1024.0))
        }
        b"stop" | b"restart" | b"setpause" | b"setstepmul" => Ok(Value::Integer(0)),
        other => Err(args.bad(1, &format!("invalid option '{}'", String::from_utf8_lossy(other)))),
    }
}

fn loadstring(lua: &Lua, run: &Rc<RunState>, args: MultiValue) -> mlua::Result<Loaded> {
    let args = Arguments::new(lua, args);
    let source = args.string(1)?;
    let name = if args.is_none_or_nil(2) { source.clone() } else { args.string(2)? };
    compile(lua, run, &source.as_bytes(), &name.as_bytes())
}

/// Gathers the whole text first, so that no Lua code runs while the compiler does.
fn load(lua: &Lua, run: &Rc<RunState>, args: MultiValue) -> mlua::Result<Loaded> {
    let args = Arguments::new(lua, args);
    let reader = args.function(1)?;
    let name = if args.is_none_or_nil(2) { None } else { Some(args.string(2)?.as_bytes()) };
    let mut source = Buffer::new(&run.limits);
    while !source.bytes().starts_with(BYTECODE_START) {
        run.limits.step(lua)?;
        let piece = match run.call_lua(reader, ()) {
            Ok(Value::Nil) => break,
            Ok(piece) => lua.coerce_string(piece)?,
            Err(error) => {
                let error = errors::to_lua(lua, Value::Error(Box::new(error)), run.carried.take())?;
                return Ok((None, Some(error)));
            }
        };
        match piece.map(|piece| piece.as_bytes()) {
            None => return refused(lua, "reader function must return a string"),
            Some(piece) if piece.is_empty() => break,
            Some(piece) if source.push(&piece).is_err() => return refused(lua, "not enough memory"),
            Some(_) => {}
        }
    }
    compile(lua, run, source.bytes(), name.as_deref().unwrap_or(b"=(load)"))
}

fn compile(lua: &Lua, run: &RunState, source: &[u8], name: &[u8]) -> mlua::Result<Loaded> {
    run.limits.check_time(lua)?;
    match c_api::compile(lua, source, name, &|| run.limits.time_left().is_zero())? {
        Compilation::Compiled(function) => Ok((Some(function), None)),
        Compilation::Failed(error) => Ok((None, Some(Value::String(error)))),
        Compilation::Binary => refused(lua, "attempt to load chunk with wrong mode"),
        Compilation::TimedOut => Err(run.limits.end(lua, ScriptOutcome::TimedOut)),
    }
}

fn refused(lua: &Lua, text: &str) -> mlua::Result<Loaded> {
    Ok((None, Some(Value::String(lua.create_string(text)?))))
}
