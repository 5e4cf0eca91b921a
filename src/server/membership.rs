//! What a change of the members means for the process and its clients.

use std::sync::Arc;
use std::time::Duration;

use ringkv_command::Server;
use tokio::time::{Instant, sleep};

/// For how many seconds a node that keeps no slots any more goes on serving its clients, unless `--drain` says otherwise.
const DRAIN_SECONDS: u32 = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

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
