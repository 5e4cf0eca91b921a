//! The client view of a connection, and what the view `single` means for commands on other clients.
//!
//! Behind a balancer a client does not know its node, so in that view CLIENT LIST and KILL cover all nodes. They are passed
//! on as `RCLIENTS LIST|KILL argument..`, to which a node replies with its lines or its count. Only nodes that are down
//! are left out. `RCLIENTS UNBLOCK argument..` goes only to the node that the id belongs to.

use bytes::Bytes;
use ringkv_base::config::ClientView;
use ringkv_base::ring::NodeNumber;
use ringkv_cluster::coordinator::{AllNodes, NoAnswer};
use ringkv_peer::{ClientsRequest, PeerReply, PeerRequest, ServerRequest};

use crate::errors::CommandError;
use crate::request::context::{Context, Flow};
use crate::server::Server;

use super::registry::node_of;

/// CLIENT VIEW: shows or chooses the connection's view.
pub(crate) fn view(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let name = match context.request.len() {
        2 => return Ok(context.bulk(context.state.view.name())),
        3 => String::from_utf8_lossy(context.request.arg(2)),
        _ => return Err(CommandError::WrongArity("client|view")),
    };
    // The view `single` reaches the clients and the password of other nodes, which is for the operator to allow.
    let is_offered = |view: &ClientView| *view != ClientView::Single || *view == context.server.settings.client_view;
    context.state.view = name.parse().ok().filter(is_offered).ok_or_else(|| {
        CommandError::text("ERR a connection can have the view 'mixed' or 'cluster', or that of `client_view`")
    })?;
    Ok(context.ok())
}

/// The other node at which the connection can reach the client with this id, if there is one.
pub(super) fn remote_node(context: &Context<'_>, id: u64) -> Option<NodeNumber> {
    let owner = other_owner(context, id)?;
    context.server.coordinator.linked_nodes().find(|&node| node == owner)
}

/// The other node that has given this id to a client, if the connection's view covers it.
pub(super) fn other_owner(context: &Context<'_>, id: u64) -> Option<NodeNumber> {
    let owner = node_of(id).filter(|_| context.state.view == ClientView::Single)?;
    AllNodes(&context.server.coordinator).others().find(|&node| node == owner)
}

/// The lines of CLIENT LIST at the other nodes.
pub(super) async fn lines_of_others(server: &Server, filter: &[Bytes]) -> Result<Vec<u8>, NoAnswer> {
    let request = PeerRequest::Server(ServerRequest::Clients(ClientsRequest::List(words(filter))));
    let replies = AllNodes(&server.coordinator).ask(&request).await?.into_iter();
    let texts = replies.filter_map(|(_, reply)| if let PeerReply::Text(text) = reply { Some(text) } else { None });
    Ok(texts.collect::<Vec<_>>().concat())
}

/// Has the other nodes close the clients that match, and counts these.
pub(super) async fn kill_at_others(server: &Server, filter: &[Bytes]) -> Result<u64, NoAnswer> {
    count_at(server, AllNodes(&server.coordinator).others().collect(), ClientsRequest::Kill(words(filter))).await
}

/// How many clients these nodes have closed or unblocked.
pub(super) async fn count_at(
    server: &Server,
    nodes: Vec<NodeNumber>,
    request: ClientsRequest<'_>,
) -> Result<u64, NoAnswer> {
    let request = PeerRequest::Server(ServerRequest::Clients(request));
    let replies = AllNodes(&server.coordinator).ask_some(nodes, &request).await?;
    Ok(replies.into_iter().map(|(_, reply)| if let PeerReply::Integer(count) = reply { count } else { 0 }).sum())
}

fn words(arguments: &[Bytes]) -> Vec<&[u8]> {
    arguments.iter().map(|argument| &**argument).collect()
}
