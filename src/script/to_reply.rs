//! From the value that a script returns to the reply of EVAL.

use mlua::{Table, Value};

use super::numbers::{self, EXACT_DIGITS};
use crate::codec::{Protocol, reply};

/// Tables nested deeper than this are an error in the reply, at their place. Redis allows about 8000, which takes more stack than a
/// worker thread has, and more than most clients can read.
const DEPTH_MAX: usize = 1000;

/// How a script's values become replies.
#[derive(Clone, Copy)]
pub(super) struct ReplyWriter {
    /// What the client speaks.
    pub(super) protocol: Protocol,
    /// What the script has chosen with `redis.setresp`: only in RESP3 does `false` differ from nil.
    pub(super) script_protocol: Protocol,
}

impl ReplyWriter {
    /// Appends the reply for a value.
    pub(super) fn value(self, out: &mut Vec<u8>, value: &Value) -> mlua::Result<()> {
        self.nested(out, value, 0)
    }

    fn nested(self, out: &mut Vec<u8>, value: &Value, depth: usize) -> mlua::Result<()> {
        match value {
            Value::String(text) => reply::bulk(out, &text.as_bytes()),
            Value::Integer(number) => reply::integer(out, *number),
            Value::Number(number) => reply::integer(out, numbers::to_integer(*number)),
            Value::Boolean(value) => match (self.script_protocol, value) {
                (Protocol::Resp3, _) => reply::boolean(out, self.protocol, *value),
                (Protocol::Resp2, true) => reply::integer(out, 1),
                (Protocol::Resp2, false) => reply::null(out, self.protocol),
            },
            Value::Table(_) if depth >= DEPTH_MAX => reply::error(out, "ERR reached lua stack limit"),
            Value::Table(table) => return self.table(out, table, depth + 1),
            _ => reply::null(out, self.protocol),
        }
        Ok(())
    }

    /// A table is an array, unless one of its fields says what else it is.
    fn table(self, out: &mut Vec<u8>, table: &Table, depth: usize) -> mlua::Result<()> {
        if let Value::String(text) = table.raw_get("err")? {
            reply::line(out, b'-', until_nul(&text.as_bytes()));
        } else if let Value::String(text) = table.raw_get("ok")? {
            reply::line(out, b'+', until_nul(&text.as_bytes()));
        } else if let Some(number) = double(&table.raw_get("double")?) {
            self.double(out, number);
        } else if let Value::Table(pairs) = table.raw_get("map")? {
            reply::map(out, self.protocol, pairs.pairs::<Value, Value>().count());
            for pair in pairs.pairs::<Value, Value>() {
                let (key, value) = pair?;
                self.nested(out, &key, depth)?;
                self.nested(out, &value, depth)?;
            }
        } else if let Value::Table(elements) = table.raw_get("set")? {
            reply::set(out, self.protocol, elements.pairs::<Value, Value>().count());
            for pair in elements.pairs::<Value, Value>() {
                self.nested(out, &pair?.0, depth)?;
            }
        } else if let Value::String(digits) = table.raw_get("big_number")? {
            let digits: Vec<u8> = digits.as_bytes().iter().map(|byte| line_byte(*byte)).collect();
            reply::big_number(out, self.protocol, &digits);
        } else if let Some((text, format)) = verbatim(&table.raw_get("verbatim_string")?)? {
            self.verbatim(out, &text.as_bytes(), &format.as_bytes());
        } else {
            return self.array(out, table, depth);
        }
        Ok(())
    }

    /// The elements up to the first nil.
    fn array(self, out: &mut Vec<u8>, table: &Table, depth: usize) -> mlua::Result<()> {
        let elements = table.sequence_length()?;
        reply::array(out, elements);
        for index in 1..=elements {
            self.nested(out, &table.raw_get(index)?, depth)?;
        }
        Ok(())
    }

    fn double(self, out: &mut Vec<u8>, number: f64) {
        let text = numbers::general(number, EXACT_DIGITS);
        match self.protocol {
            Protocol::Resp2 => reply::bulk(out, text.as_bytes()),
            Protocol::Resp3 => reply::line(out, b',', text.as_bytes()),
        }
    }

    fn verbatim(self, out: &mut Vec<u8>, text: &[u8], format: &[u8]) {
        match self.protocol {
            Protocol::Resp2 => reply::bulk(out, text),
            Protocol::Resp3 => {
                // Three characters, filled up with spaces.
                let mut prefix = *b"   :";
                for (place, byte) in prefix[..3].iter_mut().zip(format) {
                    *place = *byte;
                }
                out.extend_from_slice(format!("={}\r\n", prefix.len() + text.len()).as_bytes());
                out.extend_from_slice(&prefix);
                out.extend_from_slice(text);
                reply::line_end(out);
            }
        }
    }
}

/// How many elements there are before the first nil.
trait SequenceLength {
    fn sequence_length(&self) -> mlua::Result<usize>;
}

impl SequenceLength for Table {
    fn sequence_length(&self) -> mlua::Result<usize> {
        let mut elements = 0;
        while !self.raw_get::<Value>(elements + 1)?.is_nil() {
            elements += 1;
        }
        Ok(elements)
    }
}

fn double(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(numbers::from_integer(*number)),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}

fn verbatim(value: &Value) -> mlua::Result<Option<(mlua::LuaString, mlua::LuaString)>> {
    let Value::Table(table) = value else { return Ok(None) };
    match (table.raw_get("string")?, table.raw_get("format")?) {
        (Value::String(text), Value::String(format)) => Ok(Some((text, format))),
        _ => Ok(None),
    }
}

/// Redis sends status and error texts up to their first NUL.
pub(super) fn until_nul(text: &[u8]) -> &[u8] {
    memchr::memchr(0, text).map_or(text, |end| &text[..end])
}

fn line_byte(byte: u8) -> u8 {
    if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }
}
