//! When a request stops waiting for a node that has fallen silent, long before the link to it counts as down.
//!
//! Giving up leaves the request in doubt, which the ledger decides. So a mistake costs only time.

use std::time::Duration;

use tokio::time::timeout;

use super::ConsistentHashingKvStore;
use crate::peer::Health;
use crate::ring::NodeNumber;

/// How often a waiting request looks at its peers in each `request_timeout`.
const CHECKS_PER_TIMEOUT: u32 = 40;

/// The silent nodes as one coordinator sees them.
#[derive(Clone, Copy)]
pub(super) struct Silence<'a>(pub(super) &'a ConsistentHashingKvStore);

impl Silence<'_> {
    pub(super) fn check_interval(self) -> Duration {
        self.0.replica.config.request_timeout() / CHECKS_PER_TIMEOUT
    }

    /// Whether `node` is suspect or down, and every key has a quorum without such nodes.
    pub(super) fn may_give_up(self, node: NodeNumber) -> bool {
        let replica = &self.0.replica;
        let is_silent = |node| node != replica.number && self.0.peers.health(node) != Health::Alive;
        let is_missing = |&node: &NodeNumber| match node == replica.number {
            true => replica.syncing.count() > 0 || !replica.is_disk_well(),
            false => is_silent(node) || replica.is_peer_syncing(node),
        };
        let quorum = self.0.quorum();
        is_silent(node)
            && replica.decides_doubts()
            && replica.topology.numbers().filter(is_missing).count() <= usize::from(quorum.replicas - quorum.write)
    }

    /// Waits for something that `node` has to send; `None` if that node is given up first.
    pub(super) async fn wait_for<T>(self, node: NodeNumber, mut awaited: impl Future<Output = T> + Unpin) -> Option<T> {
        loop {
            match timeout(self.check_interval(), &mut awaited).await {
                Ok(arrived) => return Some(arrived),
                Err(_) if self.may_give_up(node) => return None,
                Err(_) => {}
            }
        }
    }
}
