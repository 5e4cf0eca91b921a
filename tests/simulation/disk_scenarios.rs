//! Clusters with simulated disks. Each test is a scenario that shows what a rule is there for.

use std::sync::Arc;
use std::time::Duration;

use ringkv::config::{AppendFsync, SaveRules};
use ringkv::disk::SimulatedDirectory;
use ringkv::mutation::Mutation;
use ringkv::record::Record;
use tokio::time::timeout;

use crate::support::cluster::{ClientReply, Setup, TestCluster, slot, write};
use crate::support::rng::SeededRng;

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    match mutation {
        Mutation::FlushMarkerNotSynced => Some(a_flush_is_on_disk_before_its_reply),
        Mutation::HeldReplyIsSent => Some(a_replica_acknowledges_only_what_it_has_synced),
        Mutation::ReadShowsUnsyncedKey | Mutation::ReadWaitsForOtherKeys => Some(a_read_waits_only_for_its_own_keys),
        Mutation::OneAckStandsForTwoDisks => Some(an_update_is_answered_once_any_two_disks_have_it),
        Mutation::PushBeforeSync => Some(no_client_hears_of_a_write_before_its_sync),
        Mutation::MessageLeavesBeforeSync => Some(no_client_of_another_node_hears_of_a_write_before_its_sync),
        Mutation::LinkWaitsForEachSync => Some(the_writes_on_a_link_share_their_syncs),
        Mutation::IncarnationNotSynced => Some(no_incarnation_is_used_twice_although_the_clock_is_set_back),
        Mutation::RefusedWritesAreLogged => Some(a_refused_write_does_not_return_from_the_log),
        Mutation::ProofIgnoresDisk => Some(a_tombstone_stays_while_a_disk_has_the_value),
        Mutation::SyncingLogsPosition => Some(an_old_copy_is_set_aside_even_after_all_nodes_were_stopped),
        Mutation::DamagedCopyOutdatesPeers | Mutation::DamagedCopiesAreMerged => {
            Some(damage_on_all_replicas_waits_for_the_operator_and_loses_nothing_that_one_of_them_has)
        }
        Mutation::LaggingPeerOutdatesSnapshot => Some(a_peer_that_is_behind_outdates_no_snapshot),
        _ => None,
    }
}

/// Three nodes without hints, whose tombstones go within seconds.
fn setup(appendfsync: AppendFsync) -> Setup {
    let setup = Setup::new(3, (3, 2, 2)).hint_bytes_max(0).with(|config| {
        (config.hint_ttl_ms, config.max_clock_drift_ms, config.request_timeout_ms) = (300, 400, 100);
    });
    Setup { disks: Some(appendfsync), ..setup }
}

async fn set(cluster: &TestCluster, key: &str, value: &str) {
    assert!(cluster.set(0, key, value).await.is_done());
}

async fn start_all(cluster: &TestCluster) {
    cluster.network.heal_all();
    cluster.indices().for_each(|node| cluster.start(node));
    cluster.until_in_sync().await;
}

fn has_set_aside(cluster: &TestCluster, node: usize) -> bool {
    cluster.directory(node).files().keys().any(|name| name.starts_with("set-aside-"))
}

async fn until_tombstones_are_gone(cluster: &TestCluster) {
    let began = cluster.elapsed_ms();
    while cluster.indices().any(|node| cluster.version_at(node, "deleted").is_some()) {
        assert!(cluster.elapsed_ms() < began + 60_000);
        cluster.sleep_ms(500).await;
    }
}

/// The write is on nodes 0 and 1. Node 1 loses it, and node 0 is syncing when the others ask.
#[tokio::test(start_paused = true)]
async fn a_syncing_node_shows_what_only_its_disk_has() {
    let cluster = setup(AppendFsync::EverySec).without_anti_entropy().start().await;
    set(&cluster, "k", "old").await;
    set(&cluster, "deleted", "old").await;
    cluster.sleep_ms(1_100).await;
    cluster.isolate(2);
    let before_the_write = SimulatedDirectory::with_files(cluster.directory(1).files());
    cluster.set_sync_hangs(1, true);
    set(&cluster, "k", "new").await;
    assert!(cluster.delete(0, "deleted").await.is_done());
    cluster.stop(0);
    cluster.replace_directory(1, Some(before_the_write));
    cluster.set_sync_hangs(1, false);
    start_all(&cluster).await;
    for node in cluster.indices() {
        assert_eq!((cluster.value_at(node, "k").as_deref(), cluster.value_at(node, "deleted")), (Some("new"), None));
        assert!(!has_set_aside(&cluster, node));
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_fetches_only_what_it_has_missed_however_long_ago() {
    let cluster = setup(AppendFsync::EverySec).without_anti_entropy().start().await;
    cluster.batch(0, (0..500).map(|number| write(&format!("{{k}}{number}"), Some("v"))).collect()).await;
    cluster.isolate(2);
    set(&cluster, "{k}early", "v").await;
    cluster.sleep_ms(2_000).await;
    cluster.network.heal_all();
    cluster.until_in_sync().await;
    set(&cluster, "seen", "v").await;
    cluster.sleep_ms(10).await;
    cluster.stop(2);
    set(&cluster, "late", "v").await;
    cluster.start(2);
    cluster.until_in_sync().await;
    assert_eq!(cluster.node(2).replica().store.counts().live_keys, 503);
    assert_eq!(cluster.node(2).local().repairs.sync_progress().records_fetched, 2);
}

#[tokio::test(start_paused = true)]
async fn a_flush_is_on_disk_before_its_reply() {
    let cluster = setup(AppendFsync::No).start().await;
    set(&cluster, "k", "v").await;
    cluster.sleep_ms(11_000).await;
    assert!(cluster.flush(0).await.is_done());
    cluster.indices().for_each(|node| cluster.cut_power(node, 1));
    start_all(&cluster).await;
    assert_eq!(cluster.get(1, "k").await, ClientReply::nil());
}

#[tokio::test(start_paused = true)]
async fn no_incarnation_is_used_twice_although_the_clock_is_set_back() {
    let cluster = setup(AppendFsync::No).start().await;
    cluster.set_skew_ms(0, -60_000);
    for seed in 0..8 {
        let before = cluster.node(0).replica().incarnation();
        cluster.cut_power(0, seed);
        cluster.start(0);
        assert!(cluster.node(0).replica().incarnation() > before);
    }
}

#[tokio::test(start_paused = true)]
async fn writes_go_on_after_all_clocks_were_set_back_while_the_nodes_were_off() {
    let cluster = setup(AppendFsync::Always).start().await;
    set(&cluster, "k", "before").await;
    for node in cluster.indices() {
        cluster.cut_power(node, 1);
        cluster.set_skew_ms(node, -3_600_000);
    }
    start_all(&cluster).await;
    assert_eq!(cluster.get(1, "k").await, ClientReply::value("before"));
    set(&cluster, "k", "after").await;
    assert_eq!(cluster.call(1, "APPEND k wards").await, ClientReply::value(":10"));
    cluster.indices().for_each(|node| cluster.cut_power(node, 2));
    start_all(&cluster).await;
    assert_eq!(cluster.get(2, "k").await, ClientReply::value("afterwards"));
}

/// All nodes lose power. Node 0 returns with a new disk, or with a flipped bit in any of its files.
#[tokio::test(start_paused = true)]
async fn a_new_or_damaged_disk_is_filled_by_the_others_after_a_power_cut_of_all() {
    for seed in 0..12 {
        let (cluster, mut rng) = (setup(AppendFsync::Always).seed(seed).start().await, SeededRng::new(seed));
        let keys = ["a", "b", "c", "d", "e", "f"];
        for value in ["old", "new"] {
            cluster.node(0).local().persistence.disk().unwrap().request_snapshot();
            cluster.sleep_ms(1_000).await;
            for key in keys {
                set(&cluster, key, value).await;
            }
        }
        assert!(cluster.delete(0, keys[0]).await.is_done());
        cluster.indices().for_each(|node| cluster.cut_power(node, seed));
        let mut files = cluster.directory(0).files();
        let damaged = rng.index(files.len());
        let bytes = files.values_mut().nth(damaged).unwrap();
        let at = rng.index(bytes.len());
        bytes[at] ^= 1;
        files.retain(|_, _| seed > 0);
        cluster.set_directory(0, Some(SimulatedDirectory::with_files(files)));
        start_all(&cluster).await;
        let expected = keys.map(|key| (key != keys[0]).then(|| "new".to_owned()));
        assert_eq!(keys.map(|key| cluster.value_at(0, key)), expected, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_write_does_not_return_from_the_log() {
    let cluster = setup(AppendFsync::EverySec).start().await;
    set(&cluster, "k", "old").await;
    let late = cluster.version_at(0, "k").unwrap();
    set(&cluster, "k", "new").await;
    cluster.sleep_ms(100).await;
    for node in cluster.indices() {
        let process = cluster.node(node);
        process.replica().store.write(
            slot("k"),
            Record::new(b"k", Some(b"old"), None),
            late,
            process.replica().wall.now(),
        );
        cluster.stop(node);
    }
    start_all(&cluster).await;
    assert_eq!(cluster.get(1, "k").await, ClientReply::value("new"));
}

/// Node 2 has the tombstone in memory alone when it agrees.
#[tokio::test(start_paused = true)]
async fn a_tombstone_stays_while_a_disk_has_the_value() {
    let cluster = setup(AppendFsync::EverySec).start().await;
    set(&cluster, "deleted", "v").await;
    cluster.sleep_ms(1_100).await;
    cluster.set_disk_hangs(2, true);
    assert!(cluster.delete(0, "deleted").await.is_done());
    cluster.sleep_ms(40_000).await;
    let tombstone = cluster.version_at(0, "deleted");
    cluster.cut_power(2, 0);
    cluster.set_disk_hangs(2, false);
    cluster.start(2);
    cluster.until_in_sync().await;
    assert_eq!(cluster.value_at(2, "deleted"), None);
    assert!(tombstone.is_some());
}

/// A cluster that has forgotten the key `deleted`, and a copy of the directory of node 2 that still has it.
async fn with_forgotten_key() -> (Arc<TestCluster>, SimulatedDirectory) {
    let cluster = setup(AppendFsync::EverySec).start().await;
    set(&cluster, "deleted", "v").await;
    set(&cluster, "kept", "v").await;
    cluster.sleep_ms(1_100).await;
    let copy = SimulatedDirectory::with_files(cluster.directory(2).files());
    assert!(cluster.delete(0, "deleted").await.is_done());
    until_tombstones_are_gone(&cluster).await;
    (cluster, copy)
}

async fn assert_repaired(cluster: &TestCluster) {
    cluster.until_in_sync().await;
    cluster.sleep_ms(1_100).await;
    start_all(cluster).await;
    for node in cluster.indices() {
        assert_eq!((cluster.value_at(node, "kept").as_deref(), cluster.value_at(node, "deleted")), (Some("v"), None));
        assert_eq!(has_set_aside(cluster, node), node == 2);
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_copy_is_set_aside_even_after_all_nodes_were_stopped() {
    let (cluster, copy) = with_forgotten_key().await;
    cluster.indices().for_each(|node| cluster.stop(node));
    cluster.set_directory(2, Some(copy));
    // A run in which it meets nobody does not make it newer.
    cluster.start(2);
    cluster.sleep_ms(2_000).await;
    start_all(&cluster).await;
    assert_repaired(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn damage_that_hits_a_delete_does_not_bring_the_key_back() {
    let (cluster, _) = with_forgotten_key().await;
    cluster.stop(2);
    let mut files = cluster.directory(2).files();
    let (_, log) = files.iter_mut().rfind(|(name, _)| name.starts_with("log-")).unwrap();
    let tombstone = log.windows(7).rposition(|bytes| bytes == b"deleted").unwrap();
    log[tombstone] ^= 1;
    cluster.set_directory(2, Some(SimulatedDirectory::with_files(files)));
    cluster.start(2);
    assert_repaired(&cluster).await;
}

/// Each node loses another key. Even if each has run alone first, and so has replaced its damaged files.
#[tokio::test(start_paused = true)]
async fn damage_on_all_replicas_waits_for_the_operator_and_loses_nothing_that_one_of_them_has() {
    let keys = ["first key", "second key", "third key"];
    for runs_alone in [false, true] {
        let cluster = setup(AppendFsync::EverySec).start().await;
        for key in keys {
            set(&cluster, key, "v").await;
            cluster.sleep_ms(1_100).await;
        }
        cluster.indices().for_each(|node| cluster.stop(node));
        start_all(&cluster).await;
        cluster.sleep_ms(5_000).await;
        cluster.indices().for_each(|node| cluster.stop(node));
        for (node, key) in cluster.indices().zip(keys.map(str::as_bytes)) {
            let mut files = cluster.directory(node).files();
            let place = |log: &[u8]| log.windows(key.len()).position(|bytes| bytes == key);
            let (at, log) = files.values_mut().find_map(|log| Some((place(log)?, log))).unwrap();
            log[at] ^= 1;
            cluster.set_directory(node, Some(SimulatedDirectory::with_files(files)));
            if runs_alone {
                cluster.start(node);
                cluster.sleep_ms(1_000).await;
                cluster.stop(node);
            }
        }
        cluster.start_all();
        cluster.sleep_ms(5_000).await;
        assert!(cluster.indices().all(|node| cluster.is_syncing(node)), "any write or deletion may be lost");

        cluster.stop(0);
        let mut files = cluster.directory(0).files();
        files.insert("accept-damage".to_owned(), Vec::new());
        cluster.set_directory(0, Some(SimulatedDirectory::with_files(files)));
        cluster.start(0);
        cluster.until_in_sync().await;
        // The damage is over, so no node waits again.
        cluster.indices().for_each(|node| cluster.stop(node));
        start_all(&cluster).await;
        for node in cluster.indices() {
            assert!(keys.iter().all(|key| cluster.value_at(node, key).is_some()), "node {node}, {runs_alone}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_without_the_directory_outdates_it() {
    let cluster = setup(AppendFsync::Always).start().await;
    set(&cluster, "deleted", "v").await;
    set(&cluster, "kept", "v").await;
    cluster.stop(2);
    let directory = cluster.directory(2);
    cluster.set_directory(2, None);
    cluster.start(2);
    assert!(cluster.delete(0, "deleted").await.is_done());
    until_tombstones_are_gone(&cluster).await;
    cluster.set_directory(2, Some(directory));
    cluster.start(2);
    assert_repaired(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_bad_disk_counts_for_no_write_and_keeps_tombstones_alive_until_it_is_well() {
    let cluster = setup(AppendFsync::EverySec).start().await;
    set(&cluster, "deleted", "v").await;
    cluster.sleep_ms(1_100).await;
    cluster.directory(2).fail_after(Some(0));
    assert!(cluster.delete(0, "deleted").await.is_done());
    cluster.sleep_ms(15_000).await;
    assert!(cluster.version_at(0, "deleted").is_some());
    assert!(cluster.set(2, "kept", "v").await.is_done());

    cluster.set_disk_hangs(1, true);
    cluster.sleep_ms(3_000).await;
    assert!(!cluster.set(0, "other", "v").await.is_done());
    assert_eq!(cluster.get(1, "kept").await, ClientReply::value("v"));

    cluster.repair_disks().await;
    set(&cluster, "other", "v").await;
    until_tombstones_are_gone(&cluster).await;
    cluster.cut_power(2, 0);
    cluster.start(2);
    assert_eq!((cluster.value_at(2, "kept").as_deref(), cluster.value_at(2, "deleted")), (Some("v"), None));
}

#[tokio::test(start_paused = true)]
async fn with_always_a_write_that_the_disk_does_not_get_has_no_reply() {
    let cluster = Setup { disks: Some(AppendFsync::Always), ..Setup::new(1, (1, 1, 1)) }.start().await;
    for hangs in [false, true] {
        cluster.directory(0).fail_after((!hangs).then_some(0));
        cluster.set_disk_hangs(0, hangs);
        assert_eq!(cluster.call(0, "INCR n").await, ClientReply::Died);
        cluster.sleep_ms(1).await;
        assert!(matches!(cluster.call(0, "INCR n").await, ClientReply::NotWritten(text) if text.contains("MISCONF")));
        cluster.repair_disks().await;
    }
    assert_eq!(cluster.call(0, "INCR n").await, ClientReply::value(":3"));
}

/// Two nodes, both of which have to sync each write. A sync takes 25 ms.
async fn syncing_pair() -> Arc<TestCluster> {
    let setup = Setup::new(2, (2, 2, 2)).with(|config| config.request_timeout_ms = 1_000);
    Setup { disks: Some(AppendFsync::Always), ..setup }.start().await
}

#[tokio::test(start_paused = true)]
async fn a_replica_acknowledges_only_what_it_has_synced() {
    let cluster = syncing_pair().await;
    cluster.set_disk_hangs(1, true);
    let mut clients = Vec::new();
    for key in ["a", "b", "c"] {
        let mut client = cluster.connect(0);
        client.send(&[format!("SET {key} v")]);
        assert!(timeout(Duration::from_millis(50), client.reply()).await.is_err());
        assert_eq!(cluster.value_at(1, key).as_deref(), Some("v"));
        clients.push(client);
    }
    cluster.set_disk_hangs(1, false);
    for mut client in clients {
        assert_eq!(client.reply().await.as_deref(), Some("+OK"));
    }
    cluster.replace_directory(0, Some(SimulatedDirectory::default()));
    cluster.cut_power(1, 0);
    start_all(&cluster).await;
    for key in ["a", "b", "c"] {
        assert_eq!(cluster.get(0, key).await, ClientReply::value("v"));
    }
}

/// A write waits for syncs that hang: at all nodes, or only at the peers of its node.
#[tokio::test(start_paused = true)]
async fn a_read_waits_only_for_its_own_keys() {
    const PATIENCE: Duration = Duration::from_millis(20);
    for (nodes, quorum, first_hanging) in [(1, (1, 1, 1), 0), (3, (3, 2, 2), 0), (3, (3, 2, 2), 1)] {
        for (write, written) in [("SET {t}busy new", "$3\r\nnew"), ("APPEND {t}busy er", "$5\r\nolder")] {
            let setup = Setup::new(nodes, quorum).with(|config| config.request_timeout_ms = 10_000);
            let cluster = Setup { disks: Some(AppendFsync::Always), ..setup }.start().await;
            cluster.call(0, "MSET {t}quiet old {t}busy old").await;
            cluster.sleep_ms(100).await;
            cluster.indices().skip(first_hanging).for_each(|node| cluster.set_sync_hangs(node, true));
            let writer = cluster.connect(0);
            writer.send(&[write]);
            cluster.sleep_ms(5).await;
            let mut waiting = Vec::new();
            for node in cluster.indices() {
                let mut reader = cluster.connect(node);
                let quiet = timeout(PATIENCE, reader.pipeline(&["GET {t}quiet", "EXISTS missing"])).await;
                assert_eq!(quiet, Ok(vec![Some("$3\r\nold".into()), Some(":0".into())]), "node {node} of {nodes}");
                reader.send(&["GET {t}busy"]);
                assert!(timeout(PATIENCE, reader.reply()).await.is_err(), "node {node} of {nodes}, {write}");
                waiting.push(reader);
            }
            cluster.indices().for_each(|node| cluster.set_sync_hangs(node, false));
            for mut reader in waiting {
                assert_eq!(reader.reply().await.unwrap(), written);
            }
        }
    }
}

/// Node 0 proposes the update, for a client of its own or of node 1.
#[tokio::test(start_paused = true)]
async fn an_update_is_answered_once_any_two_disks_have_it() {
    for hanging in [&[0][..], &[2], &[0, 1], &[0, 2], &[1, 2]] {
        for client_node in [0, 1] {
            let setup = Setup::new(3, (3, 2, 2)).with(|config| config.request_timeout_ms = 10_000);
            let cluster = Setup { disks: Some(AppendFsync::Always), ..setup }.start().await;
            // The first update after the logs have got their vouchers raises the ceilings, which takes a sync.
            cluster.sleep_ms(100).await;
            cluster.assign("n", 0);
            cluster.call(0, "INCR n").await;
            cluster.sleep_ms(100).await;
            for &node in hanging {
                cluster.set_sync_hangs(node, true);
            }
            let mut client = cluster.connect(client_node);
            client.send(&["INCR n"]);
            let early = timeout(Duration::from_millis(100), client.reply()).await;
            assert_eq!(early.is_ok(), hanging.len() == 1, "at node {client_node} while {hanging:?} hang");
            for &node in hanging {
                cluster.set_sync_hangs(node, false);
            }
            let reply = if let Ok(reply) = early { reply } else { client.reply().await };
            assert_eq!(reply.unwrap(), ":2");
        }
    }
}

/// The sync of the first write has ended at its node when the second arrives, and the acks of the peers are still due.
#[tokio::test(start_paused = true)]
async fn a_plain_write_waits_for_no_later_write_of_another_key() {
    let setup = Setup::new(3, (3, 2, 2)).with(|config| config.request_timeout_ms = 10_000);
    let cluster = Setup { disks: Some(AppendFsync::Always), ..setup }.start().await;
    cluster.delay(0, &[1, 2], 50);
    let mut first = cluster.connect(0);
    let second = cluster.connect(0);
    first.send(&["SET first v"]);
    cluster.sleep_ms(30).await;
    cluster.set_sync_hangs(0, true);
    second.send(&["SET second v"]);
    assert_eq!(timeout(Duration::from_millis(200), first.reply()).await, Ok(Some("+OK".to_owned())));
}

#[tokio::test(start_paused = true)]
async fn a_read_waits_for_the_sync_of_a_flush() {
    let setup = Setup::new(1, (1, 1, 1)).with(|config| config.request_timeout_ms = 10_000);
    let cluster = Setup { disks: Some(AppendFsync::Always), ..setup }.start().await;
    set(&cluster, "k", "v").await;
    cluster.set_sync_hangs(0, true);
    let (flusher, mut reader) = (cluster.connect(0), cluster.connect(0));
    flusher.send(&["FLUSHALL"]);
    cluster.sleep_ms(5).await;
    reader.send(&["GET k"]);
    assert!(timeout(Duration::from_millis(20), reader.reply()).await.is_err());
    cluster.set_sync_hangs(0, false);
    assert_eq!(reader.reply().await.unwrap(), "$-1");
}

/// A session reads 32 KiB at a time, so with a sync for each read these writes would take eight times as long.
#[tokio::test(start_paused = true)]
async fn the_writes_on_a_link_share_their_syncs() {
    let cluster = syncing_pair().await;
    let (value, began) = ("v".repeat(2_000), cluster.elapsed_ms());
    let writes = (0..400).map(|number| write(&format!("key {number}"), Some(&value))).collect();
    assert!(cluster.concurrent(0, writes).await.iter().all(ClientReply::is_done));
    let took_ms = cluster.elapsed_ms() - began;
    assert!(took_ms <= 75, "{took_ms} ms");
}

/// The long values are sent from the store, between the bytes of the other replies. Together they are more than a session holds.
#[tokio::test(start_paused = true)]
async fn held_replies_keep_their_order_and_their_long_values() {
    let setup = Setup::new(2, (1, 1, 1)).with(|config| config.request_timeout_ms = 1_000);
    let cluster = Setup { disks: Some(AppendFsync::Always), ..setup }.start().await;
    let (tag, value_of) = (cluster.key_on(&[1]), |number: usize| number.to_string().repeat(number % 2 * 200_000 + 1));
    for number in 0..60 {
        set(&cluster, &format!("{{{tag}}}{number}"), &value_of(number)).await;
    }
    cluster.set_disk_hangs(1, true);
    cluster.connect(0).send(&[format!("SET \"{tag}\" v")]);
    let mut clients = Vec::new();
    for number in 0..60 {
        cluster.sleep_ms(1).await;
        clients.push(cluster.connect(0));
        clients[number].send(&[format!("GET \"{{{tag}}}{number}\"")]);
    }
    cluster.set_disk_hangs(1, false);
    for (number, mut client) in clients.into_iter().enumerate() {
        assert!(ClientReply::of(client.reply().await).of_read() == ClientReply::value(&value_of(number)), "{number}");
    }
}

/// What a listener sends, and the commands of which it then hears. `$` stands for a key.
const MESSAGES_OF_WRITES: [(&str, &str); 7] = [
    ("SUBSCRIBE news", "SET $ 1; PUBLISH news 1"),
    ("SUBSCRIBE news", "INCR $; PUBLISH news 1"),
    ("SUBSCRIBE news", "SET $ 1; MULTI; PUBLISH news 1; EXEC"),
    ("SUBSCRIBE news", "SET $ 1; EVAL redis.call('PUBLISH','news',1) 0"),
    ("SSUBSCRIBE news", "MULTI; INCR $; SPUBLISH news 1; EXEC"),
    ("PSUBSCRIBE n*", "EVAL \"redis.call('INCR', KEYS[1]) redis.call('PUBLISH', 'news', 1)\" 1 $"),
    ("CONFIG SET notify-keyspace-events EA; SUBSCRIBE __keyevent@0__:incrby", "INCR $"),
];
const INVALIDATION: (&str, &str) = ("HELLO 3; CLIENT TRACKING ON; GET $", "INCR $");

async fn start_with_syncs(nodes: u16, quorum: (u16, u16, u16)) -> Arc<TestCluster> {
    let setup = Setup::new(nodes, quorum).with(|config| config.request_timeout_ms = 4000);
    Setup { disks: Some(AppendFsync::Always), ..setup }.without_anti_entropy().start().await
}

fn key_of_node_0(cluster: &TestCluster) -> String {
    (0..1000).map(|number| format!("k{number}")).find(|key| cluster.replicas_of(key)[0] == 0).unwrap()
}

/// Checks that a client of the last node hears of writes at node 0 only when that has synced them.
async fn assert_heard_after_sync(cluster: &TestCluster, (listens, writes): (&str, &str)) {
    let key = key_of_node_0(cluster);
    let commands = |text: &str| text.split("; ").map(|command| command.replace('$', &key)).collect::<Vec<_>>();
    let (mut listener, writer) = (cluster.connect(cluster.indices().len() - 1), cluster.connect(0));
    listener.pipeline(&commands(listens)).await;
    cluster.set_disk_hangs(0, true);
    writer.send(&commands(writes));
    assert_eq!(timeout(Duration::from_millis(200), listener.push()).await.ok(), None, "{listens}: {writes}");
    cluster.set_disk_hangs(0, false);
    assert!(matches!(timeout(Duration::from_secs(1), listener.push()).await, Ok(Some(_))), "{listens}: {writes}");
    cluster.sleep_ms(100).await;
}

#[tokio::test(start_paused = true)]
async fn no_client_hears_of_a_write_before_its_sync() {
    let cluster = start_with_syncs(1, (1, 1, 1)).await;
    for way in MESSAGES_OF_WRITES.into_iter().chain([INVALIDATION, ("MONITOR", "SET $ 1")]) {
        assert_heard_after_sync(&cluster, way).await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_client_of_another_node_hears_of_a_write_before_its_sync() {
    for (nodes, quorum) in [(2, (1, 1, 1)), (3, (3, 1, 1)), (3, (3, 2, 1)), (5, (3, 2, 2))] {
        let cluster = start_with_syncs(nodes, quorum).await;
        // Another replica may tell of its own copy, as it may show it to a reader.
        for way in MESSAGES_OF_WRITES.into_iter().chain((quorum.0 == 1).then_some(INVALIDATION)) {
            assert_heard_after_sync(&cluster, way).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn messages_keep_their_order_and_their_counts_while_they_wait_for_a_sync() {
    for quorum in [(1, 1, 1), (3, 2, 1), (3, 2, 2)] {
        let cluster = start_with_syncs(3, quorum).await;
        let (mut listener, mut publisher) = (cluster.connect(2), cluster.connect(0));
        listener.call("SUBSCRIBE news").await;
        let key = key_of_node_0(&cluster);
        let set = format!("SET {key} v");
        for commands in [
            &[&set, "PUBLISH news 0", &set][..],
            &["MULTI", "PUBLISH news 0", "EXEC"],
            &["EVAL redis.call('PUBLISH','news',0) 0"],
        ] {
            cluster.set_disk_hangs(0, true);
            let other = cluster.connect(0);
            other.send(&[&set]);
            cluster.sleep_ms(1).await;
            let commands = [commands, &["PUBLISH news 1"]].concat();
            let (replies, ()) = tokio::join!(publisher.pipeline(&commands), async {
                cluster.sleep_ms(1100).await;
                cluster.set_disk_hangs(0, false);
            });
            assert_eq!(
                ClientReply::of(replies.last().unwrap().clone()),
                ClientReply::value(":1"),
                "{quorum:?} {commands:?}"
            );
            for payload in ['0', '1'] {
                assert!(listener.push().await.unwrap().trim_end().ends_with(payload), "{quorum:?} {commands:?}");
            }
        }
    }
}

/// Node 2 hears how far the others have come before it has fetched what it has missed. Then they crash.
#[tokio::test(start_paused = true)]
async fn a_peer_that_is_behind_outdates_no_snapshot() {
    for after_ms in [500, 1_000, 1_500] {
        let cluster = Setup { without_log: Some(SaveRules(Vec::new())), ..setup(AppendFsync::EverySec) }.start().await;
        cluster.sleep_ms(2_000).await;
        cluster.isolate(2);
        cluster.until_unlinked(2).await;
        set(&cluster, "saved", "v").await;
        for node in [0, 1] {
            cluster.call(node, "SAVE").await;
        }
        set(&cluster, "unsaved", "v").await;
        cluster.network.heal_all();
        cluster.dial_all();
        cluster.sleep_ms(after_ms).await;
        for node in [0, 1] {
            cluster.start(node);
        }
        cluster.until_in_sync().await;
        assert_eq!(cluster.get(0, "saved").await, ClientReply::value("v"), "after {after_ms} ms");
    }
}
