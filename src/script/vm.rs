//! One Lua VM per thread, its limits, and what a run has to leave as it was.
//!
//! A script's time and memory are bounded by the VM, not by the script's good will:
//!
//! * A hook is called every [`HOOK_INSTRUCTIONS`] instructions. Its error alone would not end `while true do pcall(f) end`, so
//!   from then on the hook is called at every instruction, until nothing of the script is left to run.
//! * An allocation above [`MEMORY_BYTES_MAX`] fails. A VM that has run out of memory or time is thrown away.
//!
//! C functions call no hook: those that can run long are replaced (`string_library.rs`).

use std::cell::Cell;
use std::rc::Rc;

use mlua::{Error, Function, HookTriggers, Lua, LuaOptions, LuaString, StdLib, Table, Value, VmState};
use scoped_tls_hkt::{ReborrowMut, scoped_thread_local};

use crate::codec::{Protocol, reply};

use super::compiled::{self, CompiledScripts};
use super::run_state::{MEMORY_BYTES_MAX, RunState};
use super::shebang::ScriptFlags;
use super::to_reply::{self, ReplyWriter};
use super::{
    CommandHost, Script, ScriptDigest, ScriptOutcome, Stop, TimeLimit, base_library, bit_library, errors, json_library,
    msgpack_library, random, redis_library, string_library, struct_library,
};

/// A VM that holds more than this after a run is thrown away.
const IDLE_MEMORY_BYTES_MAX: usize = 16 << 20;
/// How many instructions the VM executes between two looks at the clock: a microsecond as a rule, and two seconds if each of them
/// copies half of the VM's memory.
const HOOK_INSTRUCTIONS: u32 = 250;
/// What a reply takes at most as Lua values, per byte: an element of an array is 3 bytes in a reply, and 16 in a table that has
/// doubled its size.
const VALUE_BYTES_PER_REPLY_BYTE: usize = 64;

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

/// Makes Lua values for a reply. Under a memory limit each allocation is a protected call, which takes longer than all the rest; what
/// is sure to fit goes without.
#[inline]
pub(super) fn allocate<R>(lua: &Lua, reply_bytes: usize, make: impl FnOnce() -> mlua::Result<R>) -> mlua::Result<R> {
    if lua.used_memory() + reply_bytes.saturating_mul(VALUE_BYTES_PER_REPLY_BYTE) > MEMORY_BYTES_MAX {
        return make();
    }
    lua.set_memory_limit(0)?;
    let made = make();
    lua.set_memory_limit(MEMORY_BYTES_MAX)?;
    made
}

/// A VM with the sandbox, and the scripts that it has compiled.
pub(super) struct Vm {
    lua: Lua,
    state: Rc<RunState>,
    /// `run` of prelude.lua.
    run: Function,
    /// What guards the tables that scripts share. Nothing may be in them.
    guards: Vec<Table>,
    compiled: CompiledScripts,
    /// Out of memory or time, or something else that no later script should meet.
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
        let state = Rc::new(RunState::new(lua.globals().get("pcall")?));
        let native = base_library::table(&lua, &state)?;
        random::install(&lua, &lua.globals().get("math")?, &state)?;
        string_library::install(&lua, &lua.globals().get("string")?, &state)?;
        let libraries = lua.create_table()?;
        libraries.raw_set("redis", redis_library::table(&lua, &state)?)?;
        libraries.raw_set("bit", bit_library::table(&lua)?)?;
        libraries.raw_set("cjson", json_library::table(&lua, Rc::clone(&state.json))?)?;
        libraries.raw_set("cmsgpack", msgpack_library::table(&lua)?)?;
        libraries.raw_set("struct", struct_library::table(&lua)?)?;
        native.raw_set("libraries", libraries)?;
        let failed = {
            let state = state.clone();
            lua.create_function(move |lua, error: Value| failure(lua, &state, error))?
        };
        let prelude = lua.load(include_str!("prelude.lua")).set_name("=prelude");
        let (run, environment, guards): (Function, Table, Vec<Table>) = prelude.call((native, failed))?;
        lua.set_globals(environment)?;
        let vm = Self { lua, state, run, guards, compiled: CompiledScripts::default(), worn_out: false };
        vm.watch()?;
        vm.lua.set_memory_limit(MEMORY_BYTES_MAX)?;
        Ok(vm)
    }

    /// Has the clock looked at from time to time.
    fn watch(&self) -> mlua::Result<()> {
        let state = self.state.clone();
        let triggers = HookTriggers::new().every_nth_instruction(HOOK_INSTRUCTIONS);
        self.lua.set_global_hook(triggers, move |lua, _| state.check_time(lua).map(|()| VmState::Continue))
    }

    fn is_worn_out(&self) -> bool {
        self.worn_out || self.lua.used_memory() > IDLE_MEMORY_BYTES_MAX
    }

    pub(super) fn check(&mut self, source: &[u8]) -> Result<ScriptFlags, String> {
        compiled::compile(&self.lua, source).map(|(_, flags)| flags)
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
        let compiled = match self.compiled.get(&self.lua, source) {
            Ok(compiled) => compiled,
            Err(text) => {
                reply::error(out, &text);
                return ScriptOutcome::Replied;
            }
        };
        self.state.begin(limit, script.random_seed);
        let result = HOST.set(CurrentHost(host), || self.call(&compiled.function, script.keys, script.args));
        let length = out.len();
        let result = result.and_then(|(succeeded, value)| {
            let script_protocol = self.state.protocol.get();
            if self.state.outcome.get().is_none() && succeeded {
                ReplyWriter { protocol, script_protocol }.value(out, &value)?;
            }
            Ok((succeeded, value))
        });
        if compiled.may_insert {
            self.remove_left_behind();
        }
        if let Some(outcome) = self.state.outcome.take() {
            out.truncate(length);
            self.worn_out |= outcome == ScriptOutcome::TimedOut || self.watch().is_err();
            return outcome;
        }
        match result {
            Ok((true, _)) => {}
            Ok((false, error)) => self.write_error(out, source, &error),
            Err(error) => {
                out.truncate(length);
                self.worn_out = true;
                reply::error(out, &format!("ERR {error} script: {}", ScriptDigest::of(source)));
            }
        }
        ScriptOutcome::Replied
    }

    fn call(&self, function: &Function, keys: &[&[u8]], args: &[&[u8]]) -> mlua::Result<(bool, Value)> {
        let bytes = keys.iter().chain(args).map(|bytes| bytes.len() + 3).sum();
        let (keys, args) = allocate(&self.lua, bytes, || {
            let table = |texts: &[&[u8]]| {
                let table = self.lua.create_table_with_capacity(texts.len(), 0)?;
                for (index, text) in texts.iter().enumerate() {
                    // What is UTF-8 takes a shorter way through mlua.
                    match std::str::from_utf8(text) {
                        Ok(text) => table.raw_seti(index + 1, text)?,
                        Err(_) => table.raw_seti(index + 1, LuaString::wrap(text))?,
                    }
                }
                Ok::<_, Error>(table)
            };
            Ok((table(keys)?, table(args)?))
        })?;
        self.run.call((function, keys, args))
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

    /// `table.insert` writes into a guard, past its metatable.
    fn remove_left_behind(&mut self) {
        for guard in self.guards.iter().filter(|guard| !guard.is_empty()) {
            self.worn_out |= guard.clear().is_err();
        }
    }
}

/// The text of an error that no `pcall` has caught. The stack is still as it was when the error was raised.
fn failure(lua: &Lua, state: &RunState, error: Value) -> mlua::Result<Value> {
    state.failed_line.set(errors::script_line(lua));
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
