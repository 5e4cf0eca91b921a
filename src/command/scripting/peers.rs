//! What the requests between nodes on behalf of scripts have in common.

use crate::codec::reply;
use crate::coordinator::ConsistentHashingKvStore;
use crate::peer::{Health, PeerMessage, Release};
use crate::ring::NodeNumber;

/// A message with one request.
pub(super) fn request(name: &[u8], arguments: &[impl AsRef<[u8]>]) -> PeerMessage {
    let mut message = PeerMessage::new();
    message.push_with(|out| {
        reply::array(out, 1 + arguments.len());
        reply::bulk(out, name);
        for argument in arguments {
            reply::bulk(out, argument.as_ref());
        }
    });
    message
}

/// The other nodes that answer in time and have this `release`.
pub(super) fn alive(coordinator: &ConsistentHashingKvStore, release: Release) -> impl Iterator<Item = NodeNumber> {
    let ConsistentHashingKvStore { replica, peers, .. } = coordinator;
    replica.topology.numbers().filter(move |&node| {
        node != replica.number && peers.health(node) == Health::Alive && replica.peer_has(node, release)
    })
}
