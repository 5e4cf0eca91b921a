//! What the functions of `standard_functions.rs` and `search.rs` do with their arguments and upvalues. Only they may call this.

use std::cell::Cell;
use std::ffi::{CStr, c_int};

use mlua::{ffi, lua_CFunction, lua_State};

use crate::numbers;

/// The upvalues of every such function: the function that it replaces or calls, a callback, and the tables by their guards.
pub(super) const INNER: c_int = ffi::lua_upvalueindex(1);
pub(super) const CALLBACK: c_int = ffi::lua_upvalueindex(2);
const CONTENTS: c_int = ffi::lua_upvalueindex(3);

/// After as many moves or comparisons of elements the clock is looked at.
pub(super) const WORK_PER_CHECK: usize = 256;
/// To compare as many bytes of two strings counts as one comparison.
pub(super) const BYTES_PER_WORK: usize = 64;

thread_local! {
    /// The work since the last look at the clock.
    static WORK: Cell<usize> = const { Cell::new(0) };
}

/// Goes on with the function that was replaced.
pub(super) unsafe fn original(state: *mut lua_State) -> c_int {
    // SAFETY: none of the originals has upvalues of its own, so each can run in this frame.
    unsafe {
        match ffi::lua_tocfunction(state, INNER) {
            Some(function) => function(state),
            None => raise(state, c"the original of this function is missing"),
        }
    }
}

pub(super) unsafe fn call_back(state: *mut lua_State) {
    // SAFETY: see the text of the parent module.
    unsafe {
        ffi::lua_pushvalue(state, CALLBACK);
        ffi::lua_call(state, 0, 0);
    }
}

pub(super) unsafe fn count_work(state: *mut lua_State, work: usize) {
    WORK.set(WORK.get() + work);
    if WORK.get() >= WORK_PER_CHECK {
        WORK.set(0);
        // SAFETY: see the text of the parent module.
        unsafe { call_back(state) }
    }
}

/// Puts `wrapper` in the place of an argument, which becomes its [`INNER`].
pub(super) unsafe fn wrap_argument(state: *mut lua_State, argument: c_int, wrapper: lua_CFunction) {
    // SAFETY: the callers have seen that the argument is there.
    unsafe {
        ffi::lua_pushvalue(state, argument);
        ffi::lua_pushvalue(state, CALLBACK);
        ffi::lua_pushcclosure(state, wrapper, 2);
        ffi::lua_replace(state, argument);
    }
}

/// If the first argument is a guard, puts its table in its place and returns true.
pub(super) unsafe fn open_guard(state: *mut lua_State) -> bool {
    // SAFETY: see the text of the parent module.
    unsafe {
        if ffi::lua_type(state, 1) != ffi::LUA_TTABLE || ffi::lua_getmetatable(state, 1) == 0 {
            return false;
        }
        ffi::lua_pop(state, 1);
        ffi::lua_pushvalue(state, 1);
        let is_guard = ffi::lua_rawget(state, CONTENTS) == ffi::LUA_TTABLE;
        if is_guard {
            ffi::lua_replace(state, 1);
        } else {
            ffi::lua_pop(state, 1);
        }
        is_guard
    }
}

pub(super) unsafe fn refuse_guard(state: *mut lua_State) {
    // SAFETY: see the text of the parent module.
    unsafe {
        if open_guard(state) {
            raise(state, c"Attempt to modify a readonly table");
        }
    }
}

/// The length of the first argument, which has to be a table.
pub(super) unsafe fn table_length(state: *mut lua_State) -> c_int {
    // SAFETY: see the text of the parent module.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        c_int::try_from(ffi::lua_objlen(state, 1)).unwrap_or(c_int::MAX)
    }
}

pub(super) unsafe fn move_element(state: *mut lua_State, from: c_int, to: c_int) {
    // SAFETY: the callers have seen that the first argument is a table.
    unsafe {
        count_work(state, 1);
        ffi::lua_rawgeti_(state, 1, from);
        ffi::lua_rawseti_(state, 1, to);
    }
}

pub(super) unsafe fn integer_or(state: *mut lua_State, argument: c_int, default: c_int) -> c_int {
    // SAFETY: see the text of the parent module.
    numbers::to_c_int(unsafe { ffi::luaL_optnumber(state, argument, default.into()) })
}

/// Raises an error without a position.
unsafe fn raise(state: *mut lua_State, text: &CStr) -> ! {
    // SAFETY: see the text of the parent module.
    unsafe {
        ffi::lua_pushstring(state, text.as_ptr());
        ffi::lua_error(state)
    }
}
