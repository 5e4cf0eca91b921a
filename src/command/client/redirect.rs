//! The REDIRECT of CLIENT TRACKING to a client of another node. Keys are tracked here, and a task sends on their invalidations.
//!
//! | request | meaning |
//! |---|---|
//! | `RTRACK FIND id` | the reply is the node's `run_id` if it has this client, else 0 |
//! | `RTRACK TELL id run_id [name ...]` | invalidates these names, or all; the reply is 0 if the client has left, else 1 |
//!
//! The `run_id` keeps invalidations from a client that has got the same id after a restart.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::codec::reply;
use crate::command::context::{Context, Flow};
use crate::command::errors::CommandError;
use crate::command::integer::parse_i64;
use crate::command::server::Server;
use crate::coordinator::ConsistentHashingKvStore;
use crate::peer::{PeerMessage, PeerReply};
use crate::pubsub::{Changed, MessageFeed, PendingChanges, Receiver, Redirect, invalidate_redirected};
use crate::ring::NodeNumber;

/// A node that has not answered is tried again after this fraction of `request_timeout`.
const RETRY_DIVISOR: u32 = 4;

/// The feed of a client of this node. The link of a peer is no client.
pub(super) fn local_feed(server: &Server, id: u64) -> Option<Arc<MessageFeed>> {
    let client = server.clients.get(id).filter(|client| client.info().peer.is_none())?;
    Some(client.inbox.open(id, server.runtime_config.subscriber_output_limit()))
}

/// The redirect from the client `tracker` to the client `receiver` of `node`; `None` if that node does not confirm that it exists.
pub(super) async fn connect(server: &Server, tracker: u64, receiver: u64, node: NodeNumber) -> Option<Redirect> {
    let coordinator = Arc::clone(&server.coordinator);
    let mut response = coordinator.peers.exchange(node, request(b"FIND", &[receiver.to_string().as_bytes()])).await;
    let Some(PeerReply::Text(run_id)) = response.replies.pop() else { return None };
    let (sender, names) = watch::channel(Mutex::default());
    tokio::spawn(crate::task::boxed(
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
        let id = self.receiver.to_string();
        let mut words = vec![id.as_bytes(), &self.run_id];
        if let Changed::Keys(names) = changed {
            words.extend(names.keys().map(|name| &name[..]));
        }
        let response = self.coordinator.peers.exchange(self.node, request(b"TELL", &words)).await;
        response.replies.first().map(|reply| *reply == PeerReply::Integer(1))
    }
}

/// An RTRACK.
pub(super) fn request(verb: &[u8], words: &[&[u8]]) -> PeerMessage {
    let mut message = PeerMessage::new();
    message.push_with(|out| {
        reply::array(out, 2 + words.len());
        [b"RTRACK", verb].iter().chain(words).for_each(|word| reply::bulk(out, word));
    });
    message
}

/// RTRACK FIND and RTRACK TELL.
pub(super) fn serve_peer(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let Context { server, request, .. } = *context;
    let feed_of = |id| local_feed(server, parse_i64(id)?.cast_unsigned());
    match request.args().skip(1).collect::<Vec<_>>()[..] {
        [b"FIND", id] if feed_of(id).is_some() => Ok(context.bulk(&server.run_id)),
        [b"FIND", _] => Ok(context.integer(0)),
        [b"TELL", id, run_id, ref names @ ..] => {
            let feed = (run_id == server.run_id.as_bytes()).then(|| feed_of(id)).flatten();
            match &feed {
                Some(feed) if names.is_empty() => invalidate_redirected(feed, None),
                Some(feed) => names.iter().for_each(|name| invalidate_redirected(feed, Some(name))),
                None => {}
            }
            Ok(context.integer(feed.is_some().into()))
        }
        _ => Err(CommandError::Syntax),
    }
}
