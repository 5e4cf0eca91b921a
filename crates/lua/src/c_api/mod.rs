//! What needs Lua's C interface, because mlua's safe one cannot do it, or takes several times as long.
//!
//! mlua holds at most 8000 Lua values at a time, has no way to the next key of a table, and cannot interrupt the compiler. A wrapper
//! written in Lua does not help: `return unpack(t)` would be a tail call, and its errors would lose the script's line.
//!
//! All code here is sound for the same three reasons:
//!
//! 1. A `state` is that of the running coroutine, and has the 20 free places on its stack that Lua gives every C function. Whatever
//!    needs more asks for them.
//! 2. An error of Lua is a `longjmp`. A function here that can raise one is called by Lua, below a protected call, and owns nothing
//!    that has to be dropped.
//! 3. No pointer into a Lua value outlives that value's place on the stack.

#![allow(unsafe_code, reason = "mlua has no safe way; see the text above")]

mod builder;
mod command_arguments;
mod compiler;
mod control;
mod elements;
mod frame;
mod search;
mod standard_functions;
mod string_hash;

pub(super) use builder::{Builder, build};
pub(super) use command_arguments::{ArgumentsError, CommandArguments};
pub(super) use compiler::{Compilation, compile};
pub(super) use control::{
    collect_garbage, has_collected, has_room_for_call, has_stack_level, notice_next_collection, set_hook_interval,
};
pub(super) use elements::{Index, visit_texts};
pub(super) use search::create_search;
pub(super) use standard_functions::{Callbacks, create_pcall, create_script_caller, replace_standard_functions};
