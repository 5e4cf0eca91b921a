//! CLUSTER: describes the ring in the terms of Redis Cluster.
//!
//! Any node serves any key and never redirects a client, so the roles in these replies are only advice. But cluster
//! clients add up the keys and subscribers of all masters, and plain clients ask one node for all of them.
//!
//! * The default view suits both. It shows one shard, whose replicas tell a client where to go when the master dies.
//! * In the view `cluster`, the master of a slot is the first node of its preference list that this node can reach.
//!   That saves a hop between nodes, and each node counts only its share (`client/share.rs`).
//!
//! When a master dies, clients that refresh their slot map get the next one, without a failover. Nodes that this node
//! cannot reach are listed where Redis lists failed nodes too (NODES, SHARDS), and are left out where it does not
//! (SLOTS). A node that is slow to reply is marked `fail?`, as in Redis, and keeps its place, because it may recover in
//! a moment.
//!
//! A node's id is 40 hexadecimal digits derived from its name, so all nodes show the same ids.

#![expect(clippy::unnecessary_wraps, reason = "all commands have one signature, whether they can fail or not")]

mod links;
pub(crate) mod specs;
mod view;

use std::sync::Weak;
use std::time::Duration;

use redis_protocol::resp3::types::VerbatimStringFormat;
use ringkv_base::codec::reply;
use ringkv_base::config::ClientView;
use ringkv_base::database::name_of;
use ringkv_base::ring::{NodeNumber, Slot, Token};
use ringkv_base::time::UnixMs;
use ringkv_base::topology::{self, Topology};
use ringkv_cluster::coordinator::ScanRange;
use ringkv_peer::LinkStatus;

use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::context::{Context, Flow};
use crate::request::deferred::DeferredContext;
use crate::server::Server;

use view::{ClusterView, Member, MemberHealth};

/// Maximum number of keys that one CLUSTER GETKEYSINSLOT returns.
const LISTED_KEYS_MAX: usize = 10_000;

/// CLUSTER KEYSLOT: the slot of a key.
pub(crate) fn key_slot(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    Ok(context.integer(Slot::of_key(context.request.arg(2)).number().into()))
}

/// CLUSTER COUNTKEYSINSLOT: the number of keys of a slot; 0 if this node does not [list](lists_slot) them.
pub(crate) fn count_keys_in_slot(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let number = parse_i64(context.request.arg(2)).ok_or(CommandError::NotAnInteger)?;
    let slot = u16::try_from(number).ok().and_then(Slot::new).ok_or(CommandError::InvalidSlot)?;
    if !lists_slot(context.server, context.state.view, slot) {
        return Ok(context.integer(0));
    }
    Ok(Flow::defer(move |DeferredContext { server, state, batch, .. }| {
        Box::pin(async move {
            reply::count(&mut batch.out, server.coordinator.count_keys_in(&[slot], state.database).await?);
            Ok(())
        })
    }))
}

/// CLUSTER GETKEYSINSLOT: keys of a slot, in no particular order; none if this node does not [list](lists_slot)
/// them. It returns as many as requested, but at most [`LISTED_KEYS_MAX`].
pub(crate) fn get_keys_in_slot(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let [slot, count] = [2, 3].map(|position| parse_i64(context.request.arg(position)));
    let (slot, count) = slot.zip(count).ok_or(CommandError::NotAnInteger)?;
    let slot = u16::try_from(slot).ok().and_then(Slot::new).ok_or(CommandError::InvalidSlotOrCount)?;
    let count = usize::try_from(count).map_err(|_| CommandError::InvalidSlotOrCount)?.min(LISTED_KEYS_MAX);
    Ok(Flow::defer(move |DeferredContext { server, state, batch, .. }| {
        Box::pin(async move {
            let mut names = Vec::new();
            if count > 0 && lists_slot(server, state.view, slot) {
                let take = |key: &[u8]| {
                    names.push(name_of(key).to_vec());
                    names.len() < count
                };
                server.coordinator.walk(ScanRange::slot(slot).in_database(state.database), take).await?;
            }
            reply::array(&mut batch.out, names.len());
            for name in &names {
                reply::bulk(&mut batch.out, name);
            }
            Ok(())
        })
    }))
}

/// Whether this node tells a client with this `view` of the keys of a slot. The master of the only shard has to, for
/// any slot.
fn lists_slot(server: &Server, view: ClientView, slot: Slot) -> bool {
    view != ClientView::Cluster || server.coordinator.is_replica(slot)
}

/// CLUSTER REPLICAS: the lines of CLUSTER NODES for the replicas of a master.
pub(crate) fn replicas(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let id = context.request.arg(2);
    let members = context.server.replica.topology.members();
    let member = members.iter().find(|member| hex_node_id(member.node.id.as_str()).as_bytes() == id);
    let node = member.ok_or_else(|| CommandError::unknown_node(id))?.number;
    let lines = view(context)?.replica_lines(node);
    let lines = lines.ok_or_else(|| CommandError::text("ERR The specified node is not a master"))?;
    reply::array(&mut context.batch.out, lines.len());
    for line in lines {
        reply::bulk(&mut context.batch.out, line.as_bytes());
    }
    Ok(Flow::Next)
}

/// READONLY and READWRITE, by which a cluster client says whether it takes this node for a replica.
pub(crate) fn set_read_only(context: &mut Context<'_>, is_read_only: bool) -> Result<Flow, CommandError> {
    // A PUBSUB earlier in the batch has not been served yet, and depends on the present value.
    if context.state.is_read_only != is_read_only && context.batch.has_joined() {
        return Ok(Flow::Barrier);
    }
    context.state.is_read_only = is_read_only;
    Ok(context.ok())
}

/// CLUSTER LINKS: the connections between this node and the others.
pub(crate) fn links(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    links::write_reply(context);
    Ok(Flow::Next)
}

/// CLUSTER MYID: this node's id.
pub(crate) fn my_id(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let replica = &context.server.replica;
    let id = hex_node_id(replica.topology.name(replica.number));
    Ok(context.bulk(id))
}

/// CLUSTER MYSHARDID: this node's id if it is a shard of its own, and else one that all nodes have.
pub(crate) fn my_shard_id(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    if context.state.view == ClientView::Cluster {
        return my_id(context);
    }
    let id = hex_node_id(&context.server.replica.config.name);
    Ok(context.bulk(id))
}

/// CLUSTER INFO: whether every slot has enough nodes for a write, as this node sees it.
pub(crate) fn info(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let text = view(context)?.info(context.server.coordinator.quorum().write);
    Ok(verbatim(context, &text))
}

/// CLUSTER NODES: a line for each node, with the slots for which clients should use it.
pub(crate) fn nodes(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let text = view(context)?.nodes();
    Ok(verbatim(context, &text))
}

/// CLUSTER SLOTS: the ranges of slots, each with the nodes that serve it.
pub(crate) fn slots(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let view = view(context)?;
    view.slots(&mut context.batch.out, context.state.protocol);
    Ok(Flow::Next)
}

/// CLUSTER SHARDS: the sets of nodes that keep slots together, each with its slots.
pub(crate) fn shards(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let view = view(context)?;
    view.shards(&mut context.batch.out, context.state.protocol);
    Ok(Flow::Next)
}

fn verbatim(context: &mut Context<'_>, text: &str) -> Flow {
    reply::verbatim(&mut context.batch.out, context.state.protocol, &VerbatimStringFormat::Text, text.as_bytes());
    Flow::Next
}

/// The ring as this node currently sees it, unless the client is to take the cluster for one Redis.
fn view(context: &Context<'_>) -> Result<ClusterView, CommandError> {
    if context.state.view == ClientView::Single {
        return Err(CommandError::text("ERR This instance has cluster support disabled"));
    }
    let (server, replica) = (context.server, &context.server.replica);
    let member = |member: &topology::Member| {
        let (number, node) = (member.number, &member.node);
        // A client that uses TLS here will use it with the other nodes, too.
        let (mut host, mut port) = split_address(member.address(context.state.handshake.is_over_tls()));
        if number == replica.number {
            // A single node may be bound to a wildcard address and to a free port. The address that this client has
            // used works.
            if is_wildcard(&host) {
                let is_local = context.client.info().is_on_unix_socket;
                host = if is_local { "127.0.0.1".to_owned() } else { split_address(&context.client.local_address).0 };
            }
            port = if port == 0 { server.port } else { port };
        }
        let (ping_sent, pong_received) =
            server.coordinator.peers.status(number).map_or((0, 0), |link| ping_times(&link, context.now));
        Member {
            number,
            id: hex_node_id(node.id.as_str()),
            host,
            port,
            health: health(server, number),
            ping_sent,
            pong_received,
        }
    };
    let topology = &*replica.topology;
    let members = topology.members().iter().map(member).collect();
    let only_master = (context.state.view == ClientView::Mixed).then(|| only_master(server, topology));
    let view = ClusterView::new(members, replica.number, topology.ring.ranges());
    Ok(view.in_epoch(topology.epoch).with_only_master(only_master))
}

/// The master of the default view's only shard. It is the one that the Sentinel ports name, if there are any and this
/// node reaches it. Otherwise it is the first member that is in sync, or at least up.
pub(crate) fn only_master(server: &Server, topology: &Topology) -> NodeNumber {
    let named = server.sentinel.get().and_then(Weak::upgrade).and_then(|monitor| monitor.master());
    let rank = |&node: &NodeNumber| {
        let health = health(server, node);
        (health == MemberHealth::Failed, Some(node) != named, health == MemberHealth::Loading)
    };
    topology.numbers().min_by_key(rank).unwrap_or(server.replica.number)
}

/// How this node sees `node`.
fn health(server: &Server, node: NodeNumber) -> MemberHealth {
    let coordinator = &server.coordinator;
    let is_me = node == coordinator.replica.number;
    let is_syncing =
        if is_me { coordinator.replica.syncing.count() > 0 } else { coordinator.replica.is_peer_syncing(node) };
    match coordinator.peers.health(node) {
        ringkv_peer::Health::Down if !is_me => MemberHealth::Failed,
        _ if is_syncing => MemberHealth::Loading,
        ringkv_peer::Health::Suspect => MemberHealth::Suspect,
        ringkv_peer::Health::Alive | ringkv_peer::Health::Down => MemberHealth::Online,
    }
}

/// When the oldest pending request was sent and when the node last replied, in Unix milliseconds; 0 if there is no such
/// time.
fn ping_times(link: &LinkStatus, now: UnixMs) -> (u64, u64) {
    let at = |ago: Option<Duration>| {
        ago.map_or(0, |ago| now.0.saturating_sub(u64::try_from(ago.as_millis()).unwrap_or(u64::MAX)))
    };
    (at(link.oldest_request_age), at(link.last_reply_age))
}

/// The 40 hexadecimal digits by which cluster-aware clients know a node.
#[must_use]
pub fn hex_node_id(node: &str) -> String {
    let [first, second, third] = [0, 1, 2].map(|part| Token::of_label(&format!("{node} {part}")).0);
    format!("{first:016x}{second:016x}{:08x}", third >> 32)
}

/// Host, without the brackets of an IPv6 address, and port.
#[must_use]
pub fn split_address(address: &str) -> (String, u16) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, "0"));
    (host.trim_start_matches('[').trim_end_matches(']').to_owned(), port.parse().unwrap_or_default())
}

/// Whether `host` stands for all addresses of a machine.
#[must_use]
pub fn is_wildcard(host: &str) -> bool {
    matches!(host, "0.0.0.0" | "::")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestBench;

    #[test]
    fn ids_are_distinct_stable_and_of_forty_digits() {
        let ids: Vec<String> = ["node-1", "node-2", "node-11"].map(hex_node_id).into();
        assert!(ids.iter().all(|id| id.len() == 40 && id.bytes().all(|byte| byte.is_ascii_hexdigit())), "{ids:?}");
        assert!(ids[0] != ids[1] && ids[0] != ids[2] && ids[1] != ids[2]);
        assert_eq!(ids[0], hex_node_id("node-1"));
    }

    #[test]
    fn addresses_have_no_brackets() {
        assert_eq!(split_address("[::1]:7001"), ("::1".to_owned(), 7001));
        assert_eq!(split_address("db-1.example:80"), ("db-1.example".to_owned(), 80));
    }

    #[tokio::test]
    async fn slots_are_read_as_strictly_as_redis_reads_them() {
        let mut bench = TestBench::single_node();
        assert_eq!(bench.ask("CLUSTER KEYSLOT foo"), ":12182\r\n");
        assert_eq!(bench.ask_and_wait("CLUSTER COUNTKEYSINSLOT 12182").await, ":0\r\n");
        for slot in ["-1", "16384", "99999"] {
            assert_eq!(bench.ask(&format!("CLUSTER COUNTKEYSINSLOT {slot}")), "-ERR Invalid slot\r\n");
        }
        let error = "-ERR value is not an integer or out of range\r\n";
        assert_eq!(bench.ask("CLUSTER COUNTKEYSINSLOT abc"), error);
    }

    #[tokio::test]
    async fn as_many_keys_of_a_slot_are_listed_as_requested() {
        let mut bench = TestBench::single_node();
        bench.ask("MSET {foo}1 a {foo}2 b foo c other d");
        bench.ask("DEL foo");
        let keys = |answer: String| answer.lines().filter(|line| line.starts_with("{foo}")).count();
        assert_eq!(keys(bench.ask_and_wait("CLUSTER GETKEYSINSLOT 12182 10").await), 2);
        assert_eq!(keys(bench.ask_and_wait("CLUSTER GETKEYSINSLOT 12182 1").await), 1);
        assert_eq!(bench.ask_and_wait("CLUSTER GETKEYSINSLOT 12182 0").await, "*0\r\n");
        for (request, error) in [
            ("CLUSTER GETKEYSINSLOT x 1", "ERR value is not an integer or out of range"),
            ("CLUSTER GETKEYSINSLOT 1 x", "ERR value is not an integer or out of range"),
            ("CLUSTER GETKEYSINSLOT 1 -1", "ERR Invalid slot or number of keys"),
            ("CLUSTER GETKEYSINSLOT 99999 1", "ERR Invalid slot or number of keys"),
            ("CLUSTER REPLICAS x", "ERR Unknown node x"),
        ] {
            assert_eq!(bench.ask(request), format!("-{error}\r\n"), "{request}");
        }
        let id = hex_node_id("node-1");
        assert_eq!(bench.ask(&format!("CLUSTER REPLICAS {id}")), "*0\r\n");
    }

    #[test]
    fn links_go_to_and_come_from_the_nodes_that_are_up() {
        let mut bench = TestBench::three_nodes();
        assert_eq!(bench.ask("CLUSTER LINKS"), "*0\r\n");
        bench.peers.set(NodeNumber(1), true);
        bench.connect().update_info(|client_info| client_info.peer = Some(NodeNumber(2)));
        let link = |direction: &str, node: &str, since: u64| {
            format!(
                "*12\r\n$9\r\ndirection\r\n${}\r\n{direction}\r\n$4\r\nnode\r\n$40\r\n{}\r\n$11\r\ncreate-time\r\n:{since}\r\n\
                 $6\r\nevents\r\n$2\r\nrw\r\n$21\r\nsend-buffer-allocated\r\n:0\r\n$16\r\nsend-buffer-used\r\n:0\r\n",
                direction.len(),
                hex_node_id(node),
            )
        };
        let to = link("to", "node-2", 1_700_000_000_123 - 1500);
        let from = link("from", "node-3", 1_700_000_000_123);
        assert_eq!(bench.ask("CLUSTER LINKS"), format!("*2\r\n{to}{from}"));
        bench.ask("HELLO 3");
        assert!(bench.ask("CLUSTER LINKS").starts_with("*2\r\n%6\r\n$9\r\ndirection\r\n"));
    }

    #[test]
    fn nodes_see_themselves_and_their_links() {
        let mut bench = TestBench::three_nodes();
        bench.peers.set(NodeNumber(1), true);
        let text = bench.ask("CLUSTER NODES");
        assert!(text.contains(" 127.0.0.1:7002@7002 master - 0 0 0 connected 0-16383\n"), "{text}");
        assert_eq!(text.matches(&hex_node_id("node-2")).count(), 3, "the others are its replicas: {text}");
        bench.ask("CLIENT VIEW cluster");
        let text = bench.ask("CLUSTER NODES");
        let id = hex_node_id("node-1");
        assert!(text.contains(&format!("{id} 127.0.0.1:7001@7001 myself,master,loading - 0 0 0 connected ")), "{text}");
        assert!(text.contains(" 127.0.0.1:7002@7002 master - 0 0 0 connected "), "{text}");
        assert!(text.contains(" 127.0.0.1:7003@7003 master,fail - 0 0 0 disconnected\n"), "{text}");
        assert_eq!(bench.ask("CLUSTER MYID"), format!("$40\r\n{id}\r\n"));
    }

    #[test]
    fn a_node_bound_to_a_wildcard_shows_the_address_that_the_client_used() {
        let mut bench = TestBench::bound_to("0.0.0.0:0");
        let text = bench.ask("CLUSTER SLOTS");
        assert!(text.contains("$9\r\n127.0.0.1\r\n:7001\r\n"), "{text}");
    }
}
