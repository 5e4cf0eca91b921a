//! The options of CLIENT TRACKING, as a connection keeps them.

use std::collections::BTreeSet;

use bytes::Bytes;

/// The options of a client that tracks keys.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct TrackingOptions {
    pub(super) mode: TrackingMode,
    pub(super) no_loop: bool,
    pub(super) redirect: Option<u64>,
    pub(super) prefixes: BTreeSet<Bytes>,
    /// Whether CLIENT CACHING has made an exception for the next command.
    pub(super) has_exception: bool,
}

impl TrackingOptions {
    /// The memory of its prefixes.
    pub(crate) fn bytes(&self) -> usize {
        self.prefixes.iter().map(|prefix| size_of::<Bytes>() + prefix.len()).sum()
    }
}

/// The keys that are tracked.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum TrackingMode {
    /// All that the client reads.
    #[default]
    Reads,
    /// Those that it reads after CLIENT CACHING YES.
    OptIn,
    /// Those that it reads, except after CLIENT CACHING NO.
    OptOut,
    /// All that have one of its prefixes.
    Broadcast,
}
