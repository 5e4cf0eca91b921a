//! The links to other nodes: connections, their queues and timeouts, and whether a peer is alive.

pub(super) mod backoff;
mod clock_probe;
pub(super) mod dial;
pub(super) mod health;
mod held_messages;
pub(super) mod link;
pub(super) mod link_status;
pub(super) mod links;
mod moving_stream;
pub(super) mod pipeline;
mod redial;
mod ticker;
mod write_buffer;
mod writer;
