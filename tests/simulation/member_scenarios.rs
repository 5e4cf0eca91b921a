//! Fixed scenarios for rules of membership that random faults meet too rarely, and a cluster too large for them.

use std::sync::Arc;

use ringkv::config::{AppendFsync, SaveRules};
use ringkv::disk::SimulatedDirectory;
use ringkv::mutation::Mutation;
use ringkv::peer::PeerRequest;
use ringkv::record::Record;
use ringkv::version::Version;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::support::cluster::client::Client;
use crate::support::cluster::members::{assert_placed, filled, grown_from_one, join, leave, set, set_all, set_quorum};
use crate::support::cluster::{ClientReply, Setup, index};
use crate::support::rng::SeededRng;

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    match mutation {
        Mutation::OnlyNewReplicasCopy => Some(a_larger_write_quorum_holds_for_earlier_writes),
        Mutation::MissedSwitchCounts => Some(a_node_that_restarts_with_cluster_toml_catches_up_on_its_present_slots),
        Mutation::NoFence => Some(a_node_that_was_replaced_while_it_was_cut_off_is_refused_and_told),
        Mutation::AcceptedChangeLiesDormant => Some(an_acknowledged_change_begins_although_its_proposer_dies),
        Mutation::LeftoversStay => Some(deleted_keys_do_not_return_with_their_slots),
        Mutation::SeparateNodeIsMerged => Some(a_first_node_that_has_served_alone_with_a_new_disk_overwrites_nothing),
        Mutation::SwitchWithoutDraining => Some(writes_in_flight_at_the_pause_reach_the_next_replicas),
        Mutation::WriteKeepsFormerQuorum => Some(competing_requests_count_once_while_settings_change),
        Mutation::SwitchBeforeSync => Some(a_change_waits_for_a_node_that_cannot_save_its_copies),
        _ => None,
    }
}

#[tokio::test(start_paused = true)]
async fn a_larger_write_quorum_holds_for_earlier_writes() {
    let cluster = filled(3, (3, 2, 1)).await;
    cluster.isolate(2);
    set_all(&cluster, 0, Some("w")).await;
    cluster.until_unlinked(2).await;
    cluster.network.heal_all();
    cluster.until_linked().await;
    assert_eq!(cluster.value_at(2, "k0").as_deref(), Some("v"));
    cluster.change(set_quorum((3, 3, 1))).await;
    assert_placed(&cluster, Some("w"));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_restarts_with_cluster_toml_catches_up_on_its_present_slots() {
    let cluster = filled(4, (3, 2, 1)).await;
    cluster.change(leave(3)).await;
    cluster.start(1);
    cluster.until_stable().await;
    cluster.until_in_sync().await;
    assert_placed(&cluster, Some("v"));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_replaced_while_it_was_cut_off_is_refused_and_told() {
    let cluster = filled(3, (3, 2, 1)).await;
    cluster.change(set_quorum((3, 2, 2))).await;
    cluster.isolate(2);
    cluster.network.cut(index(2), index(3));
    cluster.request(0, &join(3, Some(2))).await.unwrap();
    cluster.wait_until("it is removed", |cluster| cluster.state().is_stable()).await;
    let (clock, incarnation) = (cluster.node(0).replica().clock.last(), cluster.node(2).replica().incarnation());
    let version = Version::new(clock.next(), index(2), incarnation);
    let late = PeerRequest::Write { record: Record::new(b"k0", Some(b"late"), None), version };
    let reply = cluster.ask(2, 0, late);
    assert!(reply.starts_with(b"-ERR the nodes are in different epochs"));
    assert_eq!(cluster.value_at(0, "k0").as_deref(), Some("v"));
    cluster.network.heal_all();
    cluster.wait_until("it knows", |cluster| cluster.node(2).local().membership.state().has_left(index(2))).await;
}

#[tokio::test(start_paused = true)]
async fn deleted_keys_do_not_return_with_their_slots() {
    let short = Setup::new(1, (1, 1, 1)).with(|config| (config.hint_ttl_ms, config.max_clock_drift_ms) = (300, 400));
    let cluster = short.start().await;
    set_all(&cluster, 0, Some("v")).await;
    cluster.change(set_quorum((1, 1, 1))).await;
    cluster.change(join(1, None)).await;
    set_all(&cluster, 0, None).await;
    cluster.wait_until("no tombstone is left", |cluster| cluster.node(1).replica().store.counts().keys == 0).await;
    cluster.change(leave(1)).await;
    assert_placed(&cluster, None);
}

/// Each key has one replica. Node 2 sends a slow write to node 1 every millisecond, while that leaves.
#[tokio::test(start_paused = true)]
async fn writes_in_flight_at_the_pause_reach_the_next_replicas() {
    let cluster = Setup::new(3, (1, 1, 1)).start().await;
    cluster.delay(2, &[1], 20);
    cluster.request(0, &leave(1)).await.unwrap();
    let mut keys = (0..100_000).map(|number| format!("k{number}")).filter(|key| cluster.replicas_of(key) == [1]);
    let mut writes = Vec::new();
    while cluster.state().change.is_some() {
        let key = keys.next().expect("the change ends in time");
        let writer = Arc::clone(&cluster);
        writes.push((key.clone(), tokio::spawn(async move { writer.set(2, &key, "v").await })));
        cluster.sleep_ms(1).await;
    }
    for (key, write) in writes {
        assert!(write.await.unwrap().is_done(), "{key}");
        assert_eq!(cluster.get(0, &key).await, ClientReply::value("v"), "{key}");
    }
}

/// Only node 2 remembers the former process of node 1, whose clock was ahead. They meet when node 0 is linked already.
#[tokio::test(start_paused = true)]
async fn a_node_copies_from_a_process_that_has_raised_its_incarnation_since_their_handshake() {
    let cluster = filled(3, (3, 2, 1)).await;
    cluster.sleep_ms(10).await;
    cluster.isolate(2);
    cluster.set_skew_ms(1, -20_000);
    cluster.start(0);
    cluster.start(1);
    cluster.wait_until("nodes 0 and 1 are linked", |cluster| cluster.is_linked(0, 1)).await;
    let linked_to = || cluster.node(0).coordinator.peers.incarnation(index(1));
    let first = linked_to();
    cluster.network.heal_all();
    cluster.until_in_sync().await;
    assert!(first < cluster.node(1).replica().incarnation());
    cluster.change(set_quorum((3, 3, 1))).await;
    assert_eq!(linked_to(), cluster.node(1).replica().incarnation());
    assert_placed(&cluster, Some("v"));
}

/// The others do not wait for it either.
#[tokio::test(start_paused = true)]
async fn a_first_node_that_has_served_alone_with_a_new_disk_overwrites_nothing() {
    let cluster = grown_from_one().await;
    assert!(cluster.set(1, "orders", "1000").await.is_done());
    cluster.indices().for_each(|node| cluster.stop(node));
    cluster.replace_directory(0, Some(SimulatedDirectory::default()));
    cluster.start(0);
    assert_eq!(cluster.call(0, "INCR orders").await, ClientReply::value(":1"));
    (1..3).for_each(|node| cluster.start(node));
    cluster.sleep_ms(10_000).await;
    assert_eq!(cluster.call(1, "INCR orders").await, ClientReply::value(":1001"));

    cluster.replace_directory(0, Some(SimulatedDirectory::default()));
    cluster.start(0);
    cluster.until_stable().await;
    cluster.until_in_sync().await;
    assert_eq!(cluster.value_at(0, "orders").as_deref(), Some("1001"));
}

#[tokio::test(start_paused = true)]
#[ignore = "takes minutes: scripts/life.sh --simulated"]
async fn a_hundred_nodes_form_a_cluster_that_one_joins_and_one_leaves() {
    let cluster = filled(100, (3, 2, 2)).await;
    for (request, value) in [(join(100, None), "w"), (leave(50), "x")] {
        let placement = cluster.state().switched_at;
        tokio::join!(cluster.change(request), async {
            while cluster.state().switched_at == placement {
                set_all(&cluster, 7, Some(value)).await;
                cluster.sleep_ms(2).await;
            }
        });
        assert_placed(&cluster, Some(value));
    }
    assert!(cluster.progress(100).await.contains("nodes = 100"));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_lets_its_clients_go_is_not_removed_by_one_that_was_cut_off() {
    let cluster = filled(4, (3, 2, 2)).await;
    cluster.request(0, &leave(3)).await.unwrap();
    cluster.wait_until("it has left", |cluster| cluster.has_left(3)).await;
    cluster.network.cut(index(2), index(3));
    cluster.wait_until("the link is down", |cluster| !cluster.is_linked(2, 3)).await;
    cluster.network.heal_all();
    cluster.request(2, &join(4, None)).await.unwrap();
    assert!(cluster.state().member(index(3)).is_some());
    assert_eq!(cluster.get(3, "k0").await, ClientReply::value("v"));
}

/// Sets keys that others set, too, and counts, until `stop`. Returns how often it has counted.
async fn compete(mut client: Client, mut rng: SeededRng, stop: CancellationToken) -> usize {
    const PIPELINES: &[&[&str]] =
        &[&["SET k 1"], &["SET k 2"], &["SET k 3", "SET l 3"], &["GET k"], &["INCR l"], &["INCR n"], &["MSET l 4 m 4"]];
    let mut count = 0;
    while !stop.is_cancelled() {
        let pipeline = rng.pick(PIPELINES);
        for reply in client.pipeline(pipeline).await {
            assert!(reply.as_ref().is_some_and(|reply| !reply.starts_with('-')), "{pipeline:?}: {reply:?}");
        }
        count += usize::from(pipeline == ["INCR n"]);
        tokio::time::sleep(rng.millis(1..40)).await;
    }
    count
}

#[tokio::test(start_paused = true)]
async fn competing_requests_count_once_while_settings_change() {
    const CHANGES: [&str; 8] = [
        "write_quorum=2",
        "write_quorum=3 read_quorum=1",
        "write_quorum=2 read_quorum=2",
        "request_timeout_ms=600",
        "replication_factor=4 write_quorum=4",
        "write_quorum=3",
        "replication_factor=2 write_quorum=2",
        "replication_factor=3",
    ];
    let cluster = Setup::new(4, (3, 3, 2)).with(|config| config.request_timeout_ms = 1_000).start().await;
    let mut rng = SeededRng::new(1);
    for from in cluster.indices() {
        cluster.indices().for_each(|to| cluster.delay(from, &[to], rng.within(1..6)));
    }
    let mut count = 0;
    for change in CHANGES {
        // After a doubt, plain writes go as updates for a timeout. So the clients begin only in the pause.
        cluster.sleep_ms(1_000).await;
        let stop = CancellationToken::new();
        let clients = async {
            let is_paused = |node| cluster.node(node).replica().topology.is_paused();
            cluster.wait_until("the pause", |cluster| cluster.indices().all(is_paused)).await;
            let client = |number: usize| compete(cluster.connect(number % 4), rng.fork(), stop.clone());
            (0..16).map(client).collect::<JoinSet<_>>()
        };
        let (clients, ()) = tokio::join!(clients, cluster.change(set(change)));
        stop.cancel();
        count += clients.join_all().await.into_iter().sum::<usize>();
    }
    assert_eq!(cluster.get(0, "n").await, ClientReply::value(&count.to_string()));
}

#[tokio::test(start_paused = true)]
async fn a_change_waits_for_a_node_that_cannot_save_its_copies() {
    for without_log in [None, Some(SaveRules(Vec::new()))] {
        let cluster =
            Setup { disks: Some(AppendFsync::EverySec), without_log, ..Setup::new(4, (3, 2, 2)) }.start().await;
        set_all(&cluster, 0, Some("v")).await;
        for node in cluster.indices() {
            cluster.call(node, "SAVE").await;
        }
        cluster.directory(1).fail_after(Some(0));
        cluster.request(0, &leave(3)).await.unwrap();
        cluster.sleep_ms(20 * cluster.config.request_timeout_ms).await;
        let progress = cluster.progress(0).await;
        assert!(progress.contains("node-2 cannot write its copies to its disk"), "{progress}");
        cluster.directory(1).fail_after(None);
        cluster.until_stable().await;
        assert_placed(&cluster, Some("v"));
    }
}

#[tokio::test(start_paused = true)]
async fn an_acknowledged_change_begins_although_its_proposer_dies() {
    // In epoch 0 all members have to vote. Later a majority suffices.
    for has_changed_before in [false, true] {
        let cluster = filled(5, (3, 2, 2)).await;
        if has_changed_before {
            cluster.change(set_quorum((3, 3, 2))).await;
        }
        let epoch_before = cluster.state().epoch;
        cluster.delay(0, &[1, 2, 3, 4], 5);
        cluster.request(0, &leave(4)).await.unwrap();
        cluster.isolate(0);
        cluster.crash(0);
        cluster.sleep_ms(10).await;
        assert_eq!(cluster.state().epoch, epoch_before, "the proposer has told nobody");
        let progress = cluster.progress(1).await;
        assert!(progress.ends_with("the members have yet to agree on a proposed change"), "{progress}");

        cluster.network.heal_all();
        cluster.start(0);
        cluster.wait_until("node 4 has left", |cluster| cluster.has_left(4)).await;
        cluster.until_stable().await;
        cluster.until_in_sync().await;
        assert_placed(&cluster, Some("v"));
    }
}
