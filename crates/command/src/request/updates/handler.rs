//! What the handlers of updates share: their signature, their changes and their replies.

use ringkv_base::codec::reply;
use ringkv_base::time::UnixMs;
use ringkv_base::value::{StringRef, Value};
use ringkv_cluster::handler::{Change, CurrentValue, UpdateContext};

use crate::errors::CommandError;
use crate::request::reserve;

/// The longest value that a command may produce, which is Redis' own limit.
const VALUE_BYTES_MAX: usize = 512 << 20;

/// Computes the changes and the reply of an update.
pub(crate) type Handler = fn(&mut UpdateContext<'_>) -> Result<(), CommandError>;

/// Fails if a value of this length is too long.
pub(crate) fn check_length(bytes: usize) -> Result<(), CommandError> {
    if bytes > VALUE_BYTES_MAX { Err(CommandError::ValueTooLong) } else { Ok(()) }
}

/// The current value of a key that holds a string.
#[derive(Clone, Copy)]
pub(crate) struct CurrentString<'a> {
    pub(crate) value: StringRef<'a>,
    pub(crate) expires_at: Option<UnixMs>,
}

impl<'a> CurrentString<'a> {
    /// The string that a key holds, if it has a value.
    pub(crate) fn of(current: Option<CurrentValue<'a>>) -> Result<Option<Self>, CommandError> {
        let Some(CurrentValue { value, expires_at, .. }) = current else { return Ok(None) };
        Ok(Some(Self { value: value.as_string().ok_or(CommandError::WrongType)?, expires_at }))
    }
}

/// The changes and replies of handlers, in Redis' formats.
pub(crate) trait UpdateContextExt<'a> {
    /// The current value of the first key.
    fn current(&self) -> Option<CurrentValue<'a>>;
    /// The current value of the first key, which has to be a string.
    fn string(&self) -> Result<Option<CurrentString<'a>>, CommandError>;
    /// Gives the key at `position` a new value and keeps its expiry; `None` deletes it.
    fn store(&mut self, position: usize, value: Option<Value>);
    /// Changes only the expiry of the key at `position`.
    fn expire(&mut self, position: usize, expires_at: Option<UnixMs>);
    /// Writes the key at `position`.
    fn put(&mut self, position: usize, value: impl Into<Value>, expires_at: Option<UnixMs>);
    /// Deletes the key at `position`.
    fn delete(&mut self, position: usize);
    /// Replies with an integer.
    fn integer(&mut self, number: i64);
    /// Replies with a length or position.
    fn length(&mut self, length: usize);
    /// Replies with a bulk string. If there is no room for it, the run is interrupted when the handler returns.
    fn bulk(&mut self, bytes: &[u8]);
    /// Replies with nil.
    fn null(&mut self);
    /// Replies with `OK`.
    fn ok(&mut self);
}

impl<'a> UpdateContextExt<'a> for UpdateContext<'a> {
    fn current(&self) -> Option<CurrentValue<'a>> {
        self.current.first().copied().flatten()
    }

    fn put(&mut self, position: usize, value: impl Into<Value>, expires_at: Option<UnixMs>) {
        self.changes.push((position, Change::Put { value: value.into(), expires_at }));
    }

    fn string(&self) -> Result<Option<CurrentString<'a>>, CommandError> {
        CurrentString::of(self.current())
    }

    fn store(&mut self, position: usize, value: Option<Value>) {
        match (value, self.current[position]) {
            (Some(value), current) => self.put(position, value, current.and_then(|current| current.expires_at)),
            (None, Some(_)) => self.delete(position),
            (None, None) => {}
        }
    }

    fn expire(&mut self, position: usize, expires_at: Option<UnixMs>) {
        self.changes.push((position, Change::Expire(expires_at)));
    }

    fn delete(&mut self, position: usize) {
        self.changes.push((position, Change::Delete));
    }

    fn integer(&mut self, number: i64) {
        reply::integer(self.out, number);
    }

    fn length(&mut self, length: usize) {
        reply::count(self.out, length);
    }

    fn bulk(&mut self, bytes: &[u8]) {
        if reserve::reply(self, bytes.len()).is_ok() {
            reply::bulk(self.out, bytes);
        }
    }

    fn null(&mut self) {
        reply::null(self.out, self.protocol);
    }

    fn ok(&mut self) {
        reply::simple(self.out, "OK");
    }
}
