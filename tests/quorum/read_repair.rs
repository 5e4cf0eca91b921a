//! Read repair: a read that finds replicas unequal repairs them, before its reply with R > 1, and after it with R = 1. Hints are
//! off, so that they do not repair first.

use std::sync::atomic::Ordering;

use super::support::cluster::members::{join, set_quorum};
use super::*;

/// R = 1, and this share of reads compares the replicas.
fn compared(chance: f64) -> Setup {
    three().hint_bytes_max(0).with(|config| config.read_repair_chance = chance)
}

/// Stale replies found, and replicas repaired, by the reads of `node` so far.
fn counts(cluster: &TestCluster, node: usize) -> (u64, u64) {
    let node = cluster.node(node);
    let convergence = &node.replica().convergence;
    (convergence.stale_reads.load(Ordering::Relaxed), convergence.repairs_by_read.load(Ordering::Relaxed))
}

/// Node 2 has missed the last writes of these keys.
async fn with_stale_node_2(setup: Setup, keys: &[&str]) -> std::sync::Arc<TestCluster> {
    make_node_2_stale(setup.start().await, keys).await
}

async fn make_node_2_stale(cluster: Arc<TestCluster>, keys: &[&str]) -> Arc<TestCluster> {
    for key in keys {
        assert!(cluster.set(0, key, "old").await.is_done());
    }
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    for key in keys {
        assert!(cluster.set(0, key, "new").await.is_done());
    }
    cluster.network.heal_all();
    cluster.until_linked().await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn one_read_of_any_replica_heals_the_one_that_is_stale() {
    for reader in [0, 1, 2] {
        let cluster = with_stale_node_2(compared(1.0), &["k"]).await;
        let began = Instant::now();
        let expected = if reader == 2 { "old" } else { "new" };
        assert_eq!(cluster.get(reader, "k").await, ClientReply::value(expected), "the nearest copy answers");
        assert_eq!(began.elapsed(), Duration::ZERO, "and waits for nothing");

        cluster.sleep_ms(100).await;

        assert_eq!(cluster.value_at(2, "k").as_deref(), Some("new"));
        assert_eq!(counts(&cluster, reader), (1, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn with_a_chance_of_zero_no_read_is_compared() {
    let cluster = with_stale_node_2(compared(0.0), &["k"]).await;
    assert_eq!(cluster.get(2, "k").await, ClientReply::value("old"));
    cluster.sleep_ms(1000).await;
    assert_eq!(cluster.value_at(2, "k").as_deref(), Some("old"));
    assert_eq!(counts(&cluster, 2), (0, 0));
}

/// The coordinator has no copy, so it reads from peers.
#[tokio::test(start_paused = true)]
async fn reads_that_peers_answer_are_compared_too() {
    let setup = Setup::new(5, (3, 2, 1)).hint_bytes_max(0).with(|config| config.read_repair_chance = 1.0);
    let cluster = setup.start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    assert!(cluster.set(0, &key, "v").await.is_done());
    cluster.network.heal_all();
    cluster.until_linked().await;

    assert_eq!(cluster.get(4, &key).await, ClientReply::value("v"));
    cluster.sleep_ms(100).await;

    assert_eq!(cluster.value_at(2, &key).as_deref(), Some("v"));
    assert_eq!(counts(&cluster, 4), (1, 1));
}

/// The other replicas are compared at once.
#[tokio::test(start_paused = true)]
async fn replicas_are_compared_while_one_is_away() {
    let cluster =
        Setup::new(4, (4, 2, 1)).hint_bytes_max(0).with(|config| config.read_repair_chance = 1.0).start().await;
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    assert!(cluster.set(0, "k", "v").await.is_done());
    cluster.network.heal_all();
    cluster.until_linked().await;
    cluster.crash(3);
    cluster.until_unlinked(3).await;

    assert_eq!(cluster.get(0, "k").await, ClientReply::value("v"));
    cluster.sleep_ms(100).await;

    assert_eq!(cluster.value_at(2, "k").as_deref(), Some("v"));
}

/// Reads of equal replicas count neither as stale nor as repairs.
#[tokio::test(start_paused = true)]
async fn equal_replicas_are_not_repaired() {
    let cluster = compared(1.0).start().await;
    assert!(cluster.set(0, "k", "v").await.is_done());
    for node in cluster.indices() {
        assert_eq!(cluster.get(node, "k").await, ClientReply::value("v"));
        assert_eq!(cluster.get(node, "none").await, ClientReply::nil());
        cluster.sleep_ms(100).await;
        assert_eq!(counts(&cluster, node), (0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_quorum_read_counts_what_it_repairs() {
    let setup = Setup::new(3, (3, 2, 2)).hint_bytes_max(0);
    let cluster = with_stale_node_2(setup, &["k"]).await;
    cluster.crash(1);
    cluster.until_unlinked(1).await;

    assert_eq!(cluster.get(2, "k").await, ClientReply::value("new"));

    assert_eq!(cluster.value_at(2, "k").as_deref(), Some("new"));
    assert_eq!(counts(&cluster, 2), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn reads_are_compared_by_the_quorums_in_force_and_not_by_those_of_the_start() {
    let grown = (Setup::new(1, (1, 1, 1)), vec![join(1, None), join(2, None)]);
    let changed = (Setup::new(3, (3, 2, 2)), vec![set_quorum((3, 2, 1))]);
    for (setup, changes) in [grown, changed] {
        let setup = setup.without_anti_entropy().hint_bytes_max(0).with(|config| config.read_repair_chance = 1.0);
        let cluster = setup.start().await;
        for change in changes {
            cluster.change(change).await;
        }
        let cluster = make_node_2_stale(cluster, &["k"]).await;
        assert_eq!(cluster.get(0, "k").await, ClientReply::value("new"));
        cluster.sleep_ms(100).await;
        assert_eq!(cluster.value_at(2, "k").as_deref(), Some("new"));
    }
}
