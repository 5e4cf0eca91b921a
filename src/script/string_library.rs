//! The functions of Lua's string library that can run long without calling a hook: those with patterns, and `rep`.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{Function, Lua, LuaString, MultiValue, Table, Value};

use super::arguments::{Arguments, number_text, type_name};
use super::pattern::{self, Matcher};
use super::run_state::{MEMORY_BYTES_MAX, RunState};
use super::{errors, numbers};

/// Puts the functions into the table `string`.
pub(super) fn install(lua: &Lua, string: &Table, state: &Rc<RunState>) -> mlua::Result<()> {
    type Method = fn(&Lua, &Rc<RunState>, MultiValue) -> mlua::Result<MultiValue>;
    let functions: [(&str, Method); 6] =
        [("find", find), ("match", first_match), ("gmatch", gmatch), ("gfind", gmatch), ("gsub", gsub), ("rep", rep)];
    for (name, function) in functions {
        let run = state.clone();
        string.raw_set(name, lua.create_function(move |lua, args| function(lua, &run, args))?)?;
    }
    Ok(())
}

/// Where to begin, from an argument that counts from 1, or from the end if it is negative.
fn start(args: &Arguments<'_>, number: usize, length: usize) -> mlua::Result<usize> {
    let given = args.integer_or(number, 1)?;
    let from_end = || length.saturating_sub(usize::try_from(given.unsigned_abs()).unwrap_or(usize::MAX));
    Ok(match usize::try_from(given) {
        Ok(given) => given.saturating_sub(1).min(length),
        Err(_) => from_end(),
    })
}

/// A pattern without its anchor, and whether it has one.
fn anchored(pattern: &[u8]) -> (&[u8], bool) {
    pattern.strip_prefix(b"^").map_or((pattern, false), |rest| (rest, true))
}

fn position(index: usize) -> Value {
    Value::Number(numbers::from_integer(i64::try_from(index).unwrap_or(i64::MAX)))
}

fn find(lua: &Lua, run: &Rc<RunState>, args: MultiValue) -> mlua::Result<MultiValue> {
    let args = Arguments::new(lua, args);
    let (subject, pattern) = (args.string(1)?, args.string(2)?);
    let from = start(&args, 3, subject.as_bytes().len())?;
    let plain = !matches!(args.get(4), None | Some(Value::Nil | Value::Boolean(false)));
    let (subject, text) = (subject.as_bytes(), pattern.as_bytes());
    if plain || pattern::is_plain(&pattern) {
        let Some(found) = memchr::memmem::find(&subject[from..], &text) else { return Ok(nil()) };
        let start = from + found;
        return Ok([position(start + 1), position(start + text.len())].into_iter().collect());
    }
    let (text, is_anchored) = anchored(&text);
    let mut matcher = Matcher::new(lua, run, &subject, text);
    let Some((start, end)) = matcher.find(from, is_anchored)? else { return Ok(nil()) };
    let mut results: MultiValue = [position(start + 1), position(end)].into_iter().collect();
    for index in 0..matcher.captures() {
        results.push_back(matcher.value(index, start, end)?);
    }
    Ok(results)
}

fn nil() -> MultiValue {
    [Value::Nil].into_iter().collect()
}

fn first_match(lua: &Lua, run: &Rc<RunState>, args: MultiValue) -> mlua::Result<MultiValue> {
    let args = Arguments::new(lua, args);
    let (subject, pattern) = (args.string(1)?, args.string(2)?);
    let from = start(&args, 3, subject.as_bytes().len())?;
    let (subject, pattern) = (subject.as_bytes(), pattern.as_bytes());
    let (pattern, is_anchored) = anchored(&pattern);
    let mut matcher = Matcher::new(lua, run, &subject, pattern);
    match matcher.find(from, is_anchored)? {
        Some((start, end)) => matcher.all_values(start, end).map(MultiValue::from_vec),
        None => Ok(nil()),
    }
}

/// Returns an iterator: a function with the next match at each call.
fn gmatch(lua: &Lua, run: &Rc<RunState>, args: MultiValue) -> mlua::Result<MultiValue> {
    let args = Arguments::new(lua, args);
    let (subject, pattern) = (args.string(1)?, args.string(2)?);
    let (run, next) = (run.clone(), Cell::new(0));
    let iterator = lua.create_function(move |lua, _: MultiValue| {
        let (subject, pattern) = (subject.as_bytes(), pattern.as_bytes());
        if next.get() > subject.len() {
            return Ok(MultiValue::new());
        }
        let mut matcher = Matcher::new(lua, &run, &subject, &pattern);
        let Some((start, end)) = matcher.find(next.get(), false)? else {
            next.set(subject.len() + 1);
            return Ok(MultiValue::new());
        };
        next.set(if end == start { end + 1 } else { end });
        matcher.all_values(start, end).map(MultiValue::from_vec)
    })?;
    Ok([Value::Function(iterator)].into_iter().collect())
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
    let mut matcher = Matcher::new(lua, run, &subject, pattern);
    let mut result = Vec::with_capacity(subject.len());
    let (mut at, mut replaced) = (0, 0);
    while replaced < replacements_max {
        let found = matcher.match_at(at)?;
        if let Some(end) = found {
            replaced += 1;
            add_replacement(lua, run, &replacement, &matcher, (at, end), &subject, &mut result)?;
            if result.len() > MEMORY_BYTES_MAX {
                return Err(errors::out_of_memory());
            }
        }
        match found {
            Some(end) if end > at => at = end,
            _ => match subject.get(at) {
                Some(byte) => {
                    result.push(*byte);
                    at += 1;
                }
                None => break,
            },
        }
        if is_anchored {
            break;
        }
    }
    result.extend_from_slice(subject.get(at..).unwrap_or_default());
    let replaced = Value::Number(numbers::from_integer(replaced));
    Ok([Value::String(lua.create_string(result)?), replaced].into_iter().collect())
}

fn add_replacement(
    lua: &Lua,
    run: &RunState,
    replacement: &Replacement,
    matcher: &Matcher<'_>,
    (start, end): (usize, usize),
    subject: &[u8],
    result: &mut Vec<u8>,
) -> mlua::Result<()> {
    let value = match replacement {
        Replacement::Text(text) => return add_text(matcher, (start, end), &text.as_bytes(), subject, result),
        Replacement::Table(table) => table.get(matcher.value(0, start, end)?)?,
        Replacement::Function(function) => {
            let captures = MultiValue::from_vec(matcher.all_values(start, end)?);
            run.call_lua(function, captures)?.pop_front().unwrap_or_default()
        }
    };
    match value {
        Value::Nil | Value::Boolean(false) => result.extend_from_slice(&subject[start..end]),
        Value::String(text) => result.extend_from_slice(&text.as_bytes()),
        Value::Integer(_) | Value::Number(_) => result.extend_from_slice(number_text(&value).as_bytes()),
        other => return Err(errors::text(lua, format!("invalid replacement value (a {})", type_name(&other)))),
    }
    Ok(())
}

/// Appends a text in which `%1` is the first capture and `%0` the whole match.
fn add_text(
    matcher: &Matcher<'_>,
    (start, end): (usize, usize),
    text: &[u8],
    subject: &[u8],
    result: &mut Vec<u8>,
) -> mlua::Result<()> {
    let mut bytes = text.iter();
    while let Some(&byte) = bytes.next() {
        if byte != b'%' {
            result.push(byte);
            continue;
        }
        match bytes.next().copied().unwrap_or(0) {
            b'0' => result.extend_from_slice(&subject[start..end]),
            digit @ b'1'..=b'9' => match matcher.value(usize::from(digit - b'1'), start, end)? {
                Value::String(text) => result.extend_from_slice(&text.as_bytes()),
                number => result.extend_from_slice(number_text(&number).as_bytes()),
            },
            other => result.push(other),
        }
    }
    Ok(())
}

fn rep(lua: &Lua, run: &Rc<RunState>, args: MultiValue) -> mlua::Result<MultiValue> {
    run.check_time(lua)?;
    let args = Arguments::new(lua, args);
    let text = args.string(1)?;
    let times = usize::try_from(args.integer(2)?).unwrap_or_default();
    let text = text.as_bytes();
    if text.len().saturating_mul(times) > MEMORY_BYTES_MAX {
        return Err(errors::out_of_memory());
    }
    let repeated = if text.is_empty() { Vec::new() } else { text.repeat(times) };
    Ok([Value::String(lua.create_string(repeated)?)].into_iter().collect())
}
