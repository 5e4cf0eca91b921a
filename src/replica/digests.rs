//! The digests of slots, by which two nodes compare what they share.

use super::Replica;
use crate::peer::{Digest, DigestScope, DigestState, Feature, PeerReply};
use crate::ring::{NodeNumber, Slot};
use crate::store::SlotDigest;
use crate::time::UnixMs;

impl Replica {
    /// The slots that `peer` keeps as well, in order.
    pub(super) fn shared_with(&self, peer: NodeNumber) -> &[Slot] {
        self.shared.with(peer)
    }

    pub(super) fn shared_group(&self, peer: NodeNumber, group: u8) -> &[Slot] {
        self.shared.group(peer, group)
    }

    /// The digests of the slots that this node shares with `peer`.
    pub(super) fn digests(&self, peer: NodeNumber, scope: DigestScope, now: UnixMs) -> Vec<Digest> {
        // If the peer does not know yet what this node supports, the sums differ, and the slots are compared one by one.
        let is_weighted = self.peer_supports(peer, Feature::WeightedDigests);
        let term = |&slot: &Slot| {
            let digest = self.digest(slot, now);
            if is_weighted { Digest { sum: digest.sum.wrapping_mul(weight(slot)), ..digest } } else { digest }
        };
        let sum_of = |slots: &[Slot]| slots.iter().map(term).fold(Digest::default(), Digest::plus);
        match scope {
            DigestScope::All => vec![sum_of(self.shared_with(peer))],
            DigestScope::Groups => {
                (0..DigestScope::GROUPS).map(|group| sum_of(self.shared_group(peer, group))).collect()
            }
            DigestScope::Group(group) => {
                self.shared_group(peer, group).iter().map(|&slot| self.digest(slot, now)).collect()
            }
        }
    }

    /// The digests of these slots, which this node keeps.
    pub(crate) fn slot_digests(&self, slots: &[Slot], now: UnixMs) -> PeerReply {
        let flush_markers = self.store.flush_markers();
        PeerReply::Digests { flush_markers, digests: slots.iter().map(|&slot| self.digest(slot, now)).collect() }
    }

    /// The digest of one slot; one that is still syncing has none.
    fn digest(&self, slot: Slot, now: UnixMs) -> Digest {
        if self.syncing.contains(slot) {
            return Digest::SYNCING;
        }
        let SlotDigest { sum, is_busy } = self.store.digest(slot, now);
        Digest { sum, state: if is_busy { DigestState::Unstable } else { DigestState::Stable } }
    }
}

/// The odd factor of a slot's digest in a sum over slots. The writes of a transaction share a version, so without it a
/// replica that lacks one of them and has missed the deletion of another would have the right sum.
fn weight(slot: Slot) -> u64 {
    let product = (u64::from(slot.number()) + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (product ^ (product >> 32)) | 1
}
