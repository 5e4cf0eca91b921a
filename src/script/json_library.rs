//! The table `cjson`: JSON with the settings and error texts of Redis' library.
//!
//! Settings belong to one table. Those of the global one last until the script ends.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{Lua, LuaString, MultiValue, Table, Value};

use super::arguments::{Arguments, type_name};
use super::json_reader::JsonReader;
use super::run_state::MEMORY_BYTES_MAX;
use super::{errors, numbers};

/// Whatever a script sets, tables nested deeper are an error: each level takes stack.
pub(super) const DEPTH_MAX: i32 = 1000;

/// What to do with infinite numbers and those that are none.
#[derive(Clone, Copy, PartialEq, Eq)]
enum InvalidNumbers {
    Refused,
    Allowed,
    Null,
}

/// The settings of one table `cjson`.
pub(super) struct Settings {
    /// Whether a sparse array becomes an object; otherwise it is an error.
    convert_sparse: Cell<bool>,
    /// An array is sparse if it has more than this many places per element ...
    sparse_ratio: Cell<i32>,
    /// ... and more places than this.
    sparse_safe: Cell<i32>,
    encode_depth_max: Cell<i32>,
    pub(super) decode_depth_max: Cell<i32>,
    digits: Cell<i32>,
    encode_invalid: Cell<InvalidNumbers>,
    pub(super) decode_invalid: Cell<bool>,
    /// Shown, and without effect: there is no buffer to keep.
    keep_buffer: Cell<bool>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            convert_sparse: Cell::new(false),
            sparse_ratio: Cell::new(2),
            sparse_safe: Cell::new(10),
            encode_depth_max: Cell::new(DEPTH_MAX),
            decode_depth_max: Cell::new(DEPTH_MAX),
            digits: Cell::new(14),
            encode_invalid: Cell::new(InvalidNumbers::Refused),
            decode_invalid: Cell::new(true),
            keep_buffer: Cell::new(true),
        }
    }
}

impl Settings {
    /// Returns to the defaults, so that no script depends on those that its thread has run before.
    pub(super) fn reset(&self) {
        let defaults = Self::default();
        self.convert_sparse.swap(&defaults.convert_sparse);
        self.sparse_ratio.swap(&defaults.sparse_ratio);
        self.sparse_safe.swap(&defaults.sparse_safe);
        self.encode_depth_max.swap(&defaults.encode_depth_max);
        self.decode_depth_max.swap(&defaults.decode_depth_max);
        self.digits.swap(&defaults.digits);
        self.encode_invalid.swap(&defaults.encode_invalid);
        self.decode_invalid.swap(&defaults.decode_invalid);
        self.keep_buffer.swap(&defaults.keep_buffer);
    }
}

/// A table `cjson` with these settings.
pub(super) fn table(lua: &Lua, settings: Rc<Settings>) -> mlua::Result<Table> {
    type Method = fn(&Arguments<'_>, &Settings) -> mlua::Result<MultiValue>;
    let methods: [(&str, Method); 7] = [
        ("encode_sparse_array", encode_sparse_array),
        ("encode_max_depth", |args, settings| integer_setting(args, 1, &settings.encode_depth_max, 1, i32::MAX)),
        ("decode_max_depth", |args, settings| integer_setting(args, 1, &settings.decode_depth_max, 1, i32::MAX)),
        ("encode_number_precision", |args, settings| integer_setting(args, 1, &settings.digits, 1, 14)),
        ("encode_keep_buffer", |args, settings| switch_setting(args, &settings.keep_buffer)),
        ("encode_invalid_numbers", encode_invalid_numbers),
        ("decode_invalid_numbers", |args, settings| switch_setting(args, &settings.decode_invalid)),
    ];
    let cjson = lua.create_table()?;
    for (name, method) in methods {
        let settings = settings.clone();
        let values_max = if name == "encode_sparse_array" { 3 } else { 1 };
        let function = move |lua: &Lua, args: MultiValue| {
            let args = Arguments::new(lua, args);
            if args.len() > values_max {
                return Err(args.bad(values_max + 1, "found too many arguments"));
            }
            method(&args, &settings)
        };
        cjson.raw_set(name, lua.create_function(function)?)?;
    }
    let own = settings.clone();
    cjson.raw_set("encode", lua.create_function(move |lua, args| encode(lua, &own, args))?)?;
    cjson.raw_set("decode", lua.create_function(move |lua, args| decode(lua, &settings, args))?)?;
    cjson.raw_set("new", lua.create_function(|lua, _: MultiValue| table(lua, Rc::default()))?)?;
    cjson.raw_set("null", Value::NULL)?;
    cjson.raw_set("_NAME", "cjson")?;
    cjson.raw_set("_VERSION", "2.1.0")?;
    Ok(cjson)
}

fn one(value: Value) -> MultiValue {
    [value].into_iter().collect()
}

/// Changes an integer if the argument is given, and returns it.
fn integer_setting(
    args: &Arguments<'_>,
    number: usize,
    setting: &Cell<i32>,
    min: i32,
    max: i32,
) -> mlua::Result<MultiValue> {
    if !args.is_none_or_nil(number) {
        let value = i32::try_from(args.integer(number)?).ok().filter(|value| (min..=max).contains(value));
        let value = value.ok_or_else(|| args.bad(1, &format!("expected integer between {min} and {max}")))?;
        setting.set(value);
    }
    Ok(one(Value::Number(f64::from(setting.get()))))
}

/// A boolean, `on` or `off`; `None` for another word.
fn switch(args: &Arguments<'_>) -> mlua::Result<Result<bool, LuaString>> {
    if let Some(Value::Boolean(value)) = args.get(1) {
        return Ok(Ok(*value));
    }
    let word = args.string(1)?;
    let value = match &*word.as_bytes() {
        b"on" => Some(true),
        b"off" => Some(false),
        _ => None,
    };
    Ok(value.ok_or(word))
}

fn invalid_option(args: &Arguments<'_>, word: &LuaString) -> mlua::Error {
    args.bad(1, &format!("invalid option '{}'", word.to_string_lossy()))
}

fn switch_setting(args: &Arguments<'_>, setting: &Cell<bool>) -> mlua::Result<MultiValue> {
    if !args.is_none_or_nil(1) {
        setting.set(switch(args)?.map_err(|word| invalid_option(args, &word))?);
    }
    Ok(one(Value::Boolean(setting.get())))
}

fn encode_sparse_array(args: &Arguments<'_>, settings: &Settings) -> mlua::Result<MultiValue> {
    let mut values = switch_setting(args, &settings.convert_sparse)?;
    values.extend(integer_setting(args, 2, &settings.sparse_ratio, 0, i32::MAX)?);
    values.extend(integer_setting(args, 3, &settings.sparse_safe, 0, i32::MAX)?);
    Ok(values)
}

fn encode_invalid_numbers(args: &Arguments<'_>, settings: &Settings) -> mlua::Result<MultiValue> {
    if !args.is_none_or_nil(1) {
        settings.encode_invalid.set(match switch(args)? {
            Ok(true) => InvalidNumbers::Allowed,
            Ok(false) => InvalidNumbers::Refused,
            Err(word) if *word.as_bytes() == *b"null" => InvalidNumbers::Null,
            Err(word) => return Err(invalid_option(args, &word)),
        });
    }
    match settings.encode_invalid.get() {
        InvalidNumbers::Null => args.lua().create_string("null").map(Value::String).map(one),
        other => Ok(one(Value::Boolean(other == InvalidNumbers::Allowed))),
    }
}

fn check_single(args: &Arguments<'_>) -> mlua::Result<()> {
    if args.len() == 1 { Ok(()) } else { Err(args.bad(1, "expected 1 argument")) }
}

fn decode(lua: &Lua, settings: &Settings, args: MultiValue) -> mlua::Result<Value> {
    let args = Arguments::new(lua, args);
    check_single(&args)?;
    let text = args.string(1)?;
    JsonReader::new(lua, &text.as_bytes(), settings).document()
}

fn encode(lua: &Lua, settings: &Settings, args: MultiValue) -> mlua::Result<LuaString> {
    let args = Arguments::new(lua, args);
    check_single(&args)?;
    let mut encoder = Encoder { lua, settings, text: Vec::new() };
    encoder.value(args.any(1)?, 1)?;
    lua.create_string(encoder.text)
}

struct Encoder<'a> {
    lua: &'a Lua,
    settings: &'a Settings,
    text: Vec<u8>,
}

impl Encoder<'_> {
    fn error(&self, what: &str, reason: &str) -> mlua::Error {
        errors::text(self.lua, format!("Cannot serialise {what}: {reason}"))
    }

    fn value(&mut self, value: &Value, depth: i32) -> mlua::Result<()> {
        if self.text.len() > MEMORY_BYTES_MAX {
            return Err(errors::out_of_memory());
        }
        match value {
            Value::String(text) => self.string(&text.as_bytes()),
            Value::Integer(number) => return self.number(numbers::from_integer(*number)),
            Value::Number(number) => return self.number(*number),
            Value::Boolean(value) => self.text.extend_from_slice(if *value { b"true" } else { b"false" }),
            Value::Nil => self.text.extend_from_slice(b"null"),
            Value::LightUserData(pointer) if pointer.0.is_null() => self.text.extend_from_slice(b"null"),
            Value::Table(table) => return self.table(table, depth),
            other => return Err(self.error(type_name(other), "type not supported")),
        }
        Ok(())
    }

    fn number(&mut self, number: f64) -> mlua::Result<()> {
        if !number.is_finite() {
            match self.settings.encode_invalid.get() {
                InvalidNumbers::Refused => return Err(self.error("number", "must not be NaN or Inf")),
                InvalidNumbers::Null => {
                    self.text.extend_from_slice(b"null");
                    return Ok(());
                }
                InvalidNumbers::Allowed if number.is_nan() => {
                    self.text.extend_from_slice(b"nan");
                    return Ok(());
                }
                InvalidNumbers::Allowed => {}
            }
        }
        let digits = usize::try_from(self.settings.digits.get()).unwrap_or(numbers::LUA_DIGITS);
        self.text.extend_from_slice(numbers::general(number, digits).as_bytes());
        Ok(())
    }

    fn string(&mut self, text: &[u8]) {
        self.text.push(b'"');
        for &byte in text {
            let escaped = match byte {
                b'"' | b'\\' | b'/' => byte,
                b'\x08' => b'b',
                b'\t' => b't',
                b'\n' => b'n',
                b'\x0c' => b'f',
                b'\r' => b'r',
                0..0x20 | 0x7f => {
                    self.text.extend_from_slice(format!("\\u{byte:04x}").as_bytes());
                    continue;
                }
                _ => {
                    self.text.push(byte);
                    continue;
                }
            };
            self.text.extend_from_slice(&[b'\\', escaped]);
        }
        self.text.push(b'"');
    }

    fn table(&mut self, table: &Table, depth: i32) -> mlua::Result<()> {
        if depth > self.settings.encode_depth_max.get().min(DEPTH_MAX) {
            return Err(errors::text(self.lua, format!("Cannot serialise, excessive nesting ({depth})")));
        }
        match self.array_length(table)? {
            Some(length @ 1..) => {
                for index in 1..=length {
                    self.text.push(if index == 1 { b'[' } else { b',' });
                    self.value(&table.raw_get(index)?, depth + 1)?;
                }
                self.text.push(b']');
                Ok(())
            }
            _ => self.object(table, depth),
        }
    }

    fn object(&mut self, table: &Table, depth: i32) -> mlua::Result<()> {
        self.text.push(b'{');
        for (index, pair) in table.pairs::<Value, Value>().enumerate() {
            let (key, value) = pair?;
            if index > 0 {
                self.text.push(b',');
            }
            match &key {
                Value::String(text) => self.string(&text.as_bytes()),
                Value::Integer(_) | Value::Number(_) => {
                    self.text.push(b'"');
                    self.value(&key, depth)?;
                    self.text.push(b'"');
                }
                other => return Err(self.error(type_name(other), "table key must be a number or string")),
            }
            self.text.push(b':');
            self.value(&value, depth + 1)?;
        }
        self.text.push(b'}');
        Ok(())
    }

    /// The highest index of a table whose keys are all indexes; `None` if it is to be an object.
    fn array_length(&self, table: &Table) -> mlua::Result<Option<i64>> {
        let (mut highest, mut elements) = (0, 0_i64);
        for pair in table.pairs::<Value, Value>() {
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
