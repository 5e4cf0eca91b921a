//! Fixed scenarios for changes of the rules for hash tags.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ringkv::config::{AppendFsync, SaveRules};
use ringkv::mutation::Mutation;
use ringkv::topology::{ChangeRequest, ClusterState};
use tokio::time::Instant;

use crate::support::cluster::client::Client;
use crate::support::cluster::members::{join, leave, tags};
use crate::support::cluster::{Setup, TestCluster, index};

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    match mutation {
        Mutation::RulesChangeUnderRequests => Some(a_command_of_many_batches_ends_before_the_switch),
        Mutation::WelcomeOmitsEpoch => Some(a_node_that_has_missed_the_change_serves_its_first_clients_at_once),
        Mutation::MovingKeysAreServed | Mutation::ScriptMissesFormerKey => Some(only_the_clients_of_moving_keys_wait),
        Mutation::QueueKeepsFormerKeys | Mutation::WaiterKeepsFormerKeys | Mutation::ScanIgnoresNewRules => {
            Some(what_connections_have_begun_goes_on)
        }
        Mutation::OnlyFirstReplicaMoves => Some(keys_move_although_their_first_replica_hangs),
        Mutation::SlowMoverIsOvertaken => Some(each_key_is_moved_once_although_the_moves_are_slow),
        Mutation::FormerKeyGoesBeforeSync => Some(a_former_key_stays_until_its_copy_is_synced),
        Mutation::ScriptDeletesFormerKey => Some(a_script_leaves_the_only_durable_copy_of_a_moving_key),
        _ => None,
    }
}

const KEYS: usize = 200;

/// A cluster with the keys `a:0` to `a:199`, whose nodes are 5 ms apart.
async fn filled(setup: Setup) -> Arc<TestCluster> {
    let cluster = setup.start().await;
    cluster.call_all(0, &(0..KEYS).map(|number| format!("SET a:{number} 7 EX 9999")).collect::<Vec<_>>()).await;
    cluster.indices().for_each(|node| cluster.delay(node, &cluster.running(), 5));
    cluster
}

async fn ask(client: &mut Client, command: &str) -> String {
    client.pipeline(&[command]).await.remove(0).unwrap()
}

/// Asks for a rule, and returns when node 0 has switched to it.
async fn until_switch(cluster: &TestCluster) {
    cluster.request(0, &tags(cluster, "x=a:")).await.unwrap();
    cluster.node(0).local().membership.until(|state| state.former_tags.is_some()).await;
}

async fn assert_all_exist(cluster: &TestCluster, node: usize) {
    let reads: Vec<_> = (0..KEYS).map(|number| format!("TTL a:{number}")).collect();
    let replies = cluster.connect(node).pipeline(&reads).await;
    assert!(replies.iter().all(|reply| reply.as_ref().unwrap().starts_with(":9")), "{replies:?}");
}

#[tokio::test(start_paused = true)]
async fn requests_in_flight_end_before_the_switch() {
    let cluster = filled(Setup::new(5, (3, 2, 2))).await;
    cluster.request(0, &tags(&cluster, "x=a:")).await.unwrap();
    let count = |node: usize| {
        let (cluster, mut client) = (Arc::clone(&cluster), cluster.connect(node % 5));
        async move {
            let mut sum = 0;
            while !cluster.state().is_stable() {
                assert!(ask(&mut client, "INCR a:count").await.starts_with(':'));
                sum += 1;
            }
            sum
        }
    };
    let sum: u64 = (0..20).map(count).collect::<tokio::task::JoinSet<_>>().join_all().await.iter().sum();
    assert_eq!(ask(&mut cluster.connect(0), "INCRBY a:count 0").await, format!(":{sum}"));
}

#[tokio::test(start_paused = true)]
async fn a_command_of_many_batches_ends_before_the_switch() {
    let cluster = filled(Setup::new(5, (3, 2, 1))).await;
    cluster.request(0, &tags(&cluster, "x=a:")).await.unwrap();
    let names: Vec<_> = (0..30 * KEYS).map(|number| format!("a:{}", number % KEYS)).collect();
    let read = |number: u64| {
        let (cluster, mut client, command) =
            (Arc::clone(&cluster), cluster.connect(0), format!("MGET {}", names.join(" ")));
        async move {
            cluster.sleep_ms(cluster.config.request_timeout_ms + 20 * number).await;
            assert!(!ask(&mut client, &command).await.contains("$-1"));
        }
    };
    (0..10).map(read).collect::<tokio::task::JoinSet<_>>().join_all().await;
    cluster.until_stable().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_missed_the_change_serves_its_first_clients_at_once() {
    let cluster = filled(Setup::new(3, (3, 2, 1))).await;
    until_switch(&cluster).await;
    cluster.until_stable().await;
    // Without a directory, it starts with the rules of its configuration. By then its peers dial it only now and then.
    cluster.crash(2);
    cluster.sleep_ms(2000).await;
    cluster.start(2);
    let began = Instant::now();
    assert_eq!(ask(&mut cluster.connect(2), "INCR a:1").await, ":8");
    assert!(began.elapsed() < cluster.config.request_timeout(), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn only_the_clients_of_moving_keys_wait() {
    let cluster = filled(Setup::new(5, (3, 2, 1))).await;
    // Each transaction moves one key, so that takes long.
    cluster.call(0, "CLUSTER SET transaction_keys_max 3").await;
    until_switch(&cluster).await;
    let [mut reader, mut other] = [0, 0].map(|node| cluster.connect(node));
    reader.send(&["GET a:1"]);
    assert_eq!(ask(&mut other, "EVAL return(redis.call('INCR','a:2')) 0").await, ":8");
    assert_eq!(ask(&mut other, "INCR b").await, ":1");
    assert!(cluster.progress(0).await.contains("keys move"));
    assert_eq!(reader.reply().await.unwrap(), "$1\r\n7");
    assert_eq!(ask(&mut other, "GET a:2").await, "$1\r\n8");
    for node in cluster.indices() {
        assert_all_exist(&cluster, node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn what_connections_have_begun_goes_on() {
    let cluster = filled(Setup::new(5, (3, 2, 2))).await;
    let [mut queued, mut watcher, mut first, mut second, mut subscriber, mut client] =
        [0, 1, 2, 3, 4, 0].map(|node| cluster.connect(node));
    client
        .pipeline(&["HSET a:hash n 1", "FT.CREATE i SCHEMA n NUMERIC", "CLUSTER SET notify_keyspace_events KA"])
        .await;
    queued.pipeline(&["MULTI", "INCR a:1", "COPY a:1 a:copy DB 1", "SELECT 1", "INCR a:copy"]).await;
    watcher.pipeline(&["WATCH a:absent", "MULTI"]).await;
    first.send(&["BLPOP a:jobs 30"]);
    let mut page = ask(&mut client, "SCAN 0 MATCH a:[0-9]* COUNT 100").await;
    second.send(&["BLPOP a:jobs 30"]);
    ask(&mut subscriber, "PSUBSCRIBE *").await;
    // The scan has passed the slot of this tag.
    cluster.change(tags(&cluster, "b=a:")).await;

    assert!(ask(&mut subscriber, "PING").await.contains("pong"), "a move has no events");
    client.pipeline(&["SET a:absent v", "RPUSH a:jobs first second"]).await;
    assert!(first.reply().await.unwrap().ends_with("first") && second.reply().await.unwrap().ends_with("second"));
    assert_eq!(ask(&mut queued, "EXEC").await, "*4\r\n:8\r\n:1\r\n+OK\r\n:9");
    assert_eq!(ask(&mut watcher, "EXEC").await, "*-1");
    assert_eq!(ask(&mut client, "FT.SEARCH i * NOCONTENT").await, "*2\r\n:1\r\n$6\r\na:hash");
    let mut found = BTreeSet::new();
    loop {
        found.extend(page.lines().filter(|line| line.starts_with("a:")).map(String::from));
        match page.lines().nth(2).unwrap() {
            "0" => break assert_eq!(found.len(), KEYS),
            cursor => page = ask(&mut client, &format!("SCAN {cursor} MATCH a:[0-9]* COUNT 100")).await,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn keys_move_although_their_first_replica_hangs() {
    let cluster = filled(Setup::new(5, (3, 2, 2))).await;
    until_switch(&cluster).await;
    cluster.isolate(4);
    assert_all_exist(&cluster, 0).await;
    assert!(ask(&mut cluster.connect(4), "GET a:1").await.starts_with("-NOQUORUM"));
}

/// Replicas that moved the same keys would abort each other's transactions.
#[tokio::test(start_paused = true)]
async fn each_key_is_moved_once_although_the_moves_are_slow() {
    let cluster = filled(Setup::new(5, (3, 2, 2)).with(|config| config.hash_tags = "x=a:".parse().unwrap())).await;
    cluster.call(0, "CLUSTER SET transaction_keys_max 9").await;
    cluster.request(0, &tags(&cluster, "")).await.unwrap();
    cluster.node(0).local().membership.until(|state| state.former_tags.is_some()).await;
    let timeout_ms = cluster.config.request_timeout_ms;
    cluster.indices().for_each(|node| cluster.delay(node, &cluster.running(), timeout_ms / 10));
    let began_ms = cluster.elapsed_ms();
    cluster.until_stable().await;
    let taken_ms = cluster.elapsed_ms() - began_ms;
    // One node needs 13 rounds for them, each of a little more than a timeout.
    assert!(taken_ms < 18 * timeout_ms, "{taken_ms} ms");
    assert_all_exist(&cluster, 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_change_goes_on_after_all_nodes_have_lost_their_power() {
    for after_ms in (0..100).step_by(14) {
        let cluster = filled(Setup { disks: Some(AppendFsync::Always), ..Setup::new(4, (3, 2, 2)) }).await;
        until_switch(&cluster).await;
        cluster.sleep_ms(after_ms).await;
        cluster.indices().for_each(|node| cluster.cut_power(node, after_ms));
        cluster.indices().for_each(|node| cluster.start(node));
        cluster.until_stable().await;
        cluster.until_in_sync().await;
        assert_all_exist(&cluster, 0).await;
        assert_eq!(ask(&mut cluster.connect(0), "DBSIZE").await, format!(":{KEYS}"));
    }
}

/// On three nodes the copy takes one round, so it is acknowledged without a sync.
#[tokio::test(start_paused = true)]
async fn a_former_key_stays_until_its_copy_is_synced() {
    let cluster = filled(Setup { disks: Some(AppendFsync::EverySec), ..Setup::new(3, (3, 2, 2)) }).await;
    cluster.sleep_ms(1_100).await;
    until_switch(&cluster).await;
    let has_copies = |cluster: &TestCluster| cluster.node(0).replica().store.counts().live_keys > KEYS;
    cluster.wait_until("node 0 has a copy", has_copies).await;
    cluster.indices().for_each(|node| cluster.set_sync_hangs(node, true));
    cluster.sleep_ms(cluster.config.request_timeout_ms).await;
    let deleted = (0..KEYS).filter(|number| cluster.value_at(0, &format!("a:{number}")).is_none());
    assert_eq!(deleted.count(), 0);

    cluster.indices().for_each(|node| cluster.set_sync_hangs(node, false));
    cluster.until_stable().await;
    assert_all_exist(&cluster, 0).await;
}

/// The disks of the tag's replicas stall, and those of the other nodes go on.
#[tokio::test(start_paused = true)]
async fn a_script_leaves_the_only_durable_copy_of_a_moving_key() {
    // With a log, the script would wait for the stalled disks.
    let without_log = Some(SaveRules(Vec::new()));
    let cluster = filled(Setup { disks: Some(AppendFsync::EverySec), without_log, ..Setup::new(5, (3, 2, 2)) }).await;
    for node in cluster.indices() {
        assert_eq!(ask(&mut cluster.connect(node), "SAVE").await, "+OK");
    }
    let (stalled, others): (Vec<_>, Vec<_>) =
        cluster.indices().partition(|node| cluster.replicas_of("x").contains(node));
    let is_elsewhere = |name: &String| others.iter().all(|node| cluster.replicas_of(name).contains(node));
    let name = (0..KEYS).map(|number| format!("a:{number}")).find(is_elsewhere).unwrap();
    until_switch(&cluster).await;
    for &node in &stalled {
        cluster.set_disk_hangs(node, true);
    }
    let script = format!("EVAL return(redis.call('INCR','{name}')) 0");
    assert_eq!(ask(&mut cluster.connect(0), &script).await, ":8");
    cluster.sleep_ms(1_100).await;
    for node in cluster.indices() {
        cluster.cut_power(node, 1);
        cluster.set_disk_hangs(node, false);
    }
    cluster.start_all();
    cluster.until_stable().await;
    cluster.until_in_sync().await;
    assert_all_exist(&cluster, 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_restarts_without_a_disk_learns_the_rules_before_it_serves() {
    let cluster = filled(Setup::new(3, (3, 2, 1))).await;
    cluster.change(tags(&cluster, "x=a:")).await;
    cluster.start(1);
    let mut clients = Vec::new();
    for number in 0..60 {
        let client = cluster.connect(1);
        client.send(&[format!("INCR a:{number}")]);
        clients.push(client);
        cluster.sleep_ms(1).await;
    }
    for mut client in clients {
        let reply = client.reply().await.unwrap();
        assert!(reply == ":8" || reply.starts_with("-NOQUORUM"), "{reply}");
    }
    cluster.until_in_sync().await;
    assert_all_exist(&cluster, 1).await;
}

#[tokio::test(start_paused = true)]
async fn the_keys_of_a_rule_stay_on_their_nodes_when_others_join() {
    let cluster =
        filled(Setup::new(3, (3, 2, 1)).with(|config| config.hash_tags = "x=a: y=b: z=c:".parse().unwrap())).await;
    for node in 3..6 {
        cluster.change(join(node, None)).await;
    }
    assert!(["a:", "b:", "c:"].iter().all(|name| cluster.replicas_of(name).iter().all(|&node| node < 3)));
    cluster.change(leave(2)).await;
    assert_all_exist(&cluster, 5).await;
}

#[tokio::test(start_paused = true)]
async fn a_change_that_cannot_work_is_refused() {
    let refusal = async |cluster: &TestCluster, expected| {
        let reply = ask(&mut cluster.connect(0), "CLUSTER TAGS ADD x=a:").await;
        assert!(reply.starts_with('-') && reply.contains(expected) && cluster.state().epoch == 0, "{reply}");
    };
    refusal(&*filled(Setup::new(3, (3, 1, 1))).await, "more than half").await;
    let cluster = filled(Setup::new(5, (3, 2, 1))).await;
    cluster.indices().for_each(|node| cluster.node(node).local().memory.set_limit(1000));
    refusal(&cluster, "above its maxmemory").await;
    cluster.crash(3);
    refusal(&cluster, "node-4 does not answer").await;
}

/// The node that misses the moves.
const ABSENT: usize = 2;

/// Changes the rules so, while [`ABSENT`] is cut off during the moves. Returns when it has learnt that they have ended
/// from the node `reached`, which is the only one that it reaches by then.
async fn miss_moves(cluster: &TestCluster, change: &ChangeRequest, reached: usize) {
    let has_former_rules = |state: &ClusterState| state.former_tags.is_some();
    cluster.request(0, change).await.unwrap();
    cluster.node(ABSENT).local().membership.until(has_former_rules).await;
    cluster.isolate(ABSENT);
    cluster.node(reached).local().membership.until(has_former_rules).await;
    cluster.node(reached).local().membership.until(|state| !has_former_rules(state)).await;
    // It gets the epoch, but no record.
    cluster.network.set_delay(index(ABSENT), index(reached), Duration::from_millis(20));
    cluster.network.heal(index(ABSENT), index(reached));
    cluster.node(ABSENT).local().membership.until(|state| !has_former_rules(state)).await;
}

fn unrepaired(nodes: u16) -> Setup {
    Setup::new(nodes, (3, 2, 1)).hint_bytes_max(0).without_anti_entropy()
}

/// Each way to read keys that exist has to fail at this node.
async fn assert_no_key_is_denied(cluster: &TestCluster, node: usize) {
    let mut client = cluster.connect(node);
    client.expect_quorum_errors();
    // The first read may wait for its peers in vain. The later ones know that they are down.
    for command in ["GET a:1", "GET a:2", "TTL a:3", "EXISTS a:4", "STRLEN a:5", "MGET a:6 a:7", "HLEN a:8"] {
        let reply = ask(&mut client, command).await;
        assert!(reply.starts_with("-NOQUORUM"), "{command}: {reply}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_missed_the_moves_does_not_deny_a_key_on_its_own() {
    let cluster = filled(unrepaired(3)).await;
    miss_moves(&cluster, &tags(&cluster, "x=a:"), 0).await;
    cluster.isolate(ABSENT);
    assert_no_key_is_denied(&cluster, ABSENT).await;
    cluster.network.heal_all();
    cluster.until_linked().await;
    cluster.crash(0);
    assert_all_exist(&cluster, ABSENT).await;
    assert_eq!(ask(&mut cluster.connect(ABSENT), "EXISTS a:absent").await, ":0");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_fetched_the_moved_keys_answers_on_its_own_again() {
    let cluster = filled(unrepaired(3)).await;
    miss_moves(&cluster, &tags(&cluster, "x=a:"), 1).await;
    cluster.sleep_ms(2000).await;
    cluster.isolate(ABSENT);
    assert_all_exist(&cluster, ABSENT).await;
    assert_eq!(ask(&mut cluster.connect(ABSENT), "EXISTS a:absent").await, ":0");
}

/// The keys move back to where the first change has left their tombstones.
#[tokio::test(start_paused = true)]
async fn a_tombstone_from_an_earlier_move_denies_no_key() {
    let cluster = filled(unrepaired(3)).await;
    until_switch(&cluster).await;
    cluster.sleep_ms(2000).await;
    miss_moves(&cluster, &tags(&cluster, ""), 0).await;
    cluster.isolate(ABSENT);
    assert_no_key_is_denied(&cluster, ABSENT).await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_has_missed_the_moves_denies_no_key_to_a_node_without_a_copy() {
    let cluster = filled(unrepaired(5)).await;
    let tag = cluster.key_kept_by(&[0, 1, ABSENT]);
    miss_moves(&cluster, &tags(&cluster, &format!("{tag}=a:")), 4).await;
    cluster.sleep_ms(2000).await;
    for replica in [0, 1] {
        cluster.network.cut(index(4), index(replica));
    }
    assert_no_key_is_denied(&cluster, 4).await;

    cluster.network.heal(index(ABSENT), index(0));
    cluster.network.heal(index(ABSENT), index(3));
    cluster.sleep_ms(5000).await;
    assert_all_exist(&cluster, 4).await;
    assert_eq!(ask(&mut cluster.connect(4), "EXISTS a:absent").await, ":0");
}
