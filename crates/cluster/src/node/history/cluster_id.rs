//! The cluster's id, by which a node with the directory of another cluster of the same name is kept out.
//!
//! A node without an id takes the first one that a peer shows, and writes it to its files. Nodes with different ids
//! refuse each other. So there must never be two in one cluster: only the first member draws one, and only when all
//! members have said that they have none. A node that is away, with an id that all others have lost, brings it back,
//! unless they have taken writes meanwhile (`mod.rs`).

use std::sync::Arc;
use std::time::Duration;

use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::ClusterId;
use ringkv_base::util::task::BoxedFuture;
use ringkv_base::version::Hlc;
use ringkv_peer::{DiskRequest, LinkState, NodeCommunicator};
use tokio::time::timeout;

use crate::node::{LogReports, Node};

/// How long a node without an id waits before it asks: after a link has changed, and at most. A new cluster takes
/// writes as soon as its links are up.
const PAUSE_FIRST: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Runs until this node has an id. A node without a directory needs none, and has one only from a handshake.
pub fn run(local: Arc<Node>, peers: Arc<dyn NodeCommunicator>) -> BoxedFuture<'static> {
    Box::pin(async move {
        let (replica, history) = (&local.replica, &local.history);
        let mut pause = PAUSE_FIRST;
        while local.persistence.disk().is_some() && history.cluster_id().is_none() {
            pause = match timeout(pause, replica.cluster_changed.notified()).await {
                Ok(()) => PAUSE_FIRST,
                Err(_) => (2 * pause).min(PAUSE_MAX),
            };
            let is_first = replica.topology.numbers().min() == Some(replica.number);
            let mut asked: Vec<NodeNumber> =
                replica.topology.numbers().filter(|&node| node != replica.number).collect();
            if !is_first {
                asked = asked.into_iter().min().into_iter().collect();
            }
            let is_up = |&node: &NodeNumber| peers.link_state(node) == LinkState::Up;
            // A single node draws none: it may be the founder of a larger cluster, and have lost its disk.
            if asked.is_empty() || !asked.iter().all(is_up) {
                continue;
            }
            let reports = LogReports { node: &local, peers: &*peers }.gather(&asked, DiskRequest::Report).await;
            // No member may seem to have begun after the id was drawn, even if the clock was set back.
            let draw = || ClusterId::new(replica.clock.tick(replica.wall.now()).max(Hlc::first_of(history.began())).0);
            let may_draw = is_first && reports.len() == asked.len();
            if let Some(id) =
                reports.iter().find_map(|(_, report)| report.cluster_id).or_else(|| may_draw.then(draw)?)
            {
                history.cluster_id.get_or_init(|| id);
            }
        }
    })
}
