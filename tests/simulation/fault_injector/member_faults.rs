//! Requests of operators, at any moment and at any node.

use std::sync::Arc;

use ringkv::topology::{ChangeRequest, Role};

use super::FaultInjector;
use crate::support::cluster::members::{SPARE_MACHINES, join, leave, recover, set, set_quorum};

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

    pub(crate) fn set_zones(&mut self) {
        let state = self.cluster().state();
        let zones: Vec<_> =
            state.members.iter().map(|member| format!("zone.{}={}", member.name, self.zone())).collect();
        self.request(set(&zones.join(" ")));
    }

    /// The checks after the last fault wait by the initial timeout, so none is longer.
    pub(crate) fn set_times(&mut self) {
        // The simulated disks take about as long as the shortest one allows.
        let timeouts_ms: &[u64] =
            if self.simulation.scenario.theme.disks.is_some() { &[120, 200] } else { &[64, 120, 200] };
        let timeout_ms = self.rng.pick(timeouts_ms);
        let ttl_ms = self.rng.pick(&[1000, 60_000]);
        self.request(set(&format!("request_timeout_ms={timeout_ms} hint_ttl_ms={ttl_ms}")));
    }

    pub(crate) fn set_move_rate(&mut self) {
        let rate = self.rng.pick(&["4kb", "1gb"]);
        self.request(set(&format!("move_rate={rate}")));
    }

    pub(crate) fn set_secret(&mut self) {
        let secret = self.rng.index(3);
        self.request(set(&format!("secret={secret}")));
    }

    /// Crashes a member that the quorums can do without, and declares it dead.
    pub(crate) fn lose_for_good(&mut self) {
        let (node, state) = (self.member(), self.cluster().state());
        if state.is_stable() && state.members.len() > 3 && self.cluster().are_all_others_sound(node) {
            self.simulation.history.log(format!("{node} is lost"));
            self.cluster().crash(node);
            self.request(recover(&[node]));
        }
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
            if rng.happens(50) && cluster.are_all_others_sound(node) {
                simulation.history.log(format!("{node} restarts in a pause"));
                return cluster.start(node);
            }
            simulation.history.log(format!("{node} is cut off in a pause"));
            cluster.isolate(node);
            cluster.sleep_ms(rng.within(10..600)).await;
            injector.heal();
        });
    }

    fn add_member(&mut self, replaces: Option<usize>) {
        let next = self.cluster().indices().end;
        // Requests that are under way may need machines, too.
        if next < self.cluster().config.nodes.len() + SPARE_MACHINES / 2 {
            let mut request = join(next, replaces);
            if let ChangeRequest::Join(new) = &mut request {
                new.zone = (!self.cluster().state().next_settings().zones.is_empty()).then(|| self.zone().to_owned());
            }
            self.request(request);
        }
    }

    fn zone(&mut self) -> &'static str {
        self.rng.pick(&["a", "b", "c"])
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
