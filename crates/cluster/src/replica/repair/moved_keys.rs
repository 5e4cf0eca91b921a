//! Whether this replica may lack keys that a change of the rules for hash tags has moved.
//!
//! A move is a write to W replicas of the new key, and the others may miss it without noticing. That such a replica has
//! no value would not be an old state of the key, since its name has had one all along. So it does not say that.

use std::sync::atomic::{AtomicBool, Ordering};

/// What a replica knows of the moves. Reads that find no value check it.
#[derive(Default)]
pub(crate) struct MovedKeys {
    /// Whether this node holds its clients' requests for a change. Other nodes may have finished its moves already.
    are_moving: AtomicBool,
    /// Whether keys have moved since this node has last merged the records of a quorum.
    are_unmerged: AtomicBool,
}

impl MovedKeys {
    /// Whether a key that has no value here may have got one by a move.
    #[inline]
    pub(crate) fn may_be_lacking(&self) -> bool {
        self.are_moving.load(Ordering::Acquire) || self.are_unmerged()
    }

    pub(crate) fn are_unmerged(&self) -> bool {
        self.are_unmerged.load(Ordering::Acquire)
    }

    pub(crate) fn set_moving(&self, are_moving: bool) {
        self.are_moving.store(are_moving, Ordering::Release);
    }

    pub(crate) fn set_unmerged(&self, are_unmerged: bool) {
        self.are_unmerged.store(are_unmerged, Ordering::Release);
    }
}
