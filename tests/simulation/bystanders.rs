//! Clients that use keys of their own, beside those that a search is about. They must neither wait for these nor fail by them.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::checker::Violation;
use crate::support::cluster::TestCluster;

/// How many keys each has, and how many of them it sets or updates at a time. Each key has a connection of its own, because
/// a pipeline would be a large transaction where the searches make parts small.
const KEYS: usize = 160;
const SET_KEYS: usize = 40;
const UPDATED_KEYS: usize = 4;
/// The round trips of a SET and of an update. An update may be forwarded, and take two rounds.
const SET_ROUND_TRIPS_MAX: u32 = 2;
const UPDATE_ROUND_TRIPS_MAX: u32 = 4;

/// What the cluster of the bystanders is like.
#[derive(Clone)]
pub(crate) struct Conditions {
    pub(crate) round_trip: Duration,
    /// How much longer a request may take because a node or a link fails.
    pub(crate) failure_time: Duration,
    /// The pause after each set of requests.
    pub(crate) pause: Duration,
    /// The nodes that may fail. They have no bystander, and no key needs them.
    pub(crate) failing: Vec<usize>,
}

impl Conditions {
    /// Those of a long run in which each message takes so long.
    pub(crate) fn at_distance(cluster: &TestCluster, delay_ms: u64, has_failure: bool) -> Self {
        let round_trip = Duration::from_millis(2 * delay_ms);
        let request_timeout = cluster.config.request_timeout();
        // A failure has to be noticed, and its requests decided and repeated. Beyond a quarter of the timeout, nodes seem to fail,
        // and a request may meet that as well as a real failure.
        let failures = u32::from(has_failure) + u32::from(round_trip >= request_timeout / 4);
        let failure_time = (2 * request_timeout + 16 * round_trip) * failures;
        Self { round_trip, failure_time, pause: 2 * request_timeout, failing: Vec::new() }
    }
}

pub(crate) struct Bystanders {
    tasks: JoinSet<Result<(), Violation>>,
    stop: CancellationToken,
}

impl Bystanders {
    /// Starts one at the first node that does not fail, and one at the last.
    pub(crate) fn start(cluster: &Arc<TestCluster>, conditions: &Conditions) -> Self {
        let stop = CancellationToken::new();
        let mut nodes = cluster.running().into_iter().filter(|node| !conditions.failing.contains(node));
        let nodes = [nodes.next(), nodes.next_back()].into_iter().flatten();
        Self {
            tasks: nodes.map(|node| run(Arc::clone(cluster), node, conditions.clone(), stop.clone())).collect(),
            stop,
        }
    }

    pub(crate) async fn stop(self) -> Result<(), Violation> {
        self.stop.cancel();
        self.tasks.join_all().await.into_iter().collect()
    }
}

/// Whether at most one replica of a key is among these nodes.
pub(crate) fn keeps_quorum(cluster: &TestCluster, key: &str, failing: &[usize]) -> bool {
    cluster.replicas_of(key).iter().filter(|node| failing.contains(node)).count() < 2
}

async fn run(
    cluster: Arc<TestCluster>,
    node: usize,
    conditions: Conditions,
    stop: CancellationToken,
) -> Result<(), Violation> {
    let names = (0..).map(|number| format!("{{bystander:{node}:{number}}}"));
    let keys: Vec<_> = names.filter(|key| keeps_quorum(&cluster, key, &conditions.failing)).take(KEYS).collect();
    let mut keys = keys.iter().cycle();
    let mut clients: Vec<_> = (0..SET_KEYS).map(|_| cluster.connect(node)).collect();
    while !stop.is_cancelled() {
        let sets: Vec<_> = keys.by_ref().take(SET_KEYS).map(|key| format!("SET {key} 1")).collect();
        let updates = keys.by_ref().take(UPDATED_KEYS).map(|key| format!("INCR {key}count")).collect();
        for (commands, round_trips) in [(sets, SET_ROUND_TRIPS_MAX), (updates, UPDATE_ROUND_TRIPS_MAX)] {
            let began = Instant::now();
            clients.iter().zip(&commands).for_each(|(client, command)| client.send(&[command]));
            let mut replies = Vec::new();
            for client in &mut clients[..commands.len()] {
                replies.push(client.reply().await);
            }
            if let Some(error) = replies.iter().find(|reply| reply.as_ref().is_none_or(|text| text.starts_with('-'))) {
                return Err(format!("a bystander fails:\n{} at node {node}: {error:?}", commands[0]));
            }
            let waited = began.elapsed();
            let exceeds = |round_trips: u32| waited > conditions.round_trip * round_trips + conditions.failure_time;
            // With keyspace events, a SET is an update. The node is asked only if it matters, because the question adds to its load.
            if exceeds(round_trips) && (exceeds(UPDATE_ROUND_TRIPS_MAX) || !has_keyspace_events(&cluster, node).await) {
                return Err(format!("a bystander waits:\n{} at node {node}: {waited:?}", commands[0]));
            }
            stop.run_until_cancelled(sleep(conditions.pause)).await;
        }
    }
    Ok(())
}

async fn has_keyspace_events(cluster: &TestCluster, node: usize) -> bool {
    let reply = cluster.connect(node).pipeline(&["CONFIG GET notify-keyspace-events"]).await.remove(0);
    reply.is_some_and(|reply| !reply.trim_end().ends_with("$0"))
}
