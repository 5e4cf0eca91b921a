//! `string.find` and `string.match`. Lua's own serve the searches that cannot take long, since a call of Rust costs more than these.

use std::ffi::c_int;
use std::slice;

use mlua::{Function, Lua, ffi, lua_State};

use super::frame::{BYTES_PER_WORK, count_work, original};
use crate::pattern;

const BOUNDED: c_int = ffi::lua_upvalueindex(3);

/// A function that chooses between Lua's own, and a `bounded` one that looks at the clock.
pub(crate) fn create_search(
    lua: &Lua,
    own: &Function,
    check_time: &Function,
    bounded: &Function,
) -> mlua::Result<Function> {
    // SAFETY: the three upvalues are on the stack.
    unsafe { lua.exec_raw((own, check_time, bounded), |state| ffi::lua_pushcclosure(state, search, 3)) }
}

unsafe extern "C-unwind" fn search(state: *mut lua_State) -> c_int {
    // SAFETY: see the text of the parent module. The pattern stays on the stack.
    unsafe {
        let (mut subject_len, mut pattern_len) = (0, 0);
        ffi::luaL_checklstring(state, 1, &raw mut subject_len);
        let pattern = ffi::luaL_checklstring(state, 2, &raw mut pattern_len);
        if let Some(steps) = pattern::few_steps(slice::from_raw_parts(pattern.cast(), pattern_len), subject_len)
            && ffi::lua_type(state, 3) != ffi::LUA_TSTRING
        {
            count_work(state, steps / BYTES_PER_WORK);
            return original(state);
        }
        // An error about an argument has to name this function.
        ffi::luaL_optnumber(state, 3, 1.0);
        ffi::lua_pushvalue(state, BOUNDED);
        ffi::lua_insert(state, 1);
        ffi::lua_call(state, ffi::lua_gettop(state) - 1, ffi::LUA_MULTRET);
        ffi::lua_gettop(state)
    }
}
