//! Placement: from a key to its slot, from a slot to the nodes that keep it.
//!
//! The list of nodes alone tells which nodes keep a key, without a table to agree on and without a leader to ask: every
//! node computes the same ring from the same cluster.toml. Each node has many positions on the ring ([`Token`]s), each
//! of the 16384 [`Slot`]s has one, and the first distinct nodes clockwise from a slot that have room keep it
//! ([`PreferenceList`]). So a node that joins or leaves moves little more than the slots next to its own positions.

mod bounded;
mod cache;
mod crc16;
mod fingerprint;
mod hash_ring;
mod layout;
mod node;
mod node_table;
mod preference;
mod scan_position;
mod slot;
mod token;
mod transition;
mod zones;

pub use cache::cached_ring;
pub use crc16::crc16;
pub(crate) use crc16::crc16_preimage;
pub use fingerprint::RingFingerprint;
pub use hash_ring::{HashRing, Share, VirtualNode};
pub use layout::{Layout, Overrides, RingNode};
pub use node::{NodeId, NodeNumber};
pub use node_table::NodeTable;
pub use preference::PreferenceList;
pub use scan_position::ScanPosition;
pub use slot::has_hash_tag;
pub use slot::{SLOT_COUNT, Slot};
pub use token::Token;
