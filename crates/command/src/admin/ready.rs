//! READY: whether clients should be sent to this node, for load balancers and orchestrators.
//!
//! PING only shows that the process is alive. That is also true of a node that has just restarted and has no data yet,
//! or that is cut off from the others and refuses every write. READY replies `READY`, or an error that says what is
//! missing.
//!
//! Keys whose replicas are dead are no reason to send clients to other nodes: those cannot serve these keys either, and
//! if every node declared itself not ready, the other keys would not be served at all. So a node is ready while it can
//! reach the quorums of more than half of the keys. The two sides of a network partition cannot both do that if write
//! quorums overlap (2 W > N).

use ringkv_base::codec::reply;
use ringkv_base::health::verdict::UNSUPPORTED_RELEASE;
use ringkv_base::ring::{NodeNumber, SLOT_COUNT, Slot};
use ringkv_base::topology::{Quorum, Role};
use ringkv_cluster::node::SyncProgress;
use ringkv_cluster::node::history::KEPT_OUT;
use ringkv_cluster::node::pace::Slowness;
use ringkv_peer::LinkState;

use crate::request::context::{Context, Flow};
use crate::server::Server;

/// READY: replies `READY`, or an error with the reason.
pub(crate) fn ready(context: &mut Context<'_>) -> Flow {
    match not_ready_reason(context.server) {
        None => reply::simple(&mut context.batch.out, "READY"),
        Some(reason) => reply::error(&mut context.batch.out, &reason),
    }
    Flow::Next
}

/// Why clients should be sent to other nodes; `None` if this node is ready.
pub fn not_ready_reason(server: &Server) -> Option<String> {
    let (node, replica) = (&server.node, &server.replica);
    let topology = &*replica.topology;
    let (Quorum { write: write_quorum, read: read_quorum, .. }, id) = (topology.quorum, topology.name(replica.number));
    if server.shutdown.is_cancelled() {
        return Some(format!("ERR {id} is stopping"));
    }
    if let Some(member) = replica.awaited_upgrade() {
        return Some(format!("ERR {member} {UNSUPPORTED_RELEASE}"));
    }
    if node.history.is_kept_out() {
        return Some(KEPT_OUT.to_owned());
    }
    match node.membership.state().member(replica.number).map(|member| member.role) {
        Some(Role::Active | Role::Leaving) => {}
        Some(Role::Joining) => return Some(format!("LOADING {id} has not copied its slots yet")),
        Some(Role::Draining) | None => return Some("ERR this node has left the cluster".to_owned()),
    }
    let SyncProgress { slots_total, slots_left, .. } = node.repairs.sync_progress();
    if slots_left > 0 {
        let percent = 100 * slots_total.saturating_sub(slots_left) / slots_total.max(1);
        return Some(format!("LOADING {id} has not caught up with the other nodes yet, {percent} %"));
    }
    if node.repairs.is_far_behind() {
        return Some(format!("LOADING {id} is fetching many writes that it has missed"));
    }
    if let Some(percent) = server.indexes.progress_after_start() {
        return Some(format!("LOADING {id} has not built its search indexes yet, {percent} %"));
    }
    if let Some(Slowness { cause, delay }) = node.pace.severe_slowness() {
        return Some(format!("ERR {id} is slow because of its {}, by {} ms or more", cause.word(), delay.as_millis()));
    }
    let counting: Vec<NodeNumber> = topology.numbers().filter(|&node| counts_toward_quorum(server, node)).collect();
    let needed = usize::from(write_quorum.max(read_quorum));
    let has_quorums =
        |list: &[NodeNumber]| list.iter().filter(|node| counting.binary_search(node).is_ok()).count() >= needed;
    let ranges = topology.ring.ranges().filter(|(_, _, list)| has_quorums(list.as_slice()));
    let slots: u16 = ranges.map(|(first, last, _)| last.number() - first.number() + 1).sum();
    (slots <= SLOT_COUNT / 2).then(|| {
        let (others, counting) = (topology.members().len() - 1, counting.len().saturating_sub(1));
        let percent = 100.0 * f64::from(SLOT_COUNT - slots) / f64::from(SLOT_COUNT);
        format!(
            "NOQUORUM {id} can count on {counting} of {others} other nodes, too few for {percent:.0} % of the keys \
             (W={write_quorum}, R={read_quorum})"
        )
    })
}

/// Why the clients of a hash tag should be sent to other nodes, although this one is ready.
pub fn not_preferred_reason(server: &Server, tag: &[u8]) -> Option<String> {
    let (replicas, own) = (server.replica.topology.replicas(Slot::of_key(tag)), server.replica.number);
    (!replicas.contains(own) && replicas.iter().any(|&node| counts_toward_quorum(server, node)))
        .then(|| "ERR other nodes keep the keys of this hash tag".to_owned())
}

/// Whether `node` counts toward quorums, as far as this node knows. This node itself is in sync when this is called.
fn counts_toward_quorum(server: &Server, node: NodeNumber) -> bool {
    let coordinator = &server.coordinator;
    node == coordinator.replica.number
        || coordinator.peers.link_state(node) == LinkState::Up && !coordinator.replica.is_peer_syncing(node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestBench;

    #[test]
    fn a_single_node_is_ready() {
        assert_eq!(TestBench::single_node().ask("READY"), "+READY\r\n");
    }

    #[test]
    fn a_node_that_is_not_in_sync_is_not_ready() {
        let mut bench = TestBench::three_nodes();
        bench.peers.set(NodeNumber(1), true);
        let expected = "-LOADING node-1 has not caught up with the other nodes yet, 0 %\r\n";
        assert_eq!(bench.ask("READY"), expected);
        assert_eq!(bench.ask("PING"), "+PONG\r\n");
    }

    #[test]
    fn a_node_is_ready_only_with_a_majority() {
        let mut bench = TestBench::three_nodes();
        let replica = &bench.server.replica;
        replica.syncing.iter().collect::<Vec<_>>().into_iter().for_each(|slot| replica.syncing.set_in_sync(slot));
        let expected = "-NOQUORUM node-1 can count on 0 of 2 other nodes, too few for 100 % of the keys (W=2, R=2)\r\n";
        assert_eq!(bench.ask("READY"), expected);
        bench.peers.set(NodeNumber(2), true);
        assert_eq!(bench.ask("READY"), "+READY\r\n");
    }
}
