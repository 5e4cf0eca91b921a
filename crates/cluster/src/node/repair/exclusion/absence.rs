//! What the present members do before they drop tombstones without an absent one.

use std::sync::Arc;

use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Hlc;
use ringkv_peer::{NodeCommunicator, PeerReply};
use tokio::time::{Instant, sleep};

use crate::node::Node;
use crate::node::membership::{AbsenceStage, Exclusions};
use crate::node::repair::source::Source;
use crate::replica::Replica;

/// Whether the cluster can do without the `absent` nodes: each slot keeps a quorum, and they have none among themselves.
pub(in crate::node) fn may_exclude(replica: &Replica, absent: &[NodeNumber]) -> bool {
    let topology = &*replica.topology;
    let needed = usize::from(topology.quorum.update_quorum());
    let has_quorum = |replicas: &[NodeNumber]| replicas.iter().filter(|node| !absent.contains(node)).count() >= needed;
    topology.ring.ranges().all(|(_, _, replicas)| has_quorum(replicas.as_slice()))
}

/// Serves [`RemovalRequest::Absent`](ringkv_peer::RemovalRequest).
pub(in crate::node) fn begin(local: &Node, nodes: &[NodeNumber], now: UnixMs) -> PeerReply {
    let replica = &local.replica;
    let is_away = |&node: &NodeNumber| {
        node != replica.number && replica.topology.member(node).is_some() && !replica.is_linked(node)
    };
    if !nodes.iter().all(is_away) {
        return not_absent();
    }
    local.membership.change_exclusions(|exclusions| {
        let since = replica.clock.tick_above(exclusions.applied().highest(), now);
        for &node in nodes {
            exclusions.begin_absence(node, since, replica.config.request_timeout(), Instant::now());
        }
        exclusions.covered_since(nodes).map_or(PeerReply::Syncing, |since| PeerReply::Integer(since.0))
    })
}

/// Serves [`RemovalRequest::Exclude`](ringkv_peer::RemovalRequest).
pub(in crate::node) fn exclude(local: &Node, nodes: &[NodeNumber], horizon: Hlc, now: UnixMs) -> PeerReply {
    if let Err(drift) = local.replica.clock.observe(horizon, now) {
        return PeerReply::Drift(drift.to_string());
    }
    local.membership.change_exclusions(|exclusions| {
        let new: Vec<NodeNumber> = nodes.iter().copied().filter(|&node| !exclusions.is_excluded(node)).collect();
        if !exclusions.exclude(nodes, horizon) {
            return not_absent();
        }
        local.persistence.log_horizons(exclusions.applied());
        for node in new {
            let peer = local.replica.topology.name(node);
            tracing::warn!(peer, "tombstones no longer wait for an absent node; it will have to copy its keys anew");
        }
        PeerReply::Ok
    })
}

fn not_absent() -> PeerReply {
    PeerReply::Refused("ERR a node is not absent".to_owned())
}

/// Covers the absences that begin, until it is dropped.
pub(in crate::node) async fn run(local: Arc<Node>, peers: Arc<dyn NodeCommunicator>) {
    let replica = &local.replica;
    loop {
        let time = local.membership.wait_for_exclusions(|exclusions| last_uncovered(replica, exclusions)).await;
        let absent = absent_members(&local);
        if cover(&local, &peers, &absent).await {
            for node in absent {
                local.membership.change_exclusions(|exclusions| exclusions.advance(node, time, AbsenceStage::Covered));
            }
        }
    }
}

/// When the last absence began that is not covered, if there is one.
fn last_uncovered(replica: &Replica, exclusions: &Exclusions) -> Option<Hlc> {
    let absences = replica.topology.numbers().filter_map(|node| exclusions.absence(node));
    absences.filter(|absence| absence.stage == AbsenceStage::Begun).map(|absence| absence.since).max()
}

fn absent_members(local: &Node) -> Vec<NodeNumber> {
    let exclusions = local.membership.exclusions();
    local.replica.topology.numbers().filter(|&node| exclusions.absence(node).is_some()).collect()
}

/// Merges what the present replicas hold. Returns false if other nodes are absent before that is done.
async fn cover(local: &Arc<Node>, peers: &Arc<dyn NodeCommunicator>, absent: &[NodeNumber]) -> bool {
    let replica = &local.replica;
    let present = replica.topology.numbers().filter(|node| !absent.contains(node));
    let mut sources: Vec<_> = present.map(|node| Source::new(replica, node)).collect();
    loop {
        // The first wait lets the writes end that have an absent node in their quorum.
        sleep(replica.config.request_timeout()).await;
        if absent_members(local) != absent || !may_exclude(replica, absent) {
            return false;
        }
        for source in sources.iter_mut().filter(|source| !source.is_merged()) {
            source.merge(local, peers).await;
        }
        // The absent nodes will discard their copies, so this one has to be on the disk first.
        if sources.iter().all(Source::is_merged) && local.persistence.make_durable().await.is_ok() {
            return true;
        }
    }
}
