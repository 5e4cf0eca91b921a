//! One node after the other fails or is slow, and returns, in the midst of requests. No client of another node may notice.

use std::sync::Arc;

use tokio::time::{Instant, sleep};

use super::FaultInjector;
use crate::checker::Violation;
use crate::simulation::Simulation;
use crate::support::cluster::index;

/// The time in which the clients of one node are promised nothing.
pub(crate) struct Outage {
    node: usize,
    began: Instant,
    ended: Option<Instant>,
}

impl FaultInjector {
    /// Lets a node fail and return, unless one is failing already.
    pub(crate) fn fail_one(&mut self) {
        let node = self.any_node();
        let mut outages = self.simulation.outages.lock().unwrap();
        let is_sound = self.cluster().is_running(node) && self.cluster().are_all_others_sound(node);
        if is_sound && outages.iter().all(|outage| outage.ended.is_some()) {
            outages.push(Outage { node, began: Instant::now(), ended: None });
            self.tasks.spawn(Self::new(Arc::clone(&self.simulation), self.rng.fork()).fail_and_return(node));
        }
    }

    async fn fail_and_return(mut self, node: usize) {
        let cluster = Arc::clone(&self.simulation.cluster);
        let timeout_ms = cluster.config.request_timeout_ms;
        if self.rng.happens(50) {
            // Its last messages reach some nodes and not others.
            let other = self.any_node();
            self.log(format!("messages from {node} to {other} are late"));
            cluster.network.set_delay(index(node), index(other), self.rng.millis(20..60));
        }
        self.wake_clients_often().await;
        match self.rng.index(9) {
            _ if self.simulation.blocks_links && self.rng.happens(60) => self.block_links_of(node),
            0..=2 => {
                self.log(format!("crash {node}"));
                cluster.crash(node);
            }
            3..=4 => {
                self.log(format!("freeze {node}"));
                cluster.network.freeze(index(node));
            }
            5 => self.isolate_node(node),
            6 => self.slow_down(node),
            7 => self.run_rarely(node).await,
            _ => {
                self.log(format!("stop {node}"));
                cluster.shut_down(node).await;
            }
        }
        self.wake_clients_often().await;
        let timeouts = self.rng.pick(&[1, 1, 2, 6]);
        sleep(self.rng.millis(0..timeouts * timeout_ms)).await;
        self.wake_clients_often().await;
        self.heal();
        self.thaw();
        self.set_delays();
        if !cluster.is_running(node) {
            self.start_node(node);
        }
        self.wake_clients_often().await;
        // A link may still be found dead because of what was lost before.
        cluster.sleep_ms(timeout_ms).await;
        cluster.until_in_sync().await;
        self.log(format!("{node} is back"));
        self.simulation.outages.lock().unwrap().last_mut().unwrap().ended = Some(Instant::now());
    }

    /// Blocks the links to the node, those from it, or both: of all its peers, or of one.
    fn block_links_of(&mut self, node: usize) {
        let peers: Vec<usize> = self.cluster().indices().filter(|&peer| peer != node).collect();
        let peers = if self.rng.happens(50) { vec![self.rng.pick(&peers)] } else { peers };
        let (inbound, outbound) = self.rng.pick(&[(true, false), (false, true), (true, true)]);
        for peer in peers {
            if inbound {
                self.cut_direction(peer, node);
            }
            if outbound {
                self.cut_direction(node, peer);
            }
        }
    }

    /// For a while the node runs only for moments, like one whose processor is taken by others.
    async fn run_rarely(&mut self, node: usize) {
        let pause_ms_max = self.rng.pick(&[30, 80, 200]);
        self.log(format!("{node} pauses again and again, for up to {pause_ms_max} ms"));
        for _ in 0..self.rng.within(3..20) {
            self.cluster().network.freeze(index(node));
            sleep(self.rng.millis(10..pause_ms_max)).await;
            self.cluster().network.thaw(index(node));
            if self.rng.happens(30) {
                self.simulation.client_wakeup.notify_waiters();
            }
            sleep(self.rng.millis(1..4)).await;
        }
    }

    async fn wake_clients_often(&mut self) {
        for _ in 0..self.rng.within(1..4) {
            self.simulation.client_wakeup.notify_waiters();
            sleep(self.rng.millis(0..10)).await;
        }
    }
}

/// Checks that only the clients of a failing node have got errors.
pub(crate) fn check(simulation: &Simulation) -> Result<(), Violation> {
    let outages = simulation.outages.lock().unwrap();
    for error in &*simulation.cluster.quorum_errors.lock().unwrap() {
        let explains = |outage: &Outage| {
            outage.node == error.node
                && outage.began <= error.at
                && outage.ended.is_none_or(|end| error.connected_at <= end)
        };
        if !outages.iter().any(explains) {
            return Err(format!(
                "a client has noticed that another node or a link has failed:\nnode {}: {}",
                error.node, error.text
            ));
        }
    }
    Ok(())
}
