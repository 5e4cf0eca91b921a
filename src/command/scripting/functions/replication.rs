//! The libraries as a table that all nodes share (`node/shared_table`). A change is acknowledged once W nodes have saved it.
//!
//! Libraries are large, so a node offers only its versions. The peer replies with its own, and with the libraries that the
//! first node lacks. If it lacks some itself, a second request brings them. A node saves what it has learned before it replies.
//!
//! So an offer also tells a node what it has missed. It makes one for that purpose when it starts, before each FUNCTION
//! command, and when it is asked for a function that it lacks.

use std::io;
use std::sync::Arc;

use tokio::sync::watch;

use super::libraries::Libraries;
use super::offer::Offer;
use super::table::Edit;
use crate::codec::reply;
use crate::command::batch::quorum_errors::EncodedReply;
use crate::command::context::Flow;
use crate::command::errors::CommandError;
use crate::command::server::Server;
use crate::coordinator::QuorumError;
use crate::node::shared_table::{Published, SharedTable, Sharing, Unconfirmed};
use crate::peer::{PeerMessage, PeerReply, ServerRequest};
use crate::util::task::{self, BoxedFuture};
use crate::version::Version;

impl SharedTable for Arc<Libraries> {
    fn name(&self) -> &'static str {
        "functions"
    }

    fn generations(&self) -> watch::Receiver<u64> {
        self.generation.subscribe()
    }

    fn request(&self, _since: u64) -> PeerMessage {
        ServerRequest::Functions(&self.offer(None).encode()).into()
    }

    fn take_reply(&self, reply: PeerReply) -> Result<Option<PeerMessage>, Unconfirmed> {
        let PeerReply::Text(bytes) = reply else { return Err(Unconfirmed::Malformed) };
        let theirs = Offer::decode(&bytes).ok_or(Unconfirmed::Malformed)?;
        self.merge(&theirs);
        let ours = self.offer(Some(&theirs));
        Ok(ours.has_libraries().then(|| ServerRequest::Functions(&ours.encode()).into()))
    }

    fn persist(&self) -> BoxedFuture<'_, io::Result<()>> {
        task::boxed(self.save())
    }
}

fn sharing(server: &Server) -> Sharing<'_> {
    Sharing { table: &server.libraries, replica: &server.replica, peers: &*server.coordinator.peers }
}

/// Learns the changes that this node has missed, from the peers that answer.
pub(in crate::command) async fn catch_up(server: &Server) {
    sharing(server).catch_up().await;
}

/// Carries out a change, and returns once all nodes that can be reached have stored it. These have to be W at least.
pub(super) async fn change(server: &Server, edit: Edit) -> Result<(), EncodedReply> {
    let replica = &server.replica;
    let sharing = sharing(server);
    let count = |nodes: usize| u16::try_from(nodes).unwrap_or(u16::MAX);
    let needed = server.coordinator.quorum().write;
    let reachable = count(1 + sharing.linked().count());
    if reachable < needed {
        return Err(QuorumError::TooFewForWrite { reachable, needed }.into());
    }
    let version = Version::new(replica.clock.tick(replica.wall.now()), replica.number, replica.incarnation());
    let before = server.libraries.generation();
    server.libraries.edit(edit, version)?;
    let Published { saved, peers } = sharing.publish(before).await;
    let acks = count(usize::from(saved.is_ok()) + peers.iter().filter(|(_, result)| result.is_ok()).count());
    if acks >= needed {
        return Ok(());
    }
    let name = |node| replica.topology.name(node);
    let reason = match saved {
        Err(error) => Some(format!("{}: cannot save the functions: {error}", name(replica.number))),
        Ok(()) => peers.into_iter().find_map(|(node, result)| Some(format!("{}: {}", name(node), result.err()?))),
    };
    Err(QuorumError::Indeterminate { acks, needed, reason }.into())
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
fn answer(libraries: Arc<Libraries>, theirs: &Offer) -> impl Future<Output = io::Result<Offer>> + use<> {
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
        sharing(&server).run().await;
    }
}
