//! The functions of Lua's string library that can run long without calling a hook: those with patterns, and `rep`.

use std::rc::Rc;

use mlua::{Function, Lua, LuaString, MultiValue, Table, Value};

use super::arguments::{Arguments, number_text, type_name};
use super::buffer::Buffer;
use super::c_api::create_search;
use super::limits;
use super::pattern::{self, Matcher};
use super::run_state::RunState;
use super::{errors, numbers};

/// Puts the functions into the table `string`, and the parts of `gmatch` into `native`, for prelude.lua.
pub(super) fn install(lua: &Lua, string: &Table, native: &Table, run: &Rc<RunState>) -> mlua::Result<()> {
    let check_time = run.function(lua, |lua, run, ()| run.limits.check_time(lua))?;
    for (name, bounded) in [("find", run.function(lua, find)?), ("match", run.function(lua, first_match)?)] {
        string.raw_set(name, create_search(lua, &string.raw_get(name)?, &check_time, &bounded)?)?;
    }
    string.raw_set("gsub", run.function(lua, gsub)?)?;
    string.raw_set("rep", run.function(lua, rep)?)?;
    native.raw_set("gmatch", run.function(lua, make_gmatch)?)?;
    native.raw_set("next_match", run.function(lua, next_match)?)
}

/// The subject, the pattern, the start, and whether the pattern is plain text.
type SearchArguments = (LuaString, LuaString, Option<f64>, bool);

/// Where a search begins. `start` counts from 1, or from the end if it is negative.
fn start_in(subject: &[u8], start: Option<f64>) -> usize {
    let start = start.map_or(1, numbers::to_integer);
    match usize::try_from(start) {
        Ok(start) => start.saturating_sub(1).min(subject.len()),
        Err(_) => subject.len().saturating_sub(usize::try_from(start.unsigned_abs()).unwrap_or(usize::MAX)),
    }
}

/// A pattern without its anchor, and whether it has one.
fn anchored(pattern: &[u8]) -> (&[u8], bool) {
    pattern.strip_prefix(b"^").map_or((pattern, false), |rest| (rest, true))
}

fn position(index: usize) -> Value {
    Value::Number(numbers::from_integer(i64::try_from(index).unwrap_or(i64::MAX)))
}

fn find(
    lua: &Lua,
    run: &Rc<RunState>,
    (subject, pattern, start, is_plain): SearchArguments,
) -> mlua::Result<MultiValue> {
    let (subject, pattern) = (subject.as_bytes(), pattern.as_bytes());
    let from = start_in(&subject, start);
    let bounds = |start: usize, end| MultiValue::from_iter([position(start + 1), position(end)]);
    if is_plain || pattern::is_plain(&pattern) {
        let found = memchr::memmem::find(&subject[from..], &pattern);
        return Ok(found.map_or_else(nil, |found| bounds(from + found, from + found + pattern.len())));
    }
    let (pattern, is_anchored) = anchored(&pattern);
    let mut matcher = Matcher::new(lua, &run.limits, &subject, pattern).called_indirectly();
    let Some((start, end)) = matcher.find(from, is_anchored)? else { return Ok(nil()) };
    let mut results = bounds(start, end);
    for index in 0..matcher.captures() {
        results.push_back(matcher.value(index, start, end)?);
    }
    Ok(results)
}

fn nil() -> MultiValue {
    MultiValue::from_iter([Value::Nil])
}

fn first_match(
    lua: &Lua,
    run: &Rc<RunState>,
    (subject, pattern, start, _): SearchArguments,
) -> mlua::Result<MultiValue> {
    let (subject, pattern) = (subject.as_bytes(), pattern.as_bytes());
    let (pattern, is_anchored) = anchored(&pattern);
    let mut matcher = Matcher::new(lua, &run.limits, &subject, pattern).called_indirectly();
    let Some((start, end)) = matcher.find(start_in(&subject, start), is_anchored)? else { return Ok(nil()) };
    matcher.all_values(start, end).map(MultiValue::from_vec)
}

/// Returns `gmatch`, which checks its arguments and has `make_iterator` do the rest.
fn make_gmatch(lua: &Lua, run: &Rc<RunState>, make_iterator: Function) -> mlua::Result<Function> {
    run.function(lua, move |lua, run, args| {
        let args = Arguments::new(lua, args);
        run.call_lua(&make_iterator, (args.string(1)?, args.string(2)?))
    })
}

/// Where the search after this one begins, and the values of the first match at or after `from`.
fn next_match(
    lua: &Lua,
    run: &Rc<RunState>,
    (subject, pattern, from): (LuaString, LuaString, usize),
) -> mlua::Result<(usize, MultiValue)> {
    let (subject, pattern) = (subject.as_bytes(), pattern.as_bytes());
    let mut matcher = Matcher::new(lua, &run.limits, &subject, &pattern);
    match matcher.find(from, false)? {
        Some((start, end)) => Ok((end.max(start + 1), MultiValue::from_vec(matcher.all_values(start, end)?))),
        None => Ok((subject.len() + 1, MultiValue::new())),
    }
}

/// What `gsub` puts in place of a match.
enum Replacement {
    Text(LuaString),
    Table(Table),
    Function(Function),
}

fn gsub(lua: &Lua, run: &Rc<RunState>, args: MultiValue) -> mlua::Result<MultiValue> {
    let args = Arguments::new(lua, args);
    let (subject, pattern) = (args.string(1)?, args.string(2)?);
    let replacement = match args.get(3) {
        Some(Value::Table(table)) => Replacement::Table(table.clone()),
        Some(Value::Function(function)) => Replacement::Function(function.clone()),
        Some(Value::String(_) | Value::Integer(_) | Value::Number(_)) => Replacement::Text(args.string(3)?),
        _ => return Err(args.bad(3, "string/function/table expected")),
    };
    let (subject, pattern) = (subject.as_bytes(), pattern.as_bytes());
    let all = i64::try_from(subject.len() + 1).unwrap_or(i64::MAX);
    let replacements_max = args.integer_or(4, all)?;
    let (pattern, is_anchored) = anchored(&pattern);
    let mut matcher = Matcher::new(lua, &run.limits, &subject, pattern);
    let mut result = Buffer::new(&run.limits);
    let (mut at, mut replaced) = (0, 0);
    while replaced < replacements_max {
        let found = matcher.match_at(at)?;
        if let Some(end) = found {
            run.limits.step(lua)?;
            replaced += 1;
            add_replacement(lua, run, &replacement, &matcher, (at, end), &mut result)?;
        }
        match found {
            Some(end) if end > at => at = end,
            _ => match subject.get(at) {
                Some(byte) => {
                    result.push(&[*byte])?;
                    at += 1;
                }
                None => break,
            },
        }
        if is_anchored {
            break;
        }
    }
    result.push(subject.get(at..).unwrap_or_default())?;
    let replaced = Value::Number(numbers::from_integer(replaced));
    Ok([Value::String(result.into_string(lua)?), replaced].into_iter().collect())
}

fn add_replacement(
    lua: &Lua,
    run: &RunState,
    replacement: &Replacement,
    matcher: &Matcher<'_>,
    (start, end): (usize, usize),
    result: &mut Buffer<'_>,
) -> mlua::Result<()> {
    let value = match replacement {
        Replacement::Text(text) => return add_text(lua, run, &text.as_bytes(), matcher, (start, end), result),
        Replacement::Table(table) => table.get(matcher.value(0, start, end)?)?,
        Replacement::Function(function) => {
            let captures = MultiValue::from_vec(matcher.all_values(start, end)?);
            run.call_lua(function, captures)?
        }
    };
    match value {
        Value::Nil | Value::Boolean(false) => result.push(&matcher.subject()[start..end]),
        Value::String(text) => result.push(&text.as_bytes()),
        Value::Integer(_) | Value::Number(_) => result.push(number_text(&value).as_bytes()),
        other => Err(errors::text(lua, format!("invalid replacement value (a {})", type_name(&other)))),
    }
}

/// Appends a text in which `%1` is the first capture and `%0` the whole match.
fn add_text(
    lua: &Lua,
    run: &RunState,
    mut text: &[u8],
    matcher: &Matcher<'_>,
    (start, end): (usize, usize),
    result: &mut Buffer<'_>,
) -> mlua::Result<()> {
    while let Some(at) = memchr::memchr(b'%', text) {
        run.limits.step(lua)?;
        result.push(&text[..at])?;
        match text.get(at + 1).copied().unwrap_or(0) {
            b'0' => result.push(&matcher.subject()[start..end])?,
            digit @ b'1'..=b'9' => match matcher.value(usize::from(digit - b'1'), start, end)? {
                Value::String(text) => result.push(&text.as_bytes())?,
                number => result.push(number_text(&number).as_bytes())?,
            },
            other => result.push(&[other])?,
        }
        text = text.get(at + 2..).unwrap_or_default();
    }
    result.push(text)
}

fn rep(lua: &Lua, run: &Rc<RunState>, args: MultiValue) -> mlua::Result<LuaString> {
    let args = Arguments::new(lua, args);
    let text = args.string(1)?.as_bytes();
    let times = usize::try_from(args.integer(2)?).unwrap_or_default();
    let length = text.len().saturating_mul(times);
    if length > limits::memory_max() {
        return Err(errors::out_of_memory());
    }
    run.limits.check_time_for(lua, length)?;
    limits::make_room(lua, length);
    // The string is made outside of the VM, and then copied.
    run.limits.reserve(lua, 2 * length)?;
    lua.create_string(if text.is_empty() { Vec::new() } else { text.repeat(times) })
}
