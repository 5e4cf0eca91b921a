//! What a node and a connection keep of the lock that `standby.rs` describes.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::time::Instant;

/// This node's copy of the token, or 0.
#[derive(Default, Debug)]
pub(crate) struct RestoreLock(AtomicU64);

impl RestoreLock {
    /// Returns the former token.
    pub(super) fn replace(&self, token: u64) -> u64 {
        self.0.swap(token, Ordering::AcqRel)
    }

    #[inline]
    pub(crate) fn is_held(&self) -> bool {
        self.token() != 0
    }

    #[inline]
    pub(super) fn token(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }
}

/// Lets a connection write for a while. A node that has hung must not carry out writes that were repeated elsewhere long ago.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RestoreLease {
    pub(super) token: u64,
    pub(super) until: Instant,
}
