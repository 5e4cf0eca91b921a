//! Keeps the libraries equal on all nodes, by one operation: two nodes *synchronize* their tables.
//!
//! One sends its versions (`RFUNCTIONS offer`). The other replies with its own, and with the libraries that the first lacks. If
//! it lacks some itself, a second message brings them. A node saves what it has learned before it replies.
//!
//! A node synchronizes with its peers when it starts, around each FUNCTION command, and when it is asked for a function that
//! it lacks. It also does so with every peer that has not confirmed its latest change, which covers lost messages, cut links
//! and new members. A cluster whose libraries do not change sends nothing.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::libraries::Libraries;
use super::offer::Offer;
use super::table::Edit;
use crate::codec::reply;
use crate::command::context::Flow;
use crate::command::errors::CommandError;
use crate::command::server::Server;
use crate::coordinator::QuorumError;
use crate::peer::{Exchange, Health, LinkState, PeerReply, ServerRequest};
use crate::ring::NodeNumber;
use crate::version::{Incarnation, Version};

/// How often changes are offered to peers that have not confirmed them.
const PASS_ON_INTERVAL: Duration = Duration::from_millis(250);
/// How long to wait after the file could not be written.
const SAVE_RETRY: Duration = Duration::from_secs(10);

/// Whether a peer has stored all that this node had when they began to synchronize, or why not.
type Confirmation = Result<(), String>;

/// Learns the changes that this node has missed, from the peers that answer.
pub(in crate::command) async fn catch_up(server: &Server) {
    let alive = linked(server).filter(|&node| server.coordinator.peers.health(node) == Health::Alive);
    synchronize(server, alive.collect()).await;
}

/// Carries out a change, and returns once all nodes that can be reached have stored it. These have to be W at least.
pub(super) async fn change(server: &Server, edit: Edit) -> Result<(), CommandError> {
    let (replica, failed) = (&server.replica, |error: QuorumError| CommandError::text(error.to_string()));
    let count = |nodes: usize| u16::try_from(nodes).unwrap_or(u16::MAX);
    let needed = server.coordinator.quorum().write;
    let reachable = count(1 + linked(server).count());
    if reachable < needed {
        return Err(failed(QuorumError::TooFewForWrite { reachable, needed }));
    }
    let version = Version::new(replica.clock.tick(replica.wall.now()), replica.number, replica.incarnation());
    server.libraries.edit(edit, version)?;
    let (own, others) = tokio::join!(server.libraries.save(), synchronize(server, linked(server).collect()));
    let own = (replica.number, own.map_err(|error| format!("cannot save the functions: {error}")));
    let confirmations: Vec<_> = std::iter::once(own).chain(others).collect();
    let acks = count(confirmations.iter().filter(|(_, confirmation)| confirmation.is_ok()).count());
    let name = |(node, confirmation): (_, Confirmation)| {
        Some(format!("{}: {}", replica.topology.name(node), confirmation.err()?))
    };
    if acks < needed {
        return Err(failed(QuorumError::Indeterminate {
            acks,
            needed,
            reason: confirmations.into_iter().find_map(name),
        }));
    }
    Ok(())
}

/// The peers that can be reached.
fn linked(server: &Server) -> impl Iterator<Item = NodeNumber> {
    let (replica, peers) = (&server.replica, &server.coordinator.peers);
    replica.topology.numbers().filter(move |&node| node != replica.number && peers.link_state(node) == LinkState::Up)
}

/// Makes this node's table and those of `nodes` equal.
async fn synchronize(server: &Server, nodes: Vec<NodeNumber>) -> Vec<(NodeNumber, Confirmation)> {
    let versions = server.libraries.offer(None);
    let first: Vec<_> = nodes.into_iter().map(|node| (node, send(server, node, &versions))).collect();
    let (mut confirmations, mut second) = (Vec::new(), Vec::new());
    for (node, exchange) in first {
        match receive(server, exchange).await.map(|theirs| server.libraries.offer(Some(&theirs))) {
            Ok(offer) if offer.has_libraries() => second.push((node, send(server, node, &offer))),
            result => confirmations.push((node, result.map(drop))),
        }
    }
    for (node, exchange) in second {
        confirmations.push((node, receive(server, exchange).await.map(drop)));
    }
    confirmations
}

fn send(server: &Server, to: NodeNumber, offer: &Offer) -> Exchange {
    server.coordinator.peers.exchange(to, ServerRequest::Functions(&offer.encode()).into())
}

/// Merges the offer with which a peer replies, and returns it.
async fn receive(server: &Server, exchange: Exchange) -> Result<Offer, String> {
    let response = exchange.await;
    let offer = match response.replies.first() {
        Some(PeerReply::Text(bytes)) => Offer::decode(bytes),
        Some(PeerReply::Refused(reason)) => return Err(reason.clone()),
        Some(_) | None => None,
    };
    let reason = || response.fault.as_ref().map_or("its reply is malformed".to_owned(), ToString::to_string);
    offer.ok_or_else(reason).inspect(|offer| server.libraries.merge(offer))
}

/// RFUNCTIONS: merges the offer of a peer, and replies with this node's.
pub(in crate::command) fn serve_peer(server: &Server, offer: &[u8]) -> Result<Flow, CommandError> {
    let theirs = Offer::decode(offer).ok_or(CommandError::Syntax)?;
    let answer = answer(Arc::clone(&server.libraries), &theirs);
    Ok(Flow::task(async move {
        let mut out = Vec::new();
        match answer.await {
            Ok(ours) => reply::bulk(&mut out, &ours.encode()),
            Err(error) => reply::error(&mut out, &format!("ERR cannot save the functions: {error}")),
        }
        out
    }))
}

/// Merges the offer of a peer at once. The future returns this node's offer when the result is saved.
pub(super) fn answer(libraries: Arc<Libraries>, theirs: &Offer) -> impl Future<Output = io::Result<Offer>> + use<> {
    libraries.merge(theirs);
    let ours = libraries.offer(Some(theirs));
    async move { libraries.save().await.map(|()| ours) }
}

/// The work that catches up after the start, and then saves and passes on changes until it is dropped. Until it has caught
/// up, calls of functions ask the peers first.
pub(crate) fn replicate_functions(server: Arc<Server>) -> impl Future<Output = ()> {
    server.libraries.begin_catching_up();
    async move {
        // The users are loaded once the links have been tried.
        server.users().loaded().await;
        catch_up(&server).await;
        server.libraries.finish_catching_up();
        tokio::join!(save_changes(&server), pass_on_changes(&server));
    }
}

/// Saves what this node has learned from the replies of peers, and what could not be saved before.
async fn save_changes(server: &Server) {
    loop {
        let saved = server.libraries.save().await;
        if let Err(error) = &saved {
            tracing::error!(%error, "cannot save the functions in the node's directory; trying again");
        }
        sleep(if saved.is_ok() { PASS_ON_INTERVAL } else { SAVE_RETRY }).await;
    }
}

/// Synchronizes with each linked peer whose process has not confirmed the latest change.
async fn pass_on_changes(server: &Server) {
    let mut confirmed: HashMap<NodeNumber, (Incarnation, u64)> = HashMap::new();
    loop {
        sleep(PASS_ON_INTERVAL).await;
        let generation = server.libraries.generation();
        let due: HashMap<_, _> = linked(server)
            .map(|node| (node, (server.coordinator.peers.incarnation(node), generation)))
            .filter(|(node, state)| generation > 0 && confirmed.get(node) != Some(state))
            .collect();
        if !due.is_empty() {
            let confirmations = synchronize(server, due.keys().copied().collect()).await.into_iter();
            confirmed.extend(confirmations.filter(|(_, result)| result.is_ok()).map(|(node, _)| (node, due[&node])));
        }
    }
}
