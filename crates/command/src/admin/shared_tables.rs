//! A node that starts holds its clients back until it has asked its peers what has changed in their shared tables.
//!
//! It asks for the users, the settings, which have the lock of a restore, and the classes of events. From then on, the peers know that it runs, and
//! their changes wait for it. Functions and indexes may be large, so only the requests that use them wait for those.

use std::time::Duration;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_cluster::coordinator::ConsistentHashingKvStore;
use ringkv_peer::LinkState;
use tokio::time::{Instant, sleep};

use crate::admin::acl::ask_for_users;
use crate::server::Server;
use crate::services::notifications::ask_for_classes;

/// How often a starting node looks whether its links have been tried.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// For this fraction of `request_timeout`, one link is not enough. A peer without a link would miss the first messages
/// that are published here, and would close its subscribers.
const ALL_LINKS_DIVISOR: u32 = 4;

/// Waits for the links, asks the peers, and then lets the clients in.
pub(super) async fn load<T>(server: &Server, ask_for_settings: impl Future<Output = T>) {
    let began = Instant::now();
    while !has_tried_links(&server.coordinator, began.elapsed()) {
        sleep(POLL_INTERVAL).await;
    }
    if is_on(Mutation::StartIgnoresLock) {
        server.users().finish_loading();
    }
    tokio::join!(ask_for_users(server), ask_for_settings, ask_for_classes(server));
    server.users().finish_loading();
}

/// Whether each peer has been dialled once. After the node has `waited` a little, the answer of one peer that has been
/// running is enough. The first handshakes of an excluded node only tell it so, and do not count for one timeout.
fn has_tried_links(coordinator: &ConsistentHashingKvStore, waited: Duration) -> bool {
    let request_timeout = coordinator.replica.config.request_timeout();
    let awaits_retries = waited < request_timeout;
    let has_tried = |node| {
        let has_failed =
            |error: &str| !(error.is_empty() || awaits_retries && coordinator.node.membership.is_barred(node));
        coordinator.peers.status(node).is_none_or(|link| link.state == LinkState::Up || has_failed(&link.last_error))
    };
    let has_answer = coordinator.linked_nodes().any(|node| !coordinator.replica.is_peer_syncing(node));
    coordinator.replica.topology.numbers().all(has_tried) || has_answer && waited >= request_timeout / ALL_LINKS_DIVISOR
}
