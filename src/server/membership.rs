//! The start of a node in a cluster that has changed, and what a change means for its clients.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::ServeError;
use crate::command::Server;
use crate::config::{ClusterConfig, ServerConfig};
use crate::ring::NodeNumber;
use crate::topology::TopologyFile;

/// For how many seconds a node that keeps no slots any more goes on serving its clients, unless `--drain` says otherwise.
const DRAIN_SECONDS: u32 = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The epoch in the directory of a node of cluster.toml, if the cluster has ever changed.
pub(super) fn saved_topology(
    cluster: &ClusterConfig,
    node: NodeNumber,
    settings: &ServerConfig,
) -> Result<Option<TopologyFile>, ServeError> {
    let Some(disk) = settings.disk() else { return Ok(None) };
    match TopologyFile::load(&disk.dir).map_err(ServeError::Topology)? {
        Some(file) if !file.is_of(cluster, node) => Err(ServeError::Topology(format!(
            "the directory {0} is of another node or cluster; start that node with `ringkv --dir {0}`, or this one with its own directory",
            disk.dir.display()
        ))),
        file => Ok(file),
    }
}

/// Gets the open files for the links of members that join, until the future is dropped.
pub(super) async fn reserve_files_for_new_members(server: Arc<Server>) {
    let mut members = server.replica.topology.members().len();
    loop {
        server.node.membership.until(|state| state.members.len() > members).await;
        members = members.max(server.node.membership.state().members.len());
        if let Err(error) = server.runtime_config.reserve_open_files(members - 1) {
            tracing::error!(%error, "too few open files for the links to a new member");
        }
    }
}

/// Returns when the node has left the cluster, and its clients have gone or have had their time. Blocked ones get nil.
pub(super) async fn until_left(server: &Server) {
    let (node, replica) = (&server.coordinator.node, &server.coordinator.replica);
    node.membership.until(|state| state.has_left(replica.number)).await;
    // A repeated request may change it.
    let seconds = || {
        node.membership.state().member(replica.number).and_then(|member| member.drain_seconds).unwrap_or(DRAIN_SECONDS)
    };
    tracing::info!(seconds = seconds(), "this node has left the cluster, and gives its clients time to go");
    let left_at = Instant::now();
    // It may be the proposer of updates that were forwarded before the switch.
    sleep(replica.config.request_timeout()).await;
    while left_at.elapsed().as_secs() < seconds().into()
        && server.clients.all().iter().any(|client| client.info().peer.is_none())
    {
        sleep(POLL_INTERVAL).await;
    }
    if server.clients.blocked.time_out_all() > 0 {
        // Their sessions write the replies before they are stopped.
        sleep(POLL_INTERVAL).await;
    }
}
