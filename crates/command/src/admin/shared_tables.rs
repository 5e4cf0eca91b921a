//! A node that starts holds its clients back until it has asked its peers what has changed in their shared tables.
//!
//! The users come with each handshake. The settings, which have the lock of a restore, and the classes of events take one more round trip. Functions and
//! indexes may be large, so only the requests that use them wait for those.

use std::time::Duration;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_cluster::coordinator::ConsistentHashingKvStore;
use ringkv_peer::LinkState;
use tokio::time::sleep;

use crate::server::Server;
use crate::services::notifications::ask_for_classes;

/// How often a starting node looks whether its links have been tried.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Waits for the links, asks the peers, and then lets the clients in.
pub(super) async fn load<T>(server: &Server, ask_for_settings: impl Future<Output = T>) {
    while !has_tried_links(&server.coordinator) {
        sleep(POLL_INTERVAL).await;
    }
    if is_on(Mutation::StartIgnoresLock) {
        server.users().finish_loading();
    }
    tokio::join!(ask_for_settings, ask_for_classes(server));
    server.users().finish_loading();
}

/// Whether a peer that has been running has answered, or each peer has been dialled once.
fn has_tried_links(coordinator: &ConsistentHashingKvStore) -> bool {
    let mut links = coordinator.replica.topology.numbers().filter_map(|node| coordinator.peers.status(node));
    coordinator.linked_nodes().any(|node| !coordinator.replica.is_peer_syncing(node))
        || links.all(|link| link.state == LinkState::Up || !link.last_error.is_empty())
}
