//! How the messages that wait for a client are counted toward the limits of memory, which are in a higher layer.

use std::fmt::Debug;

use bytes::Bytes;

/// Counts the memory of one client's feed.
pub trait Meter: Debug + Send {
    /// Returns the same bytes. They count once for the node, until the last feed has dropped them.
    fn share(&self, encoded: Bytes) -> Bytes;

    /// Notes that the feed holds so many such messages, with so many bytes in all.
    fn set_queued(&mut self, messages: usize, bytes: usize);
}

/// Counts nothing, for the tests of other things.
#[cfg(test)]
#[derive(Debug)]
pub(super) struct Unmetered;

#[cfg(test)]
impl Meter for Unmetered {
    fn share(&self, encoded: Bytes) -> Bytes {
        encoded
    }

    fn set_queued(&mut self, _: usize, _: usize) {}
}
