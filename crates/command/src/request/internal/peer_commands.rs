//! The one entry for the requests of peers. They are dispatched like the commands of clients, parsed as a [`PeerRequest`],
//! and served by this node alone, without the coordinator.
//!
//! Only a connection that has identified itself as a node of this cluster by a handshake may use them; otherwise any
//! client could forge a version.

use bytes::Bytes;
use ringkv_base::codec::{LARGE_BULK_BYTES, reply};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::record::Record;
use ringkv_base::ring::NodeNumber;
use ringkv_cluster::coordinator::{AllNodes, serve_check, serve_claim, serve_ledger};
use ringkv_cluster::node::Unanswered;
use ringkv_cluster::node::addresses::Trust;
use ringkv_peer::{
    DialbackQuestion, LinkReport, LocalNode, PeerReply, PeerRequest, ServerRequest, SignedAnnouncement,
    TransactionRequest, UpdateRequest,
};

use crate::admin::config::cluster_settings;
use crate::admin::{acl, client};
use crate::admin::{info, sentinel};
use crate::catalog::spec::{CommandId, CommandSpec};
use crate::data::key::objects;
use crate::errors::CommandError;
use crate::request::cold_admission;
use crate::request::context::{Context, Flow, Obstacle};
use crate::services::{blocking, capture, notifications, scripting, search};

use super::{slow_deltas, value_transfer};

/// The argument of `RSET` that is the value.
const VALUE: usize = 2;

/// Serves one command of a peer.
pub(crate) fn dispatch(context: &mut Context<'_>, spec: &'static CommandSpec) -> Result<Flow, CommandError> {
    if spec.id == CommandId::RHello {
        return Ok(handshake(context));
    }
    let peer = context.state.peer.ok_or(CommandError::HandshakeRequired(spec.name))?;
    let Context { server, slot, now, .. } = *context;
    // The peer takes every reply for one of the incarnation that it was told. A new connection tells it the present one.
    if context.state.told_incarnation.is_some_and(|told| told != server.replica.incarnation())
        && !is_on(Mutation::LinkOutlivesIncarnation)
    {
        return Ok(Flow::Close);
    }
    server.replica.note_request(peer, now);
    let request = PeerRequest::parse(context.request).map_err(|error| CommandError::text(format!("ERR {error}")))?;
    if context.batch.cold.is_in_use && !cold_admission::admits_peer(context, &request) {
        return Ok(Flow::Hold(Obstacle::ColdValues));
    }
    context.batch.acks.note(&request);
    let out = &mut context.batch.out;
    let membership = &server.node.membership;
    let _admission = match membership.is_active().then(|| membership.fence(peer, &request)) {
        None => None,
        Some(Ok(admission)) => admission,
        Some(Err(refusal)) => {
            refusal.encode(out);
            return Ok(if membership.is_barred(peer) { Flow::Close } else { Flow::Next });
        }
    };
    match request {
        PeerRequest::Write { record: Record { key, value: Some(value), expires_at }, version }
            if value.len() >= LARGE_BULK_BYTES =>
        {
            let value = context.request.unshared_bytes(VALUE).unwrap_or_else(|| Bytes::copy_from_slice(value));
            server.replica.write_large(slot, Record { key, value, expires_at }, version, now).encode(out);
        }
        PeerRequest::Update(UpdateRequest::Forward { id, .. }) if !server.replica.is_linked(peer) => {
            // The sender is running, and repeats the update.
            server.coordinator.peers.dial_now(peer);
            server.replica.forwarded.refuse(peer, id).encode(out);
        }
        PeerRequest::Transaction(TransactionRequest::Settle { .. })
            if !server.replica.is_linked(peer) && !is_on(Mutation::SettlesForUnlinkedNode) =>
        {
            // The sender would not be told of the end, and would keep its intent.
            server.coordinator.peers.dial_now(peer);
            PeerReply::no_link_to_sender().encode(out);
        }
        PeerRequest::Update(UpdateRequest::Accept { .. }) | PeerRequest::Transaction(_) | PeerRequest::Steps(_)
            if slow_deltas::has_any(&server.replica, &request) =>
        {
            let args = (0..context.request.len()).map(|index| context.request.bytes(index));
            return Ok(slow_deltas::serve(peer, args.collect(), Vec::new()));
        }
        request => match server.node.serve(peer, request, Some(slot), now, out) {
            None => {}
            Some(Unanswered::LargeRecord(key, record)) => value_transfer::reply_large(context, key, &record),
            Some(Unanswered::Forwarded(update)) => server.updates.accept_forwarded(update).encode(out),
            Some(Unanswered::Value(request)) => return Ok(value_transfer::serve(context, peer, request)),
            Some(Unanswered::Ledger(request)) => serve_ledger(&server.coordinator, peer, &request).encode(out),
            Some(Unanswered::Check(request)) => serve_check(&server.coordinator, peer, request, now).encode(out),
            Some(Unanswered::Server(request)) => return serve(context, peer, request),
        },
    }
    Ok(Flow::Next)
}

/// Passes a request to the family of commands that it belongs to.
#[inline(never)]
fn serve(context: &mut Context<'_>, peer: NodeNumber, request: ServerRequest<'_>) -> Result<Flow, CommandError> {
    let server = context.server;
    match request {
        ServerRequest::WaitQueue(request) => blocking::serve_peer(server, peer, request)?,
        ServerRequest::Barrier(request) => server.barriers.serve_peer(&server.coordinator, peer, request),
        ServerRequest::Follow(request) => scripting::subscribers::serve_peer(&server.coordinator, peer, request),
        ServerRequest::Events { changed_at: 0, .. } => return Ok(notifications::show_to_peer(context)),
        ServerRequest::Events { changed_at, classes } => notifications::merge(&server.node, changed_at, classes),
        ServerRequest::Clients(request) => return client::commands::serve_peer(context, request),
        ServerRequest::Tracking(request) => return Ok(client::remote_tracking::serve_peer(context, peer, request)),
        ServerRequest::Capture(request) => return capture::serve_peer(context, request),
        ServerRequest::IdleTime(key) => return objects::serve_idle_time(context, key),
        ServerRequest::Frequency(key) => return Ok(objects::serve_peer(context, key)),
        ServerRequest::Script(request) => return Ok(scripting::serve_peer(context, request)),
        ServerRequest::Turn(request) => {
            let reply = server.coordinator.turns.serve(request, &server.replica);
            reply.encode(&mut context.batch.out);
            return Ok(Flow::Next);
        }
        ServerRequest::Users(changes) => return acl::serve_peer(server, changes),
        ServerRequest::GetUsers(digest) => return Ok(acl::show_to_peer(context, digest)),
        ServerRequest::Settings(json) => return cluster_settings::serve_peer(server, json),
        ServerRequest::GetSettings => return Ok(cluster_settings::show_to_peer(context)),
        ServerRequest::Functions(offer) => return scripting::functions::replication::serve_peer(server, offer),
        ServerRequest::Indexes(offer) => return search::serve_definitions(server, offer),
        ServerRequest::Search(request) => return search::serve_peer(context, peer, request),
        ServerRequest::Sentinel(report) => return sentinel::serve_peer(context, peer, report),
        ServerRequest::Claim(request) => {
            serve_claim(&server.coordinator, peer, &request).encode(&mut context.batch.out);
            return Ok(Flow::Next);
        }
        ServerRequest::Pace(report) => {
            server.node.pace.serve(peer, report).encode(&mut context.batch.out);
            return Ok(Flow::Next);
        }
        ServerRequest::Room => {
            return Ok(context.integer(i64::try_from(server.node.memory.room().growth_soon).unwrap_or(i64::MAX)));
        }
        ServerRequest::NoRoom => server.node.memory.set_peer_full(peer, true),
        ServerRequest::Links => {
            let peers = &*server.coordinator.peers;
            // The sender runs, so the link to it must not count as broken only because the next dial is far off.
            peers.dial_now(peer);
            LinkReport::of(peers, server.replica.topology.numbers(), server.replica.number)
                .to_reply()
                .encode(&mut context.batch.out);
            return Ok(Flow::Next);
        }
        ServerRequest::Relay(node, message) => server.coordinator.pass_on(node, message),
        ServerRequest::Relayed(request) => {
            AllNodes(&server.coordinator).serve(peer, request).encode(&mut context.batch.out);
            return Ok(Flow::Next);
        }
        ServerRequest::Info(_) => return info::info(context),
    }
    Ok(context.ok())
}

/// RHELLO: the handshake. It identifies the peer and checks that both nodes belong to the same cluster. If it is
/// refused, an earlier handshake of the connection is void too.
fn handshake(context: &mut Context<'_>) -> Flow {
    let replica = &context.server.replica;
    let args: Vec<&[u8]> = context.request.args().collect();
    let address = &context.client.address;
    if let Some(DialbackQuestion { asker, key }) = DialbackQuestion::parse(&args) {
        let is_own =
            replica.topology.number_of(&asker).is_some_and(|to| context.server.coordinator.peers.has_dialled(to, &key));
        return context.integer(is_own.into());
    }
    if let Some(announcement) = SignedAnnouncement::parse(&args) {
        return serve_announcement(context, announcement);
    }
    let Some(confirmation) = acl::check_claim(context.server, &mut context.state.claim, &args) else {
        context.state.login.outdate();
        return Flow::Barrier;
    };
    context.state.told_incarnation = Some(replica.incarnation());
    let (users, out) = (&**context.server.users(), &mut context.batch.out);
    let result = confirmation.inspect_err(|why| reply::error(out, &format!("NOPERM {why}"))).and_then(|()| {
        context.state.handshake.reply(&*context.server.node, Some(users), &args, out).map_err(|error| error.to_string())
    });
    let rejected_peers = &context.server.rejected_peers;
    match &result {
        Ok(None) => {}
        Ok(Some(peer)) => {
            rejected_peers.remove(address);
            tracing::debug!(peer = %replica.topology.name(*peer), %address, "accepted a peer's handshake");
        }
        Err(error) if rejected_peers.insert(address, error) => {
            tracing::warn!(%address, %error, "refused a peer's handshake");
        }
        Err(error) => tracing::debug!(%address, %error, "refused a peer's handshake again"),
    }
    let peer = result.ok().flatten();
    context.state.peer = peer;
    context.server.clients.set_peer(context.client, peer);
    Flow::Next
}

/// `RHELLO addresses`: a member says where it is. The connection does not become a peer's by that.
fn serve_announcement(context: &mut Context<'_>, announcement: SignedAnnouncement<'_>) -> Flow {
    let (server, address) = (context.server, &context.client.address);
    let trust = if acl::needs_dialback(server) { Trust::Signature } else { Trust::Secret };
    match server.node.addresses.serve(
        announcement,
        server.node.history.cluster_id(),
        trust,
        server.node.pending_secret().as_deref(),
    ) {
        Ok((reply, moved)) => {
            context.batch.out.extend(reply);
            for peer in moved {
                server.coordinator.peers.dial_now(peer);
            }
        }
        Err(error) => {
            reply::error(&mut context.batch.out, &format!("NOPERM {error}"));
            if server.rejected_peers.insert(address, &error.to_string()) {
                tracing::warn!(%address, %error, "refused a peer's announcement");
            }
        }
    }
    Flow::Next
}
