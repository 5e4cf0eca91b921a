//! The arguments and the results of `string.find` and `string.match`. As values of mlua, they would cost several times the search.

use std::ffi::c_int;
use std::slice;

use mlua::state::RawLua;
use mlua::{FromLuaMulti, IntoLuaMulti, Lua, MultiValue, Value, ffi};
use smallvec::SmallVec;

/// What a search was called with.
pub(in crate::script) enum SearchArguments {
    /// Two strings, then perhaps a number and any other value.
    Usual(UsualSearch),
    /// Anything else has to be converted, or gets an error.
    Other(MultiValue),
}

/// Arguments that stay on the stack of the running function. They must not be kept beyond its end.
pub(in crate::script) struct UsualSearch {
    texts: [(*const u8, usize); 2],
    pub(in crate::script) start: Option<f64>,
    pub(in crate::script) is_plain: bool,
}

impl UsualSearch {
    /// The subject and the pattern.
    pub(in crate::script) fn texts(&self) -> [&[u8]; 2] {
        // SAFETY: the strings keep their places on the stack until the function has returned, and Lua never moves their bytes.
        self.texts.map(|(start, length)| unsafe { slice::from_raw_parts(start, length) })
    }
}

impl FromLuaMulti for SearchArguments {
    fn from_lua_multi(values: MultiValue, _: &Lua) -> mlua::Result<Self> {
        Ok(Self::Other(values))
    }

    unsafe fn from_stack_multi(count: c_int, lua: &RawLua) -> mlua::Result<Self> {
        let state = lua.state();
        // SAFETY: so many values are on the stack, and only those are read. None is converted in place, so nothing allocates or fails.
        unsafe {
            let kind = |place: c_int| if place < count { ffi::lua_type(state, place - count) } else { ffi::LUA_TNIL };
            let (ffi::LUA_TSTRING, ffi::LUA_TSTRING, start @ (ffi::LUA_TNIL | ffi::LUA_TNUMBER), ..=4) =
                (kind(0), kind(1), kind(2), count)
            else {
                return MultiValue::from_stack_multi(count, lua).map(Self::Other);
            };
            let text = |place: c_int| {
                let mut length = 0;
                (ffi::lua_tolstring(state, place - count, &raw mut length).cast(), length)
            };
            Ok(Self::Usual(UsualSearch {
                texts: [text(0), text(1)],
                start: (start == ffi::LUA_TNUMBER).then(|| ffi::lua_tonumber(state, 2 - count)),
                is_plain: count == 4 && ffi::lua_toboolean(state, -1) != 0,
            }))
        }
    }
}

/// The results of a search, of which a few take no allocation.
pub(in crate::script) struct SearchResults(pub(in crate::script) SmallVec<[Value; RESULTS_INLINE]>);

/// So many fit into the free places that every C function has.
const RESULTS_INLINE: usize = 4;

impl IntoLuaMulti for SearchResults {
    fn into_lua_multi(self, _: &Lua) -> mlua::Result<MultiValue> {
        Ok(MultiValue::from_vec(self.0.into_vec()))
    }

    unsafe fn push_into_stack_multi(self, lua: &RawLua) -> mlua::Result<c_int> {
        // SAFETY: there is room for a few values, and mlua asks for room for more.
        unsafe {
            if self.0.len() > RESULTS_INLINE {
                return MultiValue::from_vec(self.0.into_vec()).push_into_stack_multi(lua);
            }
            self.0.iter().try_fold(0, |count, value| lua.push_value(value).map(|()| count + 1))
        }
    }
}
