//! Quorums under faults. Each test is a scenario that shows what a rule is there for.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[path = "quorum/backlog.rs"]
mod backlog;
#[path = "quorum/client_quorums.rs"]
mod client_quorums;
#[path = "quorum/clocks.rs"]
mod clocks;
#[path = "quorum/contention.rs"]
mod contention;
#[path = "quorum/convergence.rs"]
mod convergence;
#[path = "quorum/counting_peers.rs"]
mod counting_peers;
#[path = "quorum/deltas.rs"]
mod deltas;
#[path = "quorum/distant_repairs.rs"]
mod distant_repairs;
#[path = "quorum/expiry.rs"]
mod expiry;
#[path = "quorum/flushes.rs"]
mod flushes;
#[path = "quorum/groups.rs"]
mod groups;
#[path = "quorum/health.rs"]
mod health;
#[path = "quorum/hints.rs"]
mod hints;
#[path = "quorum/indeterminate_writes.rs"]
mod indeterminate_writes;
#[path = "quorum/large_values.rs"]
mod large_values;
#[path = "quorum/members.rs"]
mod members;
#[path = "quorum/one_round.rs"]
mod one_round;
#[path = "quorum/overload.rs"]
mod overload;
#[path = "quorum/probed_engine.rs"]
mod probed_engine;
#[path = "quorum/proposers.rs"]
mod proposers;
#[path = "quorum/read_repair.rs"]
mod read_repair;
#[path = "quorum/reads.rs"]
mod reads;
#[path = "quorum/releases.rs"]
mod releases;
#[path = "quorum/removal_events.rs"]
mod removal_events;
#[path = "quorum/restarts.rs"]
mod restarts;
#[path = "quorum/rolling_restarts.rs"]
mod rolling_restarts;
#[path = "quorum/scans.rs"]
mod scans;
#[path = "quorum/search.rs"]
mod search;
#[path = "quorum/slow_nodes.rs"]
mod slow_nodes;
#[path = "quorum/stalls.rs"]
mod stalls;
#[path = "quorum/strict.rs"]
mod strict;
mod support;
#[path = "quorum/tombstones.rs"]
mod tombstones;
#[path = "quorum/transactions.rs"]
mod transactions;
#[path = "quorum/updates.rs"]
mod updates;
#[path = "quorum/waits.rs"]
mod waits;
#[path = "quorum/write_coalescing.rs"]
mod write_coalescing;
#[path = "quorum/writes.rs"]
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
