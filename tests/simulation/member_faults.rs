//! Requests of operators, at any moment and at any node.

use std::sync::Arc;

use ringkv::topology::{ChangeRequest, Role};

use super::FaultInjector;
use crate::support::cluster::members::{SPARE_MACHINES, join, leave, set_quorum};

impl FaultInjector {
    pub(crate) fn join(&mut self) {
        self.add_member(None);
    }

    pub(crate) fn replace(&mut self) {
        let replaced = self.member();
        self.add_member(Some(replaced));
    }

    pub(crate) fn leave(&mut self) {
        let member = self.member();
        self.request(leave(member));
    }

    /// Changes to the quorums of another cluster of the theme. They must all promise the same.
    pub(crate) fn set_quorum(&mut self) {
        let (_, quorum) = self.rng.pick(self.simulation.scenario.theme.clusters);
        self.request(set_quorum(quorum));
    }

    pub(crate) fn cancel(&mut self) {
        self.request(ChangeRequest::Cancel);
    }

    /// Waits for the next pause, and restarts a member or cuts it off for a while in the middle of it.
    pub(crate) fn disturb_pause(&mut self) {
        let (simulation, node, mut rng) = (Arc::clone(&self.simulation), self.member(), self.rng.fork());
        self.tasks.spawn(async move {
            let cluster = &simulation.cluster;
            while !cluster.find(node).is_some_and(|node| node.replica().topology.is_paused()) {
                cluster.sleep_ms(2).await;
            }
            cluster.sleep_ms(rng.within(0..25)).await;
            let mut injector = Self::new(Arc::clone(&simulation), rng.fork());
            if rng.happens(50) && injector.are_all_others_sound(node) {
                simulation.history.log(format!("{node} restarts in a pause"));
                return cluster.start(node);
            }
            simulation.history.log(format!("{node} is cut off in a pause"));
            cluster.isolate(node);
            cluster.sleep_ms(rng.within(10..600)).await;
            injector.heal();
        });
    }

    /// Whether all other nodes that keep slots run, are in sync, and have the same placement.
    pub(super) fn are_all_others_sound(&self, node: usize) -> bool {
        let (cluster, state) = (self.cluster(), self.cluster().state());
        cluster.indices().filter(|&other| other != node && !cluster.has_left(other)).all(|other| {
            cluster.find(other).is_some_and(|process| process.replica().topology.epoch == state.switched_at)
                && !cluster.is_syncing(other)
        })
    }

    fn add_member(&mut self, replaces: Option<usize>) {
        let next = self.cluster().indices().end;
        // Requests that are under way may need machines, too.
        if next < self.cluster().config.nodes.len() + SPARE_MACHINES / 2 {
            self.request(join(next, replaces));
        }
    }

    fn member(&mut self) -> usize {
        let members: Vec<_> =
            self.cluster().state().with_role(Role::stays).map(|member| member.number().as_usize()).collect();
        self.rng.pick(&members)
    }

    /// Mostly lets a change end before the next one is asked for.
    fn request(&mut self, request: ChangeRequest) {
        let (simulation, node, state) = (Arc::clone(&self.simulation), self.member(), self.cluster().state());
        if state.change.is_none() || self.rng.happens(10) {
            tokio::spawn(async move {
                let reply = simulation.cluster.request(node, &request).await;
                let epochs = (state.epoch, state.switched_at);
                simulation
                    .history
                    .log(format!("{node} was asked in epoch and placement {epochs:?}: {request:?}: {reply:?}"));
            });
        }
    }
}
