//! The table `cjson`: JSON with the results and error texts of Redis' library.

use std::rc::Rc;

use mlua::{Lua, LuaString, MultiValue, Table, Value};

use super::arguments::{Arguments, type_name};
use super::buffer::Buffer;
use super::json_reader::JsonReader;
use super::json_settings::{ARRAY_MARK, DEPTH_MAX, InvalidNumbers, METHODS, Settings};
use super::run_state::RunState;
use super::{errors, limits, numbers};

/// A table `cjson` with these settings.
pub(super) fn table(lua: &Lua, run: &Rc<RunState>, settings: Rc<Settings>) -> mlua::Result<Table> {
    let cjson = lua.create_table()?;
    for (name, method) in METHODS {
        let settings = Rc::clone(&settings);
        let values_max = if name == "encode_sparse_array" { 3 } else { 1 };
        let function = move |lua: &Lua, _: &Rc<RunState>, args: MultiValue| {
            let args = Arguments::new(lua, args);
            if args.len() > values_max {
                return Err(args.bad(values_max + 1, "found too many arguments"));
            }
            method(&args, &settings)
        };
        cjson.raw_set(name, run.function(lua, function)?)?;
    }
    let own = Rc::clone(&settings);
    cjson.raw_set("encode", run.function(lua, move |lua, run, args| encode(lua, run, &own, args))?)?;
    cjson.raw_set("decode", run.function(lua, move |lua, run, args| decode(lua, run, &settings, args))?)?;
    cjson.raw_set("new", run.function(lua, |lua, run, ()| table(lua, run, Rc::default()))?)?;
    cjson.raw_set("null", Value::NULL)?;
    cjson.raw_set("_NAME", "cjson")?;
    cjson.raw_set("_VERSION", "2.1.0")?;
    Ok(cjson)
}

fn check_single(args: &Arguments<'_>) -> mlua::Result<()> {
    if args.len() == 1 { Ok(()) } else { Err(args.bad(1, "expected 1 argument")) }
}

fn decode(lua: &Lua, run: &RunState, settings: &Settings, args: MultiValue) -> mlua::Result<Value> {
    let args = Arguments::new(lua, args);
    check_single(&args)?;
    let text = args.string(1)?.as_bytes();
    limits::build(lua, text.len(), |builder| JsonReader::new(lua, &run.limits, &text, settings).document(builder))
}

fn encode(lua: &Lua, run: &RunState, settings: &Settings, args: MultiValue) -> mlua::Result<LuaString> {
    let args = Arguments::new(lua, args);
    check_single(&args)?;
    let mut encoder = Encoder { lua, run, settings, text: Buffer::new(&run.limits) };
    encoder.value(args.any(1)?, 1)?;
    encoder.text.into_string(lua)
}

struct Encoder<'a> {
    lua: &'a Lua,
    run: &'a RunState,
    settings: &'a Settings,
    text: Buffer<'a>,
}

impl Encoder<'_> {
    fn error(&self, what: &str, reason: &str) -> mlua::Error {
        errors::text(self.lua, format!("Cannot serialise {what}: {reason}"))
    }

    fn value(&mut self, value: &Value, depth: i32) -> mlua::Result<()> {
        self.run.limits.step(self.lua)?;
        match value {
            Value::String(text) => self.string(&text.as_bytes()),
            Value::Integer(number) => self.number(numbers::from_integer(*number)),
            Value::Number(number) => self.number(*number),
            Value::Boolean(value) => self.text.push(if *value { b"true" } else { b"false" }),
            Value::Nil => self.text.push(b"null"),
            Value::LightUserData(pointer) if pointer.0.is_null() => self.text.push(b"null"),
            Value::Table(table) => self.table(&self.run.readable(table)?, depth),
            other => Err(self.error(type_name(other), "type not supported")),
        }
    }

    fn number(&mut self, number: f64) -> mlua::Result<()> {
        if !number.is_finite() {
            match self.settings.encode_invalid.get() {
                InvalidNumbers::Refused => return Err(self.error("number", "must not be NaN or Inf")),
                InvalidNumbers::Null => return self.text.push(b"null"),
                InvalidNumbers::Allowed if number.is_nan() => return self.text.push(b"nan"),
                InvalidNumbers::Allowed => {}
            }
        }
        let digits = usize::try_from(self.settings.digits.get()).unwrap_or(numbers::LUA_DIGITS);
        self.text.push(numbers::general(number, digits).as_bytes())
    }

    fn string(&mut self, mut text: &[u8]) -> mlua::Result<()> {
        self.text.push(b"\"")?;
        while let Some(at) = text.iter().position(|byte| matches!(byte, b'"' | b'\\' | b'/' | 0..0x20 | 0x7f)) {
            self.run.limits.step(self.lua)?;
            self.text.push(&text[..at])?;
            match text[at] {
                b'\x08' => self.text.push(b"\\b"),
                b'\t' => self.text.push(b"\\t"),
                b'\n' => self.text.push(b"\\n"),
                b'\x0c' => self.text.push(b"\\f"),
                b'\r' => self.text.push(b"\\r"),
                byte @ (b'"' | b'\\' | b'/') => self.text.push(&[b'\\', byte]),
                byte => self.text.push(format!("\\u{byte:04x}").as_bytes()),
            }?;
            text = &text[at + 1..];
        }
        self.text.push(text)?;
        self.text.push(b"\"")
    }

    fn table(&mut self, table: &Table, depth: i32) -> mlua::Result<()> {
        if depth > self.settings.encode_depth_max.get().min(DEPTH_MAX) {
            return Err(errors::text(self.lua, format!("Cannot serialise, excessive nesting ({depth})")));
        }
        if self.is_marked_as_array(table)? {
            return self.array(table, i64::try_from(table.raw_len()).unwrap_or(i64::MAX), depth);
        }
        match self.array_length(table)? {
            Some(length @ 1..) => self.array(table, length, depth),
            _ => self.object(table, depth),
        }
    }

    fn is_marked_as_array(&self, table: &Table) -> mlua::Result<bool> {
        if !table.has_metatable() {
            return Ok(false);
        }
        table.metatable().map_or(Ok(false), |metatable| self.run.readable(&metatable)?.raw_get(ARRAY_MARK))
    }

    fn array(&mut self, table: &Table, length: i64, depth: i32) -> mlua::Result<()> {
        self.text.push(b"[")?;
        for index in 1..=length {
            if index > 1 {
                self.text.push(b",")?;
            }
            self.value(&table.raw_get(index)?, depth + 1)?;
        }
        self.text.push(b"]")
    }

    fn object(&mut self, table: &Table, depth: i32) -> mlua::Result<()> {
        self.text.push(b"{")?;
        for (index, pair) in table.pairs::<Value, Value>().enumerate() {
            let (key, value) = pair?;
            if index > 0 {
                self.text.push(b",")?;
            }
            match &key {
                Value::String(text) => self.string(&text.as_bytes())?,
                Value::Integer(_) | Value::Number(_) => {
                    self.text.push(b"\"")?;
                    self.value(&key, depth)?;
                    self.text.push(b"\"")?;
                }
                other => return Err(self.error(type_name(other), "table key must be a number or string")),
            }
            self.text.push(b":")?;
            self.value(&value, depth + 1)?;
        }
        self.text.push(b"}")
    }

    /// The highest index of a table whose keys are all indexes; `None` if it is to be an object.
    fn array_length(&self, table: &Table) -> mlua::Result<Option<i64>> {
        let (mut highest, mut elements) = (0, 0_i64);
        for pair in table.pairs::<Value, Value>() {
            self.run.limits.step(self.lua)?;
            match pair?.0 {
                Value::Integer(index @ 1..) => highest = highest.max(index),
                _ => return Ok(None),
            }
            elements += 1;
        }
        let ratio = i64::from(self.settings.sparse_ratio.get());
        let is_sparse = ratio > 0 && highest > elements * ratio && highest > i64::from(self.settings.sparse_safe.get());
        match is_sparse {
            false => Ok(Some(highest)),
            true if self.settings.convert_sparse.get() => Ok(None),
            true => Err(self.error("table", "excessively sparse array")),
        }
    }
}
