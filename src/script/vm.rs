//! One Lua VM per thread: how it is set up, and how it runs a script.
//!
//! A script's time and memory are bounded by the VM (`limits.rs`), not by the script's good will. C functions call no hook, so those
//! that can run long are replaced.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{Function, HookTriggers, Lua, LuaOptions, LuaString, StdLib, Table, Value, VmState};
use scoped_tls_hkt::{ReborrowMut, scoped_thread_local};

use crate::codec::{Protocol, reply};

use super::c_api::{self, Callbacks};
use super::compiled::{COMPILER_TIME_MIN, CompileError, CompiledScripts};
use super::limits::{self, MEMORY_BYTES_MAX};
use super::run_state::RunState;
use super::shebang::{self, ScriptFlags};
use super::to_reply::{self, FieldNames, ReplyWriter};
use super::{
    CommandHost, Script, ScriptDigest, ScriptOutcome, Stop, TimeLimit, base_library, bit_library, errors, json_library,
    msgpack_library, random, redis_library, string_library, struct_library, table_library,
};

/// A VM that holds more than this after a run is thrown away.
const IDLE_MEMORY_BYTES_MAX: usize = 16 << 20;

/// The host of the run in progress on this thread. Functions of the VM outlive the run and cannot hold a reference to it.
pub(super) struct CurrentHost<'a>(&'a mut (dyn CommandHost + 'a));

impl<'short, 'long: 'short> ReborrowMut<'short> for CurrentHost<'long> {
    type Result = CurrentHost<'short>;
    fn reborrow_mut(&'short mut self) -> Self::Result {
        CurrentHost(&mut *self.0)
    }
}

impl CurrentHost<'_> {
    pub(super) fn call(self, args: &[&[u8]], protocol: Protocol, out: &mut Vec<u8>) -> Result<(), Stop> {
        self.0.call(args, protocol, out)
    }

    pub(super) fn may_call(self, args: &[&[u8]]) -> Option<bool> {
        self.0.may_call(args)
    }
}

scoped_thread_local!(pub(super) static mut HOST: for<'a> CurrentHost<'a>);

thread_local! {
    /// Taken out while it runs: if a host panics, the VM is dropped with all that the script has left in it.
    static VM: Cell<Option<Box<Vm>>> = const { Cell::new(None) };
}

/// Calls a function with this thread's VM.
pub(super) fn with_vm<R>(call: impl FnOnce(&mut Vm) -> R) -> R {
    let mut vm = VM.take().unwrap_or_else(|| Box::new(Vm::new()));
    let result = call(&mut vm);
    if !vm.is_worn_out() {
        VM.set(Some(vm));
    }
    result
}

/// A VM with the sandbox, and the scripts that it has compiled.
pub(super) struct Vm {
    lua: Lua,
    state: Rc<RunState>,
    /// `run` of prelude.lua.
    run: Function,
    field_names: FieldNames,
    compiled: CompiledScripts,
    /// Out of memory, or something else that no later script should meet.
    worn_out: bool,
}

impl Vm {
    fn new() -> Self {
        Self::build().expect("the prelude is constant, and a VM of this size always fits")
    }

    fn build() -> mlua::Result<Self> {
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH;
        // A panic of a host is no error that `pcall` may catch.
        let lua = Lua::new_with(libraries, LuaOptions::new().catch_rust_panics(false))?;
        let state = Rc::new(RunState::new(&lua)?);
        let native = install_libraries(&lua, &state)?;
        let prelude = lua.load(include_str!("prelude.lua")).set_name(errors::PRELUDE_NAME);
        let note_line = state.function(&lua, |lua, run, ()| {
            run.failed_line.set(errors::script_line(lua));
            Ok(())
        })?;
        let call_script = c_api::create_script_caller(&lua, &note_line, &state.function(&lua, failure)?)?;
        let (run, environment) = prelude.call((native, call_script, &state.contents))?;
        lua.set_globals(environment)?;
        let field_names = FieldNames::new(&lua)?;
        let (watched, triggers) = (Rc::clone(&state), HookTriggers::new().every_nth_instruction(1));
        lua.set_global_hook(triggers, move |lua, _| watched.limits.watch(lua).map(|()| VmState::Continue))?;
        lua.set_memory_limit(MEMORY_BYTES_MAX)?;
        Ok(Self { lua, state, run, field_names, compiled: CompiledScripts::default(), worn_out: false })
    }

    fn is_worn_out(&self) -> bool {
        self.worn_out || self.lua.used_memory() > IDLE_MEMORY_BYTES_MAX
    }

    pub(super) fn check(&mut self, source: &[u8]) -> Result<ScriptFlags, String> {
        match self.compiled.get(&self.lua, source, COMPILER_TIME_MIN) {
            Ok(_) | Err(CompileError::TimedOut) => shebang::parse(source).map(|(flags, _)| flags),
            Err(CompileError::Invalid(text)) => Err(text),
        }
    }

    pub(super) fn run(
        &mut self,
        script: &Script<'_>,
        protocol: Protocol,
        limit: TimeLimit,
        host: &mut dyn CommandHost,
        out: &mut Vec<u8>,
    ) -> ScriptOutcome {
        let source = script.source;
        let function = match self.compiled.get(&self.lua, source, limit.0) {
            Ok(function) => function,
            Err(CompileError::TimedOut) => return ScriptOutcome::TimedOut,
            Err(CompileError::Invalid(text)) => {
                reply::error(out, &text);
                return ScriptOutcome::Replied;
            }
        };
        self.state.begin(&self.lua, limit, script.random_seed);
        let length = out.len();
        let result = HOST.set(CurrentHost(host), || self.call(&function, script.keys, script.args));
        let error = result.and_then(|(succeeded, value)| match succeeded {
            true => {
                ReplyWriter::new(&self.lua, &self.state, &self.field_names, protocol, out).write(&value).map(|()| None)
            }
            false => Ok(Some(value)),
        });
        if let Some(outcome) = self.state.limits.outcome() {
            out.truncate(length);
            return outcome;
        }
        match error {
            Ok(None) => {}
            Ok(Some(error)) => self.write_error(out, source, &error),
            Err(error) => {
                out.truncate(length);
                self.worn_out = true;
                reply::error(out, &format!("ERR {} script: {}", errors::describe(&error), ScriptDigest::of(source)));
            }
        }
        ScriptOutcome::Replied
    }

    fn call(&self, function: &Function, keys: &[&[u8]], args: &[&[u8]]) -> mlua::Result<(bool, Value)> {
        self.run.call((function, self.strings(keys)?, self.strings(args)?))
    }

    fn strings(&self, texts: &[&[u8]]) -> mlua::Result<Table> {
        let bytes = texts.iter().map(|text| text.len() + 3).sum();
        limits::build(&self.lua, bytes, |builder| {
            builder.table(texts.len(), 0)?;
            texts.iter().zip(1..).try_for_each(|(text, index)| {
                self.state.limits.step(&self.lua)?;
                builder.string(text)?;
                builder.set_element(index)
            })
        })
    }

    /// The error of a script, with the script and the line where it happened.
    fn write_error(&mut self, out: &mut Vec<u8>, source: &[u8], error: &Value) {
        let mut text = match error {
            Value::String(text) => to_reply::until_nul(&text.as_bytes()).to_vec(),
            other => format!("ERR {}", super::arguments::type_name(other)).into_bytes(),
        };
        if text == b"not enough memory" {
            self.worn_out = true;
            text.splice(0..0, *b"ERR ");
        }
        text.extend_from_slice(format!(" script: {}", ScriptDigest::of(source)).as_bytes());
        if let Some(line) = self.state.failed_line.get() {
            text.extend_from_slice(format!(", on {}:{line}.", errors::CHUNK_NAME).as_bytes());
        }
        reply::line(out, b'-', &text);
    }
}

/// Changes Lua's own libraries, and returns the table of the other functions and libraries for prelude.lua.
fn install_libraries(lua: &Lua, run: &Rc<RunState>) -> mlua::Result<Table> {
    let callbacks = Callbacks {
        check_time: run.function(lua, |lua, run, ()| run.limits.check_time(lua))?,
        before_coroutine: run.function(lua, |lua, run, ()| run.limits.before_coroutine(lua))?,
        contents: run.contents.clone(),
    };
    c_api::replace_standard_functions(lua, &callbacks)?;
    let native = base_library::table(lua, run)?;
    random::install(lua, &lua.globals().get("math")?, run)?;
    string_library::install(lua, &lua.globals().get("string")?, &native, run)?;
    table_library::install(lua, &lua.globals().get("table")?, run)?;
    let libraries = lua.create_table()?;
    libraries.raw_set("redis", redis_library::table(lua, run)?)?;
    libraries.raw_set("bit", bit_library::table(lua, run)?)?;
    libraries.raw_set("cjson", json_library::table(lua, run, Rc::clone(&run.json))?)?;
    libraries.raw_set("cmsgpack", msgpack_library::table(lua, run)?)?;
    libraries.raw_set("struct", struct_library::table(lua, run)?)?;
    native.raw_set("libraries", libraries)?;
    Ok(native)
}

/// The text of an error that no `pcall` has caught.
fn failure(lua: &Lua, state: &Rc<RunState>, error: Value) -> mlua::Result<Value> {
    if state.limits.outcome().is_some() {
        return Ok(Value::Nil);
    }
    let carried = state.carried.take();
    let error = errors::to_lua(lua, error, carried)?;
    if let Value::Table(table) = &error
        && let Value::String(text) = table.raw_get("err")?
    {
        return Ok(Value::String(text));
    }
    let text = match lua.globals().get::<Function>("tostring")?.call::<LuaString>(&error) {
        Ok(text) => text,
        Err(_) => lua.create_string(super::arguments::type_name(&error))?,
    };
    lua.create_string([b"ERR ", &*text.as_bytes()].concat()).map(Value::String)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_handler_succeeds_for_a_stopped_run() {
        let vm = Vm::new();
        let error = vm.state.limits.end(&vm.lua, ScriptOutcome::Stopped);
        assert_eq!(failure(&vm.lua, &vm.state, Value::Error(Box::new(error))).unwrap(), Value::Nil);
    }
}
