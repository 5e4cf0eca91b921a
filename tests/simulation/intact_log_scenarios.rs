//! When a log stands in for a replica that is away, and when its node has to wait for that replica.

use std::sync::Arc;
use std::time::Duration;

use ringkv::config::AppendFsync;
use ringkv::disk::SimulatedDirectory;
use ringkv::mutation::Mutation;
use tokio::time::timeout;

use crate::support::cluster::transfers::read_and_write;
use crate::support::cluster::{ClientReply, Setup, TestCluster};

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    match mutation {
        Mutation::UnsyncedLogIsIntact => Some(a_log_that_is_no_longer_synced_before_replies_does_not_stand_in),
        Mutation::CeilingIsNotRaised => Some(an_update_that_only_the_absent_node_has_replaces_no_later_one),
        Mutation::WriteOvertakesOwnIntent => Some(a_transaction_that_only_the_absent_node_has_is_not_torn),
        _ => None,
    }
}

/// Three nodes, of which only 0 and 1 have the key `k`. Node 2 is cut off.
async fn with_key_on_two(appendfsync: AppendFsync) -> Arc<TestCluster> {
    let setup = Setup::new(3, (3, 2, 2)).hint_bytes_max(0).without_anti_entropy();
    let cluster = Setup { disks: Some(appendfsync), ..setup }.start().await;
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    assert!(cluster.set(0, "k", "v").await.is_done());
    cluster
}

/// Heals the cut, starts these nodes, and returns whether they count after two `request_timeout`s.
async fn count_soon(cluster: &TestCluster, nodes: &[usize]) -> bool {
    cluster.network.heal_all();
    for &node in nodes {
        cluster.start(node);
    }
    cluster.sleep_ms(2 * cluster.config.request_timeout_ms).await;
    nodes.iter().all(|&node| !cluster.is_syncing(node))
}

/// Checks that node 1 waits until node 0 is back, and that the key is there then.
async fn assert_waits_for_the_first(cluster: &TestCluster) {
    assert!(!count_soon(cluster, &[1]).await);
    cluster.sleep_ms(2 * cluster.config.sync_timeout_ms).await;
    assert!(cluster.is_syncing(1));
    cluster.start(0);
    cluster.until_in_sync().await;
    assert_eq!(cluster.get(2, "k").await, ClientReply::value("v"));
}

#[tokio::test(start_paused = true)]
async fn after_the_death_of_two_nodes_the_first_to_return_restores_the_quorum() {
    let cluster = with_key_on_two(AppendFsync::Always).await;
    (0..2).for_each(|node| cluster.cut_power(node, 1));
    assert!(count_soon(&cluster, &[1]).await);
    assert_eq!(cluster.call(2, "APPEND k w").await, ClientReply::value(":2"));
}

#[tokio::test(start_paused = true)]
async fn after_a_power_cut_of_all_any_two_suffice_also_if_one_has_started_in_vain() {
    for pair in [[0, 1], [0, 2], [1, 2]] {
        let cluster = with_key_on_two(AppendFsync::Always).await;
        cluster.indices().for_each(|node| cluster.cut_power(node, 1));
        assert!(!count_soon(&cluster, &pair[..1]).await, "one node is no quorum");
        cluster.cut_power(pair[0], 2);
        assert!(count_soon(&cluster, &pair).await, "{pair:?}");
        assert_eq!(cluster.call(pair[1], "APPEND k w").await, ClientReply::value(":2"));
    }
}

#[tokio::test(start_paused = true)]
async fn an_orderly_stop_leaves_any_log_intact() {
    let cluster = with_key_on_two(AppendFsync::No).await;
    (0..2).for_each(|node| cluster.stop(node));
    assert!(count_soon(&cluster, &[1]).await);
    assert!(cluster.set(1, "k", "w").await.is_done());

    cluster.cut_power(1, 1);
    assert!(!count_soon(&cluster, &[1]).await, "the voucher is of an earlier process");
}

#[tokio::test(start_paused = true)]
async fn a_log_that_is_no_longer_synced_before_replies_does_not_stand_in() {
    let cluster = with_key_on_two(AppendFsync::Always).await;
    cluster.node(1).local().persistence.disk().unwrap().configure(|config| config.appendfsync = AppendFsync::EverySec);
    assert!(cluster.set(1, "k", "v").await.is_done());
    (0..2).for_each(|node| cluster.cut_power(node, 1));
    assert_waits_for_the_first(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_disk_does_not_stand_in_even_after_a_further_start() {
    let cluster = with_key_on_two(AppendFsync::Always).await;
    cluster.stop(0);
    cluster.replace_directory(1, Some(SimulatedDirectory::default()));
    assert!(!count_soon(&cluster, &[1]).await);
    cluster.stop(1);
    assert_waits_for_the_first(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_log_does_not_stand_in() {
    let cluster = with_key_on_two(AppendFsync::Always).await;
    (0..2).for_each(|node| cluster.stop(node));
    let mut files = cluster.directory(1).files();
    let (_, log) = files.iter_mut().rfind(|(name, _)| name.starts_with("log-")).unwrap();
    let middle = log.len() / 2;
    log[middle] ^= 1;
    cluster.set_directory(1, Some(SimulatedDirectory::with_files(files)));
    assert_waits_for_the_first(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn an_old_copy_that_a_peer_recognises_does_not_stand_in() {
    let cluster = Setup { disks: Some(AppendFsync::Always), ..Setup::new(3, (3, 2, 2)) }.start().await;
    let copy = SimulatedDirectory::with_files(cluster.directory(1).files());
    assert!(cluster.set(0, "k", "v").await.is_done());
    cluster.sleep_ms(3_000).await;
    cluster.stop(0);
    cluster.replace_directory(1, Some(copy));
    assert_waits_for_the_first(&cluster).await;
}

/// Node 0 proposes `command` while its disk hangs, and loses power. Nodes 0 and 2 then serve `later` without node 1.
async fn outlive_proposal(cluster: &TestCluster, command: &str, later: &str) -> ClientReply {
    cluster.set_disk_hangs(0, true);
    let reply = timeout(Duration::from_millis(150), cluster.call(0, command)).await;
    assert!(reply.is_err(), "{reply:?}");
    (0..2).for_each(|node| cluster.cut_power(node, 1));
    cluster.set_disk_hangs(0, false);
    cluster.set_skew_ms(0, 0);
    assert!(count_soon(cluster, &[0]).await);
    let reply = cluster.call(2, later).await;
    cluster.start(1);
    cluster.until_in_sync().await;
    // Its transactions are settled meanwhile.
    cluster.sleep_ms(2_000).await;
    reply
}

#[tokio::test(start_paused = true)]
async fn an_update_that_only_the_absent_node_has_replaces_no_later_one() {
    let cluster = with_key_on_two(AppendFsync::Always).await;
    cluster.set_skew_ms(0, 30_000);
    let ClientReply::Value(Some(length)) = outlive_proposal(&cluster, "APPEND k 1", "APPEND k 22").await else {
        panic!("the later update fails")
    };
    assert_eq!(cluster.call(1, "STRLEN k").await, ClientReply::value(&length));
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_only_the_absent_node_has_is_not_torn() {
    let cluster = with_key_on_two(AppendFsync::Always).await;
    assert_eq!(cluster.call(0, "INCR raises_the_ceiling").await, ClientReply::value(":1"));
    let length = outlive_proposal(&cluster, &read_and_write(2, "new", "{t}a! {t}b!"), "APPEND {t}a w").await;
    let has_taken_effect = length == ClientReply::value(":4");
    assert_eq!(cluster.value_at(1, "{t}b").as_deref(), has_taken_effect.then_some("new"));
}
