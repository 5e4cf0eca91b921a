//! The table `cmsgpack`: Lua values as `MessagePack`.

use mlua::{Lua, LuaString, MultiValue, Table, Value};

use super::arguments::Arguments;
use super::run_state::MEMORY_BYTES_MAX;
use super::{errors, numbers};

/// Tables nested deeper than this are written as nil.
const PACKED_DEPTH_MAX: usize = 16;
/// Arrays and maps nested deeper than this are an error: reading them takes stack.
const UNPACKED_DEPTH_MAX: usize = 1000;

pub(super) fn table(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    table.raw_set("_NAME", "cmsgpack")?;
    table.raw_set("_VERSION", "lua-cmsgpack 0.4.0")?;
    table.raw_set("_COPYRIGHT", "Copyright (C) 2012, Salvatore Sanfilippo")?;
    table.raw_set("_DESCRIPTION", "MessagePack C implementation for Lua")?;
    table.raw_set("pack", lua.create_function(|lua, args: MultiValue| pack(lua, &args))?)?;
    table.raw_set("unpack", lua.create_function(unpack)?)?;
    table.raw_set("unpack_one", lua.create_function(unpack_one)?)?;
    table.raw_set("unpack_limit", lua.create_function(unpack_limit)?)?;
    Ok(table)
}

fn pack(lua: &Lua, args: &MultiValue) -> mlua::Result<LuaString> {
    if args.is_empty() {
        return Err(errors::bad_argument(lua, 0, "MessagePack pack needs input."));
    }
    let mut packed = Vec::new();
    for value in args {
        pack_value(&mut packed, value, 0)?;
    }
    lua.create_string(packed)
}

fn pack_value(packed: &mut Vec<u8>, value: &Value, depth: usize) -> mlua::Result<()> {
    if packed.len() > MEMORY_BYTES_MAX {
        return Err(errors::out_of_memory());
    }
    match value {
        Value::Boolean(value) => packed.push(if *value { 0xc3 } else { 0xc2 }),
        Value::Integer(number) => pack_integer(packed, *number),
        Value::Number(number) => pack_number(packed, *number),
        Value::String(text) => {
            let text = text.as_bytes();
            match u32::try_from(text.len()).unwrap_or(u32::MAX) {
                length @ ..32 => packed.push(0xa0 | low_byte(length)),
                length @ 32..0x100 => packed.extend_from_slice(&[0xd9, low_byte(length)]),
                length => pack_length(packed, [0xda, 0xdb], length),
            }
            packed.extend_from_slice(&text);
        }
        Value::Table(table) if depth < PACKED_DEPTH_MAX => return pack_table(packed, table, depth + 1),
        _ => packed.push(0xc0),
    }
    Ok(())
}

fn low_byte(number: u32) -> u8 {
    number.to_le_bytes()[0]
}

/// A type with its length in two bytes, or another type with it in four.
fn pack_length(packed: &mut Vec<u8>, [short, long]: [u8; 2], length: u32) {
    match u16::try_from(length) {
        Ok(length) => {
            packed.push(short);
            packed.extend_from_slice(&length.to_be_bytes());
        }
        Err(_) => {
            packed.push(long);
            packed.extend_from_slice(&length.to_be_bytes());
        }
    }
}

fn pack_number(packed: &mut Vec<u8>, number: f64) {
    let integer = numbers::to_integer(number);
    #[allow(clippy::float_cmp, reason = "only a number that is one is written as an integer")]
    if numbers::from_integer(integer) == number {
        return pack_integer(packed, integer);
    }
    #[allow(clippy::cast_possible_truncation, reason = "kept only if nothing is lost")]
    let short = number as f32;
    #[allow(clippy::float_cmp, reason = "kept only if nothing is lost")]
    if f64::from(short) == number {
        packed.push(0xca);
        packed.extend_from_slice(&short.to_be_bytes());
    } else {
        packed.push(0xcb);
        packed.extend_from_slice(&number.to_be_bytes());
    }
}

/// An integer in as few bytes as it takes.
fn pack_integer(packed: &mut Vec<u8>, number: i64) {
    let bytes = number.to_be_bytes();
    let (kind, length) = match number {
        -32..=0x7f => return packed.push(bytes[7]),
        0x80..=0xff => (0xcc, 1),
        0x100..=0xffff => (0xcd, 2),
        0x1_0000..=0xffff_ffff => (0xce, 4),
        0x1_0000_0000.. => (0xcf, 8),
        -0x80..=-33 => (0xd0, 1),
        -0x8000..=-0x81 => (0xd1, 2),
        -0x8000_0000..=-0x8001 => (0xd2, 4),
        ..=-0x8000_0001 => (0xd3, 8),
    };
    packed.push(kind);
    packed.extend_from_slice(&bytes[8 - length..]);
}

fn pack_table(packed: &mut Vec<u8>, table: &Table, depth: usize) -> mlua::Result<()> {
    // The pairs are not collected: Rust can hold only 8000 strings and tables of Lua at a time.
    let pairs = || table.pairs::<Value, Value>();
    let length = u32::try_from(pairs().count()).unwrap_or(u32::MAX);
    let is_index = |key: &Value| matches!(key, Value::Integer(index) if (1..=i64::from(length)).contains(index));
    // As many different indexes as pairs, none above that number: there is no hole.
    if pairs().all(|pair| pair.is_ok_and(|(key, _)| is_index(&key))) {
        match length {
            ..16 => packed.push(0x90 | low_byte(length)),
            _ => pack_length(packed, [0xdc, 0xdd], length),
        }
        for index in 1..=length {
            pack_value(packed, &table.raw_get(index)?, depth)?;
        }
        return Ok(());
    }
    match length {
        ..16 => packed.push(0x80 | low_byte(length)),
        _ => pack_length(packed, [0xde, 0xdf], length),
    }
    for pair in pairs() {
        let (key, value) = pair?;
        pack_value(packed, &key, depth)?;
        pack_value(packed, &value, depth)?;
    }
    Ok(())
}

fn unpack(lua: &Lua, args: MultiValue) -> mlua::Result<MultiValue> {
    let args = Arguments::new(lua, args);
    unpack_some(lua, &args.string(1)?, None, 0)
}

fn unpack_one(lua: &Lua, args: MultiValue) -> mlua::Result<MultiValue> {
    let args = Arguments::new(lua, args);
    let offset = args.integer_or(2, 0)?;
    unpack_some(lua, &args.string(1)?, Some(1), offset)
}

fn unpack_limit(lua: &Lua, args: MultiValue) -> mlua::Result<MultiValue> {
    let args = Arguments::new(lua, args);
    let (limit, offset) = (args.integer(2)?, args.integer_or(3, 0)?);
    let limit = (limit != 0 || offset != 0).then_some(limit);
    unpack_some(lua, &args.string(1)?, limit, offset)
}

/// All values, or some of them behind the offset of the next one, which is -1 at the end.
fn unpack_some(lua: &Lua, packed: &LuaString, limit: Option<i64>, offset: i64) -> mlua::Result<MultiValue> {
    let packed = packed.as_bytes();
    let length = packed.len();
    let (Ok(start), true) = (usize::try_from(offset), limit.is_none_or(|limit| limit >= 0)) else {
        let text = format!("Invalid request to unpack with offset of {offset} and limit of {length}.");
        return Err(errors::text(lua, text));
    };
    let Some(rest) = packed.get(start..) else {
        return Err(errors::text(lua, format!("Start offset {offset} greater than input length {length}.")));
    };
    let mut reader = PackedReader { lua, rest };
    let mut values = MultiValue::new();
    let values_max = limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    while values.len() < values_max && !reader.rest.is_empty() {
        values.push_back(reader.value(0)?);
    }
    if limit.is_some() {
        let next = if reader.rest.is_empty() { -1 } else { i64::try_from(length - reader.rest.len()).unwrap_or(-1) };
        values.push_front(Value::Number(numbers::from_integer(next)));
    }
    Ok(values)
}

struct PackedReader<'a> {
    lua: &'a Lua,
    rest: &'a [u8],
}

impl<'a> PackedReader<'a> {
    fn bytes(&mut self, length: usize) -> mlua::Result<&'a [u8]> {
        let (bytes, rest) =
            self.rest.split_at_checked(length).ok_or_else(|| errors::text(self.lua, "Missing bytes in input."))?;
        self.rest = rest;
        Ok(bytes)
    }

    fn unsigned(&mut self, length: usize) -> mlua::Result<u64> {
        let mut padded = [0; 8];
        padded[8 - length..].copy_from_slice(self.bytes(length)?);
        Ok(u64::from_be_bytes(padded))
    }

    fn length(&mut self, length_bytes: usize) -> mlua::Result<usize> {
        self.unsigned(length_bytes).map(|length| usize::try_from(length).unwrap_or(usize::MAX))
    }

    fn signed(&mut self, length: usize) -> mlua::Result<Value> {
        let unused = 64 - 8 * length;
        let number = self.unsigned(length)?.cast_signed() << unused >> unused;
        Ok(Value::Number(numbers::from_integer(number)))
    }

    #[allow(clippy::cast_precision_loss, clippy::cast_possible_truncation, reason = "Lua 5.1 has no other numbers")]
    fn value(&mut self, depth: usize) -> mlua::Result<Value> {
        let kind = self.bytes(1)?[0];
        let small = usize::from(kind);
        match kind {
            0x00..=0x7f => Ok(Value::Number(f64::from(kind))),
            0xe0..=0xff => Ok(Value::Number(f64::from(kind.cast_signed()))),
            0x80..=0x8f => self.map(small & 0xf, depth),
            0x90..=0x9f => self.array(small & 0xf, depth),
            0xa0..=0xbf => self.text(small & 0x1f),
            0xc0 => Ok(Value::Nil),
            0xc2 | 0xc3 => Ok(Value::Boolean(kind == 0xc3)),
            0xca => Ok(Value::Number(f64::from(f32::from_bits(self.unsigned(4)? as u32)))),
            0xcb => Ok(Value::Number(f64::from_bits(self.unsigned(8)?))),
            0xcc..=0xcf => Ok(Value::Number(self.unsigned(1 << (kind - 0xcc))? as f64)),
            0xd0..=0xd3 => self.signed(1 << (kind - 0xd0)),
            0xd9..=0xdb => {
                let length = self.length(1 << (kind - 0xd9))?;
                self.text(length)
            }
            0xdc | 0xdd => {
                let length = self.length(2 << (kind - 0xdc))?;
                self.array(length, depth)
            }
            0xde | 0xdf => {
                let length = self.length(2 << (kind - 0xde))?;
                self.map(length, depth)
            }
            _ => Err(errors::text(self.lua, "Bad data format in input.")),
        }
    }

    fn text(&mut self, length: usize) -> mlua::Result<Value> {
        let bytes = self.bytes(length)?;
        self.lua.create_string(bytes).map(Value::String)
    }

    fn check_depth(&self, depth: usize) -> mlua::Result<()> {
        if depth < UNPACKED_DEPTH_MAX { Ok(()) } else { Err(errors::text(self.lua, "stack overflow")) }
    }

    fn array(&mut self, length: usize, depth: usize) -> mlua::Result<Value> {
        self.check_depth(depth)?;
        let table = self.lua.create_table()?;
        for index in 1..=length {
            table.raw_set(index, self.value(depth + 1)?)?;
        }
        Ok(Value::Table(table))
    }

    fn map(&mut self, length: usize, depth: usize) -> mlua::Result<Value> {
        self.check_depth(depth)?;
        let table = self.lua.create_table()?;
        for _ in 0..length {
            let key = self.value(depth + 1)?;
            table.raw_set(key, self.value(depth + 1)?)?;
        }
        Ok(Value::Table(table))
    }
}
