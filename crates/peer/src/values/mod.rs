//! Large values between nodes: sent in chunks, between the other messages of the link, and before the requests that use
//! them.
//!
//! A link is a queue: requests behind a value of 300 MB would wait for a second, time out, or be refused. With a second
//! connection for large messages, small ones would not wait, but a write could overtake another one with a smaller
//! version. Much depends on that order: a node's write is never stale because of its own later write, a watermark
//! commits all versions below it, and a revert arrives after its write. So here the *value* is sent first and has no
//! effect yet. Once it has arrived, the write gets its version, is stored and goes to all links like every other one,
//! as a short request with a number in place of the value. No rule about versions has to know about large values.
//!
//! ```text
//! RVALUE PUT 7 314572800 <chunk>           a chunk of value 7 of this connection, which has so many bytes in all
//! RVALUE ZEROS 7 314572800                 the same for a chunk of 65280 zeros
//! RVALUE USE 7:2 RSET key "" version       the request after `7:2`, with value 7 as its argument 2
//! RVALUE DROP 7                            no more requests will use it
//! ```
//!
//! A large value in a reply is fetched. The peer replies to `RGET` with `VALUE number bytes version expiry`, keeps the
//! value for this connection, and returns it in chunks:
//!
//! ```text
//! RVALUE GET 9 65280                       the next so many bytes of value 9, as a record of its version
//! RVALUE DECLINE 9                         value 9 is no longer needed
//! ```
//!
//! The link joins the chunks and returns the record that was requested. A collection is encoded and decoded chunk by
//! chunk, too.
//!
//! * Each chunk is a short exchange like any other, so a peer that hangs during a transfer is detected as usual, and
//!   one that accepts or returns chunks is alive.
//! * All transfers of a link share one window of chunks in flight (`window.rs`) and take turns. A small message waits for
//!   no more than these.
//! * Numbers belong to one connection and are never used twice, so nothing is left of a broken connection on either
//!   node, and no number can mean another value.

mod blocked_message;
mod incoming;
mod message;
mod publish_queue;
mod received;
mod remote_values;
mod transfer;
mod transfer_queue;
mod value_transfer;

use std::time::Duration;

use ringkv_base::util::window::Window;

pub use super::messages::value_request::ValueRequest;
pub use incoming::ArrivedValue;
pub(super) use message::ValueOffer;
pub use message::encode_offer;
pub use received::{ConnectionValues, OfferedRecord};
pub(super) use remote_values::RemoteValues;
use transfer::Transfer;
pub(super) use transfer_queue::TransferQueue;
pub use value_transfer::{RemoteValueGuard, ValueTransfer};

/// The size of a chunk. Together with its framing it fits into one read from a socket.
pub const CHUNK_BYTES: usize = (64 << 10) - 256;
/// The chunk that `RVALUE ZEROS` stands for, so its size is a part of the protocol.
pub static ZERO_CHUNK: [u8; 65_280] = [0; CHUNK_BYTES];
/// The fewest chunks in flight, which fill a link within a data centre.
const CHUNKS_MIN: usize = 6;
/// The most: 8 MiB, or 160 MB a second at a round trip of 50 ms.
pub const CHUNKS_MAX: usize = 128;
/// A chunk may wait behind others for this fraction of the round trip.
const QUEUEING_DIVISOR: u32 = 4;

/// The window of the transfers from or to one peer.
#[must_use]
pub fn chunk_window() -> Window {
    Window::new(CHUNKS_MIN..=CHUNKS_MAX, QUEUEING_DIVISOR, Duration::MAX)
}
