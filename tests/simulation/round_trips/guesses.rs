//! Scripts whose keys are on other nodes, and which do not get far on the guess that these are missing.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ringkv::config::MaxmemoryPolicy;
use tokio::time::Instant;

use super::{ROUND_TRIP, distant_cluster};
use crate::support::cluster::{ClientReply, Setup, TestCluster};

const LISTED: &str = "local sum = 0 for _, id in ipairs(redis.call('LRANGE', KEYS[1], 0, -1)) do \
    sum = sum + redis.call('HGET', 'record:' .. id, 'size') * redis.call('GET', 'count:' .. id) end return sum";
/// No stand-in gets it past the next record.
const LINKED: &str = "local id = 0 while id < redis.call('LLEN', KEYS[1]) do \
    assert(redis.call('HGET', 'record:' .. id, 'id') + 0 == id) id = id + 1 end return id";

/// The round trips and the bytes between nodes of so many calls of a script on so many records.
async fn cost(script: &str, calls: usize, records: usize) -> (u128, usize) {
    let cluster = distant_cluster(5, 1).await;
    for filling in ["HSET record:# size 1 id #", "SET count:# 1", "RPUSH ids #"] {
        let commands: Vec<_> = (0..records).map(|id| filling.replace('#', &id.to_string())).collect();
        cluster.call_all(0, &commands).await;
    }
    cluster.sleep_ms(500).await;
    let bytes = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&bytes);
    cluster.network.watch(move |sent| _ = counter.fetch_add(sent.len(), Ordering::Relaxed));
    let began = Instant::now();
    let node = cluster.indices().find(|node| !cluster.replicas_of("ids").contains(node)).unwrap();
    for reply in cluster.call_all(node, &vec![format!("EVAL \"{script}\" 1 ids"); calls]).await {
        assert_eq!(reply, ClientReply::value(&format!(":{records}")));
    }
    (began.elapsed().as_millis() / ROUND_TRIP.as_millis(), bytes.load(Ordering::Relaxed))
}

#[tokio::test(start_paused = true)]
async fn listed_records_take_few_round_trips_and_bytes_in_proportion() {
    for calls in [1, 2] {
        let (few, many) = (cost(LISTED, calls, 100).await, cost(LISTED, calls, 400).await);
        assert!(many.0 <= few.0 + 2 && many.1 < 5 * few.1, "{calls} calls: {few:?}, {many:?}");
    }
}

/// These reads take longer than a script may run, and than a node waits for a silent proposer.
#[tokio::test(start_paused = true)]
async fn records_that_show_one_at_a_time_take_bytes_in_proportion() {
    let (few, many) = (cost(LINKED, 1, 150).await, cost(LINKED, 1, 1500).await);
    assert!(many.0 < 1500 && many.1 < 12 * few.1, "{few:?}, {many:?}");
}

/// Five nodes, a key of nodes 0 to 2, and the hash tag of flags that node 0 does not keep.
async fn with_distant_flag() -> (Arc<TestCluster>, String, String) {
    let cluster = Setup::new(5, (3, 2, 2)).with(|config| config.virtual_nodes = 64).start().await;
    let [key, flag] = [[0, 1, 2], [1, 2, 3]].map(|nodes| cluster.key_kept_by(&nodes));
    (cluster, key, flag)
}

/// Runs a script at node 0 that would do some `work` if the flag were missing.
async fn assert_work_is_skipped(cluster: &TestCluster, (key, flag): (&str, &str), work: &str) {
    for (number, keys) in [format!("1 {key}"), "0".to_owned(), format!("2 {key} {{{flag}}}2")].iter().enumerate() {
        let flag = format!("{{{flag}}}{number}");
        assert!(cluster.set(1, &flag, "1").await.is_done());
        cluster.assign(key, 0);
        let eval = format!("EVAL \"if not redis.call('GET', '{flag}') then {work} end return 1\" {keys}");
        assert_eq!(cluster.call(0, &eval).await, ClientReply::value(":1"), "{eval}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_limit_rests_on_a_guess() {
    let (cluster, key, flag) = with_distant_flag().await;
    for node in cluster.indices() {
        cluster.node(node).replica().limits.keys_max.store(20, Ordering::Relaxed);
    }
    assert_work_is_skipped(&cluster, (&key, &flag), "for i = 1, 30 do redis.call('GET', 'k' .. i) end").await;

    let (cluster, key, flag) = with_distant_flag().await;
    cluster.node(0).local().memory.configure(Some(1 << 20), Some(MaxmemoryPolicy::NoEviction));
    let work = "for i = 1, 400 do redis.call('SETRANGE', 'k' .. i, 200000, 'x') end";
    assert_work_is_skipped(&cluster, (&key, &flag), work).await;
}

#[tokio::test(start_paused = true)]
async fn a_key_without_a_quorum_does_not_matter_if_only_a_guess_leads_to_it() {
    let (cluster, key, flag) = with_distant_flag().await;
    let lost = cluster.key_kept_by(&[2, 3, 4]);
    for node in [3, 4] {
        cluster.crash(node);
        cluster.until_unlinked(node).await;
    }
    assert_work_is_skipped(&cluster, (&key, &flag), &format!("redis.call('INCR', '{lost}')")).await;
}
