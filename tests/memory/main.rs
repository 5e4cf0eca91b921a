//! Whatever clients send, a node stays within `maxmemory` and its margin, and goes on serving the others.
//!
//! The nodes run in this process and in paused time, with a quarter of the real allowance of working memory, so that less data is needed.
//! `RINGKV_EXAMPLES=word` chooses the examples with this word. `scripts/costly.sh` sends them to real nodes.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod allocator;
mod bulk;
mod cold;
mod commands;
mod connections;
mod examples;
mod full_cache;
mod growth;
mod indexes;
mod long_writes;
mod pipelines;
#[path = "../support/mod.rs"]
mod support;

use std::sync::Arc;

use tokio::sync::{Mutex, MutexGuard};

use support::cluster::{Setup, TestCluster};

const ALLOWANCE: usize = 16 << 20;
/// That of a real node is larger, since it has a disk, and pages that are only partly used.
const MARGIN: usize = 2 * ALLOWANCE;

/// Starts a cluster without a limit. The allocator counts for the whole process, so no other one starts while the guard exists.
async fn start(nodes: u16, read_quorum: u16) -> (MutexGuard<'static, ()>, Arc<TestCluster>) {
    start_with(nodes, read_quorum, std::convert::identity).await
}

/// As [`start`], with a setup that `adjust` has changed.
async fn start_with(
    nodes: u16,
    read_quorum: u16,
    adjust: impl FnOnce(Setup) -> Setup,
) -> (MutexGuard<'static, ()>, Arc<TestCluster>) {
    static ALONE: Mutex<()> = Mutex::const_new(());
    let alone = ALONE.lock().await;
    let setup =
        Setup::new(nodes, (nodes.min(3), nodes.min(2), read_quorum)).with(|config| config.request_timeout_ms = 1000);
    let cluster = adjust(setup).start().await;
    cluster.indices().for_each(|node| cluster.node(node).local().memory.set_allowance_min(ALLOWANCE));
    set_key_limit(&cluster, usize::MAX / 4);
    (alone, cluster)
}

/// Gives all nodes a `maxmemory` that leaves so much to the keys.
fn set_key_limit(cluster: &TestCluster, bytes: usize) {
    let process = if bytes > 32 << 20 { 20 << 20 } else { 0 };
    cluster.indices().for_each(|node| cluster.node(node).local().memory.set_limit((bytes + process) as u64));
}

/// The reply to a command at the first node.
async fn ask(cluster: &TestCluster, command: &str) -> String {
    cluster.connect(0).pipeline(&[command]).await.remove(0).unwrap()
}

/// The number of keys, once eviction has had its time.
async fn key_count(cluster: &TestCluster) -> usize {
    cluster.sleep_ms(1000).await;
    ask(cluster, "DBSIZE").await[1..].parse().unwrap()
}

/// The largest value of a field of INFO at any node.
async fn figure(cluster: &TestCluster, field: &str) -> usize {
    let mut most = 0;
    for node in cluster.indices() {
        let info = cluster.connect(node).pipeline(&["INFO everything"]).await.remove(0).unwrap();
        most = most
            .max(info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':')).unwrap().parse().unwrap());
    }
    most
}
