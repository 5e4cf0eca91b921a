//! Which nodes are asked to count or list the keys of the cluster, and how long they are waited for.
//!
//! Each node answers for its share of the slots, which depends on who else is asked. So if one fails, all are asked again.

use ringkv_base::ring::NodeNumber;

use crate::coordinator::ConsistentHashingKvStore;
use crate::replica::Patience;

/// Nodes may fail one after the other.
const ATTEMPTS_MAX: usize = 3;

/// The attempts of one listing.
pub(super) struct ListingAttempts<'a> {
    coordinator: &'a ConsistentHashingKvStore,
    count: usize,
    failed: Vec<NodeNumber>,
}

impl<'a> ListingAttempts<'a> {
    pub(super) fn new(coordinator: &'a ConsistentHashingKvStore) -> Self {
        Self { coordinator, count: 0, failed: Vec::new() }
    }

    /// Begins the next attempt, unless none is left. The last one gives no node up early, since busy nodes may be suspect in turn.
    pub(super) fn next(&mut self) -> Option<(Vec<NodeNumber>, Patience<'a>)> {
        self.count += 1;
        let patience = if self.count < ATTEMPTS_MAX { self.coordinator.until_suspect() } else { Patience::UntilDown };
        (self.count <= ATTEMPTS_MAX).then(|| (self.nodes(), patience))
    }

    /// Leaves a node out from now on. One that was only silent is asked again as soon as it answers.
    pub(super) fn note_failure(&mut self, node: NodeNumber) {
        if !self.coordinator.silence().may_give_up(node) {
            self.failed.push(node);
        }
    }

    /// The nodes that answer and are in sync on all their slots, as far as known here.
    pub(super) fn nodes(&self) -> Vec<NodeNumber> {
        let mut nodes = self.coordinator.in_sync_nodes(&self.failed);
        nodes.retain(|&node| !self.coordinator.silence().may_give_up(node));
        nodes
    }
}
