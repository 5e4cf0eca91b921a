//! The table `cmsgpack`: Lua values as `MessagePack`.

use std::rc::Rc;

use mlua::{Lua, LuaString, MultiValue, Table, Value};

use super::arguments::{Arguments, RESULTS_MAX};
use super::buffer::Buffer;
use super::c_api::{Builder, Index};
use super::limits::{self, Limits};
use super::run_state::RunState;
use super::{errors, numbers};

/// Tables nested deeper than this are written as nil.
const PACKED_DEPTH_MAX: usize = 16;
/// Arrays and maps nested deeper than this are an error: reading them takes stack.
const UNPACKED_DEPTH_MAX: usize = 1000;

pub(super) fn table(lua: &Lua, run: &Rc<RunState>) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    table.raw_set("_NAME", "cmsgpack")?;
    table.raw_set("_VERSION", "lua-cmsgpack 0.4.0")?;
    table.raw_set("_COPYRIGHT", "Copyright (C) 2012, Salvatore Sanfilippo")?;
    table.raw_set("_DESCRIPTION", "MessagePack C implementation for Lua")?;
    table.raw_set("pack", run.function(lua, |lua, run, args| pack(lua, run, &args))?)?;
    table.raw_set("unpack", run.function(lua, unpack)?)?;
    table.raw_set("unpack_one", run.function(lua, unpack_one)?)?;
    table.raw_set("unpack_limit", run.function(lua, unpack_limit)?)?;
    Ok(table)
}

fn pack(lua: &Lua, run: &RunState, args: &MultiValue) -> mlua::Result<LuaString> {
    if args.is_empty() {
        return Err(errors::bad_argument(lua, 0, "MessagePack pack needs input."));
    }
    let mut packer = Packer { lua, run, packed: Buffer::new(&run.limits) };
    args.iter().try_for_each(|value| packer.value(value, 0))?;
    packer.packed.into_string(lua)
}

struct Packer<'a> {
    lua: &'a Lua,
    run: &'a RunState,
    packed: Buffer<'a>,
}

impl Packer<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> mlua::Result<()> {
        self.run.limits.step(self.lua)?;
        match value {
            Value::Boolean(value) => self.packed.push(&[if *value { 0xc3 } else { 0xc2 }]),
            Value::Integer(number) => self.integer(*number),
            Value::Number(number) => self.number(*number),
            Value::String(text) => self.text(&text.as_bytes()),
            Value::Table(table) if depth < PACKED_DEPTH_MAX => self.table(&self.run.readable(table)?, depth + 1),
            _ => self.packed.push(&[0xc0]),
        }
    }

    /// A type and what follows it.
    fn typed(&mut self, kind: u8, bytes: &[u8]) -> mlua::Result<()> {
        self.packed.push(&[kind])?;
        self.packed.push(bytes)
    }

    /// A type with its length in two bytes, or another type with it in four.
    fn length(&mut self, [short, long]: [u8; 2], length: u32) -> mlua::Result<()> {
        match u16::try_from(length) {
            Ok(length) => self.typed(short, &length.to_be_bytes()),
            Err(_) => self.typed(long, &length.to_be_bytes()),
        }
    }

    fn text(&mut self, text: &[u8]) -> mlua::Result<()> {
        match u32::try_from(text.len()).unwrap_or(u32::MAX) {
            length @ ..32 => self.packed.push(&[0xa0 | low_byte(length)])?,
            length @ 32..0x100 => self.typed(0xd9, &[low_byte(length)])?,
            length => self.length([0xda, 0xdb], length)?,
        }
        self.packed.push(text)
    }

    #[allow(
        clippy::float_cmp,
        clippy::cast_possible_truncation,
        reason = "a shorter form is used only if nothing is lost"
    )]
    fn number(&mut self, number: f64) -> mlua::Result<()> {
        let (integer, short) = (numbers::to_integer(number), number as f32);
        if numbers::from_integer(integer) == number {
            self.integer(integer)
        } else if f64::from(short) == number {
            self.typed(0xca, &short.to_be_bytes())
        } else {
            self.typed(0xcb, &number.to_be_bytes())
        }
    }

    /// An integer in as few bytes as it takes.
    fn integer(&mut self, number: i64) -> mlua::Result<()> {
        let bytes = number.to_be_bytes();
        let (kind, length) = match number {
            -32..=0x7f => return self.packed.push(&bytes[7..]),
            0x80..=0xff => (0xcc, 1),
            0x100..=0xffff => (0xcd, 2),
            0x1_0000..=0xffff_ffff => (0xce, 4),
            0x1_0000_0000.. => (0xcf, 8),
            -0x80..=-33 => (0xd0, 1),
            -0x8000..=-0x81 => (0xd1, 2),
            -0x8000_0000..=-0x8001 => (0xd2, 4),
            ..=-0x8000_0001 => (0xd3, 8),
        };
        self.typed(kind, &bytes[8 - length..])
    }

    fn table(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        let (length, is_array) = self.shape(table)?;
        match (length, is_array) {
            (..16, true) => self.packed.push(&[0x90 | low_byte(length)])?,
            (..16, false) => self.packed.push(&[0x80 | low_byte(length)])?,
            (_, true) => self.length([0xdc, 0xdd], length)?,
            (_, false) => self.length([0xde, 0xdf], length)?,
        }
        if is_array {
            return (1..=length).try_for_each(|index| self.value(&table.raw_get(index)?, depth));
        }
        table.for_each(|key: Value, value: Value| {
            self.value(&key, depth)?;
            self.value(&value, depth)
        })
    }

    /// How many pairs a table has, and whether their keys are the numbers from 1 to that.
    fn shape(&self, table: &Table) -> mlua::Result<(u32, bool)> {
        let (mut length, mut highest) = (0, 0);
        // Any value converts to a boolean, which takes no reference.
        table.for_each(|Index(index), _: bool| {
            length += 1;
            highest = highest.max(index.unwrap_or(i64::MAX));
            self.run.limits.step(self.lua)
        })?;
        Ok((length, highest == i64::from(length)))
    }
}

fn low_byte(number: u32) -> u8 {
    number.to_le_bytes()[0]
}

fn unpack(lua: &Lua, run: &Rc<RunState>, args: MultiValue) -> mlua::Result<MultiValue> {
    let args = Arguments::new(lua, args);
    unpack_some(lua, &run.limits, &args.string(1)?, None, 0)
}

fn unpack_one(lua: &Lua, run: &Rc<RunState>, args: MultiValue) -> mlua::Result<MultiValue> {
    let args = Arguments::new(lua, args);
    let offset = args.integer_or(2, 0)?;
    unpack_some(lua, &run.limits, &args.string(1)?, Some(1), offset)
}

fn unpack_limit(lua: &Lua, run: &Rc<RunState>, args: MultiValue) -> mlua::Result<MultiValue> {
    let args = Arguments::new(lua, args);
    let (limit, offset) = (args.integer(2)?, args.integer_or(3, 0)?);
    let limit = (limit != 0 || offset != 0).then_some(limit);
    unpack_some(lua, &run.limits, &args.string(1)?, limit, offset)
}

/// All values, or some of them behind the offset of the next one, which is -1 at the end.
fn unpack_some(
    lua: &Lua,
    limits: &Limits,
    packed: &LuaString,
    limit: Option<i64>,
    offset: i64,
) -> mlua::Result<MultiValue> {
    let packed = packed.as_bytes();
    let length = packed.len();
    let (Ok(start), true) = (usize::try_from(offset), limit.is_none_or(|limit| limit >= 0)) else {
        let text = format!("Invalid request to unpack with offset of {offset} and limit of {length}.");
        return Err(errors::text(lua, text));
    };
    let Some(rest) = packed.get(start..) else {
        return Err(errors::text(lua, format!("Start offset {offset} greater than input length {length}.")));
    };
    let mut reader = PackedReader { lua, limits, rest };
    let mut values = MultiValue::new();
    let values_max = limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    while values.len() < values_max && !reader.rest.is_empty() {
        if values.len() == RESULTS_MAX {
            let text = "stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)";
            return Err(errors::text(lua, text));
        }
        values.push_back(limits::build(lua, reader.rest.len(), |builder| reader.value(builder, 0))?);
    }
    if limit.is_some() {
        let next = if reader.rest.is_empty() { -1 } else { i64::try_from(length - reader.rest.len()).unwrap_or(-1) };
        values.push_front(Value::Number(numbers::from_integer(next)));
    }
    Ok(values)
}

/// What follows the head of a value.
#[derive(Clone, Copy)]
enum Content {
    None,
    Elements(usize),
    Pairs(usize),
}

struct PackedReader<'a> {
    lua: &'a Lua,
    limits: &'a Limits,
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

    fn signed(&mut self, length: usize) -> mlua::Result<f64> {
        let unused = 64 - 8 * length;
        Ok(numbers::from_integer(self.unsigned(length)?.cast_signed() << unused >> unused))
    }

    /// Calls itself for each level. All that needs much stack is in [`Self::begin`], which does not.
    fn value(&mut self, builder: &mut Builder<'_>, depth: usize) -> mlua::Result<()> {
        match self.begin(builder, depth)? {
            Content::None => {}
            Content::Elements(length) => {
                for count in 0..length {
                    self.value(builder, depth + 1)?;
                    builder.add_element(count)?;
                }
            }
            Content::Pairs(length) => {
                for count in 0..length {
                    self.value(builder, depth + 1)?;
                    self.value(builder, depth + 1)?;
                    builder.add_pair(count)?;
                }
            }
        }
        Ok(())
    }

    /// Builds a whole value, or the empty table of one with content.
    #[allow(clippy::cast_precision_loss, clippy::cast_possible_truncation, reason = "Lua 5.1 has no other numbers")]
    #[inline(never)]
    fn begin(&mut self, builder: &mut Builder<'_>, depth: usize) -> mlua::Result<Content> {
        self.limits.step(self.lua)?;
        let kind = self.bytes(1)?[0];
        let (small, mut content) = (usize::from(kind), Content::None);
        match kind {
            0x00..=0x7f => builder.number(f64::from(kind)),
            0xe0..=0xff => builder.number(f64::from(kind.cast_signed())),
            0x80..=0x8f => content = Content::Pairs(small & 0xf),
            0x90..=0x9f => content = Content::Elements(small & 0xf),
            0xa0..=0xbf => builder.string(self.bytes(small & 0x1f)?)?,
            0xc0 => builder.nil(),
            0xc2 | 0xc3 => builder.boolean(kind == 0xc3),
            0xca => builder.number(f64::from(f32::from_bits(self.unsigned(4)? as u32))),
            0xcb => builder.number(f64::from_bits(self.unsigned(8)?)),
            0xcc..=0xcf => builder.number(self.unsigned(1 << (kind - 0xcc))? as f64),
            0xd0..=0xd3 => builder.number(self.signed(1 << (kind - 0xd0))?),
            0xd9..=0xdb => {
                let length = self.length(1 << (kind - 0xd9))?;
                builder.string(self.bytes(length)?)?;
            }
            0xdc | 0xdd => content = Content::Elements(self.length(2 << (kind - 0xdc))?),
            0xde | 0xdf => content = Content::Pairs(self.length(2 << (kind - 0xde))?),
            _ => return Err(errors::text(self.lua, "Bad data format in input.")),
        }
        match content {
            Content::None => {}
            _ if depth >= UNPACKED_DEPTH_MAX => return Err(errors::text(self.lua, "stack overflow")),
            Content::Elements(_) | Content::Pairs(_) => builder.table(0, 0)?,
        }
        Ok(content)
    }
}
