//! The faults of a simulation.

mod disk_faults;
pub(crate) mod eviction;
mod link_faults;
mod member_faults;
pub(crate) mod single_failures;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ringkv::disk::SimulatedDirectory;
use ringkv::peer::FaultRates;
use ringkv::ring::Slot;

use crate::scenario::skew_ms;
use crate::shared_keys::{COUNTERS, REGISTERS};
use crate::simulation::Simulation;
use crate::support::cluster::{self, EPOCH_MS, TestCluster, index};
use crate::support::rng::SeededRng;

const YEAR_MS: u64 = 365 * 24 * 3_600_000;

/// A fault, or the end of one.
pub(crate) type FaultAction = fn(&mut FaultInjector);

/// Injects faults into one cluster.
pub(crate) struct FaultInjector {
    simulation: Arc<Simulation>,
    rng: SeededRng,
    /// Faults that wait for their moment. They end with the injector.
    tasks: tokio::task::JoinSet<()>,
    /// The node that [`Self::rotate_outage`] has isolated last.
    isolated: Option<usize>,
    /// The node that [`Self::strand_replica`] has cut off, or is about to.
    stranded: Option<usize>,
    /// How often [`Self::restart_special_node`], [`Self::strand_hints`] or [`Self::strand_replica`] has run.
    phase: usize,
    /// The nodes that the special node cannot reach.
    unreachable: Vec<usize>,
    /// The node that [`Self::strand_hints`] has cut off from the special node.
    hint_target: Option<usize>,
    /// A node, and an earlier copy of its directory.
    old_directory: Option<(usize, SimulatedDirectory)>,
    /// When [`Self::reset_links`] has last done so.
    last_reset: Option<tokio::time::Instant>,
}

impl FaultInjector {
    pub(crate) fn new(simulation: Arc<Simulation>, rng: SeededRng) -> Self {
        Self {
            simulation,
            rng,
            tasks: tokio::task::JoinSet::new(),
            isolated: None,
            stranded: None,
            phase: 0,
            unreachable: Vec::new(),
            hint_target: None,
            old_directory: None,
            last_reset: None,
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(mut self) {
        let simulation = Arc::clone(&self.simulation);
        let scenario = &simulation.scenario;
        self.set_delays();
        if let Some(node) = scenario.refusing() {
            self.slow_down(node);
        }
        while !scenario.faults.is_empty() {
            let interval_ms_min = if scenario.theme.collects_tombstones { scenario.fault_interval_ms / 2 } else { 0 };
            tokio::time::sleep(self.rng.millis(interval_ms_min..scenario.fault_interval_ms)).await;
            // Each fault meets what the one before has just changed, and new requests.
            let more: &[u32] = if scenario.theme.collects_tombstones { &[0] } else { &[1, 1, 2, 3] };
            for _ in 0..self.rng.pick(more) {
                self.rng.pick(&scenario.faults)(&mut self);
                for _ in 0..self.rng.within(1..4) {
                    if self.rng.happens(scenario.theme.wakeup_percent) {
                        simulation.client_wakeup.notify_waiters();
                    }
                    tokio::time::sleep(self.rng.millis(0..50)).await;
                }
            }
            self.rng.pick(&scenario.faults)(&mut self);
            // At once, or when links are up again.
            for _ in 0..self.rng.within(1..4) {
                if self.rng.happens(scenario.theme.wakeup_percent) {
                    let within_ms = self.rng.pick(&[10, 100, 100, 500]);
                    tokio::time::sleep(self.rng.millis(0..within_ms)).await;
                    simulation.client_wakeup.notify_waiters();
                }
            }
        }
    }

    pub(crate) fn set_link_faults(&mut self) {
        let mut percent = |choices: &[u32]| f64::from(self.rng.pick(choices)) / 100.0;
        let faults = FaultRates {
            drop: percent(&[0, 0, 2, 10]),
            duplicate: percent(&[0, 0, 10]),
            reorder: percent(&[0, 10, 50]),
            reorder_delay_max: {
                let max = self.rng.pick(self.simulation.scenario.theme.reorder_delays_ms);
                self.rng.millis(1..max)
            },
        };
        self.log(format!("{faults:?}"));
        self.cluster().network.set_faults(faults);
    }

    pub(crate) fn drop_some(&mut self) {
        let percent = self.rng.pick(&[5, 10, 20]);
        self.log(format!("{percent} of a hundred messages are lost"));
        self.cluster().network.set_faults(FaultRates { drop: f64::from(percent) / 100.0, ..FaultRates::default() });
    }

    /// Every fifth message is late, perhaps too late.
    pub(crate) fn delay_some(&mut self) {
        let reorder_delay_max = self.rng.millis(150..350);
        self.log(format!("a fifth of all messages is late by up to {reorder_delay_max:?}"));
        self.cluster().network.set_faults(FaultRates { reorder: 0.2, reorder_delay_max, ..FaultRates::default() });
    }

    pub(crate) fn set_delays(&mut self) {
        let max = self.rng.pick(self.simulation.scenario.theme.delays_ms);
        self.log(format!("delays below {max} ms"));
        for from in self.cluster().indices() {
            for to in self.cluster().indices() {
                let delay = self.rng.millis(0..max);
                self.cluster().network.set_delay(index(from), index(to), delay);
            }
        }
    }

    /// Makes a third of the links slow in one direction, so that several requests on the others can overtake one message.
    pub(crate) fn congest_links(&mut self) {
        self.slow_down_links(33, 8..30);
    }

    /// Makes fewer links slower than a node would wait for a replica that its quorum does not need.
    pub(crate) fn congest_links_badly(&mut self) {
        self.slow_down_links(25, 40..90);
    }

    fn slow_down_links(&mut self, percent: u64, delays_ms: std::ops::Range<u64>) {
        let mut slow = Vec::new();
        for from in self.cluster().indices() {
            for to in self.cluster().indices().filter(|&to| to != from) {
                let is_slow = self.rng.happens(percent);
                let delay = self.rng.millis(if is_slow { delays_ms.clone() } else { 0..2 });
                self.cluster().network.set_delay(index(from), index(to), delay);
                if is_slow {
                    slow.push(format!("{from} -> {to} {delay:?}"));
                }
            }
        }
        self.log(format!("delays below 2 ms, except [{}]", slow.join(", ")));
    }

    /// Delays the messages from node 0 and no others. It proposes most transactions, which then last for several requests.
    pub(crate) fn slow_down_transactions(&mut self) {
        let millis = self.rng.pick(self.simulation.scenario.theme.delays_ms);
        self.log(format!("messages from 0 take {millis} ms, all others none"));
        for from in self.cluster().indices() {
            let delay = Duration::from_millis(if from == 0 { millis } else { 0 });
            self.cluster().indices().for_each(|to| self.cluster().network.set_delay(index(from), index(to), delay));
        }
    }

    /// Delays all messages from and to one node.
    pub(crate) fn slow_down_one(&mut self) {
        let node = self.any_node();
        self.slow_down(node);
    }

    fn slow_down(&mut self, node: usize) {
        let delay = self.rng.millis(20..100);
        self.log(format!("node {node} is slow: {delay:?} each way"));
        for other in self.cluster().indices() {
            self.cluster().network.set_delay(index(node), index(other), delay);
            self.cluster().network.set_delay(index(other), index(node), delay);
        }
    }

    pub(crate) fn cut(&mut self) {
        let (a, b) = (self.any_node(), self.any_node());
        self.log(format!("cut {a} <-> {b}"));
        self.cluster().network.cut(index(a), index(b));
    }

    pub(crate) fn cut_one_way(&mut self) {
        let (a, b) = (self.any_node(), self.any_node());
        self.cut_direction(a, b);
    }

    fn cut_direction(&self, from: usize, to: usize) {
        if self.simulation.blocks_links {
            self.block_link(from, to);
        } else {
            self.log(format!("cut {from} -> {to}"));
            self.cluster().network.cut_one_way(index(from), index(to));
        }
    }

    pub(crate) fn isolate(&mut self) {
        let node = self.any_node();
        self.isolate_node(node);
    }

    fn isolate_node(&mut self, node: usize) {
        self.log(format!("isolate {node}"));
        self.cluster().isolate(node);
    }

    /// Replaces all cuts by random ones.
    pub(crate) fn cut_randomly(&mut self) {
        let percent = self.rng.pick(&[15, 30, 50]);
        self.heal();
        for from in self.cluster().indices() {
            for to in self.cluster().indices() {
                if from != to && self.rng.happens(percent) {
                    self.cut_direction(from, to);
                }
            }
        }
    }

    pub(crate) fn heal(&mut self) {
        self.log("heal all cuts".to_owned());
        self.cluster().network.heal_all();
    }

    /// One node comes back, and at the same moment another one is isolated and a third restarts.
    pub(crate) fn rotate_outage(&mut self) {
        self.heal();
        // The node that was isolated has missed what the others hold.
        let mut others: Vec<_> = self.cluster().indices().filter(|&node| Some(node) != self.isolated).collect();
        self.isolated = None;
        if self.rng.happens(70) {
            let away = others.swap_remove(self.rng.index(others.len()));
            self.isolate_node(away);
            self.isolated = Some(away);
        }
        if self.rng.happens(60) {
            let restarted = self.rng.pick(&others);
            self.restart_node(restarted);
        }
    }

    pub(crate) fn crash(&mut self) {
        let node = self.any_node();
        self.try_crash(node);
    }

    /// Crashes a node and starts it at once.
    pub(crate) fn restart(&mut self) {
        let node = self.any_node();
        self.restart_node(node);
    }

    /// Crashes a node and starts the other of two releases in its place.
    pub(crate) fn switch_release(&mut self) {
        let node = self.any_node();
        if self.try_crash(node) {
            let is_old = !self.cluster().is_old_release(node);
            self.log(format!("{node} is of {} release from now on", if is_old { "the previous" } else { "this" }));
            self.cluster().set_old_release(node, is_old);
            self.start_node(node);
        }
    }

    /// Restarts the special node with links to all others, cuts some of these links, and restarts it with only those. It might
    /// use one version in both groups.
    pub(crate) fn restart_special_node(&mut self) {
        let Some(special_node) = self.simulation.scenario.special_node else { return };
        self.heal();
        let others: Vec<_> = self.cluster().indices().filter(|&node| node != special_node).collect();
        self.unreachable = match self.phase % 3 {
            0 => Vec::new(),
            1 => others.into_iter().filter(|_| self.rng.happens(50)).collect(),
            _ => others.into_iter().filter(|node| !self.unreachable.contains(node)).collect(),
        };
        for other in self.unreachable.clone() {
            self.log(format!("cut {special_node} <-> {other}"));
            self.cluster().network.cut(index(special_node), index(other));
        }
        if self.phase % 3 != 1 {
            self.restart_node(special_node);
        }
        self.phase += 1;
    }

    /// Cuts the special node off from another node, for which it then keeps hints. Next, that node restarts and so forgets its
    /// tombstones. Then the link is healed.
    pub(crate) fn strand_hints(&mut self) {
        let Some(special_node) = self.simulation.scenario.special_node else { return };
        match (self.phase % 3, self.hint_target) {
            (0, _) => {
                let nodes = self.cluster().config.nodes.len();
                let target = (special_node + 1 + self.rng.index(nodes - 1)) % nodes;
                self.log(format!("cut {special_node} <-> {target}"));
                self.cluster().network.cut(index(special_node), index(target));
                self.hint_target = Some(target);
            }
            (1, Some(target)) => self.restart_node(target),
            _ => self.heal(),
        }
        self.phase += 1;
    }

    /// Leaves two replicas of a key within reach of each other, of which one replies late. Next, that one is cut off from all
    /// nodes, while it may have accepted an update that the proposer then reverts. Later it returns.
    pub(crate) fn strand_replica(&mut self) {
        let replicas = self.cluster().replicas_of(&self.simulation.keys[0]);
        let [proposer, others @ ..] = replicas.as_slice() else { return };
        match (self.phase % 3, self.stranded) {
            (0, _) => {
                self.heal();
                let stranded = self.rng.pick(others);
                let delay = self.rng.millis(20..100);
                for &unasked in others.iter().filter(|&&other| other != stranded) {
                    for node in [*proposer, stranded] {
                        self.log(format!("cut {node} <-> {unasked}"));
                        self.cluster().network.cut(index(node), index(unasked));
                    }
                }
                self.log(format!("{stranded} answers {proposer} after {delay:?}"));
                self.cluster().network.set_delay(index(stranded), index(*proposer), delay);
                self.stranded = Some(stranded);
            }
            (1, Some(stranded)) => {
                if self.rng.happens(50) {
                    self.heal();
                }
                self.isolate_node(stranded);
            }
            _ => self.heal(),
        }
        self.phase += 1;
    }

    fn restart_node(&mut self, node: usize) {
        if self.try_crash(node) {
            self.start_node(node);
        }
    }

    /// Crashes a node if every acknowledged write survives that. Returns whether it did.
    fn try_crash(&mut self, node: usize) -> bool {
        if !self.cluster().is_running(node) || self.simulation.scenario.refusing() == Some(node) || !self.can_lose(node)
        {
            return false;
        }
        self.log(format!("crash {node}"));
        self.cluster().crash(node);
        true
    }

    /// Whether all acknowledged writes survive a crash of `node`. Of each key N-W replicas may not count at a time, or one where
    /// all are required, since the others have the write as well.
    fn can_lose(&self, node: usize) -> bool {
        let theme = self.simulation.scenario.theme;
        if theme.changes_members() || theme.tests_sessions() || theme.workload().is_some() {
            return self.cluster().are_all_others_sound(node);
        }
        let cluster = self.cluster();
        let (n, w) = (cluster.config.replication_factor, cluster.config.write_quorum);
        let tolerated = usize::from((n - w).max(1).min(w - 1));
        let counts_for =
            |node: usize, slot| cluster.find(node).is_some_and(|node| !node.replica().syncing.contains(slot));
        let of_transactions = self.simulation.accounts.iter().map(String::as_str).chain(crate::collections::KEYS);
        let of_transactions = of_transactions.filter(|_| self.simulation.scenario.theme.mix.transfers > 0);
        let shared = REGISTERS.into_iter().chain(COUNTERS).filter(|_| self.simulation.shared_keys.is_some());
        let keys = self.simulation.keys.iter().map(String::as_str).chain(of_transactions).chain(shared);
        // Jobs are named after their numbers, so they can be in any slot.
        let of_jobs = Slot::all().filter(|_| theme.has_groups());
        keys.map(cluster::slot).chain(of_jobs).all(|slot| {
            let replicas = cluster.replicas_of_slot(slot);
            let lost = replicas.iter().filter(|&&other| other == node || !counts_for(other, slot)).count();
            !replicas.contains(&node) || lost <= tolerated
        })
    }

    pub(crate) fn start(&mut self) {
        let down: Vec<_> = self.cluster().indices().filter(|&node| !self.cluster().is_running(node)).collect();
        if !down.is_empty() {
            let node = self.rng.pick(&down);
            self.start_node(node);
        }
    }

    fn start_node(&mut self, node: usize) {
        if self.simulation.scenario.special_node.is_none() && self.rng.happens(30) {
            let skew_ms = skew_ms(&mut self.rng, self.simulation.scenario.skew_ms_max);
            self.log(format!("the clock of {node} is off by {skew_ms} ms from now on"));
            self.cluster().set_skew_ms(node, skew_ms);
        }
        self.log(format!("start {node}"));
        self.cluster().start(node);
    }

    /// Lets the clock of a running machine jump, by as much as clocks may differ.
    pub(crate) fn jump_one_clock(&mut self) {
        let node = self.any_node();
        let off_ms = skew_ms(&mut self.rng, self.simulation.scenario.skew_ms_max);
        self.set_clock(node, off_ms);
    }

    /// Sets one machine's clock wrong.
    pub(crate) fn set_one_clock(&mut self) {
        let node = self.any_node();
        let off_ms = self.random_offset_ms();
        self.set_clock(node, off_ms);
    }

    /// All machines get the same wrong time.
    pub(crate) fn set_all_clocks(&mut self) {
        let off_ms = self.random_offset_ms();
        self.cluster().indices().for_each(|node| self.set_clock(node, off_ms));
    }

    pub(crate) fn set_clocks_right(&mut self) {
        self.cluster().indices().for_each(|node| self.set_clock(node, 0));
    }

    fn set_clock(&self, node: usize, off_ms: i64) {
        self.log(format!("the clock of {node} is set and {off_ms} ms off"));
        self.simulation.are_clocks_wrong.store(true, Ordering::Relaxed);
        self.cluster().set_skew_ms(node, off_ms);
    }

    /// Minutes, hours or years, or the offset of a clock that starts in 1970.
    fn random_offset_ms(&mut self) -> i64 {
        let far_ms = self.rng.pick(&[3_600_000, 20 * 3_600_000, 200 * YEAR_MS]);
        match self.rng.within(0..10) {
            0 => -EPOCH_MS,
            1..4 => -skew_ms(&mut self.rng, 50 * 3_600_000).abs(),
            _ => skew_ms(&mut self.rng, far_ms).abs(),
        }
    }

    pub(crate) fn freeze(&mut self) {
        let node = self.any_node();
        self.log(format!("freeze {node}"));
        self.cluster().network.freeze(index(node));
    }

    pub(crate) fn thaw(&mut self) {
        self.log("thaw all".to_owned());
        self.cluster().indices().for_each(|node| self.cluster().network.thaw(index(node)));
    }

    fn any_node(&mut self) -> usize {
        self.rng.index(self.cluster().indices().len())
    }

    fn cluster(&self) -> &TestCluster {
        &self.simulation.cluster
    }

    fn log(&self, what: String) {
        self.simulation.history.log(what);
    }
}
