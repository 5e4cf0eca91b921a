//! Faults of links between nodes that all run. Every node keeps its quorums, so no client may get an error.

use std::time::Duration;

use tokio::time::Instant;

use super::FaultInjector;
use crate::support::cluster::index;

/// A link that is reset twice within a shorter time counts as down.
const RESET_INTERVAL_MIN: Duration = Duration::from_millis(60);

impl FaultInjector {
    /// Resets all links or some, as a proxy does that restarts. They can be dialled again at once.
    pub(crate) fn reset_links(&mut self) {
        if self.last_reset.is_some_and(|at| at.elapsed() < RESET_INTERVAL_MIN) {
            return;
        }
        self.last_reset = Some(Instant::now());
        let percent = self.rng.pick(&[30, 70, 100, 100]);
        let nodes = self.cluster().indices();
        let mut links: Vec<_> = nodes.clone().flat_map(|from| nodes.clone().map(move |to| (from, to))).collect();
        links.retain(|(from, to)| from != to && self.rng.happens(percent));
        self.log(format!("reset the links {links:?}"));
        for (from, to) in links {
            self.cluster().network.reset_link(index(from), index(to));
        }
    }

    /// One node cannot dial another. Sometimes the other direction is down as well.
    pub(crate) fn break_one_link(&mut self) {
        let from = self.any_node();
        let others: Vec<_> = self.cluster().indices().filter(|&node| node != from).collect();
        let to = self.rng.pick(&others);
        self.block_link(from, to);
        if self.rng.happens(35) {
            self.block_link(to, from);
        }
    }

    /// No node can dial one of them, which itself reaches all.
    pub(crate) fn break_links_to_one_node(&mut self) {
        let to = self.any_node();
        self.cluster().indices().filter(|&from| from != to).for_each(|from| self.block_link(from, to));
    }

    pub(super) fn block_link(&self, from: usize, to: usize) {
        self.log(format!("block the link {from} -> {to}"));
        self.cluster().network.block_link(index(from), index(to));
    }
}
