//! WATCH of a missing key notices a value that has come and gone, and nothing that happens to other keys.

use ringkv::config::MaxmemoryPolicy;
use ringkv::mutation::Mutation;

use crate::support::cluster::client::Client;
use crate::support::cluster::{ClientReply, Setup, TestCluster};

const CLUSTERS: [(u16, (u16, u16, u16)); 4] = [(3, (3, 2, 1)), (5, (3, 2, 2)), (1, (1, 1, 1)), (2, (1, 1, 1))];

/// Within this time the early drop has taken each tombstone that may go.
const DROP_MS: u64 = 1_500;

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    matches!(mutation, Mutation::WatchIgnoresTombstone | Mutation::WatchedTombstoneIsDropped)
        .then_some(a_key_that_has_come_and_gone_has_changed)
}

async fn watch(cluster: &TestCluster, node: usize, key: &str) -> Client {
    let mut client = cluster.connect(node);
    assert_eq!(client.call(&format!("WATCH {key}")).await, ClientReply::value("+OK"));
    client
}

/// Clients of each node that watch a key, with transactions that take one round, are distributed, or are predicted.
async fn watch_everywhere(cluster: &TestCluster, key: &str) -> Vec<(Client, String)> {
    let other = if cluster.config.replication_factor > 1 { "n".to_owned() } else { format!("{{{key}}}n") };
    let mut watchers = Vec::new();
    for node in cluster.indices() {
        for command in
            ["PING".to_owned(), format!("INCR {other}"), format!("EVAL return(redis.call('INCR','{other}')) 0")]
        {
            watchers.push((watch(cluster, node, key).await, command));
        }
    }
    watchers
}

async fn is_carried_out(client: &mut Client, command: &str) -> bool {
    let reply = client.pipeline(&["MULTI", command, "EXEC"]).await.remove(2).unwrap();
    assert!(reply.starts_with('*'), "{reply}");
    reply != "*-1"
}

async fn assert_all(watchers: Vec<(Client, String)>, are_carried_out: bool, case: &str) {
    for (mut client, command) in watchers {
        assert_eq!(is_carried_out(&mut client, &command).await, are_carried_out, "{case}, then {command}");
    }
}

fn has_no_record(cluster: &TestCluster, key: &str) -> bool {
    cluster.running().into_iter().all(|node| cluster.version_at(node, key).is_none())
}

#[tokio::test(start_paused = true)]
async fn a_key_that_has_come_and_gone_has_changed() {
    let cases = [
        "SET $ 1; DEL $",
        "SET $ 1 PX 5",
        "SADD $ 1; SPOP $",
        "HSET $ f 1; HPEXPIRE $ 5 FIELDS 1 f",
        "INCR $; RENAME $ {$}2",
        "MULTI; SET $ 1; DEL $; EXEC",
    ];
    for (nodes, quorum) in CLUSTERS {
        let cluster = Setup::new(nodes, quorum).start().await;
        let mut waiting = Vec::new();
        for (number, case) in cases.into_iter().enumerate() {
            let key = format!("k{number}");
            waiting.push((watch_everywhere(&cluster, &key).await, case));
            cluster.call_all(0, &case.replace('$', &key).split("; ").collect::<Vec<_>>()).await;
        }
        cluster.sleep_ms(DROP_MS).await;
        for (watchers, case) in waiting {
            assert_all(watchers, false, &format!("{nodes} nodes, {case}")).await;
        }
        cluster.wait_until("the tombstone goes after EXEC", |cluster| has_no_record(cluster, "k0")).await;
        for flush in ["FLUSHDB", "FLUSHALL"] {
            let watchers = watch_everywhere(&cluster, "k").await;
            cluster.call_all(0, &["SET k 1", flush]).await;
            assert_all(watchers, false, flush).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn neither_an_earlier_deletion_nor_those_of_other_keys_are_a_change() {
    for (nodes, quorum) in CLUSTERS {
        let cluster = Setup::new(nodes, quorum).start().await;
        cluster.call_all(0, &["SET k 1", "DEL k"]).await;
        let mut watchers = watch_everywhere(&cluster, "k").await;
        watchers.extend(watch_everywhere(&cluster, "never").await);
        for number in 0..20 {
            let commands = ["SET {k}# 1", "DEL {k}# k", "SET {never}# 1 PX 1"];
            cluster.call_all(0, &commands.map(|command| command.replace('#', &number.to_string()))).await;
            cluster.sleep_ms(DROP_MS / 20).await;
        }
        assert!(has_no_record(&cluster, "{k}0"), "a watch keeps no other tombstone");
        assert_all(watchers, true, &format!("{nodes} nodes")).await;
    }
}

/// Has node 0 evict keys until it has this share of their memory left.
async fn evict(cluster: &TestCluster, percent: u64) {
    let node = cluster.node(0);
    let memory = &node.local().memory;
    memory.configure(Some(u32::MAX.into()), Some(MaxmemoryPolicy::AllKeysRandom));
    let before = node.replica().store.used_bytes();
    memory.set_limit(1 + before as u64 * percent / 100);
    cluster.sleep_ms(500).await;
    assert!(node.replica().store.used_bytes() < before);
    memory.set_limit(0);
    cluster.sleep_ms(500).await;
}

#[tokio::test(start_paused = true)]
async fn eviction_hides_no_write_and_that_of_older_keys_is_none() {
    for (nodes, quorum) in [(1, (1, 1, 1)), (3, (3, 2, 2))] {
        let cluster = Setup::new(nodes, quorum).start().await;
        for number in 0..100 {
            assert!(cluster.set(0, &format!("old{number}"), &"x".repeat(10_000)).await.is_done());
            cluster.sleep_ms(2).await;
        }
        let of_untouched = watch_everywhere(&cluster, "untouched").await;
        let of_evicted = watch_everywhere(&cluster, "k").await;
        evict(&cluster, 80).await;
        assert_all(of_untouched, true, "older keys are evicted").await;
        assert!(cluster.set(0, "k", "1").await.is_done());
        evict(&cluster, 0).await;
        assert_eq!(cluster.get(0, "k").await, ClientReply::nil());
        assert_all(of_evicted, false, "the key is evicted").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_tombstone_that_goes_without_a_question_to_the_watcher_hides_no_write() {
    let by_digests = Setup::new(3, (3, 2, 2)).without_early_drop().with(|config| {
        config.hint_ttl_ms = 1_000;
        config.max_clock_drift_ms = 1_000;
    });
    let by_exclusion = Setup { tombstone_bytes_max: 0, ..Setup::new(3, (3, 2, 2)) };
    for (setup, is_cut_off) in [(by_digests, false), (by_exclusion, true)] {
        let cluster = setup.start().await;
        let mut client = watch(&cluster, 2, "k").await;
        if is_cut_off {
            cluster.isolate(2);
        }
        cluster.call_all(0, &["SET k 1", "DEL k"]).await;
        cluster.wait_until("the tombstone is dropped", |cluster| has_no_record(cluster, "k")).await;
        cluster.network.heal_all();
        cluster.until_linked().await;
        cluster.until_in_sync().await;
        assert!(!is_carried_out(&mut client, "INCR n").await);
    }
}
