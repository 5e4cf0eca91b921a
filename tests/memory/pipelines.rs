//! Pipelines under a limit: their replies, and their use of keys.

use crate::allocator::measure;
use crate::{ask, set_key_limit, start};

#[tokio::test(start_paused = true)]
async fn a_pipeline_gets_replies_that_would_not_fit_into_memory_together() {
    const VALUE_BYTES: usize = 1 << 20;
    let (_alone, cluster) = start(3, 1).await;
    let value = "v".repeat(VALUE_BYTES);
    assert_eq!(ask(&cluster, &format!("SET string {value}")).await, "+OK");
    assert_eq!(ask(&cluster, &format!("RPUSH list {value} {value}")).await, ":2");
    set_key_limit(&cluster, 16 << 20);
    for command in ["GETEX string", "LMOVE list list LEFT RIGHT", "EVAL return(redis.call('GET',KEYS[1])) 1 string"] {
        let mut client = cluster.connect(0);
        client.send(&[command; 40]);
        for _ in 0..40 {
            let reply = client.reply().await.unwrap();
            assert!(reply.len() > VALUE_BYTES, "{command}: {reply}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_replies_of_other_proposers_do_not_pile_up_at_a_node_without_a_copy() {
    const VALUE_BYTES: usize = 1 << 20;
    let (_alone, cluster) = start(5, 1).await;
    let key = cluster.key_kept_by(&[1, 2, 3]);
    assert_eq!(ask(&cluster, &format!("SET {key} {}", "v".repeat(VALUE_BYTES))).await, "+OK");
    set_key_limit(&cluster, 16 << 20);
    for expects_small_replies in [false, true] {
        let mut client = cluster.connect(0);
        if expects_small_replies {
            client.pipeline(&["GETDEL absent"; 2]).await;
        }
        client.send(&vec![format!("GETEX {key} EX 9999"); 150]);
        let (refused, cost) = measure(async {
            let mut refused = 0;
            for _ in 0..150 {
                let reply = client.reply().await.unwrap();
                assert!(reply.len() > VALUE_BYTES || reply.starts_with("-OOM"), "{reply}");
                refused += usize::from(reply.starts_with('-'));
            }
            refused
        })
        .await;
        assert_eq!(refused > 0, expects_small_replies);
        assert!(cost.peak < 140 * VALUE_BYTES, "{}", cost.peak);
    }
}

#[tokio::test(start_paused = true)]
async fn the_repeated_reads_of_a_node_without_a_copy_count_for_eviction() {
    let (_alone, cluster) = start(5, 2).await;
    let key = cluster.key_kept_by(&[1, 2, 3]);
    ask(&cluster, "CONFIG SET maxmemory-policy allkeys-lfu").await;
    ask(&cluster, &format!("SET {key} v")).await;
    cluster.connect(0).pipeline(&vec![format!("GET {key}"); 2000]).await;
    let counter: u8 = ask(&cluster, &format!("OBJECT FREQ {key}")).await[1..].parse().unwrap();
    assert!(counter > 18, "{counter}");
}

#[tokio::test(start_paused = true)]
async fn the_parts_of_searches_count_while_they_wait_for_other_searchers() {
    let (_alone, cluster) = start(5, 1).await;
    for number in 0..50 {
        ask(&cluster, &format!("HSET doc:{number} text {}", "v".repeat(20_000))).await;
    }
    ask(&cluster, "FT.CREATE index SCHEMA size NUMERIC").await;
    ask(&cluster, "FT.SEARCH index *").await;
    set_key_limit(&cluster, 16 << 20);
    cluster.delay(0, &[1, 2, 3, 4], 20);
    let (mut client, large) = (cluster.connect(0), ["FT.AGGREGATE index * LOAD *"; 60]);
    assert!(client.pipeline(&large).await.into_iter().all(|reply| reply.unwrap().len() > 1_000_000));
    // After small replies, all searches of a pipeline begin at once.
    client.pipeline(&["FT.SEARCH index * NOCONTENT"]).await;
    let replies = client.pipeline(&large).await;
    let (refused, served): (Vec<_>, Vec<_>) =
        replies.into_iter().flatten().partition(|reply| reply.starts_with("-OOM"));
    assert!(served.iter().all(|reply| reply.len() > 1_000_000), "a reply lacks rows");
    assert!((20..40).contains(&served.len()) && served.len() + refused.len() == 60, "{} were served", served.len());
}

#[tokio::test(start_paused = true)]
async fn a_pipeline_that_also_writes_gets_all_its_large_replies() {
    const ELEMENT_BYTES: usize = 1 << 20;
    for read_quorum in [1, 2] {
        let (_alone, cluster) = start(5, read_quorum).await;
        let key = cluster.key_kept_by(&[1, 2, 3]);
        let element = "v".repeat(ELEMENT_BYTES);
        assert_eq!(ask(&cluster, &format!("RPUSH {key} {element} {element}")).await, ":2");
        set_key_limit(&cluster, 4 << 20);
        let range = format!("LRANGE {key} 0 -1");
        for write in [format!("EXPIRE {key} 1000"), "SET other v".to_owned(), "INCR counter".to_owned()] {
            for node in [0, 1] {
                let mut client = cluster.connect(node);
                client.send(&[&range, &write].repeat(20));
                for _ in 0..20 {
                    let reply = client.reply().await.unwrap();
                    assert!(reply.len() > 2 * ELEMENT_BYTES, "R = {read_quorum}, node {node}, {write}: {reply}");
                    assert!(!client.reply().await.unwrap().starts_with('-'), "R = {read_quorum}, node {node}, {write}");
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn queries_whose_replies_do_not_fit_together_are_answered_in_turn() {
    const ELEMENT_BYTES: usize = 1 << 20;
    for read_quorum in [1, 2] {
        let (_alone, cluster) = start(5, read_quorum).await;
        let key = cluster.key_kept_by(&[1, 2, 3]);
        let element = "v".repeat(ELEMENT_BYTES);
        assert_eq!(ask(&cluster, &format!("RPUSH {key} {element} {element}")).await, ":2");
        set_key_limit(&cluster, 4 << 20);
        let (range, length) = (format!("LRANGE {key} 0 -1"), format!("LLEN {key}"));
        let mut client = cluster.connect(0);
        for pipeline in [vec![&range; 16], [&range, &length].repeat(16)] {
            // After short replies, a batch has many queries.
            client.pipeline(&[&length; 64]).await;
            client.send(&pipeline);
            for command in pipeline {
                let reply = client.reply().await.unwrap();
                let is_right = if *command == length { reply == ":2" } else { reply.len() > 2 * ELEMENT_BYTES };
                assert!(is_right, "R = {read_quorum}, {command}: {reply:.200}");
            }
        }
    }
}
