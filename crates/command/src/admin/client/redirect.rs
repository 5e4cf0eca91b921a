//! The REDIRECT of CLIENT TRACKING to a client of another node. Keys are tracked here, and a task sends on their invalidations.

use std::sync::Arc;

use parking_lot::Mutex;
use ringkv_base::pubsub::{Changed, MessageFeed, PendingChanges, Receiver, Redirect, invalidate_redirected};
use ringkv_base::ring::NodeNumber;
use ringkv_cluster::coordinator::ConsistentHashingKvStore;
use ringkv_peer::{PeerReply, ServerRequest, TrackingRequest};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::server::Server;

/// A node that has not answered is tried again after this fraction of `request_timeout`.
const RETRY_DIVISOR: u32 = 4;

/// The feed of a client of this node. The link of a peer is no client.
pub(super) fn local_feed(server: &Server, id: u64) -> Option<Arc<MessageFeed>> {
    let client = server.clients.get(id).filter(|client| client.info().peer.is_none())?;
    Some(client.open_feed(server.runtime_config.subscriber_output_limit()))
}

/// The redirect from the client `tracker` to the client `receiver` of `node`; `None` if that node does not confirm that it exists.
pub(super) async fn connect(server: &Server, tracker: u64, receiver: u64, node: NodeNumber) -> Option<Redirect> {
    let coordinator = Arc::clone(&server.coordinator);
    let request = ServerRequest::Tracking(TrackingRequest::Find { client: receiver });
    let mut response = coordinator.peers.exchange(node, request.into()).await;
    let Some(PeerReply::Text(run_id)) = response.replies.pop() else { return None };
    let (sender, names) = watch::channel(Mutex::default());
    tokio::spawn(ringkv_base::util::task::boxed(
        Relay { coordinator, node, run_id: run_id.to_vec(), tracker, receiver }.run(names),
    ));
    Some(Redirect::new(receiver, Receiver::Remote(sender)))
}

/// Sends the invalidations of one client to another node.
struct Relay {
    coordinator: Arc<ConsistentHashingKvStore>,
    node: NodeNumber,
    run_id: Vec<u8>,
    tracker: u64,
    receiver: u64,
}

impl Relay {
    /// Runs until the redirect ends. After a message that may be lost, it invalidates all keys as soon as the node answers.
    async fn run(self, mut names: watch::Receiver<Mutex<PendingChanges>>) {
        let replica = &self.coordinator.replica;
        while names.changed().await.is_ok() {
            let Some(changed) = names.borrow().lock().take() else { continue };
            let mut is_told = self.tell(&changed).await;
            if is_told != Some(true) {
                replica.store.observers().tracking.report_broken(self.tracker, self.receiver);
            }
            while is_told.is_none() && names.has_changed().is_ok() {
                sleep(replica.config.request_timeout() / RETRY_DIVISOR).await;
                is_told = self.tell(&Changed::All).await;
            }
        }
    }

    /// Returns whether the receiver is still there; `None` if its node has not answered.
    async fn tell(&self, changed: &Changed) -> Option<bool> {
        if self.coordinator.replica.topology.member(self.node).is_none() {
            return Some(false);
        }
        let names = match changed {
            Changed::Keys(names) => names.keys().map(|name| &name[..]).collect(),
            Changed::All => Vec::new(),
        };
        let request = TrackingRequest::Tell { client: self.receiver, run_id: &self.run_id, names };
        let response = self.coordinator.send_after_disk(self.node, ServerRequest::Tracking(request).into()).await;
        response.replies.first().map(|reply| *reply == PeerReply::Integer(1))
    }
}

/// Serves a [`TrackingRequest::Tell`]. Returns whether the client is still there.
pub(super) fn deliver(server: &Server, client: u64, run_id: &[u8], names: &[&[u8]]) -> bool {
    if run_id != server.run_id.as_bytes() {
        return false;
    }
    let Some(feed) = local_feed(server, client) else { return false };
    if names.is_empty() {
        invalidate_redirected(&feed, None);
    }
    for name in names {
        invalidate_redirected(&feed, Some(name));
    }
    true
}
