//! CLUSTER LINKS: each node dials every other one, so every node that is up has a link to this node and one from it.

use ringkv_base::codec::reply;
use ringkv_base::ring::NodeNumber;
use ringkv_peer::LinkState;

use crate::request::context::Context;

use super::hex_node_id;

/// One connection between nodes.
struct Link {
    direction: &'static str,
    node: NodeNumber,
    /// In Unix milliseconds.
    since: u64,
}

/// Appends the reply. Send buffers are not measured, so their sizes are reported as 0.
pub(super) fn write_reply(context: &mut Context<'_>) {
    let links = links(context);
    let topology = &context.server.replica.topology;
    let (out, protocol) = (&mut context.batch.out, context.state.protocol);
    reply::array(out, links.len());
    for Link { direction, node, since } in links {
        reply::map(out, protocol, 6);
        for (name, value) in [("direction", direction), ("node", hex_node_id(topology.name(node)).as_str())] {
            reply::bulk(out, name.as_bytes());
            reply::bulk(out, value.as_bytes());
        }
        reply::bulk(out, b"create-time");
        reply::count(out, since);
        reply::bulk(out, b"events");
        reply::bulk(out, b"rw");
        for name in ["send-buffer-allocated", "send-buffer-used"] {
            reply::bulk(out, name.as_bytes());
            reply::integer(out, 0);
        }
    }
}

fn links(context: &Context<'_>) -> Vec<Link> {
    let (coordinator, now) = (&context.server.coordinator, context.now);
    let others = coordinator.replica.topology.numbers().filter(|&node| node != coordinator.replica.number);
    let to = others.filter_map(|node| {
        let link = coordinator.peers.status(node).filter(|link| link.state == LinkState::Up)?;
        let age = u64::try_from(link.age.as_millis()).unwrap_or(u64::MAX);
        Some(Link { direction: "to", node, since: now.0.saturating_sub(age) })
    });
    let from = context.server.clients.all().into_iter().filter_map(|client| {
        let node = client.info().peer?;
        Some(Link { direction: "from", node, since: client.connected_at.0 })
    });
    to.chain(from).collect()
}
