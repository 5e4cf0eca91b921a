//! A node whose disk has failed and whose memory is full declines values, and so is a node that catches up.

use std::sync::Arc;
use std::time::Duration;

use ringkv::config::AppendFsync;
use ringkv::disk::SimulatedDirectory;
use tokio::time::timeout;

use crate::support::cluster::members::leave;
use crate::support::cluster::{ClientReply, Setup, TestCluster, slot};

/// The node without room.
const FULL: usize = 1;
const KEYS: usize = 60;
const REQUEST_TIMEOUT_MS: u64 = 400;

/// The values take several times the memory of a node. Only a catch-up repairs a replica.
fn setup(nodes: u16, quorum: (u16, u16, u16)) -> Setup {
    let setup = Setup::new(nodes, quorum).with(|config| config.request_timeout_ms = REQUEST_TIMEOUT_MS);
    let setup = setup.without_anti_entropy().hint_bytes_max(0);
    Setup { disks: Some(AppendFsync::Always), maxmemory: 64 << 10, cold_bytes_max: 1 << 30, ..setup }
}

fn value(key: usize) -> String {
    format!("{key:08}").repeat(500)
}

async fn ask(cluster: &TestCluster, node: usize, command: &str) -> String {
    cluster.connect(node).last_reply(&[command]).await
}

async fn fail_disk(cluster: &TestCluster, node: usize) {
    cluster.directory(node).fail_after(Some(0));
    // A node notices that at its next write, which may fail.
    let is_kept = |key: &&str| cluster.replicas_of(key).contains(&node);
    let key = ["small", "a", "b", "c", "d"].into_iter().find(is_kept).expect("it keeps one of these keys");
    cluster.call(0, &format!("SET {key} 1")).await;
    cluster.wait_until("the log fails", |cluster| !cluster.node(node).replica().is_disk_well()).await;
    // It closes the connections whose requests have begun by then.
    cluster.sleep_ms(10).await;
}

/// A cluster in which [`FULL`] has declined most writes of its own clients.
async fn with_declined_writes(setup: Setup) -> Arc<TestCluster> {
    let cluster = setup.start().await;
    fail_disk(&cluster, FULL).await;
    for key in 0..KEYS {
        assert_eq!(ask(&cluster, FULL, &format!("SET k{key} {}", value(key))).await, "+OK");
        cluster.sleep_ms(20).await;
    }
    assert!(ask(&cluster, FULL, "READY").await.starts_with("-LOADING"));
    cluster
}

async fn assert_readable(cluster: &TestCluster, node: usize) {
    for key in 0..KEYS {
        assert!(
            cluster.get(node, &format!("k{key}")).await == ClientReply::value(&value(key)),
            "k{key} at node {node}"
        );
    }
}

async fn until_caught_up(cluster: &TestCluster, node: usize) {
    cluster.wait_until("the node has caught up", |cluster| !cluster.is_syncing(node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_without_room_is_not_ready_until_it_has_fetched_what_it_declined() {
    let cluster = with_declined_writes(setup(3, (3, 2, 1))).await;
    cluster.sleep_ms(4_000).await;
    assert!(ask(&cluster, FULL, "READY").await.starts_with("-LOADING"));
    assert_readable(&cluster, FULL).await;
    for node in cluster.indices() {
        assert_eq!(cluster.count(node).await, Ok(KEYS as u64 + 1));
    }

    cluster.repair_disks().await;
    until_caught_up(&cluster, FULL).await;
    assert_eq!(ask(&cluster, FULL, "READY").await, "+READY");
    cluster.isolate(FULL);
    assert_readable(&cluster, FULL).await;
}

#[tokio::test(start_paused = true)]
async fn the_tracking_clients_of_a_node_without_room_are_told_of_changes() {
    let cluster = with_declined_writes(setup(3, (3, 2, 2))).await;
    for tracking in ["CLIENT TRACKING ON", "CLIENT TRACKING ON BCAST PREFIX small"] {
        let mut client = cluster.connect(FULL);
        client.pipeline(&["HELLO 3", tracking, "GET small"]).await;
        assert!(ask(&cluster, 0, "INCR small").await.starts_with(':'));
        client.forget_pushes();
        let push = timeout(Duration::from_millis(REQUEST_TIMEOUT_MS), client.push()).await;
        assert!(push.expect("an invalidation comes").unwrap().contains("invalidate"), "{tracking}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_only_fallen_behind_catches_up_from_one_other_replica() {
    let cluster = with_declined_writes(setup(3, (3, 2, 2))).await;
    cluster.crash(0);
    cluster.repair_disks().await;
    until_caught_up(&cluster, FULL).await;
    assert_readable(&cluster, FULL).await;
    assert_eq!(ask(&cluster, FULL, "INCR small").await, ":2");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_fallen_behind_passes_on_the_writes_that_it_has_acknowledged() {
    let cluster = setup(3, (3, 2, 2)).start().await;
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    assert!(cluster.set(0, "rare", "v").await.is_done());
    cluster.network.heal_all();
    cluster.until_linked().await;
    fail_disk(&cluster, FULL).await;
    for key in 0..KEYS {
        assert_eq!(ask(&cluster, 0, &format!("SET k{key} {}", value(key))).await, "+OK");
        cluster.sleep_ms(20).await;
    }
    assert!(cluster.is_syncing(FULL));

    cluster.replace_directory(0, Some(SimulatedDirectory::default()));
    cluster.start(0);
    until_caught_up(&cluster, 0).await;
    assert_eq!(cluster.get(0, "rare").await, ClientReply::value("v"));
}

#[tokio::test(start_paused = true)]
async fn reads_go_on_when_one_disk_after_the_other_fills_up() {
    let cluster = with_declined_writes(setup(3, (3, 2, 2))).await;
    cluster.sleep_ms(REQUEST_TIMEOUT_MS).await;
    for node in [0, 2] {
        cluster.directory(node).fail_after(Some(0));
        cluster.node(node).local().memory.set_limit(1 << 10);
    }
    for key in 0..10 {
        assert_ne!(cluster.call(0, &format!("SET refused{key} {}", value(key))).await, ClientReply::value("+OK"));
    }
    for node in cluster.indices() {
        assert_eq!(cluster.get(node, "small").await, ClientReply::value("1"), "at node {node}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_without_room_can_leave() {
    let cluster = with_declined_writes(setup(4, (3, 2, 2))).await;
    cluster.change(leave(FULL)).await;
    assert!(cluster.has_left(FULL));
    assert_readable(&cluster, 0).await;
}

#[tokio::test(start_paused = true)]
async fn the_only_replica_stays_ready_and_reads_its_own_copies() {
    let cluster = setup(1, (1, 1, 1)).start().await;
    assert!(cluster.set(0, "kept", "v").await.is_done());
    fail_disk(&cluster, 0).await;
    let node = cluster.node(0);
    node.local().memory.set_limit(1);
    cluster.sleep_ms(2 * REQUEST_TIMEOUT_MS).await;
    assert!(ask(&cluster, 0, "SET refused v").await.starts_with("-MISCONF"));
    assert_eq!(ask(&cluster, 0, "READY").await, "+READY");
    let slot = slot("kept");
    let read =
        node.coordinator.read_local_with(node.coordinator.quorum(), slot, b"kept", node.replica().wall.now(), |_| ());
    assert_eq!(read, Some(()));
}
