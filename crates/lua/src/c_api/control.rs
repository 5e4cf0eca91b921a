//! The hook and the garbage collector. Nothing here raises an error of Lua, so the hook may call it at any depth of the stack.

use std::cell::Cell;
use std::ffi::c_int;
use std::mem::MaybeUninit;
use std::ptr;

use mlua::{Lua, ffi, lua_CFunction, lua_State};

thread_local! {
    /// Whether this thread's VM has collected garbage since [`notice_next_collection`].
    static HAS_COLLECTED: Cell<bool> = const { Cell::new(false) };
}

/// Has the hook of the running coroutine called after this many instructions, from now on.
pub(crate) fn set_hook_interval(lua: &Lua, instructions: u8) {
    // SAFETY: mlua's state is valid while `lua` lives.
    unsafe { set_interval(lua.state(), instructions) }
}

unsafe fn set_interval(state: *mut lua_State, instructions: u8) {
    // SAFETY: only the count changes; the hook stays mlua's.
    unsafe { ffi::lua_sethook(state, ffi::lua_gethook(state), ffi::LUA_MASKCOUNT, instructions.into()) };
}

/// Has the hook called right after the next garbage collection. Without the memory for that, [`has_collected`] stays as it is.
pub(crate) fn notice_next_collection(lua: &Lua) {
    unsafe extern "C-unwind" fn finalize(state: *mut lua_State) -> c_int {
        HAS_COLLECTED.set(true);
        // SAFETY: Lua passes the running coroutine.
        unsafe { set_interval(state, 1) };
        0
    }
    unsafe extern "C-unwind" fn make_garbage(state: *mut lua_State) -> c_int {
        // SAFETY: see the module's text.
        unsafe {
            ffi::lua_newuserdata(state, 0);
            ffi::lua_createtable(state, 0, 1);
            ffi::lua_pushcfunction(state, finalize);
            ffi::lua_setfield(state, -2, c"__gc".as_ptr());
            ffi::lua_setmetatable(state, -2);
        }
        HAS_COLLECTED.set(false);
        0
    }
    call_protected(lua, make_garbage);
}

/// Whether the collection that [`notice_next_collection`] has asked for is over.
pub(crate) fn has_collected() -> bool {
    HAS_COLLECTED.get()
}

/// Frees all garbage, unless the stack has no room for a call.
pub(crate) fn collect_garbage(lua: &Lua) {
    unsafe extern "C-unwind" fn collect(state: *mut lua_State) -> c_int {
        // SAFETY: see the module's text.
        unsafe { ffi::lua_gc(state, ffi::LUA_GCCOLLECT, 0) };
        0
    }
    call_protected(lua, collect);
}

/// Whether the running coroutine has more than so many functions on its stack.
pub(crate) fn has_stack_level(lua: &Lua, level: c_int) -> bool {
    let mut frame = MaybeUninit::uninit();
    // SAFETY: Lua only writes to `frame`.
    unsafe { ffi::lua_getstack(lua.state(), level, frame.as_mut_ptr()) != 0 }
}

/// Whether one more call stays within Lua's limits for the depth of its stacks.
pub(crate) fn has_room_for_call(lua: &Lua) -> bool {
    unsafe extern "C-unwind" fn nothing(_: *mut lua_State) -> c_int {
        0
    }
    matches!(call_protected(lua, nothing), ffi::LUA_OK | ffi::LUA_ERRMEM)
}

/// Returns Lua's status. Unlike mlua's protected calls, this one allocates nothing before the protection begins.
fn call_protected(lua: &Lua, function: lua_CFunction) -> c_int {
    let state = lua.state();
    // SAFETY: `lua_cpcall` catches every error, and leaves its value in one of the spare places behind the stack.
    unsafe {
        let status = ffi::lua_cpcall(state, function, ptr::null_mut());
        if status != ffi::LUA_OK {
            ffi::lua_pop(state, 1);
        }
        status
    }
}
