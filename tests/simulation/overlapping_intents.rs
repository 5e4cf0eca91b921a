//! Random sets of abandoned intents that overlap. All are settled, and the clients of their keys get no error.
//!
//! `RINGKV_SEARCH_SEEDS` sets how many sets are tried with each cluster, and `RINGKV_SIM_FIRST` the first seed. `RUST_LOG=trace` shows each message.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ringkv::config::AppendFsync;
use ringkv::database::Database;
use ringkv::version::Version;
use tokio::task::JoinSet;

use crate::settling_scenarios::{ballots, begin, begin_large, until_settled};
use crate::support::cluster::{Setup, TestCluster, index};
use crate::{SEEDS, env_number};

/// How long a message takes. The request timeout is 200 ms.
#[derive(Clone, Copy, Debug)]
enum Delays {
    /// Each node has its own delay, up to so many milliseconds.
    UpTo(u64),
    All(u64),
}

/// Leaves the intent of a small or a large transaction of a few keys at one or two nodes.
fn leave_intent(cluster: &TestCluster, random: &mut fastrand::Rng) {
    let is_large = random.bool();
    let name = format!("{}{}", if is_large { "large:" } else { "" }, random.u64(..));
    let record = Database::INTERNAL.qualify(name.as_bytes());
    let key_count = random.usize(2..4);
    let mut keys = random.choose_multiple(b"abcde".chunks(1), key_count);
    let replicas_of = |key: &[u8]| BTreeSet::from_iter(cluster.replicas_of(str::from_utf8(key).unwrap()));
    let has_other_replicas = |key: &&[u8]| replicas_of(key) != replicas_of(keys[0]);
    if is_large || keys.iter().any(has_other_replicas) || random.bool() {
        keys.push(&record);
    }
    let proposer = random.choice(cluster.running()).unwrap();
    let ballot = cluster.next_version(proposer);
    let holder_count = random.usize(1..3);
    for node in random.choose_multiple(cluster.running(), holder_count) {
        let request = if is_large { begin_large(ballot, false, &keys) } else { begin(ballot, &keys) };
        cluster.deliver(proposer, node, request);
    }
}

/// A few clients, each of which sends one command for the keys from `a` on, again and again.
#[derive(Default)]
pub(crate) struct Clients {
    tasks: JoinSet<()>,
    must_stop: Arc<AtomicBool>,
}

impl Clients {
    pub(crate) fn start(cluster: &Arc<TestCluster>, last_key: char, random: &mut fastrand::Rng) -> Self {
        let mut clients = Self::default();
        for _ in 0..random.usize(2..9) {
            let (key, other) = (random.char('a'..=last_key), random.char('a'..=last_key));
            let commands = [
                format!("INCR {key}"),
                format!("GET {key}"),
                format!("SET {key} 1"),
                format!("MSETNX {key} 1 {other} 1"),
                format!("MGET {key} {other}"),
            ];
            let (command, node) = (random.choice(commands).unwrap(), random.choice(cluster.running()).unwrap());
            let (cluster, must_stop) = (Arc::clone(cluster), Arc::clone(&clients.must_stop));
            clients.tasks.spawn(async move {
                while !must_stop.load(Ordering::Relaxed) {
                    tracing::debug!(node, command, "a client sends");
                    let reply = cluster.call(node, &command).await;
                    tracing::debug!(node, command, ?reply, "a client gets");
                    cluster.sleep_ms(10).await;
                }
            });
        }
        clients
    }

    /// Lets them go on for some timeouts, waits for their last replies, and returns the errors that they have got.
    pub(crate) async fn stop(self, cluster: &TestCluster) -> Vec<String> {
        if !self.tasks.is_empty() {
            cluster.sleep_ms(5 * cluster.config.request_timeout_ms).await;
        }
        self.must_stop.store(true, Ordering::Relaxed);
        self.tasks.join_all().await;
        cluster.quorum_errors.lock().unwrap().drain(..).map(|error| error.text).collect()
    }
}

/// Whether each intent is that of a client's transaction and is not among these.
fn are_settled(cluster: &TestCluster, abandoned: &BTreeSet<Version>) -> bool {
    let intents = |node| cluster.node(node).replica().store.undecided_transactions();
    cluster.running().into_iter().flat_map(intents).all(|(ballot, settles, _)| !settles && !abandoned.contains(&ballot))
}

/// Breaks one link, in one direction or in both. Each of its two nodes still reaches a quorum of every key.
pub(crate) fn break_link(cluster: &TestCluster, random: &mut fastrand::Rng) {
    let pair = random.choose_multiple(cluster.indices().map(index), 2);
    match random.usize(..3) {
        0 => cluster.network.block_link(pair[0], pair[1]),
        1 => cluster.network.block_link(pair[1], pair[0]),
        _ => cluster.network.cut(pair[0], pair[1]),
    }
}

/// `count` seeds in an ordinary run. `RINGKV_SIM_SEEDS` changes that by the same factor as the seeds of the random faults.
fn seeds(count: u64) -> Range<u64> {
    let first = env_number("RINGKV_SIM_FIRST").unwrap_or(0);
    let share = (count * env_number("RINGKV_SIM_SEEDS").unwrap_or(SEEDS)).div_ceil(SEEDS);
    let count = env_number("RINGKV_SEARCH_SEEDS").unwrap_or(share);
    // The seeds share their clusters, so a replay needs all of them.
    let variables = format!("RINGKV_SIM_FIRST={first} RINGKV_SEARCH_SEEDS={count}");
    crate::runner::print(&format!("to replay these seeds: {variables} cargo test --test simulation random_overlaps"));
    first..first + count
}

/// Settles the sets of all seeds in four clusters. `plan` gives the delays of a seed, and whether it has clients.
async fn settle_random_sets(
    seeds: Range<u64>,
    read_quorum: u16,
    plan: impl Fn(u64, &mut fastrand::Rng) -> (Delays, bool),
) {
    crate::logs::show();
    let synced = Some(AppendFsync::Always);
    let mut failures = Vec::new();
    for (nodes, is_one_dead, disks) in [(5, true, None), (5, false, synced), (3, true, synced), (3, false, None)] {
        let cluster = Setup { part_keys: &[2], disks, ..Setup::new(nodes, (3, 2, read_quorum)) }.start().await;
        if is_one_dead {
            cluster.crash(2);
        }
        for seed in seeds.clone() {
            let mut random = fastrand::Rng::with_seed(seed);
            let (delays, has_clients) = plan(seed, &mut random);
            for node in cluster.indices() {
                let delay_ms = match delays {
                    Delays::UpTo(delay_ms_max) => random.u64(..=delay_ms_max),
                    Delays::All(delay_ms) => delay_ms,
                };
                cluster.delay(node, &cluster.running(), delay_ms);
            }
            if !is_one_dead && seed % 2 == 1 {
                break_link(&cluster, &mut random);
            }
            for _ in 0..random.usize(2..6) {
                leave_intent(&cluster, &mut random);
            }
            let abandoned = ballots(&cluster);
            let clients = if has_clients { Clients::start(&cluster, 'e', &mut random) } else { Clients::default() };
            let case = format!("{nodes} nodes, one dead: {is_one_dead}, R = {read_quorum}, {delays:?}, seed {seed}");
            tracing::debug!(case, "the intents are left");
            cluster.wait_until(&format!("no intent is left: {case}"), |cluster| are_settled(cluster, &abandoned)).await;
            let errors = clients.stop(&cluster).await;
            failures.extend(errors.first().map(|error| format!("{case}: {error}")));
            until_settled(&cluster).await;
            cluster.network.heal_all();
            cluster.until_linked().await;
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Intents are settled however they overlap and wherever they are.
#[tokio::test(start_paused = true)]
async fn intents_hold_under_random_overlaps() {
    settle_random_sets(seeds(30), 2, |seed, random| (Delays::UpTo([0, 5, 30, 60][random.usize(..4)]), seed % 3 == 2))
        .await;
}

/// Clients get no error although each round trip takes three tenths of the timeout.
#[tokio::test(start_paused = true)]
async fn clients_hold_under_random_overlaps_on_slow_links() {
    for read_quorum in [1, 2] {
        settle_random_sets(seeds(4), read_quorum, |_, _| (Delays::All(30), true)).await;
    }
}

/// Node 0 begins to settle two intents that have no key in common, and a third intent at the other nodes then joins them.
#[tokio::test(start_paused = true)]
pub(crate) async fn two_settling_transactions_of_one_node_do_not_interrupt_each_other() {
    let cluster = Setup::new(3, (3, 2, 1)).start().await;
    cluster.indices().for_each(|node| cluster.delay(node, &[0, 1, 2], 5));
    cluster.deliver(1, 0, begin(cluster.next_version(1), &[b"a", b"b"]));
    cluster.deliver(1, 0, begin(cluster.next_version(1), &[b"x", b"y"]));
    let joining = cluster.next_version(1);
    for node in [1, 2] {
        cluster.deliver(1, node, begin(joining, &[b"b", b"x"]));
    }
    let mut seen = BTreeSet::new();
    while !ballots(&cluster).is_empty() {
        seen.extend(ballots(&cluster));
        cluster.sleep_ms(1).await;
        assert!(seen.len() <= 6, "three intents, an attempt for each of two, and one for all: {seen:?}");
    }
}

/// A round trip takes more than half the timeout, so each node is suspect again and again.
#[tokio::test(start_paused = true)]
async fn clients_of_distant_nodes_get_no_error() {
    settle_random_sets(5..6, 2, |_, _| (Delays::All(55), true)).await;
}
