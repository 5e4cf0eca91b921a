//! From the reply of a command to the Lua value that `redis.call` returns for it.

use mlua::{Lua, Value};

use super::c_api::Builder;
use super::limits::{self, Limits};
use super::{errors, numbers};

/// Replies nested deeper than this are refused; no command's come near.
const DEPTH_MAX: usize = 64;

/// The value of one whole reply. An error is a table with the field `err`.
pub(super) fn value(lua: &Lua, limits: &Limits, reply: &[u8]) -> mlua::Result<Value> {
    let mut reader = ReplyReader { lua, limits, rest: reply };
    let value = limits::build(lua, reply.len(), |builder| reader.value(builder, 0))?;
    if reader.rest.is_empty() { Ok(value) } else { Err(malformed()) }
}

fn malformed() -> mlua::Error {
    errors::reply("ERR the reply of a command is malformed")
}

struct ReplyReader<'a> {
    lua: &'a Lua,
    limits: &'a Limits,
    rest: &'a [u8],
}

impl<'a> ReplyReader<'a> {
    /// The bytes up to the next line end.
    fn line(&mut self) -> mlua::Result<&'a [u8]> {
        let end = self.rest.iter().position(|&byte| byte == b'\r').ok_or_else(malformed)?;
        let line = &self.rest[..end];
        self.rest = self.rest.get(end + 2..).ok_or_else(malformed)?;
        Ok(line)
    }

    fn bytes(&mut self, length: usize) -> mlua::Result<&'a [u8]> {
        let bytes = self.rest.get(..length).ok_or_else(malformed)?;
        self.rest = self.rest.get(length + 2..).ok_or_else(malformed)?;
        Ok(bytes)
    }

    fn value(&mut self, builder: &mut Builder<'_>, depth: usize) -> mlua::Result<()> {
        self.limits.step(self.lua)?;
        let (kind, line) = self.line()?.split_first().ok_or_else(malformed)?;
        if depth > DEPTH_MAX {
            return Err(malformed());
        }
        let depth = depth + 1;
        match kind {
            b'$' | b'*' if line.starts_with(b"-") => builder.boolean(false),
            b'$' => builder.string(self.bytes(length(line)?)?)?,
            b':' => builder.number(numbers::from_integer(integer(line)?)),
            b'+' => typed(builder, "ok", |builder| builder.string(line))?,
            b'-' => texts(builder, &[("err", line)])?,
            b'*' | b'>' => self.array(builder, length(line)?, depth)?,
            b'_' => builder.nil(),
            b'#' => builder.boolean(line == b"t"),
            b',' => typed(builder, "double", |builder| double(line).map(|number| builder.number(number)))?,
            b'(' => typed(builder, "big_number", |builder| builder.string(line))?,
            b'%' => typed(builder, "map", |builder| self.map(builder, length(line)?, depth))?,
            b'~' => typed(builder, "set", |builder| self.set(builder, length(line)?, depth))?,
            b'=' => {
                let (format, text) = self.bytes(length(line)?)?.split_at_checked(4).ok_or_else(malformed)?;
                let fields = [("string", text), ("format", &format[..3])];
                typed(builder, "verbatim_string", |builder| texts(builder, &fields))?;
            }
            _ => return Err(malformed()),
        }
        Ok(())
    }

    fn array(&mut self, builder: &mut Builder<'_>, elements: usize, depth: usize) -> mlua::Result<()> {
        // An element takes at least three bytes, so a wrong number reserves no more than that.
        builder.table(elements.min(self.rest.len() / 3), 0)?;
        (1..=elements).try_for_each(|index| {
            self.value(builder, depth)?;
            builder.set_element(index)
        })
    }

    fn map(&mut self, builder: &mut Builder<'_>, pairs: usize, depth: usize) -> mlua::Result<()> {
        builder.table(0, 0)?;
        (0..pairs).try_for_each(|count| {
            self.value(builder, depth)?;
            self.value(builder, depth)?;
            builder.add_pair(count)
        })
    }

    fn set(&mut self, builder: &mut Builder<'_>, members: usize, depth: usize) -> mlua::Result<()> {
        builder.table(0, 0)?;
        (0..members).try_for_each(|count| {
            self.value(builder, depth)?;
            builder.boolean(true);
            builder.add_pair(count)
        })
    }
}

/// A table with one field, which tells the type that Lua lacks.
fn typed(
    builder: &mut Builder<'_>,
    name: &str,
    value: impl FnOnce(&mut Builder<'_>) -> mlua::Result<()>,
) -> mlua::Result<()> {
    builder.table(0, 1)?;
    builder.string(name.as_bytes())?;
    value(builder)?;
    builder.add_pair(0)
}

/// A table of one or two strings by their names.
fn texts(builder: &mut Builder<'_>, fields: &[(&str, &[u8])]) -> mlua::Result<()> {
    builder.table(0, 2)?;
    fields.iter().enumerate().try_for_each(|(count, (name, text))| {
        builder.string(name.as_bytes())?;
        builder.string(text)?;
        builder.add_pair(count)
    })
}

fn integer(text: &[u8]) -> mlua::Result<i64> {
    let (sign, digits) = text.strip_prefix(b"-").map_or((1, text), |digits| (-1, digits));
    let append = |number: i64, digit: &u8| {
        number.checked_mul(10)?.checked_add(sign * i64::from(digit.is_ascii_digit().then(|| digit - b'0')?))
    };
    digits.iter().try_fold(0, append).filter(|_| !digits.is_empty()).ok_or_else(malformed)
}

fn length(text: &[u8]) -> mlua::Result<usize> {
    usize::try_from(integer(text)?).map_err(|_| malformed())
}

fn double(text: &[u8]) -> mlua::Result<f64> {
    std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or_else(malformed)
}
