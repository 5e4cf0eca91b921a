//! The replies of commands on collections whose form depends on the protocol, and the bound on their size.

use std::iter::once;

use ringkv_base::codec::{Protocol, reply};
use ringkv_cluster::handler::UpdateContext;

use super::double;
use crate::errors::CommandError;
use crate::request::reserve;
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

/// The maximum size of a reply that is not streamed. It is in memory as a whole, and may pass between nodes.
pub(super) const REPLY_BYTES_MAX: usize = 512 << 20;

/// What a bulk string of up to nine bytes has around them.
const BULK_FRAME_BYTES: usize = "$9\r\n\r\n".len();

/// Fails if the reply that begins at `reply_at` has grown too large, for this thread or for any.
#[inline]
pub(crate) fn check_size(context: &mut UpdateContext<'_>, reply_at: usize) -> Result<(), CommandError> {
    let bytes = context.out.len() - reply_at;
    Work::Bytes(bytes).announce(context)?;
    reserve::reply(context, 0)?;
    check_reply_bytes(bytes)
}

/// Fails if a reply of this size may not grow any more.
#[inline]
pub(crate) fn check_reply_bytes(bytes: usize) -> Result<(), CommandError> {
    if bytes < REPLY_BYTES_MAX {
        return Ok(());
    }
    Err(CommandError::text(format!("ERR the reply would exceed {REPLY_BYTES_MAX} bytes; ask for fewer elements")))
}

/// Reserves the memory for all further `strings` of the reply that begins at `reply_at`. A buffer that grew with them would be copied,
/// and so need twice as much.
#[cold]
fn reserve_bulks(
    context: &mut UpdateContext<'_>,
    reply_at: usize,
    strings: &mut dyn Iterator<Item = &[u8]>,
) -> Result<(), CommandError> {
    let mut bytes = 0;
    for string in strings {
        check_reply_bytes(context.out.len() - reply_at + bytes)?;
        bytes += string.len() + string.len().max(1).ilog10() as usize + BULK_FRAME_BYTES;
    }
    reserve::reply(context, bytes)?;
    context.out.reserve(bytes);
    Ok(())
}

/// Appends what begins one pair in an array of pairs.
#[inline]
pub(super) fn write_pair(out: &mut Vec<u8>, protocol: Protocol) {
    if protocol == Protocol::Resp3 {
        reply::array(out, 2);
    }
}

/// Appends a double that is already text.
#[inline]
pub(super) fn write_double_text(out: &mut Vec<u8>, protocol: Protocol, text: &[u8]) {
    match protocol {
        Protocol::Resp2 => reply::bulk(out, text),
        Protocol::Resp3 => reply::line(out, b',', text),
    }
}

/// Replies in the client's protocol. A header is followed by its elements in further calls.
pub(crate) trait Replies {
    /// Begins an array.
    fn array(&mut self, elements: usize);
    /// Begins a map.
    fn map(&mut self, pairs: usize);
    /// Begins a set.
    fn set(&mut self, elements: usize);
    /// Begins an array of pairs, which is flat in RESP2. Each pair begins with [`Self::pair`].
    fn pairs(&mut self, pairs: usize);
    /// Begins one of the [`Self::pairs`].
    fn pair(&mut self);
    /// Replies with the nil that stands for an array.
    fn null_array(&mut self);
    /// Replies with a double.
    fn double(&mut self, number: f64);
    /// Replies with a double that is already text.
    fn double_text(&mut self, text: &[u8]);
    /// Replies with bulk strings, and fails once they are too large together.
    fn bulks<'b>(&mut self, strings: impl Iterator<Item = &'b [u8]> + Clone) -> Result<(), CommandError>;
    /// Replies with a bulk string or nil.
    fn optional_bulk(&mut self, bytes: Option<&[u8]>);
}

impl Replies for UpdateContext<'_> {
    fn array(&mut self, elements: usize) {
        reply::array(self.out, elements);
    }

    fn map(&mut self, pairs: usize) {
        reply::map(self.out, self.protocol, pairs);
    }

    fn set(&mut self, elements: usize) {
        reply::set(self.out, self.protocol, elements);
    }

    fn pairs(&mut self, pairs: usize) {
        self.array(if self.protocol == Protocol::Resp2 { 2 * pairs } else { pairs });
    }

    fn pair(&mut self) {
        write_pair(self.out, self.protocol);
    }

    fn null_array(&mut self) {
        reply::null_array(self.out, self.protocol);
    }

    fn double(&mut self, number: f64) {
        double::with_text(number, |text| self.double_text(text));
    }

    fn double_text(&mut self, text: &[u8]) {
        write_double_text(self.out, self.protocol, text);
    }

    fn bulks<'b>(&mut self, mut strings: impl Iterator<Item = &'b [u8]> + Clone) -> Result<(), CommandError> {
        let start = self.out.len();
        while let Some(string) = strings.next() {
            check_size(self, start)?;
            if self.out.len() + string.len() > self.reserved_len && !self.must_be_quick() {
                reserve_bulks(self, start, &mut once(string).chain(strings.clone()))?;
            }
            reserve::reply(self, string.len())?;
            reply::bulk(self.out, string);
        }
        Ok(())
    }

    fn optional_bulk(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.bulk(bytes),
            None => reply::null(self.out, self.protocol),
        }
    }
}
