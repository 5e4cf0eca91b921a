//! What a node knows of the state of a peer, and of its link to it.

use ringkv_base::version::{Hlc, Incarnation};

/// A node's watermark: all its versions of this incarnation below `lowest_uncommitted` are committed. Also its sync
/// state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Watermark {
    /// The node's current incarnation.
    pub incarnation: Incarnation,
    /// The time of its lowest uncommitted version, or its clock if it has none. Never moves back within an incarnation.
    pub lowest_uncommitted: Hlc,
    /// How far the node has caught up.
    pub sync_state: SyncState,
}

/// How far a node has caught up on its slots since it started with an empty memory. While it is syncing a slot, its
/// replies for that slot do not count toward a quorum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SyncState {
    /// It has caught up on no slot yet: in this incarnation it has acknowledged no write, answered no read and
    /// confirmed no revert.
    Empty,
    /// It has caught up on some slots, but not on all.
    Syncing,
    /// It has caught up on all slots.
    InSync,
}

impl SyncState {
    /// The word for it on the wire.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Empty => "blank",
            Self::Syncing => "syncing",
            Self::InSync => "caught-up",
        }
    }

    pub(super) fn parse(word: &[u8]) -> Option<Self> {
        [Self::Empty, Self::Syncing, Self::InSync].into_iter().find(|state| state.word().as_bytes() == word)
    }
}

/// Whether a peer can be talked to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkState {
    /// Not connected, before the handshake, or not replying.
    Down,
    /// The handshake is done, and the peer replies in time.
    Up,
}
