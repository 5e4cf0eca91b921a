//! When a request stops waiting for a node that has fallen silent, long before the link to it counts as down.
//!
//! Giving up leaves a write in doubt, which the ledger decides. So a mistake costs only time.

use std::time::Duration;

use ringkv_base::ring::NodeNumber;
use ringkv_base::util::phases;
use ringkv_peer::{Health, NodeCommunicator};

use crate::replica::Replica;

/// How often a waiting request looks at its peers in each `request_timeout`.
const CHECKS_PER_TIMEOUT: u32 = 40;

/// The silent nodes as one node sees them.
#[derive(Clone, Copy)]
pub struct Silence<'a> {
    pub(crate) replica: &'a Replica,
    pub(crate) peers: &'a dyn NodeCommunicator,
}

impl Silence<'_> {
    pub fn check_interval(self) -> Duration {
        self.replica.config.request_timeout() / CHECKS_PER_TIMEOUT
    }

    /// Whether `node` is suspect or down, and every key has a quorum without such nodes.
    pub fn may_give_up(self, node: NodeNumber) -> bool {
        let Self { replica, peers } = self;
        let is_silent = |node| node != replica.number && peers.health(node) != Health::Alive;
        let is_missing = |node| match node == replica.number {
            true => replica.syncing.count() > 0 || !replica.is_disk_well(),
            false => is_silent(node) || replica.is_peer_syncing(node),
        };
        is_silent(node)
            && replica.decides_doubts()
            && replica.topology.every_slot_keeps(replica.topology.quorum.write, &is_missing)
    }

    /// The same for a request that has waited for `node` until now, and stops if so.
    pub(crate) fn gives_up(self, node: NodeNumber) -> bool {
        let gives_up = self.may_give_up(node);
        if gives_up {
            phases::waited_for(node.0);
        }
        gives_up
    }

    /// Waits for something from a peer; `None` if it is time to look whether that is silent. This takes between half a
    /// [`Self::check_interval`] and a whole one.
    pub(crate) async fn wait_until_check<T>(self, awaited: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            arrived = awaited => Some(arrived),
            () = self.replica.silence_checks.sleep_up_to(self.check_interval()) => None,
        }
    }

    /// Waits for something that `node` has to send; `None` if that node is given up first.
    pub async fn wait_for<T>(self, node: NodeNumber, mut awaited: impl Future<Output = T> + Unpin) -> Option<T> {
        loop {
            let arrived = self.wait_until_check(&mut awaited).await;
            if arrived.is_some() || self.gives_up(node) {
                return arrived;
            }
        }
    }
}
