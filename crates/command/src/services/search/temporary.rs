//! Drops a TEMPORARY index, with its documents, once no node has used it for its time.
//!
//! A node knows only its own uses: the searches that it has served, and the changes that it has indexed. Dropping
//! deletes keys, so it needs the word of every member. While one is silent, the index stays. A node that starts counts
//! from its start, and so does a new set of members.

use std::time::Duration;

use ringkv_base::ring::NodeNumber;
use ringkv_cluster::coordinator::Deadline;
use ringkv_peer::PeerReply;
use tokio::time::{Instant, sleep};

use super::commands::drop_with_documents;
use super::definitions::Defined;
use super::gathering::Gathering;
use super::indexes::Indexes;
use super::messages::Request;
use crate::server::Server;

/// How often a node looks for indexes that are due.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Runs until the future is dropped. Only the first member acts, since all have to be up anyway.
pub(super) async fn drop_unused(server: &Server) {
    let (indexes, replica) = (&*server.indexes, &server.replica);
    let mut serving_since = Instant::now();
    let mut epoch = replica.topology.epoch;
    loop {
        sleep(CHECK_INTERVAL).await;
        // A standby serves no searches, and has to keep what its source has.
        let is_held = server.runtime_config.restore_lock.is_held() || server.pause.scope().is_some();
        if is_held || epoch != replica.topology.epoch {
            serving_since = Instant::now();
            epoch = replica.topology.epoch;
        }
        if replica.topology.numbers().next() != Some(replica.number) {
            continue;
        }
        let is_due = |index: &Defined| index.definition.idle_max.is_some_and(|idle| idle <= serving_since.elapsed());
        let candidates: Vec<Defined> = indexes.definitions.read().indexes().filter(is_due).collect();
        for index in candidates {
            if is_unused_here(indexes, &index.name) && is_unused_at_peers(indexes, &index.name).await {
                drop_index(server, index).await;
            }
        }
    }
}

/// Whether the index with this name is temporary, and this node has not used it for its time.
pub(super) fn is_unused_here(indexes: &Indexes, name: &str) -> bool {
    indexes.followed(name).is_some_and(|followed| {
        followed.definition.idle_max.is_some_and(|idle_max| followed.used_at.lock().elapsed() >= idle_max)
    })
}

async fn is_unused_at_peers(indexes: &Indexes, name: &str) -> bool {
    let coordinator = &indexes.coordinator;
    let is_peer = |&node: &NodeNumber| node != coordinator.replica.number;
    let peers: Vec<NodeNumber> = coordinator.replica.topology.numbers().filter(is_peer).collect();
    for peer in peers {
        let response = coordinator.peers.exchange(peer, Request::IsUnused(name.to_owned()).to_message()).await;
        if !matches!(response.replies[..], [PeerReply::Ok]) {
            return false;
        }
    }
    true
}

async fn drop_index(server: &Server, index: Defined) {
    let name = index.name.clone();
    let mut deadline = Deadline::default();
    let mut gathering = Gathering::new(&server.indexes, index, &mut deadline);
    if drop_with_documents(server, &mut gathering).await.is_ok() {
        tracing::info!(index = name, "dropped a temporary index that was not used, with its documents");
    } else {
        tracing::warn!(index = name, "could not drop a temporary index; it stays until it is due again");
    }
}
