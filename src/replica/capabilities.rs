//! What each peer supports, as reported in the last handshake.
//!
//! Every connection begins with a handshake, in which the peer reports its capabilities before any data passes,
//! whichever side dialled. So a peer that comes back as an earlier release is never sent what only the later one
//! understood.

use std::cmp::Ordering::{Equal, Greater, Less};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::Replica;
use crate::peer::{Capabilities, Feature, Features, HandshakeError};
use crate::ring::NodeNumber;
use crate::version::Incarnation;

/// What one peer supports.
#[derive(Debug, Default)]
pub(super) struct PeerCapabilities {
    /// The features that both nodes have, as bits. Atomic, since requests check them.
    common: AtomicU64,
    /// Whether there was a handshake.
    is_known: AtomicBool,
    /// What the peer reported last; `None` before the first handshake. Locked only for an assignment.
    reported: Mutex<Option<ReportedCapabilities>>,
}

/// What one incarnation of a peer reported.
#[derive(Clone, Copy, Debug)]
struct ReportedCapabilities {
    incarnation: Incarnation,
    capabilities: Capabilities,
}

/// The handshake message that carried the report.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum HandshakeMessage {
    /// The peer dialled. A late `Hello` of an earlier incarnation is ignored, since that process is gone.
    Hello,
    /// The peer answered, so the link that is about to come up leads to this very process. If its incarnation is below
    /// one seen before, the process is either gone already or has a clock that was set back. Another handshake follows
    /// at once; until then only what both incarnations support counts.
    HelloReply,
}

impl PeerCapabilities {
    /// Records what an incarnation of the peer reported. Returns its newest protocol before, if there was a handshake,
    /// and now.
    fn record(
        &self,
        source: HandshakeMessage,
        incarnation: Incarnation,
        theirs: Capabilities,
        ours: Capabilities,
    ) -> (Option<u32>, u32) {
        let mut reported = self.reported.lock();
        let before = *reported;
        let now = match before {
            Some(newer) if newer.incarnation > incarnation && source == HandshakeMessage::Hello => newer,
            Some(newer) if newer.incarnation > incarnation => ReportedCapabilities {
                incarnation: newer.incarnation,
                capabilities: Capabilities {
                    newest_protocol: newer.capabilities.newest_protocol.min(theirs.newest_protocol),
                    features: newer.capabilities.features.and(theirs.features),
                },
            },
            _ => ReportedCapabilities { incarnation, capabilities: theirs },
        };
        *reported = Some(now);
        // Under the lock, so that both fields come from the same report.
        self.common.store(now.capabilities.features.and(ours.features).bits(), Ordering::Release);
        self.is_known.store(true, Ordering::Release);
        (before.map(|before| before.capabilities.newest_protocol), now.capabilities.newest_protocol)
    }

    fn newest_protocol(&self) -> Option<u32> {
        self.reported.lock().map(|reported| reported.capabilities.newest_protocol)
    }
}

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
    pub(super) fn check_features(&self, peer: NodeNumber, theirs: Capabilities) -> Result<(), HandshakeError> {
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
    pub(super) fn record_capabilities(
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

#[cfg(test)]
mod tests {
    use super::HandshakeMessage::{Hello, HelloReply};
    use super::*;

    const NEW: u32 = 6;

    /// The newest protocol known of a peer after each of these reports: message, incarnation, protocol.
    fn known_after(reports: &[(HandshakeMessage, u64, u32)]) -> Vec<u32> {
        let (peer, ours) = (PeerCapabilities::default(), Capabilities::of_this_release());
        let record = |&(source, incarnation, newest_protocol): &(HandshakeMessage, u64, u32)| {
            let theirs = Capabilities { newest_protocol, features: Features::NONE };
            peer.record(source, Incarnation::new(incarnation), theirs, ours).1
        };
        reports.iter().map(record).collect()
    }

    #[test]
    fn the_latest_incarnation_counts_whichever_side_dialled() {
        for source in [Hello, HelloReply] {
            assert_eq!(known_after(&[(Hello, 1, NEW), (source, 2, 5), (source, 3, NEW)]), [NEW, 5, NEW]);
            assert_eq!(
                known_after(&[(HelloReply, 1, NEW), (source, 1, 5)]),
                [NEW, 5],
                "started at one reading of the clock"
            );
        }
    }

    #[test]
    fn a_late_report_of_an_earlier_incarnation_adds_no_capability() {
        assert_eq!(known_after(&[(Hello, 2, 5), (Hello, 1, NEW)]), [5, 5]);
        assert_eq!(known_after(&[(Hello, 2, 5), (HelloReply, 1, NEW)]), [5, 5]);
        assert_eq!(known_after(&[(Hello, 2, NEW), (Hello, 1, 5)]), [NEW, NEW], "nor does it take anything");
    }

    #[test]
    fn an_earlier_release_with_a_clock_that_was_set_back_is_not_sent_more_than_it_knows() {
        // The peer answers, learns its earlier incarnation when it dials, and comes back with a higher one.
        assert_eq!(known_after(&[(Hello, 9, NEW), (HelloReply, 1, 5), (Hello, 1, 5)]), [NEW, 5, 5]);
        assert_eq!(known_after(&[(Hello, 9, NEW), (HelloReply, 1, 5), (Hello, 10, NEW)]), [NEW, 5, NEW]);
    }
}
