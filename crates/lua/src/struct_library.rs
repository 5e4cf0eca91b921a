//! The table `struct`: C structures as strings.

use std::rc::Rc;

use mlua::{Lua, LuaString, MultiValue, Table, Value};

use super::arguments::{Arguments, RESULTS_MAX, to_number};
use super::buffer::Buffer;
use super::limits::Limits;
use super::run_state::RunState;
use super::{errors, numbers};

/// The largest integer in bytes; those above 8 are filled with zeros.
const INTEGER_BYTES_MAX: usize = 32;
/// The alignment of `!` without a number.
const ALIGNMENT: usize = 8;

pub(super) fn table(lua: &Lua, run: &Rc<RunState>) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    table.raw_set("pack", run.function(lua, pack)?)?;
    table.raw_set("unpack", run.function(lua, unpack)?)?;
    table.raw_set("size", run.function(lua, size)?)?;
    Ok(table)
}

/// One value in a format, and the zeros in front of it.
struct Field {
    option: u8,
    size: usize,
    padding: usize,
    big_endian: bool,
}

/// Reads a format from its start.
struct Format<'a> {
    lua: &'a Lua,
    limits: &'a Limits,
    rest: &'a [u8],
    alignment: usize,
    big_endian: bool,
    /// Whether letters without a meaning are passed over, as `struct.size` does.
    lenient: bool,
}

impl<'a> Format<'a> {
    fn new(lua: &'a Lua, limits: &'a Limits, format: &'a [u8]) -> Self {
        Self { lua, limits, rest: format, alignment: 1, big_endian: false, lenient: false }
    }

    /// The next field, which begins at `offset`.
    fn next(&mut self, args: &Arguments<'_>, offset: usize) -> mlua::Result<Option<Field>> {
        while let Some((&option, rest)) = self.rest.split_first() {
            self.limits.step(self.lua)?;
            self.rest = rest;
            let size = match option {
                b'b' | b'B' | b'x' => 1,
                b'h' | b'H' => 2,
                b'l' | b'L' | b'T' | b'd' => 8,
                b'f' => 4,
                b'c' => self.number(1)?,
                b's' => 0,
                b'i' | b'I' => {
                    let size = self.number(4)?;
                    if size > INTEGER_BYTES_MAX {
                        let text = format!("integral size {size} is larger than limit of {INTEGER_BYTES_MAX}");
                        return Err(errors::text(self.lua, text));
                    }
                    size
                }
                b' ' => continue,
                b'>' | b'<' => {
                    self.big_endian = option == b'>';
                    continue;
                }
                b'!' => {
                    self.alignment = self.number(ALIGNMENT)?;
                    if !self.alignment.is_power_of_two() {
                        let text = format!("alignment {} is not a power of 2", self.alignment);
                        return Err(errors::text(self.lua, text));
                    }
                    continue;
                }
                _ if self.lenient && option.is_ascii_alphanumeric() => continue,
                _ => return Err(args.bad(1, &format!("invalid format option '{}'", char::from(option)))),
            };
            let aligned = if option == b'c' || size == 0 { 1 } else { size.min(self.alignment) };
            // As the C library computes it, which is no alignment for sizes such as 3.
            let padding = aligned.wrapping_sub(offset & (aligned - 1)) & (aligned - 1);
            return Ok(Some(Field { option, size, padding, big_endian: self.big_endian }));
        }
        Ok(None)
    }

    fn number(&mut self, default: usize) -> mlua::Result<usize> {
        let digits = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (digits, rest) = self.rest.split_at(digits);
        self.rest = rest;
        if digits.is_empty() {
            return Ok(default);
        }
        let number = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse::<i32>().ok());
        number
            .and_then(|number| usize::try_from(number).ok())
            .ok_or_else(|| errors::text(self.lua, "integral size overflow"))
    }
}

fn pack(lua: &Lua, run: &Rc<RunState>, mut args: MultiValue) -> mlua::Result<LuaString> {
    if !args.is_empty() {
        // What is missing counts as nil.
        args.push_back(Value::Nil);
    }
    let args = Arguments::new(lua, args);
    let format = args.string(1)?;
    let format = format.as_bytes();
    let mut format = Format::new(lua, &run.limits, &format);
    let mut packed = Buffer::new(&run.limits);
    let mut argument = 2;
    while let Some(Field { option, size, padding, big_endian }) = format.next(&args, packed.bytes().len())? {
        packed.push(&[0; INTEGER_BYTES_MAX][..padding])?;
        match option {
            b'x' => packed.push(&[0])?,
            b'f' | b'd' => {
                let number = args.number(argument)?;
                #[allow(clippy::cast_possible_truncation, reason = "that is what `f` means")]
                let mut bytes =
                    if option == b'f' { (number as f32).to_le_bytes().to_vec() } else { number.to_le_bytes().to_vec() };
                if big_endian {
                    bytes.reverse();
                }
                packed.push(&bytes)?;
            }
            b'c' | b's' => {
                let text = args.string(argument)?;
                let text = text.as_bytes();
                let size = if size == 0 { text.len() } else { size };
                let Some(text) = text.get(..size) else { return Err(args.bad(argument + 1, "string too short")) };
                packed.push(text)?;
                if option == b's' {
                    packed.push(&[0])?;
                }
            }
            _ => {
                let mut bytes = [0; INTEGER_BYTES_MAX];
                bytes[..8].copy_from_slice(&unsigned(args.number(argument)?).to_le_bytes());
                if big_endian {
                    bytes[..size].reverse();
                }
                packed.push(&bytes[..size])?;
            }
        }
        argument += usize::from(option != b'x');
    }
    packed.into_string(lua)
}

/// A number as C converts it to a 64-bit unsigned integer.
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "that is what C does")]
fn unsigned(number: f64) -> u64 {
    if number < 0.0 { numbers::to_integer(number).cast_unsigned() } else { number as u64 }
}

fn unpack(lua: &Lua, run: &Rc<RunState>, args: MultiValue) -> mlua::Result<MultiValue> {
    const TOO_SHORT: &str = "data string too short";
    let args = Arguments::new(lua, args);
    let (format, data) = (args.string(1)?, args.string(2)?);
    let (format, data) = (format.as_bytes(), data.as_bytes());
    let start = args.integer_or(3, 1)?;
    if start == 0 {
        return Err(args.bad(3, "offset must be 1 or greater"));
    }
    let mut format = Format::new(lua, &run.limits, &format);
    let mut offset =
        usize::try_from(start.saturating_sub(1)).map_or(usize::MAX >> 2, |offset| offset.min(usize::MAX >> 2));
    let mut values: Vec<Value> = Vec::new();
    while let Some(Field { option, mut size, padding, big_endian }) = format.next(&args, offset)? {
        if values.len() == RESULTS_MAX {
            return Err(errors::text(lua, "stack overflow (too many results)"));
        }
        offset += padding;
        let rest = data.get(offset..).ok_or_else(|| args.bad(2, TOO_SHORT))?;
        if option == b'c' && size == 0 {
            let length = values.pop().and_then(|value| to_number(lua, &value));
            let length = length.ok_or_else(|| errors::text(lua, "format 'c0' needs a previous size"))?;
            size = usize::try_from(numbers::to_integer(length)).unwrap_or(usize::MAX);
        }
        if option == b's' {
            let length = memchr::memchr(0, rest).ok_or_else(|| errors::text(lua, "unfinished string in data"))?;
            values.push(Value::String(lua.create_string(&rest[..length])?));
            offset += length + 1;
            continue;
        }
        let bytes = rest.get(..size).ok_or_else(|| args.bad(2, TOO_SHORT))?;
        offset += size;
        match option {
            b'x' => {}
            b'c' => values.push(Value::String(lua.create_string(bytes)?)),
            _ => {
                let mut bytes = bytes.to_vec();
                if big_endian {
                    bytes.reverse();
                }
                values.push(Value::Number(number(option, &bytes)));
            }
        }
    }
    values.push(Value::Number(numbers::from_integer(i64::try_from(offset + 1).unwrap_or(i64::MAX))));
    Ok(MultiValue::from_vec(values))
}

/// The number that little-endian bytes stand for.
#[allow(clippy::cast_precision_loss, reason = "Lua 5.1 has no other numbers")]
fn number(option: u8, bytes: &[u8]) -> f64 {
    let mut padded = [0; 8];
    let length = bytes.len().min(8);
    padded[..length].copy_from_slice(&bytes[..length]);
    match option {
        b'f' => f64::from(f32::from_le_bytes([padded[0], padded[1], padded[2], padded[3]])),
        b'd' => f64::from_le_bytes(padded),
        _ if option.is_ascii_uppercase() || length == 0 => u64::from_le_bytes(padded) as f64,
        _ => {
            let unused = 64 - 8 * u32::try_from(length).unwrap_or(8);
            numbers::from_integer(i64::from_le_bytes(padded) << unused >> unused)
        }
    }
}

fn size(lua: &Lua, run: &Rc<RunState>, args: MultiValue) -> mlua::Result<usize> {
    let args = Arguments::new(lua, args);
    let format = args.string(1)?;
    let format = format.as_bytes();
    let mut format = Format { lenient: true, ..Format::new(lua, &run.limits, &format) };
    let mut total = 0;
    while let Some(Field { option, size, padding, .. }) = format.next(&args, total)? {
        match option {
            b's' => return Err(args.bad(1, "option 's' has no fixed size")),
            b'c' if size == 0 => return Err(args.bad(1, "option 'c0' has no fixed size")),
            _ => total += padding + size,
        }
    }
    Ok(total)
}
