//! Lets a test decide when each message arrives.

use ringkv_base::ring::NodeNumber;

/// One direction of one link. Its messages keep their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Channel {
    /// The node that has dialled the link, and sends its requests.
    pub dialler: NodeNumber,
    /// The node that replies.
    pub peer: NodeNumber,
    /// Whether it carries the replies, and not the requests.
    pub has_replies: bool,
}

/// A message that is about to arrive.
#[derive(Clone, Copy, Debug)]
pub struct Arrival<'a> {
    /// Where it travels.
    pub channel: Channel,
    /// A number that some requests have in common with their replies, and with nothing else on their connection.
    pub exchange: u64,
    /// Its encoded requests. Replies have none.
    pub requests: &'a [u8],
}

/// Returns whether a message may arrive now.
pub(super) type Scheduler = Box<dyn FnMut(Arrival<'_>) -> bool + Send>;
