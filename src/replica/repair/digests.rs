//! The digests of slots, by which two nodes compare what they share.

use crate::peer::{Digest, DigestScope, DigestState, PeerReply};
use crate::replica::Replica;
use crate::ring::{NodeNumber, Slot};
use crate::store::SlotDigest;
use crate::time::UnixMs;
use crate::version::DigestKind;

impl Replica {
    /// The slots that `peer` keeps as well, in order.
    pub(crate) fn shared_with(&self, peer: NodeNumber) -> &[Slot] {
        self.shared.with(peer)
    }

    pub(crate) fn shared_group(&self, peer: NodeNumber, group: u8) -> &[Slot] {
        self.shared.group(peer, group)
    }

    /// The digests of the slots that this node shares with `peer`.
    pub(crate) fn digests(&self, peer: NodeNumber, scope: DigestScope, now: UnixMs) -> Vec<Digest> {
        let term = |&slot: &Slot| self.digest(slot, DigestKind::Keyed, now);
        let sum_of = |slots: &[Slot]| slots.iter().map(term).fold(Digest::default(), Digest::plus);
        match scope {
            DigestScope::All => vec![sum_of(self.shared_with(peer))],
            DigestScope::Groups => {
                (0..DigestScope::GROUPS).map(|group| sum_of(self.shared_group(peer, group))).collect()
            }
            DigestScope::Group(group) => self.shared_group(peer, group).iter().map(term).collect(),
        }
    }

    /// The digests of these slots, which this node keeps.
    pub(crate) fn slot_digests(&self, slots: &[Slot], kind: DigestKind, now: UnixMs) -> PeerReply {
        let flush_markers = self.store.flush_markers();
        PeerReply::Digests { flush_markers, digests: slots.iter().map(|&slot| self.digest(slot, kind, now)).collect() }
    }

    /// The digest of one slot; one that is still syncing has none.
    #[inline]
    fn digest(&self, slot: Slot, kind: DigestKind, now: UnixMs) -> Digest {
        if self.syncing.contains(slot) {
            return Digest::SYNCING;
        }
        let SlotDigest { sum, is_busy } = self.store.digest(slot, kind, now);
        Digest { sum, state: if is_busy { DigestState::Unstable } else { DigestState::Stable } }
    }
}
