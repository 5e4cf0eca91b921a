//! `notify-keyspace-events` as a table that all nodes share (`node/shared_table`), since any of them may carry out an update.
//!
//! CONFIG SET waits for the linked nodes, and succeeds whatever they reply. The setting has no file, so a change lasts as long
//! as some node runs that knows it.

use std::sync::Arc;

use tokio::sync::watch;

use crate::command::request::context::Context;
use crate::command::server::Server;
use crate::config::EventClasses;
use crate::coordinator::ConsistentHashingKvStore;
use crate::node::Node;
use crate::node::shared_table::{SharedTable, Sharing};
use crate::peer::{PeerMessage, ServerRequest};
use crate::pubsub::EventSetting;

impl SharedTable for EventSetting {
    fn name(&self) -> &'static str {
        "setting of events"
    }

    fn generations(&self) -> watch::Receiver<u64> {
        self.changes()
    }

    fn request(&self, _since: u64) -> PeerMessage {
        let (changed_at, classes) = self.latest();
        ServerRequest::Events { changed_at, classes }.into()
    }
}

fn sharing(coordinator: &ConsistentHashingKvStore) -> Sharing<'_> {
    Sharing { table: &coordinator.node.subscriptions.events, replica: &coordinator.replica, peers: &*coordinator.peers }
}

/// CONFIG SET: changes the classes. The future ends once the linked nodes have them.
pub(in crate::command) fn set_classes(
    context: &Context<'_>,
    classes: EventClasses,
) -> impl Future<Output = ()> + use<> {
    let coordinator = Arc::clone(&context.server.coordinator);
    let (changed_at, _) = coordinator.node.subscriptions.events.latest();
    merge(&coordinator.node, context.now.0.max(changed_at.saturating_add(1)), classes);
    async move {
        sharing(&coordinator).publish(0).await;
    }
}

/// Applies the configured classes. The future passes changes on and publishes expiries, until it is dropped.
pub(crate) fn start_notifications(server: &Server) -> impl Future<Output = ()> + use<> {
    let coordinator = Arc::clone(&server.coordinator);
    merge(&coordinator.node, 0, server.settings.notify_keyspace_events);
    async move {
        tokio::join!(sharing(&coordinator).run(), coordinator.run_removal_events());
    }
}

/// Applies a change, unless a later one is known.
pub(in crate::command) fn merge(node: &Node, changed_at: u64, classes: EventClasses) {
    node.subscriptions.events.merge(changed_at, classes, |active| node.replica.store.observers().keep_removed(active));
}
