//! Quorums under faults. Each test is a scenario that shows what a rule is there for.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod all_nodes;
mod backlog;
mod client_quorums;
mod clocks;
mod contention;
mod convergence;
mod counting_peers;
mod deltas;
mod distant_repairs;
mod expiry;
mod flushes;
mod groups;
mod health;
mod hints;
mod idle_times;
mod indeterminate_writes;
mod large_values;
mod listings;
mod members;
mod notices;
mod one_round;
mod overload;
mod persistence;
mod probed_engine;
mod proposers;
mod read_repair;
mod reads;
mod references;
mod releases;
mod removal_events;
mod renames;
mod restarts;
mod rolling_restarts;
mod scans;
mod search;
mod slow_nodes;
mod stalls;
mod strict;
#[path = "../support/mod.rs"]
mod support;
mod tombstones;
mod transactions;
mod updates;
mod waits;
mod write_coalescing;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use ringkv::peer::{Hello, LocalNode, PeerReply, PeerRequest};
use ringkv::store::Lookup;
use ringkv::time::UnixMs;
use ringkv::version::{Incarnation, Version};
use tokio::time::{Instant, timeout};

use support::cluster::{ClientReply, Setup, TestCluster, encoded, index, slot, write};

const HOUR_MS: i64 = 3_600_000;

/// How far a version may be ahead of a node's wall clock.
const AHEAD_MAX: Duration = Duration::from_millis(1 << 47);

/// Makes `node` stamp its writes so far ahead that nodes with a slower wall clock refuse them.
fn stamp_at_the_limit(cluster: &TestCluster, node: usize) {
    let node = cluster.node(node);
    node.replica().clock.tick(node.replica().wall.now().after(AHEAD_MAX));
}

/// Starts three nodes, of which node 2 refuses the writes of node 0 for 20 seconds.
async fn with_node_2_refusing(setup: Setup) -> Arc<TestCluster> {
    let cluster = setup.skews_ms(&[0, 0, -20_000]).start().await;
    stamp_at_the_limit(&cluster, 0);
    cluster
}

/// N=3, W=2, R=1 on three nodes, as cluster.toml has it.
fn three() -> Setup {
    Setup::new(3, (3, 2, 1))
}

/// The same cluster after nodes 1 and 2 have crashed.
async fn with_only_node_0() -> Arc<TestCluster> {
    let cluster = three().start().await;
    for node in [1, 2] {
        cluster.crash(node);
    }
    for node in [1, 2] {
        cluster.until_unlinked(node).await;
    }
    cluster
}

fn done() -> ClientReply {
    ClientReply::Done { existed: false }
}

/// A version that `node` could stamp now.
fn next_version(cluster: &TestCluster, node: usize) -> Version {
    let node = cluster.node(node);
    let replica = node.replica();
    Version::new(replica.clock.tick(replica.wall.now()), replica.number, replica.incarnation())
}
