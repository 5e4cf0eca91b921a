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

/// The numbers of the documents in a reply with a cursor, and the id of that cursor.
fn page_of(reply: &str) -> (Vec<usize>, &str) {
    assert!(reply.starts_with('*'), "{reply:.200}");
    let numbers = reply.lines().filter_map(|line| line.strip_prefix("doc:")?.parse().ok()).collect();
    (numbers, reply.rsplit(':').next().unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_cursor_over_more_documents_than_fit_loads_one_page_at_a_time() {
    const DOCUMENTS: usize = 600;
    for nodes in [1, 3, 5] {
        let (_alone, cluster) = start(nodes, 2.min(nodes)).await;
        for number in 0..DOCUMENTS {
            ask(&cluster, &format!("HSET doc:{number} number {number} text {}", "v".repeat(50_000))).await;
        }
        ask(&cluster, "FT.CREATE index SCHEMA number NUMERIC").await;
        ask(&cluster, "FT.SEARCH index * LIMIT 0 0").await;
        set_key_limit(&cluster, figure(&cluster, "used_memory_dataset").await + (1 << 20));
        let open = r#"FT.AGGREGATE index "@number:[0 +inf]" LOAD 1 @__key LOAD * FILTER "@number<100||@number>=300" WITHCURSOR COUNT 30"#;
        let mut reply = ask(&cluster, open).await;
        assert!(figure(&cluster, "used_memory_working").await < 1 << 20);
        for change in ["DEL doc:40", "HSET doc:50 number -1", "HSET doc:61 text changed", "HSET doc:600 number 600"] {
            ask(&cluster, change).await;
        }
        let mut seen = Vec::new();
        for node in cluster.indices().cycle() {
            let (numbers, id) = page_of(&reply);
            assert!((1..=30).contains(&numbers.len()), "{numbers:?}");
            assert_eq!(reply.contains("changed"), numbers.contains(&61));
            seen.extend(numbers);
            if id == "0" {
                break;
            }
            reply = cluster.connect(node).last_reply(&[&format!("FT.CURSOR READ index {id}")]).await;
        }
        seen.sort_unstable();
        let expected: Vec<_> = (0..100).chain(300..DOCUMENTS).filter(|number| ![40, 50].contains(number)).collect();
        assert_eq!(seen, expected, "{nodes} nodes");
    }
}

#[tokio::test(start_paused = true)]
async fn a_page_that_cannot_be_loaded_comes_with_the_next_read() {
    let (_alone, cluster) = start(3, 2).await;
    for number in 0..100 {
        ask(&cluster, &format!("HSET doc:{number} text {}", "v".repeat(50_000))).await;
    }
    ask(&cluster, "FT.CREATE index SCHEMA number NUMERIC").await;
    set_key_limit(&cluster, 8 << 20);
    let first = ask(&cluster, "FT.AGGREGATE index * LOAD 2 @__key @text WITHCURSOR COUNT 60").await;
    let (mut seen, id) = page_of(&first);
    let read = format!("FT.CURSOR READ index {id}");
    cluster.isolate(0);
    cluster.until_unlinked(0).await;
    assert!(ask(&cluster, &read).await.starts_with("-NOQUORUM"));
    cluster.network.heal_all();
    cluster.until_in_sync().await;
    let second = ask(&cluster, &read).await;
    let (rest, id) = page_of(&second);
    seen.extend(rest);
    assert_eq!((seen, id), ((0..100).collect(), "0"));
}
