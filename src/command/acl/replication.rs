//! Keeps the users equal on all nodes. A change is sent in three ways:
//!
//! * The node that makes it sends it to all linked nodes (`RUSERS lines`) and waits for them before it replies.
//! * The reply to a handshake has all changes, so a link is never up before its node knows the users of the other end.
//! * Every node passes on what it has learned until each peer has confirmed it, which covers lost messages and cut links.
//!
//! A cluster whose users do not change sends nothing.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{sleep, timeout};

use crate::codec::reply;
use crate::command::context::Flow;
use crate::command::errors::CommandError;
use crate::command::server::Server;
use crate::coordinator::ConsistentHashingKvStore;
use crate::peer::{Exchange, LinkState, PeerReply, ServerRequest, UserDirectory};
use crate::ring::NodeNumber;
use crate::version::Incarnation;

/// How often a starting node looks whether its links have been tried.
const LOADING_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How often changes are offered to peers that have not confirmed them.
const PASS_ON_INTERVAL: Duration = Duration::from_millis(250);
/// How long to wait after the file could not be written.
const SAVE_RETRY: Duration = Duration::from_secs(10);

/// The peers that can be sent changes now.
fn linked(coordinator: &ConsistentHashingKvStore) -> impl Iterator<Item = NodeNumber> {
    coordinator
        .replica
        .topology
        .numbers()
        .filter(|&node| coordinator.peers.link_state(node) == LinkState::Up && node != coordinator.replica.number)
}

fn send(coordinator: &ConsistentHashingKvStore, to: NodeNumber, changes: &[u8]) -> Exchange {
    coordinator.peers.exchange(to, ServerRequest::Users(changes).into())
}

/// Replies with `success` once this node and all linked ones have stored the changes after `generation`.
pub(super) fn publish(server: &Server, generation: u64, success: Vec<u8>) -> Flow {
    let (coordinator, users) = (Arc::clone(&server.coordinator), Arc::clone(server.users()));
    Flow::task(async move {
        let changes = users.changes_since(generation);
        let exchanges: Vec<_> = linked(&coordinator).map(|node| (node, send(&coordinator, node, &changes))).collect();
        let mut failure = users.save().await.err().map(|error| format!("this node cannot save it: {error}"));
        for (node, exchange) in exchanges {
            let name = coordinator.replica.topology.name(node);
            match exchange.await.replies.first() {
                Some(PeerReply::Ok) => {}
                Some(PeerReply::Refused(why)) => failure = Some(format!("{name} replied '{why}'")),
                _ if coordinator.peers.link_state(node) == LinkState::Down => {}
                _ => failure = Some(format!("{name} has not confirmed it")),
            }
        }
        failure.map_or(success.into(), |failure| {
            reply::encoded_error(&format!("ERR the change is in effect here and will be retried, but {failure}"))
        })
    })
}

/// Replies `OK` once the changes are in the node's directory.
pub(super) fn save(server: &Server) -> Flow {
    let users = Arc::clone(server.users());
    Flow::task(async move {
        match users.save().await {
            Ok(()) => Bytes::from_static(b"+OK\r\n"),
            Err(error) => reply::encoded_error(&format!("ERR cannot save the users: {error}")),
        }
    })
}

/// RUSERS: merges the changes of a peer.
pub(in crate::command) fn serve_peer(server: &Server, changes: &[u8]) -> Result<Flow, CommandError> {
    server.users().merge(changes).map_err(|why| CommandError::text(format!("ERR {why}")))?;
    Ok(save(server))
}

/// Ends the loading of the users, and then acts on their changes until it is dropped.
pub(crate) async fn replicate_users(server: Arc<Server>) {
    let (users, config) = (server.users(), &server.replica.config);
    while !has_asked_peers(&server.coordinator) {
        sleep(LOADING_POLL_INTERVAL).await;
    }
    users.finish_loading();
    for user in config.users.iter().filter(|user| users.was_changed(user.name.as_bytes())) {
        tracing::warn!(user = %user.name, "ACL SETUSER or DELUSER has changed this user, which overrules the configuration");
    }
    if server.settings.requirepass.is_some() && !users.default_account().user.uses_requirepass {
        tracing::warn!(
            "requirepass does not apply to clients, because rules have set the passwords of the user default"
        );
    }
    tokio::join!(apply_changes(&server), pass_on_changes(&server));
}

/// Whether a peer that has been running has answered, or each peer has been dialled once.
fn has_asked_peers(coordinator: &ConsistentHashingKvStore) -> bool {
    let mut links = coordinator.replica.topology.numbers().filter_map(|node| coordinator.peers.status(node));
    linked(coordinator).any(|node| !coordinator.replica.is_peer_syncing(node))
        || links.all(|link| link.state == LinkState::Up || !link.last_error.is_empty())
}

/// After each change, closes the connections of deleted users and saves the users.
async fn apply_changes(server: &Server) {
    let users = server.users();
    loop {
        let generation = users.generation();
        for client in server.clients.all() {
            if client.info().user.is_some_and(|name| !users.contains(&name)) {
                client.kill_token.kill();
            }
        }
        match users.save().await {
            Ok(()) => users.changed_since(generation).await,
            Err(error) => {
                tracing::error!(%error, "cannot save the users in the node's directory; trying again");
                let _is_changed = timeout(SAVE_RETRY, users.changed_since(generation)).await.is_ok();
            }
        }
    }
}

/// Sends each linked peer the changes that its process has not confirmed.
async fn pass_on_changes(server: &Server) {
    let (coordinator, users) = (&server.coordinator, server.users());
    let mut confirmed: HashMap<NodeNumber, (Incarnation, u64)> = HashMap::new();
    loop {
        sleep(PASS_ON_INTERVAL).await;
        let (generation, mut exchanges) = (users.generation(), Vec::new());
        for node in linked(coordinator) {
            let incarnation = coordinator.peers.incarnation(node);
            let known = confirmed.get(&node).filter(|(by, _)| *by == incarnation).map_or(0, |&(_, known)| known);
            if known < generation
                && let changes = users.changes_since(known)
                && !changes.is_empty()
            {
                exchanges.push((node, incarnation, send(coordinator, node, &changes)));
            }
        }
        for (node, incarnation, exchange) in exchanges {
            if exchange.await.replies.first() == Some(&PeerReply::Ok) {
                confirmed.insert(node, (incarnation, generation));
            }
        }
    }
}
