//! A proposer that shuts down gracefully first returns the results of the updates that were forwarded to it.
//!
//! It is not enough to refuse new updates: one that is on its way when the connection closes gets no refusal, and its sender
//! cannot know that it has not run. So the proposer tells its peers that it stops. They choose other proposers from then on,
//! and say how many results they still await.

use std::time::Duration;

use ringkv_peer::{NodeCommunicator, PeerMessage, PeerReply, PeerRequest, UpdateRequest};

use crate::replica::Replica;

/// The pause before a peer that awaits results is asked again.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Announces the stop until no peer awaits a result. A peer that cannot be reached could not be sent its results either.
pub(in crate::coordinator::update) async fn announce(replica: &Replica, peers: &dyn NodeCommunicator) {
    let tell = |node| {
        let message = PeerMessage::from(PeerRequest::Update(UpdateRequest::Stop(replica.incarnation())));
        peers.exchange(node, message)
    };
    let others = replica.topology.numbers().filter(|&node| node != replica.number);
    // All are told at once, so that they move to the next proposer together.
    let exchanges: Vec<_> = others.map(|node| (node, tell(node))).collect();
    for (node, mut exchange) in exchanges {
        while let [PeerReply::Integer(1..)] = exchange.await.replies[..] {
            tokio::time::sleep(POLL_INTERVAL).await;
            exchange = tell(node);
        }
    }
}
