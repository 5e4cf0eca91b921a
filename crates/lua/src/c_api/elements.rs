//! The indexes of a table, and its elements as text. Through values of mlua that takes several times as long as in Lua's own.

use std::ffi::c_int;
use std::ops::RangeInclusive;
use std::slice;

use mlua::state::RawLua;
use mlua::{FromLua, Lua, Table, Value, ffi};

use crate::numbers::{self, LUA_DIGITS};

/// The key of a table, if it is a positive integer.
pub(crate) struct Index(pub(crate) Option<i64>);

impl Index {
    fn of(key: &Value) -> Self {
        Self(key.as_i64().filter(|&index| index >= 1))
    }
}

impl FromLua for Index {
    fn from_lua(value: Value, _: &Lua) -> mlua::Result<Self> {
        Ok(Self::of(&value))
    }

    unsafe fn from_stack(place: c_int, lua: &RawLua) -> mlua::Result<Self> {
        // SAFETY: mlua has put a value there.
        unsafe {
            match ffi::lua_type(lua.state(), place) {
                ffi::LUA_TNUMBER => Ok(Self::of(&Value::from_stack(place, lua)?)),
                _ => Ok(Self(None)),
            }
        }
    }
}

/// Visits the elements with their indexes, up to the first that is neither a string nor a number, and returns the index of that.
pub(crate) fn visit_texts(
    lua: &Lua,
    table: &Table,
    indexes: RangeInclusive<i32>,
    mut visit: impl FnMut(i32, &[u8]) -> mlua::Result<()>,
) -> mlua::Result<Option<i32>> {
    let mut result = Ok(None);
    // SAFETY: the table is the only argument, and each element stays on the stack while it is visited. None is converted in place,
    // so nothing raises an error of Lua.
    unsafe {
        lua.exec_raw::<()>(table, |state| {
            for index in indexes {
                let visited = match ffi::lua_rawgeti(state, 1, index.into()) {
                    ffi::LUA_TSTRING => {
                        let mut length = 0;
                        let start = ffi::lua_tolstring(state, -1, &raw mut length);
                        visit(index, slice::from_raw_parts(start.cast(), length)).map(|()| None)
                    }
                    ffi::LUA_TNUMBER => {
                        visit(index, numbers::general(ffi::lua_tonumber(state, -1), LUA_DIGITS).as_bytes())
                            .map(|()| None)
                    }
                    _ => Ok(Some(index)),
                };
                ffi::lua_pop(state, 1);
                if !matches!(visited, Ok(None)) {
                    result = visited;
                    break;
                }
            }
        })?;
    }
    result
}
