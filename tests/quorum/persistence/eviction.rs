//! `maxmemory` in simulated clusters: who refuses, what is evicted, and that all replicas agree on it.

use std::sync::Arc;

use ringkv::config::{AppendFsync, MaxmemoryPolicy};

use crate::support::cluster::{ClientReply, Setup, TestCluster, index, read, write};
use crate::support::equality;

/// Room for some 230 of the values here.
const LIMIT: usize = 300_000;

async fn start(nodes: u16, policy: MaxmemoryPolicy) -> Arc<TestCluster> {
    let setup = Setup::new(nodes, (nodes, nodes / 2 + 1, 1)).with(|config| config.maxmemory_policy = policy);
    let cluster = Setup { disks: Some(AppendFsync::EverySec), ..setup }.start().await;
    cluster.indices().for_each(|node| cluster.node(node).local().memory.set_limit(LIMIT as u64));
    cluster
}

fn used(cluster: &TestCluster, node: usize) -> usize {
    cluster.node(node).replica().store.used_bytes()
}

/// Writes ten keys and returns them.
async fn fill(cluster: &TestCluster, round: usize) -> Vec<String> {
    let (keys, value): (Vec<_>, _) = ((0..10).map(|number| format!("k{round}-{number}")).collect(), "v".repeat(1_100));
    let replies = cluster.batch(0, keys.iter().map(|key| write(key, Some(&value))).collect()).await;
    assert!(replies.iter().all(ClientReply::is_done));
    cluster.sleep_ms(50).await;
    keys
}

#[tokio::test(start_paused = true)]
async fn lru_keeps_what_is_read_and_leaves_equal_replicas_without_tombstones() {
    for nodes in [1, 3] {
        let cluster = start(nodes, MaxmemoryPolicy::AllKeysLru).await;
        let (mut keys, last) = (fill(&cluster, 0).await, usize::from(nodes) - 1);
        for round in 1..60 {
            assert_ne!(cluster.get(last, "k0-0").await, ClientReply::nil(), "{nodes} nodes, round {round}");
            keys.extend(fill(&cluster, round).await);
            assert!(used(&cluster, last) <= LIMIT && (round < 25 || used(&cluster, last) > LIMIT * 9 / 10));
        }
        assert_eq!(equality::difference(&cluster, &keys), None);
        assert_eq!(cluster.node(last).replica().store.counts().tombstones, 0);
        assert!(cluster.value_at(last, "k0-1").is_none() && cluster.value_at(last, "k59-0").is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn lfu_keeps_what_was_read_often_while_many_keys_are_read_once() {
    for (nodes, policy) in
        [(1, MaxmemoryPolicy::AllKeysLfu), (3, MaxmemoryPolicy::AllKeysLfu), (1, MaxmemoryPolicy::AllKeysLru)]
    {
        let cluster = start(nodes, policy).await;
        let frequent = fill(&cluster, 0).await;
        for key in frequent.iter().cycle().take(3_000) {
            cluster.get(0, key).await;
        }
        for round in 1..55 {
            for key in fill(&cluster, round).await {
                cluster.get(0, &key).await;
            }
        }
        let kept = frequent.iter().filter(|key| cluster.value_at(0, key).is_some()).count();
        assert_eq!(kept, if policy.is_lfu() { 10 } else { 0 }, "{nodes} nodes, {policy}");
        assert!(used(&cluster, 0) <= LIMIT);
    }
}

#[tokio::test(start_paused = true)]
async fn lfu_keeps_what_was_updated_often_with_or_without_a_change() {
    let cluster = start(3, MaxmemoryPolicy::AllKeysLfu).await;
    fill(&cluster, 0).await;
    for _ in 0..300 {
        cluster.call_all(0, &["INCR counter", "SETNX lock v"]).await;
    }
    for round in 1..55 {
        for key in fill(&cluster, round).await {
            cluster.get(0, &key).await;
        }
    }
    assert_eq!(["counter", "lock"].map(|key| cluster.value_at(0, key)), [Some("300".into()), Some("v".into())]);
}

#[tokio::test(start_paused = true)]
async fn volatile_policies_keep_what_is_read_at_one_replica_of_three() {
    for policy in [MaxmemoryPolicy::VolatileLru, MaxmemoryPolicy::VolatileLfu] {
        let (cluster, value) = (start(3, policy).await, "v".repeat(1_100));
        for round in 0..80 {
            let sets: Vec<_> = (0..10).map(|number| format!("SET k{round}-{number} {value} NX EX 9999")).collect();
            cluster.call_all(0, &sets.iter().map(String::as_str).collect::<Vec<_>>()).await;
            for number in (0..5).cycle().take(100) {
                assert_ne!(cluster.get(2, &format!("k0-{number}")).await, ClientReply::nil(), "{policy}, {round}");
            }
            cluster.sleep_ms(50).await;
            assert!(used(&cluster, 1) <= LIMIT);
        }
        assert!(cluster.value_at(1, "k0-9").is_none() && cluster.value_at(1, "k79-0").is_some());
    }
}

/// Each key is read at one of its replicas, which need not be the node that reaches its limit.
#[tokio::test(start_paused = true)]
async fn keys_in_use_stay_with_more_nodes_than_replicas_and_with_unequal_limits() {
    use MaxmemoryPolicy::{AllKeysLfu, AllKeysLru, VolatileLfu, VolatileLru};
    let (value, half) = ("v".repeat(1_100), LIMIT / 2);
    let limits: [&[usize]; 3] = [&[half; 5], &[LIMIT, 0, half], &[LIMIT, LIMIT, LIMIT, half]];
    for (policy, limits) in
        [AllKeysLru, AllKeysLfu, VolatileLru, VolatileLfu].into_iter().flat_map(|p| limits.map(|l| (p, l)))
    {
        let setup = Setup::new(limits.len().try_into().unwrap(), (3, 2, 1)).without_anti_entropy();
        let cluster = setup.with(|config| config.maxmemory_policy = policy).start().await;
        cluster.indices().for_each(|node| cluster.node(node).local().memory.set_limit(limits[node] as u64));
        for round in 0..12 {
            let sets: Vec<_> = (0..25).map(|number| format!("SET k{round}-{number} {value} NX EX 9999")).collect();
            cluster.call_all(0, &sets.iter().map(String::as_str).collect::<Vec<_>>()).await;
            cluster.sleep_ms(600).await;
            let reads = (0..15).cycle().take(300).map(|number| read(&format!("k0-{number}"))).collect();
            let lost = cluster.batch(1, reads).await.iter().filter(|reply| **reply == ClientReply::nil()).count();
            assert_eq!(lost, 0, "{policy}, {limits:?}, round {round}");
            assert!(cluster.indices().all(|node| limits[node] == 0 || used(&cluster, node) <= limits[node]));
        }
        assert!(cluster.count(0).await.unwrap() < 250, "{policy}, {limits:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn keys_in_use_stay_when_the_limit_is_lowered_by_much() {
    let cluster = start(3, MaxmemoryPolicy::AllKeysLru).await;
    let hot = fill(&cluster, 0).await;
    for round in 1..20 {
        fill(&cluster, round).await;
    }
    cluster.batch(1, hot.iter().map(|key| read(key)).collect()).await;
    cluster.node(2).local().memory.set_limit(LIMIT as u64 / 4);
    cluster.sleep_ms(200).await;
    assert!(used(&cluster, 2) <= LIMIT / 4 && hot.iter().all(|key| cluster.value_at(2, key).is_some()));
}

/// Creates and deletes keys whose tombstones take a third of the limit.
async fn churn(cluster: &TestCluster, round: usize) {
    let keys: Vec<_> = (0..100).map(|number| format!("{round}-{number:0>900}")).collect();
    for value in [Some("v"), None] {
        assert!(
            cluster.batch(0, keys.iter().map(|key| write(key, value)).collect()).await.iter().all(ClientReply::is_done)
        );
    }
    cluster.sleep_ms(500).await;
}

#[tokio::test(start_paused = true)]
async fn tombstones_count_toward_the_limit_only_while_they_cannot_be_dropped() {
    for policy in [MaxmemoryPolicy::NoEviction, MaxmemoryPolicy::AllKeysLru] {
        let cluster = start(3, policy).await;
        let node = cluster.node(0);
        let tombstone_bytes = || node.replica().store.tombstone_bytes();
        for round in 0..6 {
            churn(&cluster, round).await;
            assert!(tombstone_bytes() < LIMIT * 3 / 2 && !node.local().memory.is_full(), "{policy}");
        }
        cluster.crash(2);
        for round in 6..36 {
            churn(&cluster, round).await;
            assert!(tombstone_bytes() < 2 * LIMIT && !node.local().memory.is_full(), "{policy}");
        }
        cluster.start(2);
        cluster.until_in_sync().await;
        // A node that another one still reaches cannot be excluded.
        cluster.network.cut(index(0), index(2));
        for round in 36..44 {
            churn(&cluster, round).await;
        }
        let evicts = policy != MaxmemoryPolicy::NoEviction;
        assert_eq!((tombstone_bytes() <= LIMIT * 3 / 2, node.local().memory.is_full()), (evicts, !evicts), "{policy}");
        cluster.network.heal_all();
        cluster
            .wait_until("the tombstones have gone", |_| tombstone_bytes() == 0 && !node.local().memory.is_full())
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_evicted_key_does_not_return_older_from_a_node_that_was_away() {
    let cluster = start(3, MaxmemoryPolicy::AllKeysRandom).await;
    assert!(cluster.set(2, "k", "old").await.is_done());
    cluster.stop(2);
    assert!(cluster.set(0, "k", "new").await.is_done());
    for round in 0..30 {
        fill(&cluster, round).await;
    }
    assert_eq!(cluster.get(0, "k").await, ClientReply::nil());
    cluster.indices().for_each(|node| cluster.start(node));
    cluster.until_in_sync().await;
    assert!(
        cluster
            .indices()
            .all(|node| cluster.value_at(node, "k").is_none() && cluster.value_at(node, "k29-0").is_some())
    );
}

#[tokio::test(start_paused = true)]
async fn volatile_policies_evict_only_keys_with_an_expiry_and_then_the_node_is_full() {
    for policy in [
        MaxmemoryPolicy::VolatileTtl,
        MaxmemoryPolicy::VolatileLru,
        MaxmemoryPolicy::VolatileLfu,
        MaxmemoryPolicy::VolatileRandom,
    ] {
        let cluster = start(3, policy).await;
        let (mut lasting, volatile) = (Vec::new(), [fill(&cluster, 100).await, fill(&cluster, 101).await].concat());
        for (number, key) in volatile.iter().enumerate() {
            cluster.call(0, &format!("EXPIRE {key} {}", 9_000 - number)).await;
        }
        for round in 0..25 {
            lasting.extend(fill(&cluster, round).await);
            let is_gone = volatile.iter().map(|key| cluster.value_at(1, key).is_none());
            assert!(policy != MaxmemoryPolicy::VolatileTtl || is_gone.is_sorted());
        }
        for node in cluster.indices() {
            assert!(volatile.iter().all(|key| cluster.value_at(node, key).is_none()));
            assert!(lasting.iter().all(|key| cluster.value_at(node, key).is_some()));
            assert!(cluster.node(node).local().memory.is_full());
        }
        assert!(cluster.flush(0).await.is_done());
        assert_eq!((used(&cluster, 1), cluster.node(1).local().memory.is_full()), (0, false));
    }
}

#[tokio::test(start_paused = true)]
async fn peers_refuse_writes_for_a_full_node_until_it_has_room_or_is_gone() {
    let cluster = start(3, MaxmemoryPolicy::NoEviction).await;
    fill(&cluster, 0).await;
    for (limit, refuses) in [(5_000, true), (0, false), (5_000, true)] {
        cluster.node(2).local().memory.set_limit(limit);
        cluster.sleep_ms(1_100).await;
        assert_eq!(cluster.node(0).local().refuses_writes(), refuses);
    }
    cluster.crash(2);
    cluster.until_unlinked(2).await;
    assert!(!cluster.node(0).local().refuses_writes());
}

#[tokio::test(start_paused = true)]
async fn after_config_set_noeviction_not_even_a_node_that_was_away_evicts() {
    for (policy, restarts) in [(MaxmemoryPolicy::AllKeysRandom, true), (MaxmemoryPolicy::AllKeysLru, false)] {
        let cluster = start(3, policy).await;
        let keys = fill(&cluster, 0).await;
        if restarts {
            cluster.stop(2);
        } else {
            cluster.isolate(2);
        }
        cluster.call(0, "CONFIG SET maxmemory-policy noeviction").await;
        assert_eq!(cluster.node(1).local().memory.policy(), MaxmemoryPolicy::NoEviction);
        if restarts {
            cluster.start(2);
        }
        cluster.node(2).local().memory.set_limit(5_000);
        cluster.sleep_ms(500).await;
        cluster.network.heal_all();
        cluster.until_in_sync().await;
        cluster.sleep_ms(300).await;
        for node in cluster.indices() {
            assert_eq!(cluster.node(node).local().memory.policy(), MaxmemoryPolicy::NoEviction);
            assert!(keys.iter().all(|key| cluster.value_at(node, key).is_some()), "{policy}");
        }
    }
}
