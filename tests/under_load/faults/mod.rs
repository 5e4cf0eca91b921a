//! Clusters of real processes under load from the `redis` crate while nodes are killed, hang and lose their links: no
//! acknowledged write may be lost, nothing that was deleted may come back, and clients of living nodes are served. Queues,
//! transfers and a lock run beside that load.
//!
//! `RINGKV_FAULT_SECONDS` is how long all tests together inject faults; `scripts/soak.sh` sets ten minutes.

mod applications;
pub(crate) mod load;

use std::env;
use std::time::{Duration, Instant};

use redis::AsyncTypedCommands;

use crate::harness::{Cluster, Layout, LinkProxies, Signal, TIMEOUT, poll, poll_for, unequal_keys};
use applications::Applications;
use load::{FaultClient, FaultLoad, FaultPhase, connect_with};

/// Seconds of faults in all tests together, unless `RINGKV_FAULT_SECONDS` is set.
const FAULT_SECONDS_DEFAULT: u64 = 60;
/// How many tests share this time.
const TESTS: u64 = 3;
const REQUEST_TIMEOUT_MS: u64 = 1000;
/// Requests that are served between two faults.
const CALM_REQUESTS: usize = 300;
const CLIENTS_PER_NODE: usize = 2;
/// Keys that are read back at once.
const KEYS_AT_ONCE: usize = 1000;
/// Keys that a failing test shows.
const SHOWN_MAX: usize = 20;

/// Three nodes that keep every key.
fn layout(read_quorum: usize) -> Layout {
    Layout { read_quorum, request_timeout_ms: REQUEST_TIMEOUT_MS, uses_all_threads: true, ..Layout::of(3) }
}

#[allow(clippy::print_stdout, reason = "a figure for whoever reads the test's output")]
fn report(text: &str) {
    println!("{text}");
}

/// A cluster under load, and the deadline for its faults.
struct FaultTest {
    name: &'static str,
    cluster: Cluster,
    load: FaultLoad,
    applications: Applications,
    deadline: Instant,
    faults: usize,
}

impl FaultTest {
    fn start(name: &'static str, layout: &Layout) -> Self {
        let seconds = env::var("RINGKV_FAULT_SECONDS").ok().map(|text| text.parse().expect("a number of seconds"));
        let share = Duration::from_secs(seconds.unwrap_or(FAULT_SECONDS_DEFAULT)) / u32::try_from(TESTS).unwrap();
        let cluster = Cluster::start(layout);
        let load = FaultLoad::start(&cluster.ports, CLIENTS_PER_NODE, layout.read_quorum > 1);
        let applications = Applications::start(&cluster.ports);
        load.run_for(5 * CALM_REQUESTS);
        load.set_phase(FaultPhase::During);
        Self { name, cluster, load, applications, deadline: Instant::now() + share, faults: 0 }
    }

    /// The number of the next fault, if there is time for it.
    fn next_fault(&mut self) -> Option<usize> {
        self.faults += 1;
        (Instant::now() < self.deadline).then_some(self.faults - 1)
    }

    /// Waits until all nodes are in sync, and pauses the faults.
    fn recover(&self) {
        self.cluster.wait_all_ready();
        (0..self.cluster.ports.len()).for_each(|node| self.load.forbid_failures(node));
        self.load.run_for(CALM_REQUESTS);
    }

    /// Checks everything that must hold after the last fault.
    async fn end(self) {
        let Self { name, cluster, load, applications, faults, .. } = self;
        cluster.wait_all_ready();
        load.set_phase(FaultPhase::After);
        load.run_for(5 * CALM_REQUESTS);
        let clients = load.end().await;
        report(&format!("{name}: {}", applications.end(cluster.ports[0]).await));
        report_latencies(name, faults - 1, &clients);
        for client in &clients {
            assert!(client.failures.is_empty(), "failed at living nodes: {:?}", client.failures);
            assert!(client.wrong_reads.is_empty(), "{:?}", client.wrong_reads);
        }
        report_convergence(name, &cluster, &clients);
        for &port in &cluster.ports {
            assert_nothing_is_lost_or_back(&clients, port).await;
        }
    }
}

/// Lets the load go on for this long.
fn wait_for(time: Duration) {
    let began = Instant::now();
    poll("some time has passed", time + TIMEOUT, || (began.elapsed() >= time).then_some(()));
}

/// Waits for the replicas to become equal, and fails if they do not in time.
fn report_convergence(name: &str, cluster: &Cluster, clients: &[FaultClient]) {
    let began = Instant::now();
    let keys: Vec<&str> = clients.iter().flat_map(|client| &client.keys).map(|model| model.key.as_str()).collect();
    // Hints have to be delivered first: a replica that lacks both an old value and its delete looks like one with the tombstone.
    let are_equal =
        || (are_hints_delivered(cluster) && unequal_keys(cluster, &keys).is_empty()).then(|| began.elapsed());
    if let Some(took) = poll_for(TIMEOUT, are_equal) {
        return report(&format!("{name}: all replicas equal after {took:?}"));
    }
    let found = unequal_keys(cluster, &keys);
    let model = |key: &str| clients.iter().flat_map(|client| &client.keys).find(|fate| fate.key == key);
    let shown: Vec<_> = found.iter().take(SHOWN_MAX).map(|found| (found, model(&found.key))).collect();
    panic!("{name}: {} keys not equal after {TIMEOUT:?}: {shown:#?}", found.len());
}

/// Whether no node has hints for another.
fn are_hints_delivered(cluster: &Cluster) -> bool {
    let has_no_hints = |node, peer| {
        let known = cluster.node(node).info(&format!("peer{peer}_convergence")).expect("it answers");
        known.split(',').any(|field| field == "hints=0")
    };
    (0..cluster.ports.len()).all(|node| (1..cluster.ports.len()).all(|peer| has_no_hints(node, peer - 1)))
}

/// Every key at `port` has the value that was acknowledged last, or one whose write may have taken effect.
async fn assert_nothing_is_lost_or_back(clients: &[FaultClient], port: u16) {
    let mut connection = connect_with(port, TIMEOUT).await.expect("the node accepts connections");
    let models: Vec<_> = clients.iter().flat_map(|client| &client.keys).collect();
    let mut wrong = Vec::new();
    for part in models.chunks(KEYS_AT_ONCE) {
        let keys: Vec<&str> = part.iter().map(|model| model.key.as_str()).collect();
        let values: Vec<Option<String>> = connection.mget(keys).await.expect("the node answers");
        for (model, value) in part.iter().zip(values) {
            let value = value.map(|text| text.parse().expect("only numbers were written"));
            if !model.allows(value) {
                let verdict = if model.acknowledged.is_none() { "came back" } else { "lost" };
                wrong.push(format!("{verdict}: {value:?} of {model:?}"));
            }
        }
    }
    assert!(
        wrong.is_empty(),
        "{} of {} keys on {port}: {:#?}",
        wrong.len(),
        models.len(),
        &wrong[..wrong.len().min(SHOWN_MAX)]
    );
}

fn report_latencies(name: &str, faults: usize, clients: &[FaultClient]) {
    let keys: usize = clients.iter().map(|client| client.keys.len()).sum();
    let allowed: usize = clients.iter().map(|client| client.allowed_failures).sum();
    report(&format!(
        "{name}: {faults} faults, {keys} keys, {allowed} requests failed at nodes that were dead or alone"
    ));
    for (phase, title) in [(FaultPhase::Before, "before"), (FaultPhase::During, "during"), (FaultPhase::After, "after")]
    {
        let mut all: Vec<u32> = clients.iter().flat_map(|client| &client.latencies[phase as usize]).copied().collect();
        all.sort_unstable();
        let at = |percent: usize| all.get((all.len() * percent / 100).min(all.len().saturating_sub(1))).copied();
        let ms = |micros: Option<u32>| f64::from(micros.unwrap_or_default()) / 1000.0;
        let (p99, longest) = (ms(at(99)), ms(all.last().copied()));
        report(&format!("{name}: {title}: {} requests, p99 {p99:.1} ms, longest {longest:.1} ms", all.len()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_killed_and_restarted_in_turn_lose_nothing_and_fail_no_client_elsewhere() {
    let mut test = FaultTest::start("killed", &layout(2));
    while let Some(number) = test.next_fault() {
        let victim = number % 3;
        test.load.allow_failures(victim);
        test.cluster.kill(victim);
        test.load.run_for(CALM_REQUESTS);
        test.cluster.spawn(victim);
        test.recover();
    }
    test.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_hang_in_turn_lose_nothing_and_fail_no_client_elsewhere() {
    // With R = 1 each node answers from its own replica, which must have everything once the replicas have converged.
    let mut test = FaultTest::start("hanging", &layout(1));
    while let Some(number) = test.next_fault() {
        let victim = (number + number / 3) % 3;
        test.load.allow_failures(victim);
        test.cluster.node(victim).signal(Signal::Stop);
        // In turn: shorter than the peers' request timeout, longer than that, and longer than the clients' timeout.
        wait_for(Duration::from_millis([400, 1750, 5000][number % 3]));
        test.cluster.node(victim).signal(Signal::Continue);
        test.recover();
    }
    test.end().await;
}

#[derive(Clone, Copy, Debug)]
enum LinkDisruption {
    Cut,
    Frozen,
    FrozenOneWay,
    Slow,
    /// One node is cut off from both others: its clients have no quorum.
    Isolated,
    IsolatedInSilence,
}

const LINK_DISRUPTIONS: [LinkDisruption; 6] = [
    LinkDisruption::Cut,
    LinkDisruption::Frozen,
    LinkDisruption::FrozenOneWay,
    LinkDisruption::Slow,
    LinkDisruption::Isolated,
    LinkDisruption::IsolatedInSilence,
];

impl LinkDisruption {
    /// `one` is the node that suffers most.
    fn begin(self, links: &LinkProxies, one: usize) {
        let (next, last) = ((one + 1) % 3, (one + 2) % 3);
        match self {
            Self::Cut => links.cut(one, next),
            Self::Frozen => links.freeze(one, next),
            Self::FrozenOneWay => links.freeze_one_way(one, next),
            Self::Slow => {
                for (from, to, ms) in [(one, next, 40), (next, one, 10), (one, last, 20), (last, one, 60)] {
                    links.delay_one_way(from, to, Duration::from_millis(ms));
                }
            }
            Self::Isolated => [next, last].into_iter().for_each(|other| links.cut(one, other)),
            Self::IsolatedInSilence => [next, last].into_iter().for_each(|other| links.freeze(one, other)),
        }
    }

    fn breaks_quorum(self) -> bool {
        matches!(self, Self::Isolated | Self::IsolatedInSilence)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn links_cut_frozen_and_slowed_lose_nothing_and_fail_no_client_with_a_quorum() {
    let mut test = FaultTest::start("links", &Layout { has_proxies: true, ..layout(2) });
    while let Some(number) = test.next_fault() {
        let links = test.cluster.links.as_ref().expect("the layout has wires");
        let (fault, one) =
            (LINK_DISRUPTIONS[number % LINK_DISRUPTIONS.len()], (number + number / LINK_DISRUPTIONS.len()) % 3);
        if fault.breaks_quorum() {
            test.load.allow_failures(one);
        }
        fault.begin(links, one);
        wait_for(Duration::from_millis(1750));
        test.load.run_for(CALM_REQUESTS);
        links.heal();
        test.recover();
    }
    test.end().await;
}
