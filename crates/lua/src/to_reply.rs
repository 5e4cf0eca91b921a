//! From the value that a script returns to the reply of EVAL.

use mlua::{Lua, LuaString, Table, Value};
use ringkv_base::codec::{Protocol, reply};
use ringkv_base::memory::job::{self, Use};
use ringkv_base::memory::working::SMALL_BYTES;

use super::ScriptOutcome;
use super::numbers;
use super::run_state::RunState;

/// Tables nested deeper than this are an error in the reply, at their place. Redis allows about 8000, which takes more stack than a
/// worker thread has, and more than most clients can read.
const DEPTH_MAX: usize = 1000;
/// The longest reply. The VM's memory does not bound it, since a result can hold one string or table many times.
const BYTES_MAX: usize = 256 << 20;

/// The fields that tell a table's type, as strings of the VM: to make them for each table would take longer than all the rest.
pub(super) struct FieldNames([(Field, LuaString); 7]);

#[derive(Clone, Copy)]
enum Field {
    Error,
    Status,
    Double,
    Map,
    Set,
    BigNumber,
    Verbatim,
}

impl FieldNames {
    pub(super) fn new(lua: &Lua) -> mlua::Result<Self> {
        Ok(Self([
            (Field::Error, lua.create_string("err")?),
            (Field::Status, lua.create_string("ok")?),
            (Field::Double, lua.create_string("double")?),
            (Field::Map, lua.create_string("map")?),
            (Field::Set, lua.create_string("set")?),
            (Field::BigNumber, lua.create_string("big_number")?),
            (Field::Verbatim, lua.create_string("verbatim_string")?),
        ]))
    }
}

/// What follows a header in the reply.
struct Elements {
    table: Table,
    count: usize,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Array,
    Map,
    /// The keys alone.
    Set,
}

/// Appends the reply for a script's value, within the run's time.
pub(super) struct ReplyWriter<'a> {
    lua: &'a Lua,
    run: &'a RunState,
    names: &'a FieldNames,
    /// What the client speaks.
    protocol: Protocol,
    out: &'a mut Vec<u8>,
    /// Where the reply begins in `out`.
    start: usize,
}

impl<'a> ReplyWriter<'a> {
    pub(super) fn new(
        lua: &'a Lua,
        run: &'a RunState,
        names: &'a FieldNames,
        protocol: Protocol,
        out: &'a mut Vec<u8>,
    ) -> Self {
        Self { lua, run, names, protocol, start: out.len(), out }
    }

    /// After an error, a part of the reply is left in `out`.
    pub(super) fn write(mut self, value: &Value) -> mlua::Result<()> {
        self.value(value, 0)
    }

    /// Calls itself for each level. All that needs much stack is in functions that do not.
    fn value(&mut self, value: &Value, depth: usize) -> mlua::Result<()> {
        match self.begin(value, depth)? {
            None => Ok(()),
            Some(Elements { table, count, kind: Kind::Array }) => self.array(&table, count, depth + 1),
            Some(Elements { table, count, kind }) => self.pairs(&table, count, kind, depth + 1),
        }
    }

    fn array(&mut self, table: &Table, count: usize, depth: usize) -> mlua::Result<()> {
        for index in 1..=count {
            self.value(&table.raw_get(index)?, depth)?;
        }
        Ok(())
    }

    fn pairs(&mut self, table: &Table, count: usize, kind: Kind, depth: usize) -> mlua::Result<()> {
        let mut pairs = table.pairs();
        for _ in 0..count {
            // A weak table may have lost pairs since they were counted.
            let (key, value) = pairs.next().transpose()?.unwrap_or_default();
            self.value(&key, depth)?;
            if kind == Kind::Map {
                self.value(&value, depth)?;
            }
        }
        Ok(())
    }

    /// Appends a whole value, or the header of one with elements.
    #[inline(never)]
    fn begin(&mut self, value: &Value, depth: usize) -> mlua::Result<Option<Elements>> {
        self.run.limits.step(self.lua)?;
        if self.out.len() > SMALL_BYTES {
            self.reserve()?;
        }
        if self.out.len() - self.start > BYTES_MAX {
            let text = format!("the script's reply is longer than {} MB; return less at a time", BYTES_MAX >> 20);
            return Err(mlua::Error::runtime(text));
        }
        match value {
            Value::String(text) => reply::bulk(self.out, &text.as_bytes()),
            Value::Integer(number) => reply::integer(self.out, *number),
            Value::Number(number) => reply::integer(self.out, numbers::to_integer(*number)),
            // Only for a script that has chosen RESP3 does `false` differ from nil.
            Value::Boolean(value) => match (self.run.protocol.get(), value) {
                (Protocol::Resp3, _) => reply::boolean(self.out, self.protocol, *value),
                (Protocol::Resp2, true) => reply::integer(self.out, 1),
                (Protocol::Resp2, false) => reply::null(self.out, self.protocol),
            },
            Value::Table(_) if depth >= DEPTH_MAX => reply::error(self.out, "ERR reached lua stack limit"),
            Value::Table(table) => return self.begin_table(table),
            _ => reply::null(self.out, self.protocol),
        }
        Ok(None)
    }

    /// A table is an array, unless one of its fields says what else it is.
    fn begin_table(&mut self, table: &Table) -> mlua::Result<Option<Elements>> {
        for (field, name) in &self.names.0 {
            match (field, table.raw_get(name)?) {
                (_, Value::Nil) => {}
                (Field::Map, Value::Table(pairs)) => return self.header(&pairs, Kind::Map).map(Some),
                (Field::Set, Value::Table(pairs)) => return self.header(&pairs, Kind::Set).map(Some),
                (_, value) if self.scalar(*field, &value)? => return Ok(None),
                _ => {}
            }
        }
        self.header(table, Kind::Array).map(Some)
    }

    /// Counts the pairs of a table, or its elements up to the first nil.
    fn header(&mut self, table: &Table, kind: Kind) -> mlua::Result<Elements> {
        let (table, mut count) = (self.run.readable(table)?, 0);
        let mut pairs = table.pairs::<Value, Value>();
        while match kind {
            Kind::Array => !table.raw_get::<Value>(count + 1)?.is_nil(),
            Kind::Map | Kind::Set => pairs.next().transpose()?.is_some(),
        } {
            self.run.limits.step(self.lua)?;
            count += 1;
        }
        drop(pairs);
        match kind {
            Kind::Array => reply::array(self.out, count),
            Kind::Map => reply::map(self.out, self.protocol, count),
            Kind::Set => reply::set(self.out, self.protocol, count),
        }
        Ok(Elements { table, count, kind })
    }

    /// Appends the value of a field, and returns whether it has the type that the field needs.
    fn scalar(&mut self, field: Field, value: &Value) -> mlua::Result<bool> {
        match (field, value) {
            (Field::Error, Value::String(text)) => reply::line(self.out, b'-', until_nul(&text.as_bytes())),
            (Field::Status, Value::String(text)) => reply::line(self.out, b'+', until_nul(&text.as_bytes())),
            (Field::Double, Value::Integer(number)) => self.double(numbers::from_integer(*number)),
            (Field::Double, Value::Number(number)) => self.double(*number),
            (Field::BigNumber, Value::String(digits)) => {
                let digits: Vec<u8> = digits.as_bytes().iter().map(|byte| line_byte(*byte)).collect();
                reply::big_number(self.out, self.protocol, &digits);
            }
            (Field::Verbatim, Value::Table(table)) => match (table.raw_get("string")?, table.raw_get("format")?) {
                (Value::String(text), Value::String(format)) => self.verbatim(&text.as_bytes(), &format.as_bytes()),
                _ => return Ok(false),
            },
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn double(&mut self, number: f64) {
        let out = &mut *self.out;
        numbers::with_reply_text(number, |text| match self.protocol {
            Protocol::Resp2 => reply::bulk(out, text),
            Protocol::Resp3 => reply::line(out, b',', text),
        });
    }

    fn verbatim(&mut self, text: &[u8], format: &[u8]) {
        let out = &mut *self.out;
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

    /// Reserves the memory of a long reply, or ends the run.
    #[cold]
    fn reserve(&self) -> mlua::Result<()> {
        job::reserve(Use::Reply, 2 * self.out.len()).map_err(|_| self.run.limits.end(self.lua, ScriptOutcome::TimedOut))
    }
}

/// Redis sends status and error texts up to their first NUL.
pub(super) fn until_nul(text: &[u8]) -> &[u8] {
    memchr::memchr(0, text).map_or(text, |end| &text[..end])
}

fn line_byte(byte: u8) -> u8 {
    if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }
}
