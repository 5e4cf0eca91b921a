//! Users, functions, settings and pauses change by quorum, and an OK holds at every node.

use std::time::Duration;

use ringkv::config::AppendFsync;
use ringkv::coordinator::{QuorumError, TableChange};
use ringkv::mutation::Mutation;
use ringkv::peer::{PeerRequest, ServerRequest, TurnRequest, TurnStep};
use ringkv::value::wire::{put_bytes, put_number};
use ringkv::version::{Hlc, Version};
use tokio::time::timeout;

use crate::support::cluster::{Setup, TestCluster, index};

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    match mutation {
        Mutation::TurnsOverlap => Some(a_turn_begins_only_when_the_one_before_has_ended),
        Mutation::TurnLearnsNothing => Some(a_removed_password_stays_removed_beside_other_changes),
        Mutation::TurnTakesEarlierTime => Some(a_change_outranks_that_of_an_earlier_turn_which_it_cannot_learn),
        Mutation::RestartForgetsTurns => Some(the_promise_of_a_turn_outlasts_a_restart),
        Mutation::LapsedTurnSucceeds => Some(a_change_whose_turn_has_lapsed_is_not_acknowledged),
        Mutation::MinorityChangesTable => Some(a_minority_changes_nothing_and_its_users_log_in),
        Mutation::DeletionIsForgottenEarly => Some(a_node_that_has_missed_many_deletions_brings_back_no_library),
        _ => None,
    }
}

async fn reply(cluster: &TestCluster, node: usize, command: &str) -> String {
    let mut client = cluster.connect(node);
    client.expect_quorum_errors();
    client.last_reply(&[command]).await
}

async fn ok(cluster: &TestCluster, node: usize, command: &str) {
    assert_eq!(reply(cluster, node, command).await, "+OK", "{command} at node {node}");
}

async fn setting(cluster: &TestCluster, node: usize, name: &str) -> String {
    reply(cluster, node, &format!("CONFIG GET {name}")).await.lines().next_back().unwrap().to_owned()
}

/// Whether a write at `node` is still waiting after a second.
async fn is_paused(cluster: &TestCluster, node: usize) -> bool {
    timeout(Duration::from_secs(1), reply(cluster, node, "SET k v")).await.is_err()
}

async fn restart(cluster: &TestCluster, nodes: &[usize]) {
    for &node in nodes {
        cluster.crash(node);
    }
    for &node in nodes {
        cluster.start(node);
    }
    cluster.until_linked().await;
    cluster.until_in_sync().await;
}

#[tokio::test(start_paused = true)]
async fn a_removed_password_stays_removed_beside_other_changes() {
    for is_link_broken in [false, true] {
        let cluster = Setup::new(3, (3, 2, 2)).start().await;
        cluster.indices().for_each(|node| cluster.delay(node, &cluster.running(), 1));
        ok(&cluster, 0, "ACL SETUSER app on >leaked >fresh +@all").await;
        if is_link_broken {
            cluster.network.cut(index(0), index(2));
            cluster.sleep_ms(5000).await;
        }
        tokio::join!(
            ok(&cluster, 0, "ACL SETUSER app <leaked"),
            ok(&cluster, 1, "ACL SETUSER app ~one"),
            ok(&cluster, 2, "ACL SETUSER app ~other")
        );
        for node in cluster.indices() {
            assert!(reply(&cluster, node, "AUTH app leaked").await.starts_with("-WRONGPASS"), "node {node}");
            let user = reply(&cluster, node, "ACL GETUSER app").await;
            assert!(user.contains("~one") && user.contains("~other"), "node {node}: {user}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_minority_changes_nothing_and_its_users_log_in() {
    let cluster = Setup::new(5, (3, 2, 2)).start().await;
    ok(&cluster, 0, "ACL SETUSER app on >sesame").await;
    for (one, other) in [0, 1].into_iter().flat_map(|one| (2..5).map(move |other| (one, other))) {
        cluster.network.cut(index(one), index(other));
    }
    assert_eq!(reply(&cluster, 2, "ACL DELUSER app").await, ":1");
    let library = "FUNCTION LOAD \"#!lua name=l\nredis.register_function('f', function() end)\"";
    for change in ["ACL SETUSER app ~*", "CONFIG SET timeout 9", "CLUSTER SET timeout 9", "CLIENT PAUSE 9", library] {
        let refusal = reply(&cluster, 0, change).await;
        assert!(refusal.starts_with("-NOQUORUM 2 of 3"), "{change}: {refusal}");
    }
    ok(&cluster, 0, "AUTH app sesame").await;
    ok(&cluster, 0, "CONFIG SET maxclients 50 LOCAL").await;
    cluster.network.heal_all();
    cluster.until_linked().await;
    for node in cluster.indices() {
        assert_eq!(reply(&cluster, node, "ACL USERS").await, "*1\r\n$7\r\ndefault", "node {node}");
        assert_eq!(setting(&cluster, node, "timeout").await, "0");
        assert_eq!(setting(&cluster, node, "maxclients").await == "50", node == 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_turn_begins_only_when_the_one_before_has_ended() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let [first, second] = [0, 1].map(|node| cluster.node(node).server());
    let patience = first.replica.config.request_timeout();
    let earlier = TableChange::begin(&first.coordinator, first.users().clone()).await.unwrap();
    let mut later = TableChange::begin(&second.coordinator, second.users().clone());
    assert!(timeout(patience, &mut later).await.is_err());
    drop(earlier);
    assert!(timeout(patience, later).await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_change_whose_turn_has_lapsed_is_not_acknowledged() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let server = cluster.node(0).server();
    let stalled = TableChange::begin(&server.coordinator, server.users().clone()).await.unwrap();
    ok(&cluster, 1, "ACL SETUSER app on").await;
    assert!(matches!(stalled.finish().await, Err(QuorumError::Indeterminate { acks: 0, .. })));
}

#[tokio::test(start_paused = true)]
async fn a_change_outranks_that_of_an_earlier_turn_which_it_cannot_learn() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let id = cluster.next_version(0);
    let ahead = Hlc::of_micros(id.hlc().micros() + 60_000_000);
    for step in [TurnStep::Ask, TurnStep::Promise(ahead)] {
        cluster.deliver(0, 1, PeerRequest::Server(ServerRequest::Turn(TurnRequest { id, step })));
    }
    cluster.isolate(0);
    cluster.until_unlinked(0).await;
    let server = cluster.node(2).server();
    let change = TableChange::begin(&server.coordinator, server.users().clone()).await.unwrap();
    assert!(change.version().hlc() > ahead);
}

#[tokio::test(start_paused = true)]
async fn the_promise_of_a_turn_outlasts_a_restart() {
    let setup = Setup { disks: Some(AppendFsync::Always), ..Setup::new(3, (3, 2, 2)) };
    let cluster = setup.with(|config| config.max_clock_drift_ms = 600_000).start().await;
    cluster.isolate(0);
    cluster.until_unlinked(0).await;
    let id = cluster.next_version(0);
    let ahead = Hlc::of_micros(id.hlc().micros() + 300_000_000);
    for step in [TurnStep::Ask, TurnStep::Promise(ahead)] {
        cluster.deliver(0, 1, PeerRequest::Server(ServerRequest::Turn(TurnRequest { id, step })));
    }
    cluster.sleep_ms(100).await;
    cluster.crash(1);
    cluster.start(1);
    cluster.wait_until("it counts", |cluster| cluster.is_linked(2, 1) && !cluster.is_syncing(1)).await;
    let server = cluster.node(2).server();
    let change = TableChange::begin(&server.coordinator, server.users().clone()).await.unwrap();
    assert!(change.version().hlc() > ahead);
}

#[tokio::test(start_paused = true)]
async fn config_set_holds_at_all_nodes_until_all_have_stopped() {
    let cluster = Setup { disks: Some(AppendFsync::Always), ..Setup::new(3, (3, 2, 2)) }.start().await;
    ok(&cluster, 0, "CLUSTER SET timeout 500").await;
    cluster.crash(2);
    ok(&cluster, 1, "CONFIG SET timeout 900 maxmemory-policy allkeys-lru").await;
    assert_eq!(setting(&cluster, 0, "timeout").await, "900");
    cluster.start(2);
    assert_eq!(setting(&cluster, 2, "timeout").await, "900");
    let refusal = reply(&cluster, 2, "CONFIG SET maxmemory-policy noeviction LOCAL").await;
    assert!(refusal.ends_with("leave out LOCAL"), "{refusal}");
    cluster.sleep_ms(1000).await;
    restart(&cluster, &[0, 1, 2]).await;
    for node in cluster.indices() {
        assert_eq!(setting(&cluster, node, "timeout").await, "500");
        assert_eq!(setting(&cluster, node, "maxmemory-policy").await, "allkeys-lru");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_and_its_end_reach_a_node_that_was_away() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    ok(&cluster, 0, "CLIENT PAUSE 600000 WRITE").await;
    ok(&cluster, 1, "CLIENT PAUSE 1 WRITE").await;
    restart(&cluster, &[2]).await;
    assert!(is_paused(&cluster, 2).await);
    cluster.isolate(2);
    ok(&cluster, 0, "CLIENT UNPAUSE").await;
    assert!(!is_paused(&cluster, 1).await);
    cluster.network.heal_all();
    cluster.until_linked().await;
    assert!(!is_paused(&cluster, 2).await);
}

/// An offer with so many deletions of libraries. Commands would take minutes to make them.
fn deletions(cluster: &TestCluster, count: usize) -> Vec<u8> {
    let mut offer = Vec::new();
    put_bytes(&mut offer, &Version::default().to_text());
    for number in 0..count {
        put_bytes(&mut offer, format!("library{number}").as_bytes());
        put_bytes(&mut offer, &cluster.next_version(0).to_text());
        put_number(&mut offer, 0);
    }
    offer
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_missed_many_deletions_brings_back_no_library() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    reply(&cluster, 0, "FUNCTION LOAD \"#!lua name=old\nredis.register_function('f', function() end)\"").await;
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    ok(&cluster, 0, "FUNCTION DELETE old").await;
    cluster.deliver(0, 1, PeerRequest::Server(ServerRequest::Functions(&deletions(&cluster, 5000))));
    cluster.sleep_ms(2000).await;
    cluster.network.heal_all();
    cluster.until_linked().await;
    cluster.sleep_ms(2000).await;
    for node in cluster.indices() {
        assert_eq!(reply(&cluster, node, "FUNCTION LIST").await, "*0", "node {node}");
    }
}
