//! The id that tells apart two clusters with the same configuration.

use std::sync::Arc;

use ringkv::config::AppendFsync;
use ringkv::disk::SimulatedDirectory;

use crate::support::cluster::{ClientReply, Setup, TestCluster};

/// A cluster that is founded so much later than others.
async fn start(later_ms: i64) -> Arc<TestCluster> {
    let cluster =
        Setup { disks: Some(AppendFsync::Always), ..Setup::new(3, (3, 2, 1)) }.skews_ms(&[later_ms; 3]).start().await;
    cluster.sleep_ms(10).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn the_directory_of_another_cluster_is_not_believed_even_after_a_restart_of_all() {
    let cluster = start(0).await;
    cluster.set(0, "k", "own").await;
    let other = start(10_000).await;
    assert_eq!(other.flush(0).await, ClientReply::Done { existed: false });
    other.set(0, "k", "foreign").await;
    other.stop(2);
    let own = cluster.directory(2);
    cluster.indices().for_each(|node| cluster.stop(node));
    cluster.set_directory(2, Some(other.directory(2)));
    cluster.indices().for_each(|node| cluster.start(node));
    cluster.sleep_ms(60_000).await;
    for node in [0, 1] {
        assert!(!cluster.is_linked(node, 2) && !cluster.is_linked(2, node));
        assert_eq!(cluster.value_at(node, "k").as_deref(), Some("own"));
    }
    cluster.stop(2);
    cluster.set_directory(2, Some(own));
    cluster.start(2);
    cluster.until_in_sync().await;
    assert_eq!(cluster.value_at(2, "k").as_deref(), Some("own"));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_away_brings_back_the_id_that_all_others_have_lost() {
    let cluster = start(0).await;
    let id = cluster.node(2).local().history.cluster_id();
    assert!(id.is_some());
    cluster.indices().for_each(|node| cluster.stop(node));
    for node in [0, 1] {
        cluster.set_directory(node, Some(SimulatedDirectory::default()));
        cluster.start(node);
    }
    cluster.sleep_ms(60_000).await;
    assert_eq!(cluster.node(0).local().history.cluster_id(), None);
    cluster.start(2);
    cluster.until_in_sync().await;
    assert!(cluster.indices().all(|node| cluster.node(node).local().history.cluster_id() == id));
}
