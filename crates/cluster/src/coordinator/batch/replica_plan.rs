//! The replicas that the writes of a batch go to, and which of them count toward the quorum.
//!
//! Each peer is looked up once for all operations of a batch. A replica that is unreachable gets no message, and one
//! that is syncing gets the writes, but the quorum must be possible without it. Neither changes how the batch is
//! carried out.

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::topology::Topology;
use ringkv_base::version::Incarnation;
use ringkv_peer::LinkState;
use smallvec::SmallVec;

use crate::coordinator::ConsistentHashingKvStore;
use crate::replica::LinkRank;
use crate::replica::Replica;

/// A peer as it was when the batch first needed it.
#[derive(Clone, Copy)]
pub(in crate::coordinator) struct PlannedPeer {
    pub(in crate::coordinator) node: NodeNumber,
    /// The incarnation that gets a message sent now; `None` if the node is unreachable.
    pub(in crate::coordinator) incarnation: Option<Incarnation>,
    /// Whether it counts toward write quorums, as far as known here.
    pub(in crate::coordinator) is_eligible: bool,
}

/// The nodes that a batch goes to, and which of them count.
pub(in crate::coordinator) struct ReplicaPlan<'a> {
    coordinator: &'a ConsistentHashingKvStore,
    topology: &'a Topology,
    peers: SmallVec<[PlannedPeer; 4]>,
    has_unreachable: bool,
    /// The last replicas whose eligible peers were counted, and that number: a pipeline mostly asks for the same again.
    counted: (&'a [NodeNumber], u16),
}

impl<'a> ReplicaPlan<'a> {
    pub(in crate::coordinator) fn new(coordinator: &'a ConsistentHashingKvStore) -> Self {
        Self {
            coordinator,
            topology: &coordinator.replica.topology,
            peers: SmallVec::new(),
            has_unreachable: false,
            counted: (&[], 0),
        }
    }

    pub(super) fn own_replica(&self) -> &'a Replica {
        &self.coordinator.replica
    }

    /// The replicas of `slot`, in the order of its preference list.
    pub(in crate::coordinator) fn replicas(&self, slot: Slot) -> &'a [NodeNumber] {
        self.topology.replicas(slot).as_slice()
    }

    /// The state of `node`, which is not this one.
    pub(in crate::coordinator) fn peer(&mut self, node: NodeNumber) -> PlannedPeer {
        if let Some(known) = self.peers.iter().find(|peer| peer.node == node) {
            return *known;
        }
        let incarnation = self.coordinator.incarnation_of(node);
        let is_eligible = incarnation.is_some() && self.coordinator.peer_may_ack(node);
        self.has_unreachable |= incarnation.is_none();
        let peer = PlannedPeer { node, incarnation, is_eligible };
        self.peers.push(peer);
        peer
    }

    /// How many replicas of `slot` are reachable and count toward write quorums, as far as known here.
    pub(in crate::coordinator) fn eligible_count(&mut self, slot: Slot) -> u16 {
        let (here, replicas) = (self.coordinator.replica.number, self.replicas(slot));
        if self.counted.0.is_empty()
            || !self.coordinator.replica.topology.is_fully_replicated() && self.counted.0 != replicas
        {
            let others = replicas.iter().filter(|&&node| node != here);
            self.counted = (replicas, others.map(|&node| u16::from(self.peer(node).is_eligible)).sum());
        }
        let is_counted = || self.coordinator.replica.may_ack(slot);
        self.counted.1 + u16::from(self.coordinator.is_replica(slot) && is_counted())
    }

    /// Whether any node looked up so far is unreachable.
    pub(super) fn has_unreachable(&self) -> bool {
        self.has_unreachable
    }

    /// The replicas of `slot` that were found unreachable.
    pub(in crate::coordinator) fn unreachable(&self, slot: Slot) -> impl Iterator<Item = NodeNumber> {
        let replicas = self.replicas(slot);
        let is_missing = move |peer: &&PlannedPeer| peer.incarnation.is_none() && replicas.contains(&peer.node);
        self.peers.iter().filter(is_missing).map(|peer| peer.node)
    }

    /// The other replicas of these slots. `None` if they are not the same for all slots, or if this node is one and
    /// still syncing a slot.
    pub(super) fn common_peers(
        &mut self,
        slots: impl Iterator<Item = Slot> + Clone,
    ) -> Option<SmallVec<[PlannedPeer; 4]>> {
        let coordinator = self.coordinator;
        let replicas = self.replicas(slots.clone().next()?);
        let (is_here, is_everywhere) =
            (replicas.contains(&coordinator.replica.number), coordinator.replica.topology.is_fully_replicated());
        for slot in slots {
            let is_same = is_everywhere || self.replicas(slot).iter().all(|node| replicas.contains(node));
            if !is_same || is_here && !coordinator.replica.may_ack(slot) {
                return None;
            }
        }
        let others = replicas.iter().filter(|&&node| node != coordinator.replica.number);
        Some(others.map(|&node| self.peer(node)).collect())
    }
}

impl ConsistentHashingKvStore {
    /// The incarnation of `node` that gets a message sent now; `None` if the node is unreachable.
    pub(in crate::coordinator) fn incarnation_of(&self, node: NodeNumber) -> Option<Incarnation> {
        if node == self.replica.number {
            return Some(self.replica.incarnation());
        }
        (self.peers.link_state(node) == LinkState::Up).then(|| self.peers.incarnation(node))
    }

    fn peer_may_ack(&self, node: NodeNumber) -> bool {
        !self.replica.is_peer_syncing(node) || is_on(Mutation::SyncingAcks)
    }

    /// The first replica of a slot that is reachable and in sync.
    #[must_use]
    pub(crate) fn first_eligible(&self, slot: Slot) -> Option<NodeNumber> {
        self.replica.topology.replicas(slot).iter().copied().find(|&node| self.is_eligible(node, slot))
    }

    /// The same, but `silent` nodes, slow ones, and those that are behind on a large value or have broken links come last.
    pub fn best_eligible(&self, slot: Slot, silent: &[NodeNumber]) -> Option<NodeNumber> {
        let replicas = self.replica.topology.replicas(slot).as_slice().iter().copied();
        let eligible = replicas.filter(|&node| self.is_eligible(node, slot));
        eligible.min_by_key(|&node| {
            (
                silent.contains(&node),
                self.link_rank(node),
                self.replica.behind.contains(slot, node),
                self.replica.slow_nodes.contains(node),
            )
        })
    }

    /// How well `node` is linked with this one and with the others.
    #[inline]
    pub(crate) fn link_rank(&self, node: NodeNumber) -> LinkRank {
        self.replica.broken_links.rank(node, self.replica.number)
    }

    /// Whether `node` can send this one requests, such as the result of an update, as far as known here.
    #[inline]
    pub fn is_reached_by(&self, node: NodeNumber) -> bool {
        !self.replica.broken_links.contains(node, self.replica.number)
    }

    /// Whether `node` reaches this one, and no replica of the first of these keys is linked better.
    #[inline]
    pub(in crate::coordinator) fn is_well_linked(&self, node: NodeNumber, keys: &[Bytes]) -> bool {
        let best = || self.best_eligible(Slot::of_key(keys.first()?), &[]);
        self.replica.broken_links.is_empty()
            || self.is_reached_by(node) && best().is_none_or(|best| self.link_rank(node) <= self.link_rank(best))
    }

    /// Whether `node` is reachable and may serve `slot`, as far as known here. A peer has to be in sync on all its
    /// slots.
    pub(in crate::coordinator) fn is_eligible(&self, node: NodeNumber, slot: Slot) -> bool {
        match node == self.replica.number {
            true => self.replica.may_serve_reads(slot),
            false => {
                let is_in_sync = !self.replica.is_peer_syncing(node) || is_on(Mutation::SyncingServesReads);
                self.peers.link_state(node) == LinkState::Up && is_in_sync
            }
        }
    }
}
