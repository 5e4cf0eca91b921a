//! What each peer supports, as reported in the last handshake.
//!
//! Every connection begins with a handshake, in which the peer reports its capabilities before any data passes,
//! whichever side dialled. So a peer that comes back as an earlier release is never sent what only the later one
//! understood.

use std::cmp::Ordering::{Equal, Greater, Less};
use std::sync::atomic::Ordering;

use super::peer_capabilities::HandshakeMessage;
use crate::peer::{Capabilities, Feature, Features, HandshakeError};
use crate::replica::Replica;
use crate::ring::NodeNumber;
use crate::version::Incarnation;

impl Replica {
    /// The same node with fewer capabilities, as an earlier release.
    #[must_use]
    pub fn with_capabilities(self, capabilities: Capabilities) -> Self {
        Self { capabilities, ..self }
    }

    /// Whether both this node and `peer` have `feature`, by the last handshake; false before the first one.
    pub fn peer_supports(&self, peer: NodeNumber, feature: Feature) -> bool {
        let common = self.peers[peer.as_usize()].capabilities.common.load(Ordering::Acquire);
        Features::from_bits(common).contains(feature)
    }

    /// Whether every node of the cluster has `feature`, as far as known here. An unreachable node counts by its last
    /// handshake, and not at all before the first one: a node that is down must not keep the others from using it.
    pub fn all_support(&self, feature: Feature) -> bool {
        self.capabilities.features.contains(feature) && self.nodes_without(feature).next().is_none()
    }

    /// Checks that all nodes can store what `feature` brings.
    ///
    /// # Errors
    /// The error for a client, which names the nodes to upgrade.
    pub fn require(&self, feature: Feature) -> Result<(), String> {
        if self.all_support(feature) {
            return Ok(());
        }
        let names: Vec<&str> = self.nodes_without(feature).map(|node| self.topology.name(node)).collect();
        Err(format!("ERR {} can be used when all nodes run this release; upgrade {}", feature.name(), names.join(", ")))
    }

    /// The other nodes that are known not to support `feature`.
    pub fn nodes_without(&self, feature: Feature) -> impl Iterator<Item = NodeNumber> {
        let peers = self.topology.numbers().filter(|&node| node != self.number);
        let is_known = |peer: &NodeNumber| self.peers[peer.as_usize()].capabilities.is_known.load(Ordering::Acquire);
        peers.filter(is_known).filter(move |&peer| !self.peer_supports(peer, feature))
    }

    /// The newest protocol that `peer` supports, by the last handshake; `None` before the first one.
    pub fn peer_newest_protocol(&self, peer: NodeNumber) -> Option<u32> {
        self.peers[peer.as_usize()].capabilities.newest_protocol()
    }

    /// Refuses a node that could not store what this one holds: it would serve its slots without those keys.
    pub(in crate::replica) fn check_features(
        &self,
        peer: NodeNumber,
        theirs: Capabilities,
    ) -> Result<(), HandshakeError> {
        if theirs.features == self.capabilities.features {
            return Ok(());
        }
        let changes = self.membership.needed_feature();
        match self.features_in_use().chain(changes).find(|&feature| !theirs.features.contains(feature)) {
            Some(feature) => {
                Err(HandshakeError::LacksFeature { node: self.topology.name(peer).into(), feature: feature.name() })
            }
            None => Ok(()),
        }
    }

    /// Records what `peer` has just reported. Logs when it changes between this release and another one.
    pub(in crate::replica) fn record_capabilities(
        &self,
        peer: NodeNumber,
        source: HandshakeMessage,
        incarnation: Incarnation,
        theirs: Capabilities,
    ) {
        let ours = self.capabilities;
        let (before, now) = self.peers[peer.as_usize()].capabilities.record(source, incarnation, theirs, ours);
        if before.unwrap_or(ours.newest_protocol).cmp(&ours.newest_protocol) == now.cmp(&ours.newest_protocol) {
            return;
        }
        let node = self.topology.name(peer);
        let is_now = match now.cmp(&ours.newest_protocol) {
            Less => "an earlier release: the two do together what both know",
            Greater => "a later release: the two do together what both know",
            Equal => "the same release as this node now",
        };
        tracing::info!(protocol = now, "{node} runs {is_now}");
    }
}
