//! Makes Lua values directly on Lua's stack. As values of mlua, each string and table would take a reference of its own, and under
//! the VM's memory limit also a protected call, which together cost more than the value.
//!
//! Nothing here raises an error of Lua: the VM's limit is lifted meanwhile, and the builder checks memory and keys itself.

use std::ffi::c_int;
use std::ptr;

use mlua::{Error, FromLua, Lua, ffi, lua_State};

/// What a string or a table takes beside its content, at most.
const HEADER_BYTES: usize = 64;
/// What a table takes for each index, and for each other key.
const ELEMENT_BYTES: usize = 16;
const PAIR_BYTES: usize = 40;
/// A table, a key and a value, and what mlua needs to take the result.
const PLACES_PER_TABLE: c_int = 5;

/// A stack of values. A method panics if the values that it needs are not there.
pub(crate) struct Builder<'a> {
    lua: &'a Lua,
    state: *mut lua_State,
    /// How many values it has pushed, and for how many Lua's stack has room.
    height: c_int,
    room: c_int,
    memory_bytes_max: Option<usize>,
}

/// The value that `make` leaves on the builder. `memory_bytes_max`, if there is one, is checked before each allocation.
pub(crate) fn build<R: FromLua>(
    lua: &Lua,
    memory_bytes_max: Option<usize>,
    make: impl FnOnce(&mut Builder<'_>) -> mlua::Result<()>,
) -> mlua::Result<R> {
    let limit = lua.set_memory_limit(0)?;
    let mut builder = Builder { lua, state: lua.state(), height: 0, room: 0, memory_bytes_max };
    let made = builder.grow_stack().and_then(|()| make(&mut builder)).and_then(|()| {
        assert_eq!(builder.height, 1, "one value is built");
        // SAFETY: the value is there.
        lua.exec_raw_lua(|raw| unsafe { R::from_stack(-1, raw) })
    });
    // SAFETY: so many values were pushed.
    unsafe { ffi::lua_pop(builder.state, builder.height) };
    lua.set_memory_limit(limit)?;
    made
}

impl Builder<'_> {
    pub(crate) fn nil(&mut self) {
        // SAFETY: `push` has seen that there is room.
        unsafe { ffi::lua_pushnil(self.push()) }
    }

    /// `cjson.null`.
    pub(crate) fn null_pointer(&mut self) {
        // SAFETY: `push` has seen that there is room.
        unsafe { ffi::lua_pushlightuserdata(self.push(), ptr::null_mut()) }
    }

    pub(crate) fn boolean(&mut self, value: bool) {
        // SAFETY: `push` has seen that there is room.
        unsafe { ffi::lua_pushboolean(self.push(), value.into()) }
    }

    pub(crate) fn number(&mut self, number: f64) {
        // SAFETY: `push` has seen that there is room.
        unsafe { ffi::lua_pushnumber(self.push(), number) }
    }

    pub(crate) fn string(&mut self, bytes: &[u8]) -> mlua::Result<()> {
        self.check_memory(HEADER_BYTES + bytes.len())?;
        let start = if bytes.is_empty() { c"".as_ptr() } else { bytes.as_ptr().cast() };
        // SAFETY: `push` has seen that there is room. Lua copies the bytes.
        unsafe { ffi::lua_pushlstring_(self.push(), start, bytes.len()) };
        Ok(())
    }

    /// An empty table with room for so many indexes and so many other keys. The room decides the order of `pairs`.
    pub(crate) fn table(&mut self, elements: usize, pairs: u8) -> mlua::Result<()> {
        self.check_memory(HEADER_BYTES + elements.saturating_mul(ELEMENT_BYTES) + usize::from(pairs) * PAIR_BYTES)?;
        self.grow_stack()?;
        let elements = c_int::try_from(elements).map_err(|_| out_of_memory())?;
        // SAFETY: `push` has seen that there is room.
        unsafe { ffi::lua_createtable(self.push(), elements, pairs.into()) };
        Ok(())
    }

    /// Moves the top value into the table below it, which was made with room for this index.
    pub(crate) fn set_element(&mut self, index: usize) -> mlua::Result<()> {
        let index = c_int::try_from(index).map_err(|_| out_of_memory())?;
        self.assert_table_below(1);
        // SAFETY: the table and the value are there.
        unsafe { ffi::lua_rawseti_(self.state, -2, index) };
        self.height -= 1;
        Ok(())
    }

    /// The same for a table that grows, and has `count` elements so far.
    pub(crate) fn add_element(&mut self, count: usize) -> mlua::Result<()> {
        // Lua doubles a table that is full.
        if count.is_power_of_two() {
            self.check_memory(count * ELEMENT_BYTES)?;
        }
        self.set_element(count + 1)
    }

    /// Moves a key and the value above it into the table below them, which has at most `count` pairs so far.
    pub(crate) fn add_pair(&mut self, count: usize) -> mlua::Result<()> {
        if count.is_power_of_two() {
            self.check_memory(2 * count * PAIR_BYTES)?;
        }
        self.assert_table_below(2);
        // SAFETY: the table, the key and the value are there. The keys that Lua would refuse do not reach it.
        unsafe {
            match ffi::lua_type(self.state, -2) {
                ffi::LUA_TNIL => return Err(Error::runtime("table index is nil")),
                ffi::LUA_TNUMBER if ffi::lua_tonumber(self.state, -2).is_nan() => {
                    return Err(Error::runtime("table index is NaN"));
                }
                _ => ffi::lua_rawset(self.state, -3),
            }
        }
        self.height -= 2;
        Ok(())
    }

    /// Makes the top table the metatable of the table below it.
    pub(crate) fn set_metatable(&mut self) {
        self.assert_table_below(0);
        self.assert_table_below(1);
        // SAFETY: both tables are there.
        unsafe { ffi::lua_setmetatable(self.state, -2) };
        self.height -= 1;
    }

    /// Counts a value that the caller pushes.
    fn push(&mut self) -> *mut lua_State {
        assert!(self.height < self.room, "a value belongs into a table");
        self.height += 1;
        self.state
    }

    fn grow_stack(&mut self) -> mlua::Result<()> {
        // SAFETY: without a memory limit this raises nothing.
        if unsafe { ffi::lua_checkstack(self.state, PLACES_PER_TABLE) } == 0 {
            return Err(Error::StackError);
        }
        self.room = self.room.max(self.height + PLACES_PER_TABLE);
        Ok(())
    }

    fn assert_table_below(&self, values: c_int) {
        // SAFETY: only a place that this builder has filled is read.
        let is_table = self.height > values && unsafe { ffi::lua_type(self.state, -1 - values) } == ffi::LUA_TTABLE;
        assert!(is_table, "a table lies below {values} values");
    }

    fn check_memory(&self, bytes: usize) -> mlua::Result<()> {
        match self.memory_bytes_max {
            Some(bytes_max) if self.lua.used_memory().saturating_add(bytes) > bytes_max => Err(out_of_memory()),
            _ => Ok(()),
        }
    }
}

fn out_of_memory() -> Error {
    Error::MemoryError("not enough memory".to_owned())
}
