//! The RESP codec: decodes requests and peers' replies as their bytes arrive, and encodes replies.
//!
//! A general RESP parser is recursive, allocates what a header announces, and starts over whenever a frame is
//! incomplete. Each of these lets any client stop a server: with ten thousand nested arrays, with one long number, or
//! with a large request in small pieces. But what a server reads is flat: a request is an array of bulk strings or a
//! plain line (*inline*), and a peer's reply is one line, one bulk string, or an array of bulk strings. So here
//!
//! * [`RequestDecoder`] and [`ReplyDecoder`] share one flat reader of bulk arrays, which remembers its position: reading
//!   takes time linear in the bytes received, however they are split;
//! * memory grows with the bytes received, never with the numbers announced, up to the bounds in [`DecodeLimits`];
//! * a frame keeps its read buffer alive, so code that stores an argument copies it, unless the argument is so large that it
//!   has a buffer of its own;
//! * [`mod@reply`] writes replies for either [`Protocol`] version.
//!
//! Only replies to clients may nest, and those are built here.

mod bulk_array;
mod error;
mod fast_path;
mod inline;
mod integer;
pub mod reply;
mod reply_decoder;
mod request_decoder;
mod requests;
mod split;
#[cfg(test)]
mod tests;

pub use bulk_array::LARGE_BULK_BYTES;
pub use error::ProtocolError;
pub use fast_path::CompleteArray;
pub use reply_decoder::{ReplyDecoder, ReplyFrame};
pub use request_decoder::RequestDecoder;
pub use requests::{Request, Requests};
pub use split::{ReplyValue, count_of, is_error, split_array, strings_of};

/// The version of RESP that a connection speaks. It starts with version 2; `HELLO 3` changes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Protocol {
    /// RESP2: a value that has no type of its own there is sent as the nearest type that exists.
    #[default]
    Resp2,
    /// RESP3: nulls, maps, sets, pushes, doubles and booleans have types of their own.
    Resp3,
}

/// What a message between nodes needs beside the bytes of a client: a longer command name, a version, an expiry.
const MESSAGE_OVERHEAD_BYTES: usize = 1 << 10;

/// The limits of a frame; a larger one ends its connection. The defaults are Redis' own where it has one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DecodeLimits {
    /// Bytes of one argument or value (Redis: `proto-max-bulk-len`).
    pub bulk_bytes_max: usize,
    /// Arguments of one request, or elements of one reply. An announced number takes no memory, so [`Self::frame_bytes_max`] is
    /// what counts.
    pub arguments_max: usize,
    /// Bytes of one line: an inline request, or a header whose end does not come.
    pub inline_bytes_max: usize,
    /// Bytes of one whole frame (Redis: `client-query-buffer-limit`). Values above 4 GiB - 1 count as that.
    pub frame_bytes_max: usize,
}

impl Default for DecodeLimits {
    fn default() -> Self {
        Self {
            bulk_bytes_max: 512 << 20,
            arguments_max: i32::MAX as usize,
            inline_bytes_max: 64 << 10,
            frame_bytes_max: 1 << 30,
        }
    }
}

/// Bytes that may surround a value in a reply.
const REPLY_FRAMING_BYTES_MAX: usize = 64;

impl DecodeLimits {
    /// The limits between nodes of one cluster. A node may send whatever it has accepted from a client, even if this
    /// node's own clients may send less, and the keys of a whole slot, however many.
    #[must_use]
    pub fn between_nodes() -> Self {
        let clients = Self::default();
        let frame_bytes_max = clients.frame_bytes_max + MESSAGE_OVERHEAD_BYTES;
        // A client's reply is forwarded as one bulk string: a value and its framing.
        let bulk_bytes_max = clients.bulk_bytes_max + REPLY_FRAMING_BYTES_MAX;
        Self { arguments_max: frame_bytes_max, frame_bytes_max, bulk_bytes_max, ..clients }
    }
}
