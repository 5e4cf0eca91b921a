//! Commands between nodes. They are dispatched like those of clients, but served by the local replica, without the
//! coordinator.
//!
//! Only a connection that has identified itself as a node of this cluster by a handshake may use them; otherwise any
//! client could forge a version.

use bytes::Bytes;

use crate::codec::{LARGE_BULK_BYTES, reply};
use crate::command::admin::{membership, sentinel};
use crate::command::catalog::spec::{CommandId, CommandSpec};
use crate::command::context::{Context, Flow};
use crate::command::errors::CommandError;
use crate::command::{acl, blocking, client, notifications, scripting};
use crate::node::addresses::Trust;
use crate::peer::{DialbackQuestion, LocalNode, PeerRequest, SignedAnnouncement, UpdateRequest};
use crate::record::Record;
use crate::replica::Trees;
use crate::ring::NodeNumber;

use super::{slow_deltas, value_transfer};

/// The argument of `RSET` that is the value.
const VALUE: usize = 2;

/// Serves one command of a peer.
pub(crate) fn dispatch(context: &mut Context<'_>, spec: &'static CommandSpec) -> Result<Flow, CommandError> {
    if spec.id == CommandId::RHello {
        return Ok(handshake(context));
    }
    let peer = context.state.peer.ok_or(CommandError::HandshakeRequired(spec.name))?;
    match spec.id {
        CommandId::RBlock => return blocking::serve_peer(context),
        CommandId::RClients => return client::commands::serve_peer(context),
        CommandId::RFunctions => return scripting::functions::replication::serve_peer(context),
        CommandId::RMember => return membership::serve_peer(context),
        CommandId::RNotify => return notifications::serve_peer(context),
        CommandId::RSentinel => return sentinel::serve_peer(context, peer),
        CommandId::RTrack => return client::remote_tracking::serve_peer(context, peer),
        CommandId::RUsers => return acl::serve_peer(context),
        CommandId::RBarrier => {
            context.server.barriers.serve_peer(&context.server.coordinator, peer, context.request)?;
            reply::ok(&mut context.batch.out);
        }
        CommandId::RFollow => {
            scripting::subscribers::serve_peer(&context.server.coordinator, peer, context.request)?;
            reply::ok(&mut context.batch.out);
        }
        CommandId::RScript => scripting::serve_peer(context),
        _ if context.server.node.membership.is_active() => return Ok(serve_fenced(context, spec, peer)),
        _ => return Ok(serve(context, spec, peer)),
    }
    Ok(Flow::Next)
}

/// As [`serve`], in a cluster that has changed.
#[inline(never)]
fn serve_fenced(context: &mut Context<'_>, spec: &CommandSpec, peer: NodeNumber) -> Flow {
    let Context { server, request, .. } = *context;
    match server.node.membership.fence(peer, || PeerRequest::parse(request).ok()) {
        Ok(_admission) => serve(context, spec, peer),
        Err(refusal) => {
            refusal.encode(&mut context.batch.out);
            Flow::Next
        }
    }
}

/// Passes a request to the replica.
#[expect(clippy::inline_always, reason = "its second caller must not cost the first one a call")]
#[inline(always)]
fn serve(context: &mut Context<'_>, spec: &CommandSpec, peer: NodeNumber) -> Flow {
    if spec.id == CommandId::RValue {
        return value_transfer::dispatch(context, peer);
    }
    let replica = &context.server.replica;
    match PeerRequest::parse(context.request) {
        Ok(PeerRequest::Write { record: Record { key, value: Some(value), expires_at }, version })
            if value.len() >= LARGE_BULK_BYTES =>
        {
            let value = context.request.unshared_bytes(VALUE).unwrap_or_else(|| Bytes::copy_from_slice(value));
            let reply = replica.write_large(context.slot, Record { key, value, expires_at }, version, context.now);
            reply.encode(&mut context.batch.out);
        }
        Ok(request @ (PeerRequest::Read { key } | PeerRequest::ReadWhole { key })) => {
            let trees = if matches!(request, PeerRequest::Read { .. }) { Trees::Summarized } else { Trees::Whole };
            if let Some(large) = replica.read((peer, context.slot), key, trees, context.now, &mut context.batch.out) {
                value_transfer::reply_large(context, key, &large);
            }
        }
        Ok(PeerRequest::ReadHeld { key }) => {
            if let Some(large) = replica.read_held(context.slot, key, context.now, &mut context.batch.out) {
                value_transfer::reply_large(context, key, &large);
            }
        }
        Ok(PeerRequest::Update(UpdateRequest::Prepare { key, ballot, force, omitted })) => {
            if let Some(large) =
                replica.reply_to_prepare(key, (ballot, force), omitted, context.now, &mut context.batch.out)
            {
                value_transfer::reply_large(context, key, &large);
            }
        }
        Ok(request @ (PeerRequest::Update(UpdateRequest::Accept { .. }) | PeerRequest::Transaction(_)))
            if slow_deltas::has_any(replica, &request) =>
        {
            let args = (0..context.request.len()).map(|index| context.request.bytes(index));
            return slow_deltas::serve(peer, args.collect(), Vec::new());
        }
        Ok(request) => {
            context.server.node.serve(peer, request, Some(context.slot), context.now, &mut context.batch.out);
        }
        Err(error) => reply::error(&mut context.batch.out, &format!("ERR {error}")),
    }
    Flow::Next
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
    let (users, out) = (&**context.server.users(), &mut context.batch.out);
    let result = confirmation.inspect_err(|why| reply::error(out, &format!("NOPERM {why}"))).and_then(|()| {
        context.state.handshake.reply(&*context.server.node, Some(users), &args, out).map_err(|error| error.to_string())
    });
    let rejected_peers = &context.server.rejected_peers;
    match &result {
        Ok(None) => {}
        Ok(Some(peer)) => {
            context.server.coordinator.peers.peer_accepted(*peer);
            rejected_peers.remove(address);
            tracing::debug!(peer = %replica.topology.name(peer.number), %address, "accepted a peer's handshake");
        }
        Err(error) if rejected_peers.insert(address, error) => {
            tracing::warn!(%address, %error, "refused a peer's handshake");
        }
        Err(error) => tracing::debug!(%address, %error, "refused a peer's handshake again"),
    }
    let peer = result.ok().flatten().map(|peer| peer.number);
    context.state.peer = peer;
    context.client.update_info(|client_info| client_info.peer = peer);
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
