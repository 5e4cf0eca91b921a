//! Fetches the keys that a change of the rules for hash tags has moved without this replica.

use std::sync::Arc;

use ringkv_peer::NodeCommunicator;
use tokio::time::sleep;

use super::source::Source;
use crate::node::Node;

/// The other replicas are asked so often in each `request_timeout`, until enough are merged.
const ATTEMPTS_PER_TIMEOUT: u32 = 4;

/// Merges other replicas until each slot has the records of N - W + 1, of which one has taken part in each move. It
/// has to begin after the moves have ended.
pub(in crate::node) async fn fetch(local: Arc<Node>, peers: Arc<dyn NodeCommunicator>) {
    let replica = &local.replica;
    let topology = &*replica.topology;
    let mut unmerged: Vec<_> = topology.numbers().map(|node| Source::new(replica, node)).collect();
    unmerged.retain(|source| !source.is_merged());
    let mut next = 0;
    loop {
        let is_unmerged = |node| unmerged.iter().any(|source| source.node == node);
        if topology.every_slot_keeps(topology.quorum.catch_up_quorum(), &is_unmerged) {
            return replica.moved_keys.set_unmerged(false);
        }
        // A catch-up would fetch the same records.
        if next == unmerged.len() || replica.syncing.count() > 0 {
            sleep(replica.config.request_timeout() / ATTEMPTS_PER_TIMEOUT).await;
            next = 0;
            continue;
        }
        unmerged[next].merge(&local, &peers).await;
        if unmerged[next].is_merged() {
            unmerged.remove(next);
        } else {
            next += 1;
        }
    }
}
