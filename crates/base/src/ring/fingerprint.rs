//! A fingerprint of 64 bits that tells whether two nodes have computed the same ring.
//!
//! Versions and messages name nodes by number, their position in the sorted list of ids. Between nodes with different
//! lists these numbers would name different nodes, so peers compare fingerprints before they exchange any data.

use std::fmt;
use std::hash::Hasher;

use fnv::FnvHasher;

use super::bounded::RULE;
use super::layout::{Layout, RingNode};
use super::token::avalanche;

/// A hash of everything that a ring is computed from. Displays as 16 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct RingFingerprint(pub u64);

impl RingFingerprint {
    /// The fingerprint of a ring. Each name ends with a byte that no text contains, so that no two lists
    /// give the same bytes.
    pub(super) fn of(Layout { nodes, virtual_nodes, replication_factor, overrides }: &Layout) -> Self {
        let mut hasher = FnvHasher::default();
        hasher.write(RULE);
        hasher.write(&virtual_nodes.to_le_bytes());
        hasher.write(&replication_factor.to_le_bytes());
        for (place, RingNode { number, label, zone }) in nodes.iter().enumerate() {
            hasher.write(label.as_bytes());
            hasher.write(&[0xff]);
            // The numbers that a file gives go without saying.
            if number.as_usize() != place {
                hasher.write(&number.0.to_le_bytes());
            }
            if let Some(zone) = zone {
                hasher.write(zone.as_bytes());
                hasher.write(&[0xfe]);
            }
        }
        for &(distance, node) in &overrides.0 {
            hasher.write(&(distance as u64).to_le_bytes());
            hasher.write(&node.0.to_le_bytes());
        }
        Self(avalanche(hasher.finish()))
    }
}

impl fmt::Display for RingFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fingerprint(nodes: &[&str], virtual_nodes: u32, replication_factor: u16) -> RingFingerprint {
        let nodes: Vec<_> = nodes.iter().map(|&id| id.into()).collect();
        RingFingerprint::of(&Layout::new(&nodes, virtual_nodes, replication_factor))
    }

    #[test]
    fn every_setting_of_a_ring_changes_its_fingerprint() {
        let base = fingerprint(&["a", "b"], 256, 2);
        assert_eq!(base, fingerprint(&["a", "b"], 256, 2));
        assert_ne!(base, fingerprint(&["a", "c"], 256, 2));
        assert_ne!(base, fingerprint(&["ab"], 256, 2));
        assert_ne!(base, fingerprint(&["a", "b"], 255, 2));
        assert_ne!(base, fingerprint(&["a", "b"], 256, 1));
    }

    #[test]
    fn text_form_has_sixteen_digits() {
        assert_eq!(RingFingerprint(0x1f).to_string(), "000000000000001f");
    }
}
