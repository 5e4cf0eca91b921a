//! The simulation of one seed: a cluster, its clients and faults, and checks of what was promised.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use crate::bystanders::{Bystanders, Conditions};
use crate::fault_injector::single_failures::{self, Outage};
use ringkv::config::Consistency;
use ringkv::peer::FaultRates;
use tokio::sync::Notify;

use crate::collections::{self, Collections};

use crate::checker::{self, Violation};
use crate::clients::SimClient;
use crate::fault_injector::FaultInjector;
use crate::fault_injector::eviction::despite_eviction;
use crate::model::{Environment, Model, Workload};
use crate::scenario::Scenario;
use crate::sessions::Sessions;
use crate::shared_keys::{self, SharedKeys};
use crate::support::cluster::transfers::{TRANSFER, total_of};
use crate::support::cluster::{ClientReply, Setup, TestCluster, index};
use crate::support::equality;
use crate::support::history::{Action, ClientRequest, FINAL_READER, History, RequestResult};
use crate::support::rng::SeededRng;

/// How many writes each node has to take after the last fault.
const PROBES: usize = 3;

/// Accounts between which clients transfer amounts.
const ACCOUNTS: usize = 4;
/// For how many `request_timeout`s after the last fault distributed transactions may stay undecided.
const SETTLE_TIMEOUTS: usize = 5;

#[expect(clippy::struct_excessive_bools, reason = "a seed chooses each of them by itself")]
pub(crate) struct Simulation {
    pub(crate) scenario: Scenario,
    pub(crate) cluster: Arc<TestCluster>,
    pub(crate) history: Arc<History>,
    pub(crate) keys: Vec<String>,
    /// The keys of transfers.
    pub(crate) accounts: Vec<String>,
    /// Whether transfers also use WATCH and keys that they do not declare.
    pub(crate) has_watchers: bool,
    /// Whether values are so long that deltas and summaries are sent of them.
    pub(crate) has_long_values: bool,
    /// Whether another database has keys, so that clients use FLUSHDB in place of FLUSHALL.
    pub(crate) has_two_databases: bool,
    /// The first total of the accounts that was not 0.
    pub(crate) wrong_total: OnceLock<String>,
    /// Whether a flush has had no result. It may drop some accounts and leave others.
    pub(crate) has_undecided_flush: AtomicBool,
    /// In every other seed of the themes of transactions, with power cuts or without, clients work on collections, too.
    pub(crate) collections: Option<Collections>,
    /// What clients were told in the themes of shared keys.
    pub(crate) shared_keys: Option<SharedKeys>,
    /// What clients were told in the themes of sessions.
    pub(crate) sessions: Option<Sessions>,
    /// What clients were told in the themes of the model.
    pub(crate) model: Option<Arc<Model>>,
    /// Whether keyspace events are on.
    pub(crate) has_events: bool,
    /// Whether keys are deleted by plain writes of values that have expired. DEL is an update with most quorums.
    pub(crate) has_plain_deletes: bool,
    /// Whether one-way cuts and single failures block the connections that one side makes, as a firewall does.
    pub(crate) blocks_links: bool,
    /// Wakes the clients when a fault has happened or is about to.
    pub(crate) client_wakeup: Notify,
    /// The nodes that have failed in the themes of single failures.
    pub(crate) outages: Mutex<Vec<Outage>>,
    /// Whether some machine's clock was set wrong.
    pub(crate) are_clocks_wrong: AtomicBool,
}

impl Simulation {
    /// Runs a seed and records its history.
    pub(crate) async fn run(seed: u64, history: Arc<History>) -> Result<(), Violation> {
        let mut rng = SeededRng::new(seed);
        let scenario = Scenario::draw(&mut rng);
        history.log(scenario.describe());
        let setup = Setup::new(scenario.nodes, scenario.quorum).seed(rng.next()).skews_ms(&scenario.skews_ms);
        let mut setup = Setup { refusing: scenario.refusing(), ..setup }.with(|config| scenario.configure(config));
        if scenario.theme.name.starts_with(crate::theme::MODEL) && seed % 7 < 2 {
            let rules: Vec<_> = ('a'..='z').chain('0'..='9').map(|first| format!("{first}={first}")).collect();
            setup.config.hash_tags = rules.join(" ").parse().unwrap();
        }
        // Otherwise few plain writes would be left in doubt.
        setup.fast_paths.contended_writes_as_updates = seed % 19 < 7;
        if seed % 23 == 9 {
            setup.fast_paths.quick_run_max = Duration::ZERO;
        }
        // Two rounds would be too rare if only updates that fall back took them.
        let has_two_rounds = seed % 5 < 2 && !scenario.theme.name.contains("one round");
        let setup = if has_two_rounds { setup.with_two_rounds() } else { setup };
        // Tombstones go by digests only if they cannot go early, and go early amid faults only if nodes look often.
        let setup = match scenario.theme.collects_tombstones {
            _ if scenario.theme.excludes_nodes() => {
                Setup { anti_entropy: Some(Duration::from_millis(400)), tombstone_bytes_max: 0, ..setup }
            }
            true if !seed.is_multiple_of(3) => setup.without_early_drop(),
            false if seed % 13 == 6 => Setup { anti_entropy: Some(Duration::from_millis(50)), ..setup },
            _ => setup,
        };
        let keys = (0..scenario.keys).map(|number| format!("k{number}")).collect();
        let accounts = (0..ACCOUNTS).map(|number| format!("account{number}")).collect();
        // In a quarter of the seeds, transactions of two or three keys are large, at all nodes or at some.
        let part_keys: &[usize] = match seed % 17 {
            _ if scenario.theme.is_healthy() || scenario.theme.has_faulty_links() => &[0],
            1 => &[1],
            3 => &[2],
            4 => &[1, 0],
            8 => &[0, 1, 2],
            _ => &[0],
        };
        // In two thirds of the seeds, every value that has deltas is repaired as a large one.
        let setup = if seed % 19 < 13 { Setup { large_value_bytes: 1 << 10, ..setup } } else { setup };
        let cluster = Setup { disks: scenario.theme.disks, part_keys, ..setup }.start().await;
        let has_transactions =
            ["transactions", "disks and transfers"].iter().any(|start| scenario.theme.name.starts_with(start));
        let workload = scenario.theme.workload();
        let tests_events = scenario.theme.tests_sessions() || workload == Some(Workload::Notifications);
        let has_events = if tests_events { seed % 2 == 1 } else { seed % 29 < 2 };
        let environment = Environment {
            cluster: Arc::clone(&cluster),
            history: Arc::clone(&history),
            description: scenario.describe(),
            is_healthy: scenario.theme.is_healthy(),
            has_events,
            evicts: scenario.theme.evicts(),
        };
        let simulation = Arc::new(Self {
            collections: (has_transactions && seed % 2 == 1).then(|| Collections::new(seed % 8 == 7)),
            has_two_databases: seed % 3 == 1 && scenario.theme.mix.flushes > 0,
            shared_keys: scenario.theme.shares_keys().then(SharedKeys::default),
            sessions: if scenario.theme.tests_sessions() { Some(Sessions::new().await) } else { None },
            model: workload.map(|workload| Model::new(environment, workload, &mut rng)),
            has_events,
            has_plain_deletes: seed % 31 < 20,
            blocks_links: seed % 37 < 12,
            scenario,
            cluster,
            history,
            keys,
            accounts,
            has_watchers: seed % 7 > 3,
            has_long_values: matches!(seed % 11, 0 | 5),
            client_wakeup: Notify::new(),
            outages: Mutex::default(),
            are_clocks_wrong: AtomicBool::default(),
            wrong_total: OnceLock::new(),
            has_undecided_flush: AtomicBool::default(),
        });
        simulation.prepare().await;
        simulation.run_under_faults(&mut rng).await?;
        if let Some(total) = simulation.wrong_total.get().filter(|_| simulation.keeps_total()) {
            return Err(format!("transactions took effect in part:\n{total}"));
        }
        if simulation.scenario.theme.has_single_failures() || simulation.scenario.theme.has_faulty_links() {
            single_failures::check(&simulation)?;
        }
        simulation.heal().await;
        simulation.check_writes().await?;
        simulation.check_convergence().await?;
        if let Some(collections) = &simulation.collections {
            collections.check(&simulation).await?;
        }
        if let Some(shared_keys) = &simulation.shared_keys {
            shared_keys.check(&simulation).await?;
        }
        simulation.check_reads().await?;
        simulation.check_other_database().await?;
        simulation.check_history()?;
        if let Some(sessions) = &simulation.sessions {
            sessions.check(&simulation).await?;
        }
        if let Some(model) = &simulation.model {
            model.check().await?;
        }
        simulation.check_quiet().await
    }

    async fn check_quiet(&self) -> Result<(), Violation> {
        let verdict = crate::quiet::check(&self.cluster).await;
        if verdict.is_err() && self.are_clocks_wrong.load(Ordering::Relaxed) {
            // After a clock was set back, an abort marker may stay for a minute longer. Its slot is compared meanwhile.
            self.cluster.sleep_ms(60_000).await;
            return crate::quiet::check(&self.cluster).await;
        }
        verdict
    }

    /// Makes the settings and the keys that the clients begin with.
    async fn prepare(&self) {
        let ok = ClientReply::value("+OK");
        if self.has_events {
            assert_eq!(self.cluster.call(0, "CONFIG SET notify-keyspace-events KEA").await, ok);
            self.cluster.sleep_ms(300).await;
        }
        if let Some(collections) = &self.collections {
            collections.fill(self).await;
        }
        if let Some(model) = &self.model {
            model.prepare().await;
        }
        if self.scenario.theme.takes_backups() {
            crate::sessions::create_groups(&self.cluster).await;
        }
        if self.has_two_databases {
            assert_eq!(self.in_other_database(|key| format!("SET {key} kept")).await, vec![ok; self.keys.len()]);
        }
    }

    /// The replies to a command for each key, in database 1.
    async fn in_other_database(&self, command: impl Fn(&String) -> String) -> Vec<ClientReply> {
        let commands: Vec<String> = ["SELECT 1".to_owned()].into_iter().chain(self.keys.iter().map(command)).collect();
        let mut replies = self.cluster.call_all(self.cluster.running()[0], &commands).await;
        assert_eq!(replies.remove(0), ClientReply::value("+OK"));
        replies
    }

    /// Runs the clients while faults are injected.
    async fn run_under_faults(self: &Arc<Self>, rng: &mut SeededRng) -> Result<(), Violation> {
        if let Some(fault) = self.scenario.theme.lasting_fault() {
            fault(&mut FaultInjector::new(Arc::clone(self), rng.fork()));
            self.cluster.sleep_ms(3 * self.cluster.config.request_timeout_ms).await;
        }
        // In the other themes, the faults themselves may make any client wait or fail.
        let bystanders = (self.scenario.theme.is_healthy() || self.scenario.theme.has_faulty_links()).then(|| {
            let conditions = Conditions::at_distance(&self.cluster, 90, self.scenario.theme.has_faulty_links());
            Bystanders::start(&self.cluster, &Conditions { pause: Duration::from_millis(200), ..conditions })
        });
        let count = usize::try_from(self.scenario.clients).expect("a few");
        let clients: Vec<_> =
            (0..count).map(|number| tokio::spawn(SimClient::new(Arc::clone(self), rng.fork(), number).run())).collect();
        let fault_injector = tokio::spawn(FaultInjector::new(Arc::clone(self), rng.fork()).run());
        for client in clients {
            client.await.expect("no client panics");
        }
        fault_injector.abort();
        // The task was aborted; only a panic is an error.
        if let Err(error) = fault_injector.await {
            assert!(error.is_cancelled(), "{error}");
        }
        match bystanders {
            Some(bystanders) => bystanders.stop().await,
            None => Ok(()),
        }
    }

    /// Ends all faults and waits until all nodes are in sync.
    async fn heal(&self) {
        let cluster = &self.cluster;
        self.history.log("all faults end".to_owned());
        cluster.network.heal_all();
        cluster.network.set_faults(FaultRates::default());
        if self.are_clocks_wrong.load(Ordering::Relaxed) {
            cluster.indices().for_each(|node| cluster.set_skew_ms(node, 0));
        }
        for from in cluster.indices() {
            cluster.network.thaw(index(from));
            cluster.indices().for_each(|to| cluster.network.set_delay(index(from), index(to), Duration::ZERO));
        }
        cluster.indices().filter(|&node| !cluster.is_running(node)).for_each(|node| cluster.start(node));
        if self.scenario.theme.disks.is_some() {
            cluster.repair_disks().await;
        }
        if self.scenario.theme.changes_members() {
            self.finish_changes().await;
        }
        // Some links will still be found dead because of earlier losses.
        cluster.sleep_ms(cluster.config.request_timeout_ms).await;
        cluster.until_in_sync().await;
        if self.scenario.theme.evicts() {
            // Other nodes learn at their next comparison that a node is no longer full.
            tokio::time::sleep(cluster.settings.anti_entropy_interval().unwrap_or_default()).await;
        }
        if let Some(node) = self.scenario.refusing() {
            self.history.log(format!("{node} starts anew, and accepts writes"));
            cluster.end_refusals();
            cluster.start(node);
            cluster.until_in_sync().await;
        }
    }

    /// Waits for the last requests of operators and for what they have begun.
    async fn finish_changes(&self) {
        let cluster = &self.cluster;
        cluster.sleep_ms(7 * cluster.config.request_timeout_ms).await;
        cluster.indices().filter(|&node| !cluster.is_running(node)).for_each(|node| cluster.start(node));
        // The whole state may have a sealed secret, whose bytes differ in each run.
        let state = cluster.state();
        self.history.log(format!("epoch {}, changing: {}, {:?}", state.epoch, state.change.is_some(), state.members));
        cluster.until_stable().await;
    }

    /// Checks that every node takes writes and updates after the last fault, of keys that no client uses.
    async fn check_writes(&self) -> Result<(), Violation> {
        for node in self.cluster.running() {
            for number in 0..PROBES {
                let key = format!("probe-{node}-{number}");
                let written = self.cluster.call(node, &format!("SET {key} v")).await.of_write();
                let updated = self.cluster.call(node, &format!("APPEND {key} w")).await;
                if self.scenario.theme.mix.transfers > 0 {
                    self.check_transfers(node).await?;
                }
                if !written.is_done() || updated != ClientReply::value(":2") {
                    return Err(format!("a write fails although all is well:\nnode {node}: {written:?}, {updated:?}"));
                }
            }
        }
        Ok(())
    }

    /// Checks that `node` carries out transfers after the last fault, and that the total is what it was.
    async fn check_transfers(&self, node: usize) -> Result<(), Violation> {
        let cluster = &self.cluster;
        // A distributed transaction that the last fault has interrupted may take several attempts to settle.
        let is_undecided = |node| !cluster.node(node).replica().store.undecided_transactions().is_empty();
        for _ in 0..SETTLE_TIMEOUTS {
            if self.scenario.nodes > cluster.config.replication_factor
                && node == 0
                && cluster.indices().filter(|&node| cluster.is_running(node)).any(is_undecided)
            {
                cluster.sleep_ms(cluster.config.request_timeout_ms).await;
            }
        }
        let accounts = &self.accounts;
        let commands = [format!("{TRANSFER} {} {} 1", accounts[0], accounts[1]), total_of(&accounts.join(" "))];
        for command in commands {
            let reply = self.cluster.call(node, &command).await;
            if reply != ClientReply::value(":0") && (self.keeps_total() || !matches!(reply, ClientReply::Value(_))) {
                return Err(format!("a transaction fails although all is well:\nnode {node}: {command}: {reply:?}"));
            }
        }
        Ok(())
    }

    fn keeps_total(&self) -> bool {
        !self.has_undecided_flush.load(Ordering::Relaxed)
    }

    /// Waits until all replicas are equal, if anti-entropy is on.
    async fn check_convergence(&self) -> Result<(), Violation> {
        if !self.cluster.converges() {
            return Ok(());
        }
        let others = collections::KEYS.into_iter().chain(shared_keys::REGISTERS).chain(shared_keys::COUNTERS);
        let keys: Vec<String> =
            self.keys.iter().chain(&self.accounts).cloned().chain(others.map(String::from)).collect();
        equality::until_equal(&self.cluster, &keys).await?;
        self.history.log("all replicas are equal".to_owned());
        Ok(())
    }

    /// Reads every key from every node.
    async fn check_reads(&self) -> Result<(), Violation> {
        for node in self.cluster.running() {
            for key in &self.keys {
                self.history.record((FINAL_READER, node), key, Action::Read, self.cluster.get(node, key)).await;
            }
        }
        let is_failed = |request: &&ClientRequest| {
            request.client == FINAL_READER && !matches!(request.result, RequestResult::Returned(_))
        };
        match self.history.requests().iter().find(is_failed) {
            Some(request) => Err(format!("a read fails although all is well:\n{request}")),
            None => Ok(()),
        }
    }

    /// Checks that FLUSHDB has left the keys of the other database. With W = 1 a crash may have lost them.
    async fn check_other_database(&self) -> Result<(), Violation> {
        let (_, w, _) = self.scenario.quorum;
        if !self.has_two_databases || w == 1 || self.scenario.theme.evicts() || !self.cluster.converges() {
            return Ok(());
        }
        let replies = self.in_other_database(|key| format!("GET {key}")).await;
        match replies.iter().all(|reply| *reply == ClientReply::value("kept")) {
            true => Ok(()),
            false => Err(format!("keys of another database are gone:\n{replies:?}")),
        }
    }

    /// Checks the replies of clients against what the quorums promise.
    fn check_history(&self) -> Result<(), Violation> {
        let mut requests = self.history.requests();
        checker::no_reverted_reads(&requests)?;
        if self.scenario.theme.evicts() {
            requests = requests.into_iter().map(despite_eviction).collect();
        }
        let (n, w, r) = self.scenario.quorum;
        for requests in checker::by_key(&requests) {
            if 2 * w > n {
                checker::swaps_are_atomic(&requests)?;
            }
            match Consistency::of(n, w, r) {
                Consistency::Linearizable => checker::is_linearizable(&requests)?,
                Consistency::LastAcknowledged => checker::reads_are_current(&requests)?,
                // Old reads are allowed, but not when all replicas are equal.
                Consistency::EventualLastWins if self.cluster.converges() => {
                    checker::final_reads_are_current(&requests)?;
                }
                Consistency::EventualLastWins | Consistency::Eventual => {}
            }
        }
        Ok(())
    }
}
