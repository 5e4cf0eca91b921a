//! What a node does when a handshake tells it of higher horizons. No repair runs meanwhile, and no handshake succeeds.

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::version::Version;
use ringkv_peer::{Horizons, LinkState, NodeCommunicator};
use tokio::task::yield_now;
use tokio::time::sleep;

use crate::node::Node;
use crate::replica::{Replica, whole_slot};

/// Links and operations are looked at so many times in each `request_timeout`.
const POLLS_PER_TIMEOUT: u32 = 16;
/// Records and slots that are discarded before other tasks run.
const STEP_RECORDS: usize = 2000;

/// Gets rid of all that may have been deleted without the nodes that have these horizons, and then lets handshakes succeed.
pub(in crate::node) async fn apply(local: &Node, peers: &dyn NodeCommunicator, horizons: &Horizons) {
    let replica = &*local.replica;
    let others: Vec<NodeNumber> = replica.topology.numbers().filter(|&node| node != replica.number).collect();
    let own = horizons.of(replica.number);
    let is_affected = |&node: &NodeNumber| own.is_some() || horizons.of(node).is_some();
    let affected: Vec<NodeNumber> = others.iter().copied().filter(is_affected).collect();
    disconnect(local, peers, &affected).await;
    drain(replica).await;
    if let Some(disk) = local.persistence.disk() {
        disk.note_discard();
    }
    // A node that has started empty may have fetched from an excluded one. A disk has the horizons of all drops, unless it is outdated.
    if !replica.syncing.is_loaded() && !is_on(Mutation::CopiesOfExcludedNodeStay) {
        discard_syncing_slots(replica, Version::last_of(horizons.highest())).await;
    }
    if let Some(own) = own {
        start_anew(replica, Version::last_of(own)).await;
    }
    local.membership.change_exclusions(|exclusions| {
        exclusions.note_applied(horizons);
        local.persistence.log_horizons(exclusions.applied());
    });
    for node in others {
        peers.dial_now(node);
    }
}

/// Becomes a process that has just started, and has no records up to its horizon.
async fn start_anew(replica: &Replica, up_to: Version) {
    replica.stop_counting();
    drain(replica).await;
    replica.begin_incarnation();
    replica.hints.raise_floor(up_to);
    if is_on(Mutation::ExcludedNodeKeepsRecords) {
        return;
    }
    let records = discard_syncing_slots(replica, up_to).await;
    if records > 0 {
        tracing::warn!(records, "the other nodes have dropped tombstones without this one; its keys are fetched anew");
    }
}

/// Returns once no data passes between this node and `nodes`.
async fn disconnect(local: &Node, peers: &dyn NodeCommunicator, nodes: &[NodeNumber]) {
    for &node in nodes {
        local.membership.change_exclusions(|exclusions| exclusions.bar(node));
    }
    loop {
        // The link of a handshake that has just succeeded comes up meanwhile.
        pause(&local.replica).await;
        let linked: Vec<_> = nodes.iter().copied().filter(|&node| peers.link_state(node) == LinkState::Up).collect();
        if linked.is_empty() {
            return;
        }
        for node in linked {
            peers.reconnect(node);
        }
    }
}

/// Waits for the operations in flight, which may have read a deleted value.
async fn drain(replica: &Replica) {
    let generation = replica.topology.generation_after_present_permits();
    while !replica.topology.reaches_generation(generation) {
        pause(replica).await;
    }
}

async fn pause(replica: &Replica) {
    sleep(replica.config.request_timeout() / POLLS_PER_TIMEOUT).await;
}

/// Returns how many records were discarded. Late messages cannot bring them back, but a fetch can.
async fn discard_syncing_slots(replica: &Replica, up_to: Version) -> usize {
    let mut total = 0;
    let mut work = 0;
    for slot in Slot::all().filter(|&slot| replica.syncing.has_forgotten(slot)) {
        replica.store.note_dropped_tombstones(slot, up_to);
        let dropped = replica.store.discard(slot, up_to, replica.wall.now());
        total += dropped.records();
        work += 1 + dropped.records();
        whole_slot::free(dropped);
        if work >= STEP_RECORDS {
            work = 0;
            yield_now().await;
        }
    }
    total
}
