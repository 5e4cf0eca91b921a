//! The digests of slots, by which two nodes compare what they share.

use ringkv_base::ring::{NodeNumber, SLOT_COUNT, Slot};
use ringkv_base::time::UnixMs;
use ringkv_peer::{Digest, DigestScope, DigestState, KeyStates, PeerReply, SlotAnswer, SlotQuestion};
use ringkv_store::SlotDigest;

use crate::replica::Replica;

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
        let terms = |slots| self.digests_of(slots, now);
        let sum_of = |slots| terms(slots).fold(Digest::default(), Digest::plus);
        match scope {
            DigestScope::All
                if self.shared_with(peer).len() == usize::from(SLOT_COUNT) && self.syncing.count() == 0 =>
            {
                vec![to_peer_digest(self.store.total_digest(now))]
            }
            DigestScope::All => vec![sum_of(self.shared_with(peer))],
            DigestScope::Groups => {
                (0..DigestScope::GROUPS).map(|group| sum_of(self.shared_group(peer, group))).collect()
            }
            DigestScope::Group(group) => terms(self.shared_group(peer, group)).collect(),
        }
    }

    /// The digests of these slots, which this node keeps.
    pub(crate) fn slot_digests(&self, slots: &[Slot], now: UnixMs) -> PeerReply {
        let flush_markers = self.store.flush_markers();
        PeerReply::Digests { flush_markers, digests: self.digests_of(slots, now).collect() }
    }

    /// Answers a [`SlotQuestion`]. The present records of its keys count as read, since WAIT relies on them.
    pub(crate) fn slot_changes(&self, question: &[u8], now: UnixMs) -> PeerReply {
        let Some(SlotQuestion { slot, since, mut room, keys }) = SlotQuestion::decode(question) else {
            return PeerReply::Refused("ERR the question about a slot is malformed".to_owned());
        };
        if self.syncing.contains(slot) {
            return PeerReply::Syncing;
        }
        let flush_marker = self.store.flush_markers().started.newest();
        let earlier = self.store.earlier_slot(slot, since, &keys, now);
        let states = keys.iter().zip(earlier.states);
        let states =
            states.map(|(key, earlier)| KeyStates { earlier, present: self.checked_state(slot, key, false, now) });
        let mut further_keys = earlier.changed_keys;
        further_keys.retain(|key| room.checked_sub(SlotQuestion::bytes_of(key)).map(|left| room = left).is_some());
        let (position, rest) = (earlier.position, earlier.rest);
        PeerReply::Text(SlotAnswer { flush_marker, position, rest, states: states.collect(), further_keys }.encode())
    }

    /// The digest of each slot; one that is still syncing has none.
    #[inline]
    fn digests_of(&self, slots: &[Slot], now: UnixMs) -> impl Iterator<Item = Digest> {
        // A slot is checked before its digest is read, since it may get its last record in between.
        let are_syncing = slots.iter().map(|&slot| self.syncing.contains(slot));
        let digests = are_syncing.zip(self.store.digests(slots, now));
        digests.map(|(is_syncing, digest)| if is_syncing { Digest::SYNCING } else { to_peer_digest(digest) })
    }
}

fn to_peer_digest(SlotDigest { sum, is_busy }: SlotDigest) -> Digest {
    Digest { sum, state: if is_busy { DigestState::Unstable } else { DigestState::Stable } }
}
