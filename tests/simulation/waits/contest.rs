//! Runs the clients of a contest, first each alone and then all together, and judges their waits.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::requests::{PART_KEYS, Request, WithSlowScript};
use crate::bystanders::{Bystanders, Conditions};
use crate::checker::Violation;
use crate::support::cluster::client::Client;
use crate::support::cluster::{Setup, TestCluster, index};

pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// A request may wait so many times as long as those of all clients take alone. A plain write may wait for them as itself, for its
/// decision and as an update, and each of them may need two attempts.
const TIMES_ALONE: u32 = 6;
/// It may wait for so many round trips more. Alone, the smallest requests take none or one.
const ROUND_TRIPS_MORE: u32 = 60;
/// All clients go on until each has had so many replies.
const REPLIES_MIN: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fault {
    None,
    /// Nodes 0 and 1 do not reach each other, and go on proposing, as they do until all nodes have noticed that.
    CutLink,
    /// Node 0 cannot dial node 1.
    OneWayLink,
    DeadZone,
}

impl Fault {
    /// The nodes of the first of three zones.
    pub(super) fn dead_zone(nodes: usize) -> Range<usize> {
        0..nodes.div_ceil(3)
    }
}

#[derive(Debug)]
pub(super) struct Contest {
    pub(super) seed: u64,
    pub(super) nodes: usize,
    pub(super) read_quorum: u16,
    pub(super) has_fixed_proposers: bool,
    /// How long messages to and from the last node take. All others take a millisecond.
    pub(super) far_ms: u64,
    pub(super) fault: Fault,
    /// The node and the request of each.
    pub(super) clients: Vec<(usize, Request)>,
}

/// The waits of one client.
pub(super) struct Waits {
    pub(super) alone: Duration,
    pub(super) longest: Duration,
}

impl Contest {
    /// Starts the cluster, without the fault.
    pub(super) async fn start(&self) -> Arc<TestCluster> {
        let mut setup = Setup::new(self.nodes.try_into().unwrap(), (3, 2, self.read_quorum)).seed(self.seed);
        setup.config.request_timeout_ms = REQUEST_TIMEOUT.as_millis().try_into().unwrap();
        let zones = (0..self.nodes).map(|node| format!("zone-{}", node * 3 / self.nodes));
        setup.config.zones = setup.config.nodes.iter().map(|node| node.id.clone()).zip(zones).collect();
        setup.fast_paths.one_round_updates = !self.has_fixed_proposers;
        setup.fast_paths.avoids_broken_links = self.fault != Fault::CutLink;
        setup.part_keys = PART_KEYS;
        setup.executor = |commands| Arc::new(WithSlowScript(commands));
        let cluster = setup.without_anti_entropy().start().await;
        for (from, to) in cluster.indices().flat_map(|from| (0..self.nodes).map(move |to| (from, to))) {
            cluster.delay(from, &[to], if from.max(to) == self.nodes - 1 { self.far_ms } else { 1 });
        }
        cluster
    }

    /// Returns the waits of each client.
    pub(super) async fn run(&self) -> Result<Vec<Waits>, Violation> {
        let cluster = self.start().await;
        match self.fault {
            Fault::None => {}
            Fault::CutLink => cluster.network.cut(index(0), index(1)),
            Fault::OneWayLink => cluster.network.block_link(index(0), index(1)),
            Fault::DeadZone => Fault::dead_zone(self.nodes).for_each(|node| cluster.crash(node)),
        }
        tokio::time::sleep(2 * REQUEST_TIMEOUT).await;
        let mut alone = Vec::new();
        for &(node, request) in &self.clients {
            alone.push(timed(&mut cluster.connect(node), (node, request), 10 * REQUEST_TIMEOUT).await?);
            cluster.sleep_ms(100).await;
        }
        let round_trip = Duration::from_millis(2 * self.far_ms);
        let limit = TIMES_ALONE * alone.iter().sum::<Duration>() + ROUND_TRIPS_MORE * round_trip;
        let failure_time = if self.fault == Fault::None { Duration::ZERO } else { 2 * round_trip };
        let bystanders = Bystanders::start(
            &cluster,
            &Conditions { round_trip, failure_time, pause: limit / 40, failing: Vec::new() },
        );
        let unfinished = Arc::new(AtomicUsize::new(self.clients.len()));
        let compete = |&(node, request): &(usize, Request)| {
            tokio::spawn(compete(cluster.connect(node), (node, request), limit, Arc::clone(&unfinished)))
        };
        let clients: Vec<_> = self.clients.iter().map(compete).collect();
        let mut waits = Vec::new();
        for (client, alone) in clients.into_iter().zip(alone) {
            waits.push(Waits { alone, longest: client.await.unwrap()? });
        }
        bystanders.stop().await.map(|()| waits)
    }
}

/// Sends a request again and again, until no client is unfinished. Returns the longest wait.
async fn compete(
    mut client: Client,
    request: (usize, Request),
    limit: Duration,
    unfinished: Arc<AtomicUsize>,
) -> Result<Duration, Violation> {
    let (mut longest, mut replies) = (Duration::ZERO, 0);
    while unfinished.load(Ordering::Relaxed) > 0 {
        let wait = timed(&mut client, request, limit).await.inspect_err(|_| unfinished.store(0, Ordering::Relaxed))?;
        longest = longest.max(wait);
        replies += 1;
        if replies == REPLIES_MIN {
            _ = unfinished.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |count| count.checked_sub(1));
        }
        if wait.is_zero() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    Ok(longest)
}

/// How long a request of a client at some node takes.
pub(super) async fn timed(
    client: &mut Client,
    (node, request): (usize, Request),
    limit: Duration,
) -> Result<Duration, Violation> {
    let began = Instant::now();
    let replies = timeout(limit, client.pipeline(&request.commands())).await;
    let replies =
        replies.map_err(|_| format!("a request starves:\n{request:?} at node {node} takes over {limit:?}"))?;
    match replies.iter().find(|reply| reply.as_ref().is_none_or(|text| text.starts_with('-') || text.contains("\n-"))) {
        Some(error) => Err(format!("a request fails:\n{request:?} at node {node}: {error:?}")),
        None => Ok(began.elapsed()),
    }
}
