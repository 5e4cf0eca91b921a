//! The faults of nodes with disks. None loses more than `appendfsync` allows, so all checks have to hold.

use std::sync::Arc;

use ringkv::config::AppendFsync;
use ringkv::disk::SimulatedDirectory;

use super::FaultInjector;
use crate::scenario::skew_ms;
use crate::simulation::Simulation;
use crate::support::cluster::index;
use crate::support::rng::SeededRng;

impl FaultInjector {
    /// Cuts the power of one node and starts it again.
    pub(crate) fn cut_power_of_one(&mut self) {
        let node = self.any_node();
        if self.may_cut_power(node) {
            self.cut_power(node);
            self.start_node(node);
        }
    }

    /// Ends all nodes at once and starts them again. With `always` all lose power, otherwise one.
    pub(crate) fn restart_all(&mut self) {
        let unlucky = self.any_node();
        let may_cut = self.may_cut_power(unlucky);
        for node in self.cluster().indices() {
            if self.syncs_always() || node == unlucky && may_cut {
                self.cut_power(node);
            } else {
                self.log(format!("stop {node}"));
                self.cluster().stop(node);
            }
        }
        self.heal();
        self.cluster().indices().for_each(|node| self.start_node(node));
    }

    /// Runs [`fail_with_only_witness`], unless that is under way.
    pub(crate) fn lose_two_in_turn(&mut self) {
        while self.tasks.try_join_next().is_some() {}
        if self.tasks.is_empty() {
            self.tasks.spawn(fail_with_only_witness(Arc::clone(&self.simulation), self.rng.fork()));
        }
    }

    pub(crate) fn begin_snapshots(&mut self) {
        self.log("all nodes begin snapshots".to_owned());
        for node in self.cluster().running() {
            self.cluster().node(node).local().persistence.disk().unwrap().request_snapshot();
        }
    }

    /// The disk of the first node soon fails, or hangs, or works again.
    pub(crate) fn disturb_disk(&mut self) {
        // A node whose disk is unwell shows what is not durable, which is safe only beside other replicas.
        if self.simulation.scenario.nodes == 1 {
            return;
        }
        let (changes, hangs) = (self.rng.happens(40).then(|| self.rng.index(20)), self.rng.happens(20));
        self.log(format!("the disk of 0 fails after {changes:?} changes; it hangs: {hangs}"));
        self.cluster().directory(0).fail_after(changes);
        self.cluster().set_disk_hangs(0, hangs);
    }

    /// Copies the directory of a node. Two faults later that node starts with the copy.
    pub(crate) fn restore_old_directory(&mut self) {
        self.phase += 1;
        match self.old_directory.take() {
            None => {
                let node = self.any_node();
                self.log(format!("copy the directory of {node}"));
                self.old_directory =
                    Some((node, SimulatedDirectory::with_files(self.cluster().directory(node).files())));
            }
            Some((node, copy)) if self.phase.is_multiple_of(3) && self.try_crash(node) => {
                self.log(format!("{node} gets the copy of its directory"));
                self.cluster().set_directory(node, Some(copy));
                self.start_node(node);
            }
            kept => self.old_directory = kept,
        }
    }

    /// Starts a node with an empty directory, once in a run.
    pub(crate) fn lose_directory(&mut self) {
        let node = self.any_node();
        if self.phase == 0 && self.try_crash(node) {
            self.phase += 1;
            self.log(format!("{node} loses its directory"));
            self.cluster().replace_directory(node, Some(SimulatedDirectory::default()));
            self.start_node(node);
        }
    }

    fn syncs_always(&self) -> bool {
        self.simulation.scenario.theme.disks == Some(AppendFsync::Always)
    }

    fn may_cut_power(&self, node: usize) -> bool {
        self.simulation.scenario.refusing() != Some(node) && (self.syncs_always() || self.can_lose(node))
    }

    fn cut_power(&mut self, node: usize) {
        let seed = self.rng.next();
        self.log(format!("cut the power of {node}"));
        self.cluster().cut_power(node, seed);
    }
}

/// A node reaches only one other, the witness, while its clock jumps and its disk may hang. It loses power, perhaps with all others, and
/// serves again while the witness is away. Then the witness returns with what only it has.
async fn fail_with_only_witness(simulation: Arc<Simulation>, mut rng: SeededRng) {
    let cluster = &simulation.cluster;
    let log = |text| simulation.history.log(text);
    let mut others: Vec<_> = cluster.indices().collect();
    let [node, witness] = [(); 2].map(|()| others.swap_remove(rng.index(others.len())));
    let hangs = rng.happens(70);
    log(format!("{node} and {witness} reach only each other; the disk of {node} hangs: {hangs}"));
    for &other in &others {
        cluster.network.cut(index(node), index(other));
        cluster.network.cut(index(witness), index(other));
    }
    cluster.set_disk_hangs(node, hangs);
    cluster.set_skew_ms(node, skew_ms(&mut rng, simulation.scenario.skew_ms_max));
    wake_clients(&simulation, &mut rng, 1).await;

    let mut restarted = vec![node];
    if rng.happens(30) {
        restarted.extend(others);
    }
    let is_witness_down = rng.happens(50);
    log(format!("{restarted:?} lose power and start; {witness} is away, and down: {is_witness_down}"));
    cluster.network.heal_all();
    cluster.isolate(witness);
    if is_witness_down {
        cluster.cut_power(witness, rng.next());
    }
    for &other in &restarted {
        cluster.cut_power(other, rng.next());
    }
    cluster.set_disk_hangs(node, false);
    cluster.set_skew_ms(node, skew_ms(&mut rng, simulation.scenario.skew_ms_max));
    for other in restarted {
        cluster.start(other);
    }
    cluster.sleep_ms(2 * cluster.config.request_timeout_ms).await;
    wake_clients(&simulation, &mut rng, 2).await;

    log(format!("{witness} returns"));
    cluster.network.heal_all();
    if is_witness_down {
        cluster.start(witness);
    }
    cluster.until_in_sync().await;
    wake_clients(&simulation, &mut rng, 2).await;
}

async fn wake_clients(simulation: &Simulation, rng: &mut SeededRng, times: usize) {
    for _ in 0..times {
        simulation.client_wakeup.notify_waiters();
        tokio::time::sleep(rng.millis(30..150)).await;
    }
}
