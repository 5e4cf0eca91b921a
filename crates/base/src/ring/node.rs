//! The names of nodes.

use std::fmt;
use std::sync::Arc;

/// A node's name in cluster.toml. Its address may change, its name is its identity.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct NodeId(Arc<str>);

impl NodeId {
    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<&str> for NodeId {
    fn from(name: &str) -> Self {
        Self(name.into())
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A node's number, which stands for its name in versions and messages. A node has the same number for as long as the cluster
/// lives, and no other node ever gets it. Nodes that share a ring fingerprint number all nodes alike.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, serde::Serialize, serde::Deserialize)]
pub struct NodeNumber(pub u16);

impl NodeNumber {
    /// The numbers of members are below this. The log uses the others for horizons.
    pub const LIMIT: u16 = 1 << 15;

    /// The number as an index into a list with an entry for each number.
    #[must_use]
    #[inline]
    pub fn as_usize(self) -> usize {
        usize::from(self.0)
    }
}
