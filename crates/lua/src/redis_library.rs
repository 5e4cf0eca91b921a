//! The table `redis` of a script: commands, replies, the log.

use std::rc::Rc;

use mlua::{Lua, LuaString, MultiValue, Table, Value};
use ringkv_base::codec::Protocol;
use ringkv_base::redis_version::RedisVersion;

use super::arguments::{Arguments, to_number};
use super::c_api::{ArgumentsError, CommandArguments};
use super::current_host::HOST;
use super::run_state::RunState;
use super::{ScriptDigest, ScriptOutcome, Stop, errors, from_reply, numbers};

/// The buffer for replies is given back when a reply was larger than this.
const REPLY_BUFFER_BYTES_MAX: usize = 64 << 10;

/// A message of `redis.log` is cut off after this, as in Redis.
const LOG_BYTES_MAX: usize = 1024;
/// The levels of `redis.log`.
const LOG_LEVELS: [&str; 4] = ["LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING"];

pub(super) fn table(lua: &Lua, run: &Rc<RunState>, version: RedisVersion) -> mlua::Result<Table> {
    let redis = lua.create_table()?;
    redis.raw_set("call", run.function(lua, |lua, run, args| call(lua, run, args, OnError::Raise))?)?;
    redis.raw_set("pcall", run.function(lua, |lua, run, args| call(lua, run, args, OnError::Return))?)?;
    redis.raw_set("acl_check_cmd", run.function(lua, |lua, run, args| acl_check_cmd(lua, run, args))?)?;
    redis.raw_set("setresp", run.function(lua, |lua, run, args| setresp(lua, run, args))?)?;
    redis.raw_set("error_reply", run.function(lua, |lua, _, args| error_reply(lua, &args))?)?;
    redis.raw_set("status_reply", run.function(lua, |lua, _, args| status_reply(lua, &args))?)?;
    redis.raw_set("sha1hex", run.function(lua, |lua, run, args| sha1hex(lua, run, args))?)?;
    redis.raw_set("log", run.function(lua, |lua, run, args| log(lua, run, args))?)?;
    redis.raw_set("set_repl", run.function(lua, |lua, _, args| set_repl(lua, args))?)?;
    // Effects are replicated, never scripts, as since Redis 7.
    redis.raw_set("replicate_commands", run.function(lua, |_, _, ()| Ok(true))?)?;
    // There is no debugger: what Redis does outside of one.
    redis.raw_set("breakpoint", run.function(lua, |_, _, ()| Ok(false))?)?;
    redis.raw_set("debug", run.function(lua, |_, _, ()| Ok(()))?)?;
    for (level, name) in LOG_LEVELS.iter().enumerate() {
        redis.raw_set(*name, level)?;
    }
    for (name, flags) in [("REPL_NONE", 0), ("REPL_AOF", 1), ("REPL_SLAVE", 2), ("REPL_REPLICA", 2), ("REPL_ALL", 3)] {
        redis.raw_set(name, flags)?;
    }
    redis.raw_set("REDIS_VERSION", version.full_text())?;
    redis.raw_set("REDIS_VERSION_NUM", version.number())?;
    Ok(redis)
}

/// What `redis.call` and `redis.pcall` differ in.
#[derive(Clone, Copy)]
enum OnError {
    Raise,
    Return,
}

impl OnError {
    fn handle(self, lua: &Lua, text: &[u8]) -> mlua::Result<Value> {
        match self {
            Self::Raise => Err(errors::reply(text)),
            Self::Return => errors::error_table(lua, text),
        }
    }
}

fn error_text(error: ArgumentsError) -> &'static [u8] {
    match error {
        ArgumentsError::Missing => b"ERR Please specify at least one argument for this redis lib call",
        ArgumentsError::WrongType => b"ERR Lua redis lib command arguments must be strings or integers",
        ArgumentsError::TooLarge => b"ERR the arguments of this command are longer than 64 MB; use several commands",
    }
}

/// Passes a command to `execute`, unless the run's time is up: commands may take longer than the instructions between two calls of the
/// hook.
fn with_command<R>(
    lua: &Lua,
    run: &RunState,
    args: CommandArguments,
    execute: impl FnOnce(&[&[u8]]) -> R,
) -> mlua::Result<Result<R, ArgumentsError>> {
    let executed = args.consume(|command| {
        let bytes = command.iter().map(|argument| argument.len()).sum();
        run.limits.check_time_for(lua, bytes).map(|()| execute(command))
    });
    match executed {
        Ok(result) => result.map(Ok),
        Err(error) => run.limits.check_time(lua).map(|()| Err(error)),
    }
}

fn call(lua: &Lua, run: &RunState, args: CommandArguments, on_error: OnError) -> mlua::Result<Value> {
    let mut reply = run.reply.take();
    reply.clear();
    let execute = |command: &[&[u8]]| HOST.with(|host| host.call(command, run.protocol.get(), &mut reply));
    match with_command(lua, run, args, execute)? {
        Ok(Ok(())) => {}
        Ok(Err(Stop)) => return Err(run.limits.end(lua, ScriptOutcome::Stopped)),
        Err(error) => return on_error.handle(lua, error_text(error)),
    }
    let value = match reply.strip_prefix(b"-") {
        Some(text) => on_error.handle(lua, text.strip_suffix(b"\r\n").unwrap_or(text)),
        None => from_reply::value(lua, &run.limits, &reply),
    };
    if reply.capacity() <= REPLY_BUFFER_BYTES_MAX {
        run.reply.set(reply);
    }
    value
}

fn acl_check_cmd(lua: &Lua, run: &RunState, args: CommandArguments) -> mlua::Result<bool> {
    let allowed = with_command(lua, run, args, |command| HOST.with(|host| host.may_call(command)))?;
    let allowed = allowed.map_err(|error| errors::reply(error_text(error)))?;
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

fn sha1hex(lua: &Lua, run: &RunState, args: MultiValue) -> mlua::Result<String> {
    let args = Arguments::new(lua, args);
    if args.len() != 1 {
        return Err(errors::reply("ERR wrong number of arguments"));
    }
    let text = args.get(1).map(|value| text_of(value, usize::MAX)).unwrap_or_default();
    run.limits.check_time_for(lua, text.len())?;
    Ok(ScriptDigest::of(&text).to_string())
}

/// A number, or the first bytes of a string; empty for other values.
fn text_of(value: &Value, bytes_max: usize) -> Vec<u8> {
    match value {
        Value::String(text) => text.as_bytes().iter().take(bytes_max).copied().collect(),
        other => super::arguments::number_text(other).into_bytes(),
    }
}

/// Writes the arguments to the node's log, escaped: a script cannot make lines of its own there.
fn log(lua: &Lua, run: &RunState, args: MultiValue) -> mlua::Result<()> {
    let args = Arguments::new(lua, args);
    if args.len() < 2 {
        return Err(errors::reply("ERR redis.log() requires two arguments or more."));
    }
    if args.get(1).and_then(|value| to_number(lua, value)).is_none() {
        return Err(errors::reply("ERR First argument must be a number (log level)."));
    }
    // To write the log takes longer than the instructions between two calls of the hook.
    run.limits.check_time(lua)?;
    let values = (2..=args.len()).filter_map(|number| args.get(number));
    let bytes = values.flat_map(|value| std::iter::once(b' ').chain(text_of(value, LOG_BYTES_MAX)));
    let text: Vec<u8> = bytes.skip(1).take(LOG_BYTES_MAX).collect();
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
