//! Indexes and aggregations under a limit.

use std::ops::Range;

use crate::allocator::measure;
use crate::support::cluster::TestCluster;
use crate::{MARGIN, ask, figure, set_key_limit, start};

const CREATE: &str = "FT.CREATE logs PREFIX 1 log: SCHEMA line TEXT NOSTEM number NUMERIC";
const COUNT: &str = "FT.SEARCH logs * LIMIT 0 0";

/// Writes documents of so many words, none of which is repeated. Their index takes ten times their memory.
async fn write_logs(cluster: &TestCluster, numbers: Range<usize>, words: usize) {
    let line = |number| (0..words).map(|word| format!("{number}x{word}")).collect::<Vec<_>>().join(",");
    let writes: Vec<_> =
        numbers.map(|number| format!("HSET log:{number} number {number} line {}", line(number))).collect();
    for reply in cluster.connect(0).pipeline(&writes).await {
        assert_eq!(reply.unwrap(), ":2");
    }
}

#[tokio::test(start_paused = true)]
async fn a_build_that_does_not_fit_stops_and_begins_again_once_there_is_room() {
    for (nodes, documents, words) in [(1, 1, 400_000), (3, 1000, 100)] {
        let (_alone, cluster) = start(nodes, 1).await;
        write_logs(&cluster, 0..documents, words).await;
        set_key_limit(&cluster, 5 << 20);
        let (reply, cost) = measure(async { [ask(&cluster, CREATE).await, ask(&cluster, COUNT).await].concat() }).await;
        assert!(reply.starts_with("+OK-OOM the index does not fit"), "{reply}");
        assert!(cost.peak < MARGIN, "{}", cost.peak);
        assert!(ask(&cluster, "FT.INFO logs").await.contains("OOM failure"));
        assert_eq!(figure(&cluster, "search_indexes_out_of_memory").await, 1);
        assert_eq!(figure(&cluster, "used_memory_indexes").await, 0);
        assert_eq!(ask(&cluster, "INCR counter").await, ":1");
        set_key_limit(&cluster, 100 << 20);
        cluster.sleep_ms(3000).await;
        assert_eq!(ask(&cluster, COUNT).await, format!("*1\r\n:{documents}"));
        assert_eq!(figure(&cluster, "search_indexes_out_of_memory").await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn eviction_counts_what_an_index_frees_later() {
    for nodes in [1, 3] {
        let (_alone, cluster) = start(nodes, 1).await;
        ask(&cluster, "CONFIG SET maxmemory-policy allkeys-lru").await;
        ask(&cluster, CREATE).await;
        write_logs(&cluster, 0..1000, 100).await;
        cluster.sleep_ms(3000).await;
        set_key_limit(&cluster, figure(&cluster, "used_memory_dataset").await * 6 / 10);
        // The index of the last of these writes alone would exceed the limit and the allowance.
        for numbers in [0..0, 1000..1300, 2000..5000] {
            write_logs(&cluster, numbers.clone(), 100).await;
            assert!(ask(&cluster, COUNT).await.starts_with("*1"), "{nodes} nodes, {numbers:?}");
            cluster.sleep_ms(3000).await;
            let left = cluster.count(0).await.unwrap();
            assert!((450..=620).contains(&left), "{nodes} nodes, {numbers:?}: {left} keys");
            assert_eq!(ask(&cluster, COUNT).await, format!("*1\r\n:{left}"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_aggregation_takes_memory_for_its_result_and_not_for_its_matches() {
    let mut replies = Vec::new();
    for nodes in [1, 5] {
        let (_alone, cluster) = start(nodes, 1).await;
        ask(&cluster, "FT.CREATE logs PREFIX 1 log: SCHEMA number NUMERIC").await;
        write_logs(&cluster, 0..10_000, 50).await;
        cluster.sleep_ms(3000).await;
        for steps in [
            "APPLY @number%3 AS kind GROUPBY 1 @kind REDUCE COUNT 0 REDUCE AVG 1 @number REDUCE TOLIST 1 @kind SORTBY 1 @kind",
            "LOAD * FILTER @number>5 SORTBY 2 @number DESC MAX 10",
        ] {
            let (reply, cost) = measure(ask(&cluster, &format!("FT.AGGREGATE logs * {steps}"))).await;
            assert!(reply.starts_with('*') && cost.peak < 1 << 20, "{nodes} nodes, {steps}: {} bytes", cost.peak);
            replies.push(reply);
        }
    }
    assert_eq!(replies[..2], replies[2..]);
}

#[tokio::test(start_paused = true)]
async fn hundreds_of_indexes_of_the_same_keys_do_not_all_read_them_at_once() {
    const INDEXES: usize = 300;
    let (_alone, cluster) = start(3, 1).await;
    for number in 0..INDEXES {
        assert_eq!(ask(&cluster, &format!("FT.CREATE i{number} SCHEMA v TAG")).await, "+OK");
    }
    cluster.sleep_ms(3000).await;
    let writes: Vec<_> = (0..300).map(|number| format!("SET {number:0200} v")).collect();
    let ((), cost) = measure(async {
        cluster.call_all(0, &writes).await;
        cluster.sleep_ms(3000).await;
    })
    .await;
    // The names alone take twice as much, if each follower at each node has them from each source.
    assert!(cost.peak < INDEXES * 3 * 3 * writes.len() * 200 / 2, "{}", cost.peak);
}
