//! Functions of Lua's own libraries that overflow, loop without calling a hook, or look past the guard of a read-only table.
//!
//! Each is replaced by a C function with the same results and errors. Most check something and then go on with the original, in the
//! same frame, so that the original's errors name the script's line.

use std::ffi::c_int;

use mlua::{Function, Lua, Table, Value, ffi, lua_CFunction, lua_State};

use super::frame::{
    BYTES_PER_WORK, CALLBACK, INNER, WORK_PER_CHECK, call_back, count_work, integer_or, move_element, open_guard,
    original, refuse_guard, table_length, wrap_argument,
};
use crate::numbers;

/// What the functions need of the VM.
pub(crate) struct Callbacks {
    /// Fails if the run's time is up.
    pub(crate) check_time: Function,
    /// Is called before a coroutine is made.
    pub(crate) before_coroutine: Function,
    /// The read-only tables by their guards.
    pub(crate) contents: Table,
}

/// Replaces the functions in a VM whose globals are still Lua's own.
pub(crate) fn replace_standard_functions(lua: &Lua, callbacks: &Callbacks) -> mlua::Result<()> {
    let replacements: [(&str, &[&str], lua_CFunction); 12] = [
        ("_G", &["pcall"], pcall),
        ("_G", &["unpack"], unpack),
        ("_G", &["next"], next),
        ("_G", &["pairs"], pairs),
        ("_G", &["rawget", "getmetatable"], read_through_guard),
        ("_G", &["rawset", "setmetatable"], write_unless_guard),
        ("table", &["insert"], insert),
        ("table", &["remove"], remove),
        ("table", &["sort"], sort),
        ("table", &["foreach", "foreachi"], for_each),
        ("string", &["char", "format"], convert_many),
        ("math", &["max", "min"], convert_many),
    ];
    let replace = |library: &str, name: &str, function, callback: &Function| {
        let library: Table = lua.globals().raw_get(library)?;
        let inner: Function = library.raw_get(if name == "pairs" { "next" } else { name })?;
        let upvalues = (inner, callback, &callbacks.contents);
        // SAFETY: the three upvalues are on the stack.
        let closure: Function = unsafe { lua.exec_raw(upvalues, |state| ffi::lua_pushcclosure(state, function, 3)) }?;
        library.raw_set(name, closure)
    };
    for (library, names, function) in replacements {
        names.iter().try_for_each(|name| replace(library, name, function, &callbacks.check_time))?;
    }
    ["create", "wrap"].iter().try_for_each(|name| replace("coroutine", name, announce, &callbacks.before_coroutine))
}

/// The `pcall` that scripts have, for functions in Rust.
pub(crate) fn create_pcall(lua: &Lua) -> mlua::Result<Function> {
    // SAFETY: it needs no upvalues.
    unsafe { lua.create_c_function(pcall) }
}

/// Lua's own and mlua's put `true` behind the results, where the stack may have no room for it.
unsafe extern "C-unwind" fn pcall(state: *mut lua_State) -> c_int {
    // SAFETY: see the text of the parent module.
    unsafe {
        ffi::luaL_checkany(state, 1);
        ffi::lua_pushboolean(state, 1);
        ffi::lua_insert(state, 1);
        if ffi::lua_pcall(state, ffi::lua_gettop(state) - 2, ffi::LUA_MULTRET, 0) != ffi::LUA_OK {
            ffi::lua_pushboolean(state, 0);
            ffi::lua_replace(state, 1);
        }
        ffi::lua_gettop(state)
    }
}

/// The function that calls a whole script, with any further arguments. It returns `true` and the script's first result, or `false` and its error.
///
/// `note_line` is called where an error is raised, and `describe` makes the text of the error afterwards. Unlike with mlua's `xpcall`, no
/// closure is made for each run.
pub(crate) fn create_script_caller(lua: &Lua, note_line: &Function, describe: &Function) -> mlua::Result<Function> {
    // SAFETY: the upvalues are on the stack: those of the handler, and then those of the caller.
    unsafe {
        let handler: Function =
            lua.exec_raw((Value::Nil, note_line), |state| ffi::lua_pushcclosure(state, note_error, 2))?;
        lua.exec_raw((handler, describe), |state| ffi::lua_pushcclosure(state, call_script, 2))
    }
}

/// Leaves the error as it is. It may be a panic, which would go on if Rust looked at it, and call this handler again.
unsafe extern "C-unwind" fn note_error(state: *mut lua_State) -> c_int {
    // SAFETY: see the text of the parent module.
    unsafe { call_back(state) };
    1
}

unsafe extern "C-unwind" fn call_script(state: *mut lua_State) -> c_int {
    // SAFETY: see the text of the parent module.
    unsafe {
        ffi::luaL_checkany(state, 1);
        ffi::lua_pushvalue(state, INNER);
        ffi::lua_insert(state, 1);
        let status = ffi::lua_pcall(state, ffi::lua_gettop(state) - 2, 1, 1);
        // Lua has texts of its own for a lack of memory and for a handler that failed.
        if status == ffi::LUA_ERRRUN {
            ffi::lua_pushvalue(state, CALLBACK);
            ffi::lua_insert(state, -2);
            ffi::lua_call(state, 1, 1);
        }
        ffi::lua_pushboolean(state, (status == ffi::LUA_OK).into());
        ffi::lua_replace(state, 1);
        2
    }
}

/// Lua's own computes the number of results with an overflow, and then writes beyond the stack.
unsafe extern "C-unwind" fn unpack(state: *mut lua_State) -> c_int {
    // SAFETY: the stack is grown for all results.
    unsafe {
        let length = table_length(state);
        let (first, last) = (integer_or(state, 2, 1), integer_or(state, 3, length));
        let count = c_int::try_from((i64::from(last) - i64::from(first) + 1).max(0)).unwrap_or(c_int::MAX);
        if count > 0 && ffi::lua_checkstack(state, count) == 0 {
            return ffi::luaL_error(state, c"too many results to unpack".as_ptr());
        }
        for index in first..=last {
            ffi::lua_rawgeti_(state, 1, index);
        }
        count
    }
}

unsafe extern "C-unwind" fn next(state: *mut lua_State) -> c_int {
    // SAFETY: see the text of the parent module.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        open_guard(state);
        ffi::lua_settop(state, 2);
        if ffi::lua_next(state, 1) != 0 {
            return 2;
        }
        ffi::lua_pushnil(state);
        1
    }
}

/// Returns [`next`] as the iterator.
unsafe extern "C-unwind" fn pairs(state: *mut lua_State) -> c_int {
    // SAFETY: see the text of the parent module.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        ffi::lua_pushvalue(state, INNER);
        ffi::lua_pushvalue(state, 1);
        ffi::lua_pushnil(state);
        3
    }
}

unsafe extern "C-unwind" fn read_through_guard(state: *mut lua_State) -> c_int {
    // SAFETY: see the text of the parent module.
    unsafe {
        open_guard(state);
        original(state)
    }
}

unsafe extern "C-unwind" fn write_unless_guard(state: *mut lua_State) -> c_int {
    // SAFETY: see the text of the parent module.
    unsafe {
        refuse_guard(state);
        original(state)
    }
}

/// A position far below 1, or a table with few elements and a great length, makes for billions of moves.
unsafe extern "C-unwind" fn insert(state: *mut lua_State) -> c_int {
    // SAFETY: see the text of the parent module.
    unsafe {
        let end = table_length(state).saturating_add(1);
        let position = match ffi::lua_gettop(state) {
            2 => end,
            3 => numbers::to_c_int(ffi::luaL_checknumber(state, 2)),
            _ => return ffi::luaL_error(state, c"wrong number of arguments to 'insert'".as_ptr()),
        };
        refuse_guard(state);
        for index in (position..end).rev() {
            move_element(state, index, index + 1);
        }
        ffi::lua_rawseti_(state, 1, position);
        0
    }
}

unsafe extern "C-unwind" fn remove(state: *mut lua_State) -> c_int {
    // SAFETY: see the text of the parent module.
    unsafe {
        let last = table_length(state);
        let position = integer_or(state, 2, last);
        if !(1..=last).contains(&position) {
            return 0;
        }
        ffi::lua_rawgeti_(state, 1, position);
        for index in position..last {
            move_element(state, index + 1, index);
        }
        ffi::lua_pushnil(state);
        ffi::lua_rawseti_(state, 1, last);
        1
    }
}

/// Lua's own algorithm stays, since the order of equal elements shows in replies.
unsafe extern "C-unwind" fn sort(state: *mut lua_State) -> c_int {
    // SAFETY: see the text of the parent module.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        ffi::lua_settop(state, 2);
        if ffi::lua_isnil(state, 2) != 0 {
            wrap_argument(state, 2, less);
        } else if ffi::lua_iscfunction(state, 2) != 0 {
            wrap_argument(state, 2, call_in_time);
        }
        original(state)
    }
}

unsafe extern "C-unwind" fn for_each(state: *mut lua_State) -> c_int {
    // SAFETY: see the text of the parent module.
    unsafe {
        open_guard(state);
        if ffi::lua_iscfunction(state, 2) != 0 {
            wrap_argument(state, 2, call_in_time);
        }
        original(state)
    }
}

/// `<` for `table.sort`.
unsafe extern "C-unwind" fn less(state: *mut lua_State) -> c_int {
    // SAFETY: `table.sort` passes two values.
    unsafe {
        let work = match ffi::lua_type(state, 1) {
            ffi::LUA_TNUMBER => 1,
            ffi::LUA_TSTRING => 1 + ffi::lua_objlen(state, 1) / BYTES_PER_WORK,
            // A metamethod may be any C function.
            _ => WORK_PER_CHECK,
        };
        count_work(state, work);
        ffi::lua_pushboolean(state, ffi::lua_lessthan(state, 1, 2));
        1
    }
}

/// Calls a C function, in which no hook would look at the clock.
unsafe extern "C-unwind" fn call_in_time(state: *mut lua_State) -> c_int {
    // SAFETY: see the text of the parent module.
    unsafe {
        call_back(state);
        call_inner(state)
    }
}

/// Returns the first result.
unsafe extern "C-unwind" fn call_inner(state: *mut lua_State) -> c_int {
    // SAFETY: see the text of the parent module.
    unsafe {
        ffi::lua_pushvalue(state, INNER);
        ffi::lua_insert(state, 1);
        ffi::lua_call(state, ffi::lua_gettop(state) - 1, 1);
        1
    }
}

/// Each of thousands of arguments may be one long string of digits. They are read here first, with looks at the clock, so the
/// original takes no longer than that has.
unsafe extern "C-unwind" fn convert_many(state: *mut lua_State) -> c_int {
    // SAFETY: see the text of the parent module.
    unsafe {
        for index in 1..=ffi::lua_gettop(state) {
            if ffi::lua_type(state, index) == ffi::LUA_TSTRING && ffi::lua_objlen(state, index) > BYTES_PER_WORK {
                ffi::lua_isnumber(state, index);
                count_work(state, ffi::lua_objlen(state, index) / BYTES_PER_WORK);
            }
        }
        original(state)
    }
}

unsafe extern "C-unwind" fn announce(state: *mut lua_State) -> c_int {
    // SAFETY: see the text of the parent module.
    unsafe {
        call_back(state);
        original(state)
    }
}
