//! `redis.register_function`, by which the text of a library hands over its functions.

use std::collections::HashSet;
use std::rc::Rc;

use mlua::{Function, Lua, MultiValue, RegistryKey, Table, Value};

use super::arguments::number_text;
use super::errors;
use super::library::{INVALID_NAME, Library, LibraryFunction};
use super::run_state::RunState;
use super::shebang::ScriptFlags;

/// The names and descriptions of a library's functions, with [`FUNCTION_BYTES`] for each. They are outside the VM's memory.
const BYTES_MAX: usize = 4 << 20;
/// What a function takes beside its name and its description.
const FUNCTION_BYTES: usize = 128;

/// What the library that is being loaded has registered so far.
#[derive(Default)]
pub(super) struct Registered {
    /// Each function with its callback.
    pub(super) functions: Vec<(LibraryFunction, RegistryKey)>,
    /// Their names in lower case.
    names: HashSet<String>,
    bytes: usize,
}

/// The arguments of a registration, by position or by name.
#[derive(Default)]
struct Registration {
    name: Option<Vec<u8>>,
    callback: Option<Function>,
    description: Option<Vec<u8>>,
    flags: ScriptFlags,
}

/// The function `redis.register_function`.
pub(super) fn function(lua: &Lua, run: &Rc<RunState>) -> mlua::Result<Function> {
    run.function(lua, |lua, run, args: MultiValue| {
        if run.registered.borrow().is_none() {
            return Err(error("redis.register_function can only be called on FUNCTION LOAD command"));
        }
        let registration = match &args.into_vec()[..] {
            [Value::Table(table)] => by_name(lua, run, table)?,
            [_] => {
                return Err(error(
                    "calling redis.register_function with a single argument is only applicable to Lua table \
                     (representing named arguments).",
                ));
            }
            [name, callback] => by_position(name, callback)?,
            _ => return Err(error("wrong number of arguments to redis.register_function")),
        };
        run.registered.borrow_mut().get_or_insert_default().add(lua, registration)
    })
}

impl Registered {
    fn add(
        &mut self,
        lua: &Lua,
        Registration { name, callback, description, flags }: Registration,
    ) -> mlua::Result<()> {
        let name = name.ok_or_else(|| error("redis.register_function must get a function name argument"))?;
        let callback = callback.ok_or_else(|| error("redis.register_function must get a callback argument"))?;
        let name = Library::valid_name(&name).ok_or_else(|| error(INVALID_NAME))?.to_owned();
        self.bytes += FUNCTION_BYTES + name.len() + description.as_ref().map_or(0, Vec::len);
        if self.bytes > BYTES_MAX {
            return Err(error("the library has too many functions, or too long descriptions; divide it"));
        }
        if !self.names.insert(name.to_ascii_lowercase()) {
            return Err(error("Function already exists in the library"));
        }
        self.functions.push((LibraryFunction { name, description, flags }, lua.create_registry_value(callback)?));
        Ok(())
    }
}

fn by_position(name: &Value, callback: &Value) -> mlua::Result<Registration> {
    let name = text(name).ok_or_else(|| error("first argument to redis.register_function must be a string"))?;
    let Value::Function(callback) = callback else {
        return Err(error("second argument to redis.register_function must be a function"));
    };
    Ok(Registration { name: Some(name), callback: Some(callback.clone()), ..Registration::default() })
}

fn by_name(lua: &Lua, run: &RunState, table: &Table) -> mlua::Result<Registration> {
    let mut registration = Registration::default();
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        let key =
            text(&key).ok_or_else(|| error("named argument key given to redis.register_function is not a string"))?;
        let wrong = |name, kind| error(&format!("{name} argument given to redis.register_function must be a {kind}"));
        match (&*key.to_ascii_lowercase(), value) {
            (b"function_name", value) => {
                registration.name = Some(text(&value).ok_or_else(|| wrong("function_name", "string"))?);
            }
            (b"description", value) => {
                registration.description = Some(text(&value).ok_or_else(|| wrong("description", "string"))?);
            }
            (b"callback", Value::Function(callback)) => registration.callback = Some(callback),
            (b"callback", _) => return Err(wrong("callback", "function")),
            (b"flags", Value::Table(names)) => registration.flags = flags(lua, run, &names)?,
            (b"flags", _) => {
                return Err(error(
                    "flags argument to redis.register_function must be a table representing function flags",
                ));
            }
            _ => return Err(error("unknown argument given to redis.register_function")),
        }
    }
    Ok(registration)
}

fn flags(lua: &Lua, run: &RunState, names: &Table) -> mlua::Result<ScriptFlags> {
    let mut flags = ScriptFlags::default();
    for name in names.sequence_values::<Value>() {
        run.limits.step(lua)?;
        if !text(&name?).is_some_and(|name| flags.set(&name.to_ascii_lowercase())) {
            return Err(error("unknown flag given"));
        }
    }
    Ok(flags)
}

/// A string, or a number as one.
fn text(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::String(text) => Some(text.as_bytes().to_vec()),
        Value::Integer(_) | Value::Number(_) => Some(number_text(value).into_bytes()),
        _ => None,
    }
}

fn error(text: &str) -> mlua::Error {
    errors::reply(format!("ERR {text}"))
}
