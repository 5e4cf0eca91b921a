//! Bystanders beside clients whose requests are large, have long replies or get stuck, in a cache that may be full, while nodes fail.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::bystanders::{Bystanders, Conditions, keeps_quorum};
use crate::checker::Violation;
use crate::support::cluster::{ClientReply, Setup, TestCluster, index};
use crate::support::history::History;

/// docs/errors.md promises a reply within so many timeouts.
const REPLY_TIMEOUTS: u32 = 30;
const ALLOWANCE_BYTES: usize = 2 << 20;
const PAGE_BYTES: usize = 8 << 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Load {
    /// A large MSET, and a client that sets one of its keys.
    ManyKeys,
    /// Pipelines that count views and read pages.
    Pages,
    /// Pipelines that push to lists and trim them.
    Timelines,
    /// Transactions of keys with different replicas, which may get stuck.
    Transfers,
}

impl Load {
    /// Its keys. Those of the first two kinds keep their quorums.
    fn keys(self, cluster: &TestCluster, failing: &[usize]) -> Vec<String> {
        let all = (0..).map(|number| format!("{self:?}:{number}"));
        let safe = all.clone().filter(|key| keeps_quorum(cluster, key, failing));
        match self {
            Self::ManyKeys => safe.take(64).collect(),
            Self::Pages => safe.take(3).collect(),
            Self::Timelines | Self::Transfers => all.take(18).collect(),
        }
    }

    /// The pipeline of each of its clients.
    fn pipelines(self, keys: &[String]) -> Vec<Vec<String>> {
        let set_all = |keys: &[String]| vec![format!("MSET {} 1", keys.join(" 1 "))];
        let view = |key| [format!("HINCRBY {key} views 1"), format!("HGET {key} body")];
        let push = |key| [format!("LPUSH {key} 1"), format!("LTRIM {key} 0 9")];
        match self {
            Self::ManyKeys => vec![set_all(keys), vec![format!("SET {} 2", keys[9])]],
            Self::Pages => keys.iter().map(|key| [key; 5].into_iter().flat_map(view).collect()).collect(),
            Self::Timelines => keys.chunks(6).map(|keys| keys.iter().flat_map(push).collect()).collect(),
            Self::Transfers => keys.chunks(3).map(set_all).collect(),
        }
    }
}

pub(crate) async fn run(seed: u64, history: &History) -> Result<(), Violation> {
    let mut random = fastrand::Rng::with_seed(seed);
    let (nodes, failures) = random.choice([(3, 0), (3, 1), (5, 0), (5, 1), (5, 2), (5, 2)]).unwrap();
    let failing = random.choose_multiple(0..usize::from(nodes), failures);
    let (hangs, is_full) = (random.bool(), random.bool());
    let (read_quorum, delay_ms) = (random.u16(1..=2), random.u64(3..8));
    let loads = random.choose_multiple([Load::ManyKeys, Load::Pages, Load::Timelines, Load::Transfers], 2);
    history.log(format!("{nodes} nodes, R = {read_quorum}, {delay_ms} ms apart, full: {is_full}, {loads:?}"));
    history.log(format!("{failing:?} fail, and hang: {hangs}"));

    let cluster = Setup { part_keys: &[8], ..Setup::new(nodes, (3, 2, read_quorum)) }.start().await;
    for key in Load::Pages.keys(&cluster, &failing) {
        let reply = cluster.call(0, &format!("HSET {key} body {}", "p".repeat(PAGE_BYTES))).await;
        assert_eq!(reply, ClientReply::value(":1"));
    }
    if is_full {
        fill(&cluster).await;
    }
    cluster.indices().for_each(|node| cluster.delay(node, &cluster.running(), delay_ms));
    let request_timeout = cluster.config.request_timeout();
    let round_trip = Duration::from_millis(2 * delay_ms);
    let failure_time = if failing.is_empty() { Duration::ZERO } else { 2 * request_timeout };
    let bystanders = Bystanders::start(
        &cluster,
        &Conditions { round_trip, failure_time, pause: round_trip, failing: failing.clone() },
    );

    let live: Vec<_> = cluster.indices().filter(|node| !failing.contains(node)).collect();
    let stop = CancellationToken::new();
    let mut clients = JoinSet::new();
    for load in &loads {
        for commands in load.pipelines(&load.keys(&cluster, &failing)) {
            let may_fail = failures > 1 && matches!(load, Load::Timelines | Load::Transfers);
            let (cluster, stop, node) = (Arc::clone(&cluster), stop.clone(), *random.choice(&live).unwrap());
            clients.spawn(async move {
                while !stop.is_cancelled() {
                    send(&cluster, node, &commands, may_fail).await?;
                    cluster.sleep_ms(1).await;
                }
                Ok::<_, Violation>(())
            });
        }
    }
    sleep(request_timeout.mul_f64(1.0 + random.f64())).await;
    for &node in &failing {
        if hangs { cluster.network.freeze(index(node)) } else { cluster.crash(node) }
    }
    sleep(3 * request_timeout).await;
    bystanders.stop().await?;

    // A transaction may lock a key that has its quorum, but only if other keys have lost theirs. A pipeline is a transaction.
    for load in [Load::Timelines, Load::Transfers] {
        let keys = load.keys(&cluster, &failing).into_iter().filter(|key| keeps_quorum(&cluster, key, &failing));
        let commands: Vec<_> = keys.map(|key| format!("EXPIRE {key} 999")).collect();
        send(&cluster, live[0], &commands, failures > 1).await?;
    }
    stop.cancel();
    clients.join_all().await.into_iter().collect()
}

/// Gives each node a limit that leaves little room.
async fn fill(cluster: &TestCluster) {
    assert_eq!(cluster.call(0, "CONFIG SET maxmemory-policy volatile-lru").await, ClientReply::value("+OK"));
    for node in cluster.indices().map(|node| cluster.node(node)) {
        let memory = &node.local().memory;
        memory.set_allowance_min(ALLOWANCE_BYTES);
        memory.set_limit(ALLOWANCE_BYTES as u64 / 4);
    }
}

async fn send(cluster: &TestCluster, node: usize, commands: &[String], may_fail: bool) -> Result<(), Violation> {
    let request = format!("{} at node {node}", commands[0]);
    let mut client = cluster.connect(node);
    client.send(commands);
    for _ in commands {
        let reply = timeout(cluster.config.request_timeout() * REPLY_TIMEOUTS, client.reply()).await;
        let reply = reply.map_err(|_| format!("a request gets no reply:\n{request}"))?.expect("its node is up");
        if reply.starts_with('-') && !may_fail {
            return Err(format!("an error with a quorum up:\n{request}: {reply}"));
        }
    }
    Ok(())
}
