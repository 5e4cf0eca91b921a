//! The arguments of `redis.call`, read where they are on Lua's stack. As values of mlua, there could not be as many as `unpack` returns.

use std::ffi::c_int;
use std::slice;

use mlua::state::RawLua;
use mlua::{FromLuaMulti, Lua, MultiValue, ffi, lua_State};
use smallvec::SmallVec;

use crate::numbers;

/// Bytes of all arguments of a command. One long string can be thousands of them.
const BYTES_MAX: usize = 64 << 20;

/// The top values of the stack of a running function. They have to be [consumed](Self::consume) before it pushes or returns anything.
pub(crate) struct CommandArguments {
    state: *mut lua_State,
    count: c_int,
}

/// The text of a number, and which argument it is.
type NumberText = (usize, SmallVec<[u8; 24]>);

/// Why arguments are no command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ArgumentsError {
    Missing,
    /// One is neither a string nor a number.
    WrongType,
    TooLarge,
}

impl CommandArguments {
    /// Lends `read` the arguments, of which there is at least one. Then removes them: on a stack with 8000 values, mlua could not make
    /// a result.
    pub(crate) fn consume<R>(self, read: impl FnOnce(&[&[u8]]) -> R) -> Result<R, ArgumentsError> {
        let mut number_texts = SmallVec::<[NumberText; 4]>::new();
        let mut arguments = SmallVec::<[&[u8]; 8]>::new();
        let (mut bytes, mut error) = (0, (self.count == 0).then_some(ArgumentsError::Missing));
        for index in -self.count..0 {
            // SAFETY: the values are on the stack, and stay there until `read` has returned. None is converted in place, so nothing
            // allocates or fails.
            unsafe {
                match ffi::lua_type(self.state, index) {
                    ffi::LUA_TSTRING => {
                        let mut length = 0;
                        let start = ffi::lua_tolstring(self.state, index, &raw mut length);
                        arguments.push(slice::from_raw_parts(start.cast(), length));
                        bytes += length;
                    }
                    ffi::LUA_TNUMBER => {
                        number_texts.push((arguments.len(), number_text(ffi::lua_tonumber(self.state, index))));
                        arguments.push(b"");
                    }
                    _ => error = Some(ArgumentsError::WrongType),
                }
            }
        }
        for (at, text) in &number_texts {
            arguments[*at] = text;
        }
        let error = error.or((bytes > BYTES_MAX).then_some(ArgumentsError::TooLarge));
        let result = error.map_or_else(|| Ok(read(&arguments)), Err);
        drop(arguments);
        // SAFETY: the values are on the stack, and nothing points into them any more.
        unsafe { ffi::lua_pop(self.state, self.count) };
        result
    }
}

fn number_text(number: f64) -> SmallVec<[u8; 24]> {
    match numbers::as_integer_argument(number) {
        Some(integer) => SmallVec::from_slice(itoa::Buffer::new().format(integer).as_bytes()),
        None => SmallVec::from_slice(numbers::shortest(number).as_bytes()),
    }
}

impl FromLuaMulti for CommandArguments {
    fn from_lua_multi(_: MultiValue, _: &Lua) -> mlua::Result<Self> {
        Err(mlua::Error::runtime("the arguments of a command are read from the stack"))
    }

    unsafe fn from_stack_multi(count: c_int, lua: &RawLua) -> mlua::Result<Self> {
        Ok(Self { state: lua.state(), count })
    }
}
