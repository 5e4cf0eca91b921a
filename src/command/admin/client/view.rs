//! The client view of a connection, and what the view `single` means for commands on other clients.
//!
//! Behind a balancer a client does not know its node, so in that view CLIENT LIST and KILL cover all nodes. They are passed
//! on as `RCLIENTS LIST|KILL argument..`, to which a node replies with its lines or its count. Nodes that do not answer
//! are left out. `RCLIENTS UNBLOCK argument..` goes only to the node that the id belongs to.

use crate::command::errors::CommandError;
use crate::command::request::context::{Context, Flow};
use crate::command::server::Server;
use crate::config::ClientView;
use crate::peer::{ClientsRequest, PeerReply, ServerRequest};
use crate::replica::{FanOut, Patience};
use crate::ring::NodeNumber;

use super::registry::node_of;

/// CLIENT VIEW: shows the connection's view, or chooses between the node's and `mixed`, in which nothing is hidden.
pub(crate) fn view(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let configured = context.server.settings.client_view;
    let name = match context.request.len() {
        2 => return Ok(context.bulk(context.state.view.name())),
        3 => context.request.arg(2),
        _ => return Err(CommandError::WrongArity("client|view")),
    };
    let chosen =
        [ClientView::Mixed, configured].into_iter().find(|view| name.eq_ignore_ascii_case(view.name().as_bytes()));
    context.state.view = chosen
        .ok_or_else(|| CommandError::text("ERR a connection can have the view 'mixed', or that of `client_view`"))?;
    Ok(context.ok())
}

/// The other node at which the connection can reach the client with this id, if there is one.
pub(super) fn remote_node(context: &Context<'_>, id: u64) -> Option<NodeNumber> {
    let owner = node_of(id).filter(|_| context.state.view == ClientView::Single)?;
    context.server.coordinator.linked_nodes().find(|&node| node == owner)
}

/// A subcommand of CLIENT that was sent to other nodes.
pub(super) struct Forwarded(FanOut);

impl Forwarded {
    pub(super) fn send(server: &Server, request: ClientsRequest<'_>) -> Self {
        Self::send_to(server, server.coordinator.linked_nodes(), request)
    }

    pub(super) fn send_to(
        server: &Server,
        nodes: impl Iterator<Item = NodeNumber>,
        request: ClientsRequest<'_>,
    ) -> Self {
        Self(FanOut::to_all(&*server.coordinator.peers, nodes, &ServerRequest::Clients(request).into()))
    }

    /// The other nodes' lines.
    pub(super) async fn lines(self) -> Vec<u8> {
        let texts =
            self.replies().await.filter_map(|reply| if let PeerReply::Text(text) = reply { Some(text) } else { None });
        texts.collect::<Vec<_>>().concat()
    }

    /// How many clients the other nodes have closed or unblocked.
    pub(super) async fn count(self) -> u64 {
        self.replies().await.map(|reply| if let PeerReply::Integer(count) = reply { count } else { 0 }).sum()
    }

    async fn replies(self) -> impl Iterator<Item = PeerReply> {
        self.0.replies(Patience::UntilDown).await.into_values().flatten()
    }
}
