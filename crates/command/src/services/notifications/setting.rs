//! `notify-keyspace-events` as a table that all nodes share (`node/shared_table`), since any of them may carry out an update.
//!
//! In a cluster, a change comes with the settings. This table brings it to nodes of 0.6.0, and brings that of a single node to
//! its first peers. It has no file, so a change lasts as long as some node runs that knows it.

use std::sync::Arc;

use ringkv_base::config::EventClasses;
use ringkv_cluster::coordinator::ConsistentHashingKvStore;
use ringkv_cluster::node::Node;
use ringkv_cluster::node::shared_table::{SharedTable, Sharing};
use ringkv_cluster::replica::FanOut;
use ringkv_peer::{PeerMessage, PeerReply, ServerRequest};
use tokio::sync::watch;

use crate::request::context::{Context, Flow};
use crate::server::Server;

/// The setting of this node, as a shared table.
struct EventTable(Arc<Node>);

impl SharedTable for EventTable {
    fn name(&self) -> &'static str {
        "setting of events"
    }

    fn generations(&self) -> watch::Receiver<u64> {
        self.0.subscriptions.events.changes()
    }

    fn request(&self, _since: u64) -> PeerMessage {
        let (changed_at, classes) = self.0.subscriptions.events.latest();
        ServerRequest::Events { changed_at, classes }.into()
    }
}

fn sharing(coordinator: &ConsistentHashingKvStore) -> Sharing<'_> {
    let table = Arc::new(EventTable(Arc::clone(&coordinator.node)));
    Sharing { table, replica: &coordinator.replica, peers: &*coordinator.peers }
}

/// Changes the classes of a single node.
pub(crate) fn set_classes(Server { node, replica, .. }: &Server, classes: EventClasses) {
    let (changed_at, _) = node.subscriptions.events.latest();
    merge(node, replica.wall.now().0.max(changed_at.saturating_add(1)), classes);
}

/// Ends once the linked nodes have replied to an offer of the classes.
pub(crate) async fn publish_classes(server: &Server) {
    sharing(&server.coordinator).publish(0).await;
}

/// RNOTIFY with the time 0, which no change has: replies with the time and the classes of the latest change.
pub(crate) fn show_to_peer(context: &mut Context<'_>) -> Flow {
    let (changed_at, classes) = context.server.node.subscriptions.events.latest();
    context.bulk(format!("{changed_at} {classes}"))
}

/// Learns the latest change from the peers, up to the first one that has been running.
pub(crate) async fn ask_for_classes(Server { node, replica, coordinator, .. }: &Server) {
    let question = ServerRequest::Events { changed_at: 0, classes: EventClasses::default() };
    let mut asked = FanOut::to_all(&*coordinator.peers, coordinator.linked_nodes(), &question.into());
    while let Some((peer, mut response)) = asked.next(coordinator.until_suspect()).await {
        if let Some((changed_at @ 1.., classes)) = response.replies.pop().and_then(parse_change) {
            merge(node, changed_at, classes);
        }
        if response.fault.is_none() && !replica.is_peer_syncing(peer) {
            return;
        }
    }
}

fn parse_change(reply: PeerReply) -> Option<(u64, EventClasses)> {
    let PeerReply::Text(text) = reply else { return None };
    let (changed_at, classes) = str::from_utf8(&text).ok()?.split_once(' ')?;
    Some((changed_at.parse().ok()?, classes.parse().ok()?))
}

/// Applies the configured classes. The future passes changes on and publishes expiries, until it is dropped.
pub fn start_notifications(server: &Server) -> impl Future<Output = ()> + use<> {
    let coordinator = Arc::clone(&server.coordinator);
    merge(&coordinator.node, 0, server.settings.notify_keyspace_events);
    async move {
        tokio::join!(sharing(&coordinator).run(), coordinator.run_removal_events());
    }
}

/// Applies a change, unless a later one is known.
pub(crate) fn merge(node: &Node, changed_at: u64, classes: EventClasses) {
    node.subscriptions.events.merge(changed_at, classes, |active| node.replica.store.observers().keep_removed(active));
}
