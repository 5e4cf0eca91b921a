//! Keeps `notify-keyspace-events` equal on all nodes, since any of them may carry out an update.
//!
//! CONFIG SET sends its change to the linked nodes (`RNOTIFY time classes`). Every node that knows of a change also offers
//! it to each process of a peer until that has confirmed it, which covers cut links and restarts.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use crate::command::context::Context;
use crate::command::server::Server;
use crate::config::EventClasses;
use crate::coordinator::ConsistentHashingKvStore;
use crate::node::Node;
use crate::peer::{PeerMessage, PeerReply, ServerRequest};
use crate::ring::NodeNumber;
use crate::version::Incarnation;

/// How often a change is offered to peers that have not confirmed it.
const OFFER_INTERVAL: Duration = Duration::from_millis(250);

/// The process of each peer that has confirmed a change, and that change.
type Confirmations = HashMap<NodeNumber, (Incarnation, u64, EventClasses)>;

/// CONFIG SET: changes the classes. The future ends once the linked nodes have them.
pub(in crate::command) fn set_classes(
    context: &Context<'_>,
    classes: EventClasses,
) -> impl Future<Output = ()> + use<> {
    let coordinator = Arc::clone(&context.server.coordinator);
    let (changed_at, _) = coordinator.node.subscriptions.events.latest();
    merge(&coordinator.node, context.now.0.max(changed_at.saturating_add(1)), classes);
    async move {
        offer(&coordinator, &mut Confirmations::new()).await;
    }
}

/// Applies the configured classes. The future passes changes on and publishes expiries, until it is dropped.
pub(crate) fn start_notifications(server: &Server) -> impl Future<Output = ()> + use<> {
    let coordinator = Arc::clone(&server.coordinator);
    merge(&coordinator.node, 0, server.settings.notify_keyspace_events);
    async move {
        tokio::join!(keep_offering(&coordinator), coordinator.run_removal_events());
    }
}

/// Applies a change, unless a later one is known.
pub(in crate::command) fn merge(node: &Node, changed_at: u64, classes: EventClasses) {
    node.subscriptions.events.merge(changed_at, classes, |active| node.replica.store.observers().keep_removed(active));
}

async fn keep_offering(coordinator: &ConsistentHashingKvStore) {
    let mut confirmed = Confirmations::new();
    loop {
        tokio::time::sleep(OFFER_INTERVAL).await;
        offer(coordinator, &mut confirmed).await;
    }
}

/// Sends the latest change, if any, to the linked nodes that have not confirmed it.
async fn offer(coordinator: &ConsistentHashingKvStore, confirmed: &mut Confirmations) {
    let (changed_at @ 1.., classes) = coordinator.node.subscriptions.events.latest() else { return };
    let message = PeerMessage::from(ServerRequest::Events { changed_at, classes });
    let mut exchanges = Vec::new();
    for node in coordinator.publishing_nodes() {
        let confirmation = (coordinator.peers.incarnation(node), changed_at, classes);
        if confirmed.get(&node) != Some(&confirmation) {
            exchanges.push((node, confirmation, coordinator.peers.exchange(node, message.clone())));
        }
    }
    for (node, confirmation, exchange) in exchanges {
        if exchange.await.replies.first() == Some(&PeerReply::Ok) {
            confirmed.insert(node, confirmation);
        }
    }
}
