//! The steps that these scenarios share.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use crate::support::cluster::client::Client;
use crate::support::cluster::transfers::update_of;
use crate::support::cluster::{ClientReply, Setup, TestCluster, index};

/// With this timeout, a node is not suspect until it has been silent for a second.
pub(super) const TIMEOUT_MS: u64 = 4_000;
/// The wait after a request is sent.
const SEND_MS: u64 = 5;

/// A cluster whose quorums are majorities, and in which only requests copy records.
pub(crate) fn majorities(nodes: u16, replicas: u16) -> Setup {
    let majority = replicas / 2 + 1;
    let setup = Setup::new(nodes, (replicas, majority, majority)).without_anti_entropy().hint_bytes_max(0);
    setup.with(|config| config.request_timeout_ms = TIMEOUT_MS)
}

/// The cluster and its nodes: the replicas of `k` in the order in which they become its proposer, and then the others.
pub(crate) async fn start<const NODES: usize>(setup: Setup) -> (Arc<TestCluster>, [usize; NODES]) {
    let cluster = setup.start().await;
    let replicas = cluster.replicas_of("k");
    let others = cluster.indices().filter(|node| !replicas.contains(node));
    let nodes: Vec<usize> = replicas.iter().copied().chain(others).collect();
    (cluster, nodes.try_into().unwrap())
}

/// What `from` sends to these nodes from now on does not arrive. What it has sent before does.
pub(crate) fn mute(cluster: &TestCluster, from: usize, to: &[usize]) {
    cluster.delay(from, to, 600_000);
}

/// Cuts the link between two nodes, and lets both notice it.
pub(crate) async fn unlink(cluster: &TestCluster, one: usize, other: usize) {
    cluster.network.cut(index(one), index(other));
    cluster.wait_until("the link is down", |_| !cluster.is_linked(one, other) && !cluster.is_linked(other, one)).await;
}

/// Sends a command, and returns its client when the messages without a delay have arrived.
pub(crate) async fn send(cluster: &TestCluster, node: usize, command: &str) -> Client {
    let client = cluster.connect(node);
    client.send(&[command]);
    cluster.sleep_ms(SEND_MS).await;
    client
}

/// All replicas promise the update of two rounds that `sending` begins. Its write reaches only the proposer and `holders`.
async fn interrupt<T>(
    cluster: &TestCluster,
    proposer: usize,
    holders: &[usize],
    sending: impl Future<Output = T>,
) -> T {
    let mut others: Vec<usize> = cluster.indices().filter(|&node| node != proposer).collect();
    cluster.delay(proposer, &others, 2 * SEND_MS);
    let sent = sending.await;
    others.retain(|node| !holders.contains(node));
    mute(cluster, proposer, &others);
    cluster.sleep_ms(5 * SEND_MS).await;
    let written = cluster.version_at(proposer, "k");
    assert!(written.is_some() && holders.iter().all(|&node| cluster.version_at(node, "k") == written));
    sent
}

/// Sends an update of two rounds whose write reaches only its proposer and `holders`, and freezes the origin.
pub(super) async fn attempt(
    cluster: &TestCluster,
    [origin, proposer]: [usize; 2],
    command: &str,
    holders: &[usize],
) -> Client {
    let client = interrupt(cluster, proposer, holders, send(cluster, origin, command)).await;
    cluster.network.freeze(index(origin));
    client
}

/// Such an attempt of `INCR k`, whose proposer dies. Returns its reply, for which it is decided only after the steps in `meanwhile`.
/// Those steps may need the origin, so it keeps running, and only the request is not polled.
pub(super) async fn increment_across(
    cluster: &TestCluster,
    [origin, proposer, holder]: [usize; 3],
    meanwhile: impl Future<Output = ()>,
) -> String {
    let mut request = Box::pin(cluster.update_at_once(origin, vec![update_of(&["INCR", "k"])]));
    interrupt(cluster, proposer, &[holder], timeout(Duration::from_millis(SEND_MS), &mut request)).await.unwrap_err();
    crash(cluster, proposer).await;
    cluster.indices().for_each(|node| cluster.delay(proposer, &[node], 0));
    meanwhile.await;
    request.await.remove(0)
}

/// Ends the process of `node`, and lets the others notice it.
pub(crate) async fn crash(cluster: &TestCluster, node: usize) {
    cluster.crash(node);
    cluster.until_unlinked(node).await;
}

/// Takes a step while `node` is frozen.
pub(super) async fn without<T>(cluster: &TestCluster, node: usize, step: impl Future<Output = T>) -> T {
    cluster.network.freeze(index(node));
    let result = step.await;
    cluster.network.thaw(index(node));
    cluster.sleep_ms(SEND_MS).await;
    result
}

pub(crate) async fn reply(mut client: Client) -> ClientReply {
    ClientReply::of(client.reply().await)
}

/// Lets a frozen origin go on, and returns the reply of its client.
pub(super) async fn resume(cluster: &TestCluster, origin: usize, client: Client) -> ClientReply {
    cluster.network.thaw(index(origin));
    reply(client).await
}

/// Has these nodes drop all their entries, as full ledgers do.
pub(super) fn drop_entries(cluster: &TestCluster, nodes: &[usize]) {
    for &node in nodes {
        cluster.node(node).replica().store.ledger.drop_below(cluster.next_version(node).hlc());
    }
}
