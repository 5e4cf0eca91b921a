//! The table `redis` of a script: commands, replies, the log.

use std::rc::Rc;

use mlua::{Lua, LuaString, MultiValue, Table, Value};
use smallvec::SmallVec;

use crate::codec::Protocol;

use super::arguments::{Arguments, to_number};
use super::errors::{self, Raised};
use super::numbers::{self, EXACT_DIGITS};
use super::run_state::RunState;
use super::vm::{HOST, allocate};
use super::{ScriptDigest, ScriptOutcome, Stop, from_reply};

/// The version that scripts are told: the one whose behaviour this module has.
const REDIS_VERSION: &str = "7.0.15";
const REDIS_VERSION_NUM: i64 = 0x0007_000f;

/// The buffer for replies is given back when a reply was larger than this.
const REPLY_BUFFER_BYTES_MAX: usize = 64 << 10;

/// The levels of `redis.log`.
const LOG_LEVELS: [&str; 4] = ["LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING"];

pub(super) fn table(lua: &Lua, state: &Rc<RunState>) -> mlua::Result<Table> {
    let redis = lua.create_table()?;
    let run = state.clone();
    redis.raw_set("call", lua.create_function(move |lua, args: MultiValue| call(lua, &run, &args, true))?)?;
    let run = state.clone();
    redis.raw_set("pcall", lua.create_function(move |lua, args: MultiValue| call(lua, &run, &args, false))?)?;
    let run = state.clone();
    redis.raw_set("acl_check_cmd", lua.create_function(move |_, args: MultiValue| acl_check_cmd(&run, &args))?)?;
    let run = state.clone();
    redis.raw_set("setresp", lua.create_function(move |lua, args| setresp(lua, &run, args))?)?;
    redis.raw_set("error_reply", lua.create_function(|lua, args: MultiValue| error_reply(lua, &args))?)?;
    redis.raw_set("status_reply", lua.create_function(|lua, args: MultiValue| status_reply(lua, &args))?)?;
    redis.raw_set("sha1hex", lua.create_function(sha1hex)?)?;
    redis.raw_set("log", lua.create_function(log)?)?;
    redis.raw_set("set_repl", lua.create_function(set_repl)?)?;
    // Effects are replicated, never scripts, as since Redis 7.
    redis.raw_set("replicate_commands", lua.create_function(|_, _: MultiValue| Ok(true))?)?;
    // There is no debugger: what Redis does outside of one.
    redis.raw_set("breakpoint", lua.create_function(|_, _: MultiValue| Ok(false))?)?;
    redis.raw_set("debug", lua.create_function(|_, _: MultiValue| Ok(()))?)?;
    for (level, name) in LOG_LEVELS.iter().enumerate() {
        redis.raw_set(*name, level)?;
    }
    for (name, flags) in [("REPL_NONE", 0), ("REPL_AOF", 1), ("REPL_SLAVE", 2), ("REPL_REPLICA", 2), ("REPL_ALL", 3)] {
        redis.raw_set(name, flags)?;
    }
    redis.raw_set("REDIS_VERSION", REDIS_VERSION)?;
    redis.raw_set("REDIS_VERSION_NUM", REDIS_VERSION_NUM)?;
    Ok(redis)
}

/// The arguments of a command as bytes.
struct CommandArguments(SmallVec<[Argument; 6]>);

enum Argument {
    Text(mlua::BorrowedBytes),
    Number(String),
}

impl Argument {
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Text(text) => text,
            Self::Number(text) => text.as_bytes(),
        }
    }
}

/// Integers up to this one are written without an exponent, and are exact.
const EXACT_INTEGER_MAX: u64 = 1 << 53;

fn exact(number: f64) -> Argument {
    Argument::Number(numbers::general(number, EXACT_DIGITS))
}

impl CommandArguments {
    fn new(args: &MultiValue) -> Result<Self, &'static str> {
        if args.is_empty() {
            return Err("ERR Please specify at least one argument for this redis lib call");
        }
        let bytes = |value: &Value| match value {
            Value::String(text) => Some(Argument::Text(text.as_bytes())),
            Value::Integer(number) if number.unsigned_abs() <= EXACT_INTEGER_MAX => {
                Some(Argument::Number(number.to_string()))
            }
            Value::Integer(number) => Some(exact(numbers::from_integer(*number))),
            Value::Number(number) => Some(exact(*number)),
            _ => None,
        };
        let arguments: Option<_> = args.iter().map(bytes).collect();
        arguments.map(Self).ok_or("ERR Lua redis lib command arguments must be strings or integers")
    }

    fn slices(&self) -> SmallVec<[&[u8]; 6]> {
        self.0.iter().map(Argument::bytes).collect()
    }
}

/// `redis.call` and `redis.pcall`, which differ in what they do with an error.
fn call(lua: &Lua, run: &RunState, args: &MultiValue, raises: bool) -> mlua::Result<Value> {
    if run.outcome.get().is_some() {
        return Err(Raised::End.into());
    }
    // Commands may take longer than the instructions between two calls of the hook.
    run.check_time(lua)?;
    let arguments = match CommandArguments::new(args) {
        Ok(arguments) => arguments,
        Err(text) if raises => return Err(errors::reply(text)),
        Err(text) => return errors::error_table(lua, text.as_bytes()),
    };
    let mut reply = run.reply.take();
    reply.clear();
    let result = HOST.with(|host| host.call(&arguments.slices(), run.protocol.get(), &mut reply));
    if result == Err(Stop) {
        return Err(run.end(lua, ScriptOutcome::Stopped));
    }
    let value = match reply.strip_prefix(b"-") {
        Some(text) if raises => Err(errors::reply(text.strip_suffix(b"\r\n").unwrap_or(text))),
        _ => allocate(lua, reply.len(), || from_reply::value(lua, &reply)),
    };
    if reply.capacity() <= REPLY_BUFFER_BYTES_MAX {
        run.reply.set(reply);
    }
    value
}

fn acl_check_cmd(run: &RunState, args: &MultiValue) -> mlua::Result<bool> {
    if run.outcome.get().is_some() {
        return Err(Raised::End.into());
    }
    let arguments = CommandArguments::new(args).map_err(errors::reply)?;
    let allowed = HOST.with(|host| host.may_call(&arguments.slices()));
    allowed.ok_or_else(|| errors::reply("ERR Invalid command passed to redis.acl_check_cmd()"))
}

fn setresp(lua: &Lua, run: &RunState, args: MultiValue) -> mlua::Result<()> {
    let args = Arguments::new(lua, args);
    if args.len() != 1 {
        return Err(errors::reply("ERR redis.setresp() requires one argument."));
    }
    let protocol = match integer(lua, args.get(1)) {
        2 => Protocol::Resp2,
        3 => Protocol::Resp3,
        _ => return Err(errors::reply("ERR RESP version must be 2 or 3.")),
    };
    run.protocol.set(protocol);
    Ok(())
}

/// A number as an integer; 0 for what is none.
fn integer(lua: &Lua, value: Option<&Value>) -> i64 {
    value.and_then(|value| to_number(lua, value)).map_or(0, numbers::to_integer)
}

/// The only argument, if it is a string.
fn only_string(args: &MultiValue) -> Option<&LuaString> {
    match args.front() {
        Some(Value::String(text)) if args.len() == 1 => Some(text),
        _ => None,
    }
}

const WRONG_REPLY_ARGUMENTS: &[u8] = b"ERR wrong number or type of arguments";

/// A text without a code gets `ERR`.
fn error_reply(lua: &Lua, args: &MultiValue) -> mlua::Result<Value> {
    let Some(text) = only_string(args) else { return errors::error_table(lua, WRONG_REPLY_ARGUMENTS) };
    let text = text.as_bytes();
    let text = text.strip_prefix(b"-").unwrap_or(&text);
    if text.contains(&b' ') {
        return errors::error_table(lua, text);
    }
    errors::error_table(lua, &[b"ERR ", text].concat())
}

fn status_reply(lua: &Lua, args: &MultiValue) -> mlua::Result<Value> {
    let Some(text) = only_string(args) else { return errors::error_table(lua, WRONG_REPLY_ARGUMENTS) };
    let table = lua.create_table_with_capacity(0, 1)?;
    table.raw_set("ok", text)?;
    Ok(Value::Table(table))
}

fn sha1hex(lua: &Lua, args: MultiValue) -> mlua::Result<String> {
    let args = Arguments::new(lua, args);
    if args.len() != 1 {
        return Err(errors::reply("ERR wrong number of arguments"));
    }
    let text = args.get(1).map(text_of).unwrap_or_default();
    Ok(ScriptDigest::of(&text).to_string())
}

/// A string or number as bytes; empty for other values.
fn text_of(value: &Value) -> Vec<u8> {
    match value {
        Value::String(text) => text.as_bytes().to_vec(),
        other => super::arguments::number_text(other).into_bytes(),
    }
}

/// Writes the arguments to the node's log, escaped: a script cannot make lines of its own there.
fn log(lua: &Lua, args: MultiValue) -> mlua::Result<()> {
    let args = Arguments::new(lua, args);
    if args.len() < 2 {
        return Err(errors::reply("ERR redis.log() requires two arguments or more."));
    }
    if args.get(1).and_then(|value| to_number(lua, value)).is_none() {
        return Err(errors::reply("ERR First argument must be a number (log level)."));
    }
    let texts: Vec<Vec<u8>> = (2..=args.len()).filter_map(|number| args.get(number)).map(text_of).collect();
    let text = texts.join(&b' ');
    let text = text.escape_ascii();
    match integer(lua, args.get(1)) {
        0 => tracing::debug!(%text, "script"),
        1 | 2 => tracing::info!(%text, "script"),
        3 => tracing::warn!(%text, "script"),
        _ => return Err(errors::reply("ERR Invalid debug level.")),
    }
    Ok(())
}

/// Nothing here is replicated by a log of commands, so that the flags are checked and have no effect.
fn set_repl(lua: &Lua, args: MultiValue) -> mlua::Result<()> {
    let args = Arguments::new(lua, args);
    if args.len() != 1 {
        return Err(errors::reply("ERR redis.set_repl() requires two arguments."));
    }
    if !(0..=3).contains(&integer(lua, args.get(1))) {
        let text = "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.";
        return Err(errors::reply(text));
    }
    Ok(())
}
