//! `maxmemory_policy`, which CONFIG SET makes a setting of the cluster, since each node evicts from all replicas.
//!
//! A node that was down, paused or cut off may be at its limit before it is offered the change. So a node asks for the settings
//! before it evicts.

use std::sync::Arc;

use ringkv_base::config::MaxmemoryPolicy;
use ringkv_base::util::task::{self, BoxedFuture};
use ringkv_cluster::coordinator::PolicySource;
use tokio::time::Instant;

use super::cluster_settings::{fetch_settings, sharing};
use crate::server::Server;

const KEY: &str = "maxmemory_policy";
/// Answers count for this fraction of `request_timeout`. A change waits longer than that for a node that hangs.
const VALIDITY_DIVISOR: u32 = 4;

/// Gives `policy` to all nodes, and ends once the linked ones have replied. The table retries and logs what fails.
async fn share(server: &Server, policy: MaxmemoryPolicy) {
    let (replica, table) = (&server.replica, &server.runtime_config.of_cluster);
    let now_ms = replica.clock.tick(replica.wall.now()).wall().0;
    table.insert(vec![(KEY, Some(policy.to_string()))], replica.number, now_ms);
    sharing(&server.coordinator, table).publish(0).await;
    table.until_applied().await;
}

/// A single node saves no CONFIG SET, as in Redis. This shares such a policy whenever the node gets its first peer.
pub(in crate::admin) async fn share_with_first_peer(server: &Server) {
    let Server { node, replica, runtime_config, .. } = server;
    loop {
        node.membership.until(|state| state.members.len() == 1).await;
        node.membership.until(|state| state.members.len() > 1).await;
        let configured = || replica.config.first().maxmemory_policy.to_string();
        let policy = node.memory.policy();
        if policy.to_string() != runtime_config.of_cluster.value(KEY).unwrap_or_else(configured) {
            share(server, policy).await;
        }
    }
}

/// Keeps the policy of an evicting node up to date.
pub struct ClusterPolicy {
    server: Arc<Server>,
    valid_until: Instant,
}

impl ClusterPolicy {
    /// Starts with the policy counted as outdated, so that its first use refreshes it.
    pub fn new(server: Arc<Server>) -> Self {
        Self { server, valid_until: Instant::now() }
    }
}

impl PolicySource for ClusterPolicy {
    fn refresh(&mut self) -> BoxedFuture<'_, bool> {
        task::boxed(async move {
            let Server { node, replica, .. } = &*self.server;
            let now = Instant::now();
            if now < self.valid_until {
                return true;
            }
            // With fewer nodes, only clients with a quorum of their own can write. They must not be refused for ever.
            let is_known =
                fetch_settings(&self.server).await >= replica.topology.quorum.write.into() || node.memory.is_full();
            if is_known {
                self.valid_until = now + replica.config.request_timeout() / VALIDITY_DIVISOR;
            }
            is_known
        })
    }
}
