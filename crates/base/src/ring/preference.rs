//! The nodes that keep a slot.

use std::ops::Deref;

use super::NodeNumber;

/// A slot's replicas: the first distinct nodes clockwise that have room, in order. Never empty; derefs to the slice of nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PreferenceList<'ring>(&'ring [NodeNumber]);

impl<'ring> PreferenceList<'ring> {
    /// The list of `nodes`, which must be distinct and at least one.
    #[inline]
    pub(super) fn new(nodes: &'ring [NodeNumber]) -> Self {
        debug_assert!(!nodes.is_empty());
        Self(nodes)
    }

    /// The first node. It is no leader: it is merely the node to which clients are told to send their requests.
    #[must_use]
    #[inline]
    pub fn primary(self) -> NodeNumber {
        self.0[0]
    }

    /// Whether `node` keeps the slot.
    #[must_use]
    #[inline]
    pub fn contains(self, node: NodeNumber) -> bool {
        self.0.contains(&node)
    }

    /// The nodes, for as long as the ring lives.
    #[must_use]
    pub fn as_slice(self) -> &'ring [NodeNumber] {
        self.0
    }
}

impl Deref for PreferenceList<'_> {
    type Target = [NodeNumber];

    #[inline]
    fn deref(&self) -> &[NodeNumber] {
        self.0
    }
}
