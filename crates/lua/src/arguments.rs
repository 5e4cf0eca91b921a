//! The arguments of a library function, checked as Lua's own libraries check theirs, with the same error texts.

use mlua::{Function, Lua, LuaString, MultiValue, Table, Value};

use super::errors;
use super::numbers::{self, LUA_DIGITS};

/// As many values fit on the stack of a library function.
pub(super) const RESULTS_MAX: usize = 8000;

/// What a library function was called with.
pub(super) struct Arguments<'a> {
    lua: &'a Lua,
    values: MultiValue,
}

impl<'a> Arguments<'a> {
    pub(super) fn new(lua: &'a Lua, values: MultiValue) -> Self {
        Self { lua, values }
    }

    pub(super) fn lua(&self) -> &'a Lua {
        self.lua
    }

    pub(super) fn len(&self) -> usize {
        self.values.len()
    }

    /// An argument, counted from 1; `None` if there are fewer.
    pub(super) fn get(&self, number: usize) -> Option<&Value> {
        self.values.get(number - 1)
    }

    /// Whether an argument is missing or nil, so that its default counts.
    pub(super) fn is_none_or_nil(&self, number: usize) -> bool {
        matches!(self.get(number), None | Some(Value::Nil))
    }

    /// `bad argument #<number> to '<function>' (<what>)`
    pub(super) fn bad(&self, number: usize, what: &str) -> mlua::Error {
        errors::bad_argument(self.lua, number, what)
    }

    fn wrong_type(&self, number: usize, expected: &str) -> mlua::Error {
        let found = self.get(number).map_or("no value", type_name);
        self.bad(number, &format!("{expected} expected, got {found}"))
    }

    /// Any value, but there has to be one.
    pub(super) fn any(&self, number: usize) -> mlua::Result<&Value> {
        self.get(number).ok_or_else(|| self.bad(number, "value expected"))
    }

    pub(super) fn number(&self, number: usize) -> mlua::Result<f64> {
        self.get(number).and_then(|value| to_number(self.lua, value)).ok_or_else(|| self.wrong_type(number, "number"))
    }

    pub(super) fn integer(&self, number: usize) -> mlua::Result<i64> {
        self.number(number).map(numbers::to_integer)
    }

    pub(super) fn integer_or(&self, number: usize, default: i64) -> mlua::Result<i64> {
        if self.is_none_or_nil(number) { Ok(default) } else { self.integer(number) }
    }

    /// A string, or a number as one.
    pub(super) fn string(&self, number: usize) -> mlua::Result<LuaString> {
        match self.get(number) {
            Some(Value::String(text)) => Ok(text.clone()),
            Some(value @ (Value::Integer(_) | Value::Number(_))) => self.lua.create_string(number_text(value)),
            _ => Err(self.wrong_type(number, "string")),
        }
    }

    pub(super) fn table(&self, number: usize) -> mlua::Result<&Table> {
        match self.get(number) {
            Some(Value::Table(table)) => Ok(table),
            _ => Err(self.wrong_type(number, "table")),
        }
    }

    pub(super) fn function(&self, number: usize) -> mlua::Result<&Function> {
        match self.get(number) {
            Some(Value::Function(function)) => Ok(function),
            _ => Err(self.wrong_type(number, "function")),
        }
    }
}

/// A number, or a string that Lua reads as one.
pub(super) fn to_number(lua: &Lua, value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(numbers::from_integer(*number)),
        Value::Number(number) => Some(*number),
        Value::String(_) => lua.coerce_number(value.clone()).ok().flatten(),
        _ => None,
    }
}

/// A number as `tostring` writes it; empty for other values.
pub(super) fn number_text(value: &Value) -> String {
    match value {
        Value::Integer(number) => numbers::general(numbers::from_integer(*number), LUA_DIGITS),
        Value::Number(number) => numbers::general(*number, LUA_DIGITS),
        _ => String::new(),
    }
}

/// What `type` returns for a value.
pub(super) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Nil => "nil",
        Value::Boolean(_) => "boolean",
        Value::Integer(_) | Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Table(_) => "table",
        Value::Function(_) => "function",
        Value::Thread(_) => "thread",
        _ => "userdata",
    }
}
