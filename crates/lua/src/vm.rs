//! One Lua VM per thread: how it is set up, and how it runs a script, a function or the text of a library.
//!
//! A script's time and memory are bounded by the VM (`limits.rs`), not by the script's good will. C functions call no hook, so those
//! that can run long are replaced.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use mlua::{Function, HookTriggers, Lua, LuaOptions, LuaString, StdLib, Table, Value, VmState};
use ringkv_base::codec::{Protocol, reply};
use ringkv_base::memory::job;
use ringkv_base::redis_version::RedisVersion;

use super::c_api::{self, Callbacks};
use super::compiled::{COMPILER_TIME_MIN, CompileError, CompiledScripts, LoadedLibraries, compile_library};
use super::current_host::{CurrentHost, HOST};
use super::library::{Library, LibraryFunction};
use super::limits;
use super::registration::{self, Registered};
use super::run_state::RunState;
use super::to_reply::{self, FieldNames, ReplyWriter};
use super::vm_memory::VmMemory;
use super::{
    CommandHost, Script, ScriptDigest, ScriptOutcome, TimeLimit, base_library, bit_library, errors, json_library,
    msgpack_library, os_library, random, redis_library, string_library, struct_library, table_library,
};

/// A VM that holds more than this after a run is thrown away.
const IDLE_MEMORY_BYTES_MAX: usize = 16 << 20;

/// How long FUNCTION LOAD lets the text of a library compile, and then run.
const LIBRARY_TIME_MAX: Duration = Duration::from_millis(500);
const REGISTRATION_FAILED: &str = "ERR Error registering functions: ";

/// What a run calls.
#[derive(Clone, Copy)]
pub(super) enum Code<'a> {
    /// The text of its script, whose digest may be known.
    Text(Option<ScriptDigest>),
    /// The function of a library with this name.
    Function(&'a Library, &'a str),
}

thread_local! {
    /// Taken out while it runs: if a host panics, the VM is dropped with all that the script has left in it.
    static VM: Cell<Option<Box<Vm>>> = const { Cell::new(None) };
}

/// Calls a function with this thread's VM.
pub(super) fn with_vm<R>(call: impl FnOnce(&mut Vm) -> R) -> R {
    let idle = VM.take().filter(|vm| vm.redis_version == RedisVersion::reported());
    let mut vm = idle.unwrap_or_else(|| Box::new(Vm::new()));
    let result = call(&mut vm);
    if !vm.is_worn_out() {
        vm.memory.set(vm.lua.used_memory());
        VM.set(Some(vm));
    }
    result
}

/// A VM with the sandbox, and the scripts that it has compiled.
pub(super) struct Vm {
    lua: Lua,
    state: Rc<RunState>,
    /// The functions of the same names in prelude.lua.
    run_script: Function,
    run_function: Function,
    run_library: Function,
    field_names: FieldNames,
    compiled: CompiledScripts,
    libraries: LoadedLibraries,
    memory: VmMemory,
    /// The version in its read-only table `redis`. When the node reports another one, the VM is replaced.
    redis_version: RedisVersion,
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
        let redis_version = RedisVersion::reported();
        let native = install_libraries(&lua, &state, redis_version)?;
        let prelude = lua.load(include_str!("prelude.lua")).set_name(errors::PRELUDE_NAME);
        let note_line = state.function(&lua, |lua, run, ()| {
            run.failed_line.set(errors::script_line(lua));
            Ok(())
        })?;
        let call_script = c_api::create_script_caller(&lua, &note_line, &state.function(&lua, failure)?)?;
        let (run_script, run_function, run_library, environment) =
            prelude.call((native, call_script, &state.contents))?;
        lua.set_globals(environment)?;
        let field_names = FieldNames::new(&lua)?;
        let (watched, triggers) = (Rc::clone(&state), HookTriggers::new().every_nth_instruction(1));
        lua.set_global_hook(triggers, move |lua, _| watched.limits.watch(lua).map(|()| VmState::Continue))?;
        lua.set_memory_limit(limits::memory_max())?;
        let (compiled, libraries) = Default::default();
        Ok(Self {
            lua,
            state,
            run_script,
            run_function,
            run_library,
            field_names,
            compiled,
            libraries,
            memory: VmMemory::default(),
            redis_version,
            worn_out: false,
        })
    }

    fn is_worn_out(&self) -> bool {
        let used = self.lua.used_memory();
        // Jobs have many threads, and what a VM keeps there after its job would count nowhere.
        self.worn_out || used > limits::SMALL_VM_BYTES && (used > IDLE_MEMORY_BYTES_MAX || job::reserved_bytes() > 0)
    }

    pub(super) fn check(&mut self, source: &[u8], time: Duration, bytes_max: usize) -> Result<(), CompileError> {
        self.state.limits.set_memory_max(&self.lua, bytes_max);
        self.compiled.get(&self.lua, source, None, time).map(drop)
    }

    /// The functions that the text of a library registers.
    pub(super) fn inspect_library(&mut self, source: &[u8]) -> Result<Vec<LibraryFunction>, String> {
        match self.register(source, LIBRARY_TIME_MAX) {
            Ok(registered) => Ok(registered.functions.into_iter().map(|(function, _)| function).collect()),
            Err(CompileError::TimedOut) => Err(format!("{REGISTRATION_FAILED}ERR FUNCTION LOAD timeout")),
            Err(CompileError::Invalid(text)) => Err(text),
        }
    }

    /// Compiles and runs the text of a library, each within this time.
    fn register(&mut self, source: &[u8], time: Duration) -> Result<Registered, CompileError> {
        self.lua.expire_registry_values();
        let chunk = compile_library(&self.lua, source, time)?;
        self.state.begin(&self.lua, TimeLimit(time.max(COMPILER_TIME_MIN)), 0);
        self.state.registered.replace(Some(Registered::default()));
        let result = self.run_library.call::<(bool, Value)>(chunk);
        let registered = self.state.registered.take().unwrap_or_default();
        let text = match result {
            _ if self.state.limits.outcome().is_some() => return Err(CompileError::TimedOut),
            Ok((true, _)) => return Ok(registered),
            Ok((false, error)) => String::from_utf8_lossy(&self.error_text(&error)).into_owned(),
            Err(error) => {
                self.worn_out = true;
                errors::describe(&error)
            }
        };
        Err(CompileError::Invalid(format!("{REGISTRATION_FAILED}{text}")))
    }

    /// The callback of a function. If its library is new to this VM, its text is run first.
    fn callback(&mut self, library: &Library, name: &str, time: Duration) -> Result<Function, CompileError> {
        let registered = match self.libraries.get(library) {
            Some(callbacks) => callbacks.get(name),
            None => {
                let functions = self.register(&library.source, time)?.functions.into_iter();
                self.libraries.insert(&self.lua, library, functions.map(|(function, key)| (function.name, key)));
                self.libraries.get(library).and_then(|callbacks| callbacks.get(name))
            }
        };
        let key = registered.ok_or_else(|| CompileError::Invalid("ERR Function not found".to_owned()))?;
        self.lua.registry_value(key).map_err(|error| CompileError::Invalid(format!("ERR {}", errors::describe(&error))))
    }

    /// Runs a script, or else a function with the script's keys and arguments.
    pub(super) fn run(
        &mut self,
        script: &Script<'_>,
        called: Code<'_>,
        protocol: Protocol,
        limit: TimeLimit,
        host: &mut dyn CommandHost,
        out: &mut Vec<u8>,
    ) -> ScriptOutcome {
        self.state.limits.set_memory_max(&self.lua, host.memory_bytes_max());
        let code = match called {
            Code::Text(digest) => self.compiled.get(&self.lua, script.source, digest, limit.0),
            Code::Function(library, name) => self.callback(library, name, limit.0),
        };
        let code = match code {
            Ok(code) => code,
            Err(CompileError::TimedOut) => return ScriptOutcome::TimedOut,
            Err(CompileError::Invalid(text)) => {
                reply::error(out, &text);
                return ScriptOutcome::Replied;
            }
        };
        self.state.limits.follow(Some(host));
        self.state.begin(&self.lua, limit, script.random_seed);
        let length = out.len();
        let runner = if matches!(called, Code::Function(..)) { &self.run_function } else { &self.run_script };
        let result = HOST.set(CurrentHost(host), || {
            let result = runner.call::<(bool, Value)>((code, self.strings(script.keys)?, self.strings(script.args)?));
            // The reply is written without the host.
            self.state.limits.revise_time();
            result
        });
        let error = result.and_then(|(succeeded, value)| match succeeded {
            true => {
                ReplyWriter::new(&self.lua, &self.state, &self.field_names, protocol, out).write(&value).map(|()| None)
            }
            false => Ok(Some(value)),
        });
        self.state.limits.follow(None);
        if let Some(outcome) = self.state.limits.outcome() {
            out.truncate(length);
            return outcome;
        }
        let origin = || match called {
            Code::Text(_) => (ScriptDigest::of(script.source).to_string(), errors::SCRIPT_CHUNK_NAME),
            Code::Function(_, name) => (name.to_owned(), errors::LIBRARY_CHUNK_NAME),
        };
        match error {
            Ok(None) => {}
            Ok(Some(error)) => self.write_error(out, origin(), &error),
            Err(error) => {
                out.truncate(length);
                self.worn_out = true;
                reply::error(out, &format!("ERR {} script: {}", errors::describe(&error), origin().0));
            }
        }
        ScriptOutcome::Replied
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

    /// Appends the error of a script or a function, with its name, and the chunk and the line where it happened.
    fn write_error(&mut self, out: &mut Vec<u8>, (name, chunk): (String, &str), error: &Value) {
        let mut text = self.error_text(error);
        let is_out_of_memory = text == b"ERR not enough memory";
        text.extend_from_slice(format!(" script: {name}").as_bytes());
        if let Some(line) = self.state.failed_line.get() {
            text.extend_from_slice(format!(", on {chunk}:{line}.").as_bytes());
        }
        if is_out_of_memory {
            text.extend_from_slice(format!(" (script-memory-bytes-max is {})", limits::memory_max()).as_bytes());
        }
        reply::line(out, b'-', &text);
    }

    fn error_text(&mut self, error: &Value) -> Vec<u8> {
        let mut text = match error {
            Value::String(text) => to_reply::until_nul(&text.as_bytes()).to_vec(),
            other => format!("ERR {}", super::arguments::type_name(other)).into_bytes(),
        };
        if text == b"not enough memory" {
            self.worn_out = true;
            text.splice(0..0, *b"ERR ");
        }
        text
    }
}

/// Changes Lua's own libraries, and returns the table of the other functions and libraries for prelude.lua.
fn install_libraries(lua: &Lua, run: &Rc<RunState>, redis_version: RedisVersion) -> mlua::Result<Table> {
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
    libraries.raw_set("redis", redis_library::table(lua, run, redis_version)?)?;
    libraries.raw_set("bit", bit_library::table(lua, run)?)?;
    libraries.raw_set("cjson", json_library::table(lua, run, Rc::clone(&run.json))?)?;
    libraries.raw_set("cmsgpack", msgpack_library::table(lua, run)?)?;
    libraries.raw_set("os", os_library::table(lua, run)?)?;
    libraries.raw_set("struct", struct_library::table(lua, run)?)?;
    native.raw_set("libraries", libraries)?;
    native.raw_set("register_function", registration::function(lua, run)?)?;
    Ok(native)
}

/// The text of an error that no `pcall` has caught.
fn failure(lua: &Lua, state: &Rc<RunState>, error: Value) -> mlua::Result<Value> {
    if state.limits.outcome().is_some() {
        return Ok(Value::Nil);
    }
    let carried = state.carried.take();
    let error = errors::to_lua(lua, error, carried)?;
    if let Value::Table(table) = &error {
        let text = lua.coerce_string(table.raw_get("err")?)?;
        return text.map_or_else(|| lua.create_string("ERR unknown error"), Ok).map(Value::String);
    }
    let text = match state.readable(&lua.globals())?.raw_get::<Function>("tostring")?.call::<LuaString>(&error) {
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
