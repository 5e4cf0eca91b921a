//! The order in which a node stops, so that running commands can finish, here and at other nodes. Each step has a time limit.

use std::time::Duration;

use ringkv_command::ClientInfo;
use tokio::time::{sleep, timeout};
use tokio_util::task::TaskTracker;

use super::Instance;
use crate::sentinel::Monitor;

/// How long a step may take that waits for running commands or tasks.
const LONG_STEP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long any other step may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a step checks whether it is done.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How long a master still serves after all Sentinel ports have named another one. Clients do not acknowledge an event, or
/// say that they are about to connect, so only time can tell that these have arrived.
const HANDOVER_GRACE: Duration = Duration::from_millis(100);

/// Has the Sentinel ports name another master, while this node still serves. The order matters: ioredis gives up for good if
/// it hears of a switch while it is connecting again.
pub(super) async fn hand_over(sentinel: &Monitor) {
    if !sentinel.resign() {
        return;
    }
    let followed = async {
        while sentinel.is_handing_over() {
            sleep(POLL_INTERVAL).await;
        }
    };
    wait_for("switches of the Sentinel ports", STEP_TIMEOUT, followed).await;
    sleep(HANDOVER_GRACE).await;
}

impl Instance {
    /// Lets the running commands of its clients and the updates that peers have forwarded finish, sends their replies and the
    /// last copies of their writes, then ends every task. No connection may be made meanwhile.
    pub async fn stop(&self) {
        wait_for("commands of clients", LONG_STEP_TIMEOUT, self.close_clients()).await;
        wait_for("updates of peers", LONG_STEP_TIMEOUT, self.server.updates.finish_forwarded()).await;

        self.stop_sessions.kill();
        wait_for("sessions", STEP_TIMEOUT, join(&self.sessions)).await;
        wait_for("requests to peers", STEP_TIMEOUT, self.drain_links()).await;
        self.stop_tasks.cancel();
        wait_for("tasks", LONG_STEP_TIMEOUT, join(&self.tasks)).await;
    }

    /// Ends the sessions of clients. Those of peers stay, since they bring the results of the updates that this node has forwarded.
    ///
    /// A client that only has to close its socket is not waited for: the slot maps of the peers list this node until their sessions end.
    async fn close_clients(&self) {
        loop {
            let mut clients = self.server.clients.all();
            clients.retain(|client| matches!(client.info(), ClientInfo { peer: None, is_closing: false, .. }));
            if clients.is_empty() {
                return;
            }
            for client in clients {
                client.kill_token.kill();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns when the reachable peers have answered all requests: a write is acknowledged before its last copies have
    /// arrived.
    async fn drain_links(&self) {
        let peers = &self.server.coordinator.peers;
        for node in self.server.replica.topology.numbers() {
            while peers.status(node).is_some_and(|link| link.requests_in_flight > 0) {
                sleep(POLL_INTERVAL).await;
            }
        }
    }
}

async fn wait_for(what: &str, limit: Duration, step: impl Future<Output = ()>) {
    if timeout(limit, step).await.is_err() {
        tracing::warn!(what, "not all ended in time");
    }
}

/// Waits for the tasks of `tracker`, which were told to end.
async fn join(tracker: &TaskTracker) {
    tracker.close();
    tracker.wait().await;
}
