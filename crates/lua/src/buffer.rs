//! A string that a library function is putting together.
//!
//! It lies outside of the VM, whose memory limit does not count it. All buffers of a run share a limit of the same size, since a
//! function such as `gsub` can call itself through the script.

use mlua::{Lua, LuaString};

use super::errors;
use super::limits::{self, Limits};

/// Enough for most strings, so that a buffer seldom grows.
const INITIAL_BYTES: usize = 256;

pub(super) struct Buffer<'a> {
    limits: &'a Limits,
    bytes: Vec<u8>,
}

impl<'a> Buffer<'a> {
    pub(super) fn new(limits: &'a Limits) -> Self {
        Self { limits, bytes: Vec::with_capacity(INITIAL_BYTES) }
    }

    #[inline]
    pub(super) fn push(&mut self, bytes: &[u8]) -> mlua::Result<()> {
        let buffered = self.limits.buffered.get() + bytes.len();
        if buffered > limits::memory_max() {
            return Err(errors::out_of_memory());
        }
        limits::reserve(2 * buffered)?;
        self.limits.buffered.set(buffered);
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(super) fn into_string(self, lua: &Lua) -> mlua::Result<LuaString> {
        limits::build(lua, self.bytes.len(), |builder| builder.string(&self.bytes))
    }
}

impl Drop for Buffer<'_> {
    fn drop(&mut self) {
        self.limits.buffered.set(self.limits.buffered.get() - self.bytes.len());
    }
}
