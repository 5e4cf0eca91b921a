//! Many clients of distant nodes count up the same two keys, in pipelines and transactions, while a link or a node fails.
//!
//! None may get an error, each number has to be handed out once, and the writes have to end when the clients stop.

use std::sync::Arc;

use tokio::task::JoinSet;

use crate::bystanders::{Bystanders, Conditions};
use crate::checker::Violation;
use crate::overlapping_intents::break_link;
use crate::support::cluster::{ClientReply, Setup, TestCluster};
use crate::support::history::History;

const COUNTERS: [&str; 2] = ["a", "b"];
/// How long a message takes. A round trip takes up to the quarter of the request timeout that the manual allows.
const DELAYS_MS: [u64; 4] = [2, 10, 20, 25];
/// After this time the nodes have measured their round trips anew.
const MEASURING_MS: u64 = 10_000;
/// Long enough for a request that starves to pass its deadline.
const LOAD_TIMEOUTS: u64 = 30;
/// So long may the nodes go on writing after the last reply.
const CLEANUP_TIMEOUTS: u64 = 20;
const PIPELINE_LENGTH: usize = 8;

/// A counter, and the number that a client has got from it.
type Count = (&'static str, usize);

/// What a client sends again and again.
#[derive(Clone, Copy, Debug)]
enum Request {
    Read(&'static str),
    Increment(&'static str),
    /// Increments of both counters in turn.
    Pipeline,
    /// An increment of each counter.
    Transaction,
}

impl Request {
    fn incremented(self) -> Vec<&'static str> {
        match self {
            Self::Read(_) => Vec::new(),
            Self::Increment(key) => vec![key],
            Self::Pipeline => COUNTERS.into_iter().cycle().take(PIPELINE_LENGTH).collect(),
            Self::Transaction => COUNTERS.into(),
        }
    }

    fn commands(self) -> Vec<String> {
        let increments = self.incremented().into_iter().map(|key| format!("INCR {key}"));
        match self {
            Self::Read(key) => vec![format!("GET {key}")],
            Self::Increment(_) | Self::Pipeline => increments.collect(),
            Self::Transaction => ["MULTI".into()].into_iter().chain(increments).chain(["EXEC".into()]).collect(),
        }
    }
}

pub(crate) async fn run(seed: u64, history: &History) -> Result<(), Violation> {
    let mut random = fastrand::Rng::with_seed(seed);
    let (nodes, delay_ms) = ([3, 5][random.usize(..2)], DELAYS_MS[random.usize(..DELAYS_MS.len())]);
    let (read_quorum, client_count) = (random.u16(1..=2), [8, 80][random.usize(..2)]);
    history.log(format!("{nodes} nodes, R = {read_quorum}, {client_count} clients, {delay_ms} ms apart"));
    let cluster = Setup::new(nodes, (3, 2, read_quorum)).start().await;
    cluster.indices().for_each(|node| cluster.delay(node, &cluster.running(), delay_ms));
    cluster.sleep_ms(MEASURING_MS).await;

    let load_ms = LOAD_TIMEOUTS * cluster.config.request_timeout_ms;
    let failing_node = (seed % 4 >= 2).then(|| random.usize(cluster.indices()));
    let live_nodes: Vec<_> = cluster.indices().filter(|&node| Some(node) != failing_node).collect();
    let conditions = Conditions::at_distance(&cluster, delay_ms, !seed.is_multiple_of(4));
    let bystanders =
        Bystanders::start(&cluster, &Conditions { failing: failing_node.into_iter().collect(), ..conditions });
    let mut clients = JoinSet::new();
    for _ in 0..client_count {
        let key = random.choice(COUNTERS).unwrap();
        let requests = [Request::Read(key), Request::Increment(key), Request::Pipeline, Request::Transaction];
        let (node, request) = (*random.choice(&live_nodes).unwrap(), random.choice(requests).unwrap());
        clients.spawn(repeat(Arc::clone(&cluster), node, request, cluster.elapsed_ms() + load_ms));
    }
    cluster.sleep_ms(random.u64(..load_ms / 4)).await;
    match (failing_node, seed % 2 == 1) {
        (None, false) => {}
        (None, true) => break_link(&cluster, &mut random),
        (Some(node), false) => cluster.crash(node),
        (Some(node), true) => cluster.isolate(node),
    }
    let counts = clients.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?.concat();
    bystanders.stop().await?;
    check_that_writes_end(&cluster, &live_nodes).await?;
    check_counts(&cluster, live_nodes[0], &counts).await
}

/// One client.
async fn repeat(
    cluster: Arc<TestCluster>,
    node: usize,
    request: Request,
    until_ms: u64,
) -> Result<Vec<Count>, Violation> {
    let (mut client, mut counts) = (cluster.connect(node), Vec::new());
    while cluster.elapsed_ms() < until_ms {
        tracing::debug!(node, ?request, "a client sends");
        let replies = client.pipeline(&request.commands()).await;
        tracing::debug!(node, ?request, ?replies, "a client gets");
        let lines = || replies.iter().flat_map(|reply| reply.as_ref().expect("its node is up").lines());
        if let Some(error) = lines().find(|line| line.starts_with('-')) {
            return Err(format!("an error with a quorum up:\n{error}\nfor {request:?} at node {node}"));
        }
        let numbers = lines().filter_map(|line| line.strip_prefix(':')).map(|digits| digits.parse::<usize>().unwrap());
        counts.extend(request.incremented().into_iter().zip(numbers));
        cluster.sleep_ms(50).await;
    }
    Ok(counts)
}

/// A replica may still get a copy, but no key may get a new version.
async fn check_that_writes_end(cluster: &TestCluster, nodes: &[usize]) -> Result<(), Violation> {
    let versions = async || {
        cluster.sleep_ms(CLEANUP_TIMEOUTS * cluster.config.request_timeout_ms).await;
        COUNTERS.map(|key| nodes.iter().filter_map(|&node| cluster.version_at(node, key)).max())
    };
    let (before, after) = (versions().await, versions().await);
    if before == after { Ok(()) } else { Err(format!("writes without clients:\n{before:?}\n{after:?}")) }
}

async fn check_counts(cluster: &TestCluster, node: usize, counts: &[Count]) -> Result<(), Violation> {
    for key in COUNTERS {
        let mut numbers: Vec<_> = counts.iter().filter(|count| count.0 == key).map(|count| count.1).collect();
        numbers.sort_unstable();
        let next = cluster.call(node, &format!("INCR {key}")).await;
        let is_exact = numbers.iter().copied().eq(1..=numbers.len());
        if !is_exact || next != ClientReply::value(&format!(":{}", numbers.len() + 1)) {
            return Err(format!("an increment is lost or repeated:\n{key} gave {numbers:?}, and then {next:?}"));
        }
    }
    Ok(())
}
