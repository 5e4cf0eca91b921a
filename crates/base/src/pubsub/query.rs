//! What PUBSUB asks each node for: names with subscribers, and how many these are.

use bytes::Bytes;

use super::SubscriptionKind;

/// The most bytes of names that a node returns, since a reply is in memory as a whole.
pub const NAMES_BYTES_MAX: usize = 16 << 20;

/// A name, and how many clients of a node are subscribed to it.
pub type SubscriberCount = (Bytes, u64);

/// A question for names that have subscribers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SubscriptionQuery<'a> {
    /// What the names are of.
    pub kind: SubscriptionKind,
    /// Which of them are wanted.
    pub filter: NameFilter<'a>,
}

/// Which names are wanted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NameFilter<'a> {
    /// All.
    Any,
    /// Those that match a glob pattern.
    Matching(&'a [u8]),
    /// These, as far as they have subscribers.
    Names(Vec<&'a [u8]>),
}
