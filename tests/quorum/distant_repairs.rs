//! Between distant nodes, a repair takes few round trips however many keys it brings.

use ringkv::record::Record;
use ringkv::store::NewValue;

use super::support::cluster::members::join;
use super::*;

const ROUND_TRIP_MS: u64 = 50;
const KEYS: usize = 30_000;

/// Three nodes with the default timeout, and a spare machine, all a round trip apart.
async fn distant_nodes() -> Arc<TestCluster> {
    let cluster = three().with(|config| config.request_timeout_ms = 1_000).build();
    (0..4).for_each(|node| cluster.delay(node, &[0, 1, 2, 3], ROUND_TRIP_MS / 2));
    cluster.indices().for_each(|node| cluster.start(node));
    let round_trips = round_trips_until(&cluster, || cluster.indices().all(|node| !cluster.is_syncing(node))).await;
    assert!(round_trips <= 10, "an empty cluster has needed {round_trips} round trips");
    cluster.until_in_sync().await;
    cluster
}

/// Gives nodes 0 and 1 keys that node 2 does not get.
async fn fill_two(cluster: &TestCluster, prefix: &str) {
    let versions: Vec<_> = (0..KEYS).map(|_| cluster.next_version(0)).collect();
    assert!(cluster.delete(0, "commits the versions").await.is_done());
    cluster.sleep_ms(1_000).await;
    for node in [cluster.node(0), cluster.node(1)] {
        for (number, &version) in versions.iter().enumerate() {
            let key = format!("{prefix}{number}");
            let record = Record::new(key.as_bytes(), Some(NewValue::Copied(b"v")), None);
            node.replica().store.copy_fetched(slot(&key), record, version, node.replica().wall.now());
        }
    }
}

async fn round_trips_until(cluster: &TestCluster, is_done: impl Fn() -> bool) -> usize {
    for round_trips in 0..1_000 {
        if is_done() {
            return round_trips;
        }
        cluster.sleep_ms(ROUND_TRIP_MS).await;
    }
    panic!("it does not end");
}

fn keys_at(cluster: &TestCluster, node: usize) -> usize {
    cluster.node(node).replica().store.counts().live_keys
}

#[tokio::test(start_paused = true)]
async fn anti_entropy_takes_few_round_trips_and_only_the_node_that_is_behind_is_not_ready() {
    for prefix in ["k", "{tag}"] {
        let cluster = distant_nodes().await;
        let ready = async |node| cluster.connect(node).pipeline(&["READY"]).await.remove(0).unwrap();
        fill_two(&cluster, prefix).await;
        round_trips_until(&cluster, || keys_at(&cluster, 2) >= 1_000).await;
        assert!(ready(2).await.starts_with("-LOADING"));
        assert!(ready(0).await.starts_with("+READY"));
        let round_trips = round_trips_until(&cluster, || keys_at(&cluster, 2) == KEYS).await;
        assert!(round_trips <= 30, "{prefix}: {round_trips}");
        cluster.sleep_ms(2_000).await;
        assert!(ready(2).await.starts_with("+READY"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_catch_up_takes_few_round_trips() {
    for prefix in ["k", "{tag}"] {
        let cluster = distant_nodes().await;
        fill_two(&cluster, prefix).await;
        cluster.start(2);
        let round_trips = round_trips_until(&cluster, || !cluster.is_syncing(2)).await;
        assert!(round_trips <= 80, "{prefix}: {round_trips}");
        assert_eq!(keys_at(&cluster, 2), KEYS);
    }
}

#[tokio::test(start_paused = true)]
async fn a_replacement_copies_in_few_round_trips() {
    let cluster = distant_nodes().await;
    cluster.crash(2);
    fill_two(&cluster, "k").await;
    cluster.request(0, &join(3, Some(2))).await.unwrap();
    round_trips_until(&cluster, || keys_at(&cluster, 3) > 0).await;
    let round_trips = round_trips_until(&cluster, || keys_at(&cluster, 3) == KEYS).await;
    assert!(round_trips <= 30, "{round_trips}");
    cluster.until_stable().await;
}
