//! The faults of nodes with disks. None loses more than `appendfsync` allows, so all checks have to hold.

use ringkv::config::AppendFsync;
use ringkv::disk::SimulatedDirectory;

use super::FaultInjector;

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
