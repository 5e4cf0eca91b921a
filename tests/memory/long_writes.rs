//! An MSET or DEL of many keys stays one step when memory is short: it is answered, or refused without an effect.

use crate::support::cluster::TestCluster;
use crate::{ask, figure, key_count, set_key_limit, start};

const MEGABYTE: usize = 1 << 20;

fn names(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}{number}")).collect()
}

fn mset(keys: &[String], value: &str) -> String {
    format!("MSET {} {value}", keys.join(&format!(" {value} ")))
}

/// Writes the keys, and then leaves them only so much further `room`.
async fn fill(cluster: &TestCluster, keys: &[String], value: &str, room: usize) {
    for keys in keys.chunks(100) {
        assert_eq!(ask(cluster, &mset(keys, value)).await, "+OK");
    }
    cluster.sleep_ms(2000).await;
    set_key_limit(cluster, figure(cluster, "used_memory_dataset").await + room);
    cluster.sleep_ms(300).await;
}

#[tokio::test(start_paused = true)]
async fn full_nodes_delete_more_keys_than_their_working_memory_has_room_for() {
    let (_alone, cluster) = start(3, 2).await;
    let keys = names("k", 30_000);
    fill(&cluster, &keys, "v", 0).await;
    set_key_limit(&cluster, MEGABYTE);
    cluster.sleep_ms(300).await;
    assert!(ask(&cluster, "SET more v").await.starts_with("-OOM"));
    assert_eq!(ask(&cluster, &format!("DEL {}", keys.join(" "))).await, ":30000");
    assert_eq!(key_count(&cluster).await, 0);
}

/// The sizes are a quarter of those of 60,000 values of 200 bytes, whose transaction exceeds a real allowance.
#[tokio::test(start_paused = true)]
async fn nearly_full_nodes_overwrite_many_keys_and_refuse_too_many_without_an_effect() {
    let (_alone, cluster) = start(3, 2).await;
    let keys = names("k", 15_000);
    fill(&cluster, &keys, &"0".repeat(200), MEGABYTE).await;
    assert_eq!(ask(&cluster, &mset(&keys, &"1".repeat(200))).await, "+OK");

    cluster.sleep_ms(2000).await;
    assert_eq!(ask(&cluster, "SET more v").await, "+OK", "the nodes are not full");
    let refusal = ask(&cluster, &mset(&names("k", 60_000), "2")).await;
    assert!(refusal.starts_with("-OOM") && refusal.contains("ask for less at a time"), "{refusal}");
    assert_eq!(ask(&cluster, "STRLEN k0").await, ":200");
    assert_eq!(key_count(&cluster).await, keys.len() + 1);
}

#[tokio::test(start_paused = true)]
async fn a_full_cache_evicts_for_a_write_that_exceeds_its_working_memory() {
    let (_alone, cluster) = start(3, 2).await;
    let value = "v".repeat(10_000);
    ask(&cluster, "CONFIG SET maxmemory-policy allkeys-lru").await;
    fill(&cluster, &names("old", 6000), &value, MEGABYTE / 4).await;
    let new = names("new", 1000);
    assert_eq!(ask(&cluster, &mset(&new, &value)).await, "+OK");

    let left = key_count(&cluster).await;
    assert!((3000..6100).contains(&left), "{left} keys are left");
    assert_eq!(ask(&cluster, &format!("EXISTS {}", new.join(" "))).await, ":1000");
}

/// The new values and their commit record together exceed the limit.
#[tokio::test(start_paused = true)]
async fn a_full_cache_neither_interrupts_a_long_write_nor_evicts_for_its_commit_record() {
    let (_alone, cluster) = start(3, 2).await;
    let value = "v".repeat(4000);
    ask(&cluster, "CONFIG SET maxmemory-policy allkeys-lru").await;
    fill(&cluster, &names("old", 2500), &value, MEGABYTE / 4).await;
    cluster.indices().for_each(|node| cluster.delay(node, &cluster.running(), 20));
    let new = names("new", 1500);
    let began_ms = cluster.elapsed_ms();
    assert_eq!(ask(&cluster, &mset(&new, &value)).await, "+OK");
    let taken_ms = cluster.elapsed_ms() - began_ms;
    assert!(taken_ms < 2000, "it has taken {taken_ms} ms, as if it had been settled");

    let left = key_count(&cluster).await;
    assert!(left > 2000, "{left} keys are left");
    assert_eq!(ask(&cluster, &format!("EXISTS {}", new.join(" "))).await, ":1500");
}
