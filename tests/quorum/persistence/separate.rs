//! Nodes that have taken writes as a cluster of their own, and nodes that only seem to have.

use std::sync::Arc;

use ringkv::config::AppendFsync;
use ringkv::disk::SimulatedDirectory;
use ringkv::peer::{LocalNode, PeerRequest};
use ringkv::record::Record;
use ringkv::ring::Slot;
use ringkv::version::Version;

use crate::support::cluster::members::{assert_placed, grown_from_one, join, leave, recover, set_all, set_quorum};
use crate::support::cluster::{ClientReply, Setup, TestCluster, index};

fn three(disks: Option<AppendFsync>) -> Setup {
    Setup { disks, ..Setup::new(3, (3, 2, 1)) }
}

async fn filled(setup: Setup) -> Arc<TestCluster> {
    let cluster = setup.start().await;
    set_all(&cluster, 0, Some("v")).await;
    cluster.sleep_ms(100).await;
    cluster
}

/// Those that still wait after a while count all the same, as nodes of the previous release do.
async fn start_until_counting(cluster: &TestCluster, nodes: &[usize]) {
    for &node in nodes {
        cluster.start(node);
    }
    cluster.sleep_ms(1_500).await;
    for &node in nodes {
        Slot::all().for_each(|slot| cluster.node(node).replica().syncing.set_in_sync(slot));
    }
    cluster.sleep_ms(1_500).await;
}

/// Checks that the two groups stay apart, and that the second one keeps its data.
async fn assert_kept_out(cluster: &TestCluster, separate: &[usize], others: &[usize]) {
    cluster.sleep_ms(3_000).await;
    for &other in others {
        for &node in separate {
            assert!(!cluster.is_linked(node, other) && !cluster.is_linked(other, node), "{node} and {other}");
        }
        let values: Vec<_> = (0..40).filter_map(|number| cluster.value_at(other, &format!("k{number}"))).collect();
        assert!(!values.is_empty() && values.iter().all(|value| value == "v"), "{values:?} at {other}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_node_is_let_in_with_a_new_disk_if_it_was_only_read() {
    let cluster = grown_from_one().await;
    cluster.indices().for_each(|node| cluster.stop(node));
    cluster.replace_directory(0, Some(SimulatedDirectory::default()));
    cluster.start(0);
    assert_eq!(cluster.get(0, "k0").await, ClientReply::Value(None));
    start_until_counting(&cluster, &[1, 2]).await;
    cluster.until_in_sync().await;
    assert_placed(&cluster, Some("v"));
}

#[tokio::test(start_paused = true)]
async fn the_first_node_is_kept_out_after_a_flush_a_restart_or_a_run_without_a_directory() {
    for (has_directory, flushes, restarts) in
        [(true, true, false), (true, true, true), (true, false, true), (false, false, false)]
    {
        let cluster = grown_from_one().await;
        cluster.indices().for_each(|node| cluster.stop(node));
        cluster.replace_directory(0, has_directory.then(SimulatedDirectory::default));
        cluster.start(0);
        let reply = if flushes { cluster.flush(0).await } else { cluster.set(0, "k0", "alone").await };
        assert!(reply.is_done());
        if restarts {
            cluster.stop(0);
            cluster.start(0);
        }
        start_until_counting(&cluster, &[1, 2]).await;
        assert_kept_out(&cluster, &[0], &[1, 2]).await;
        assert!(cluster.indices().all(|node| cluster.node(node).local().history.separate_nodes() == ["node-1"]));
        let mut client = cluster.connect(0);
        for command in ["GET k1", "SET k1 alone", "READY"] {
            assert!(client.last_reply(&[command]).await.starts_with("-CLUSTERDOWN this node has taken writes apart"));
        }
        (1..3).for_each(|node| cluster.stop(node));
        cluster.sleep_ms(6_000).await;
        assert_eq!(client.last_reply(&["SET k1 alone"]).await, "+OK", "the operator has chosen its data");
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_ends_after_the_handshake_keeps_the_node_from_following() {
    let cluster = grown_from_one().await;
    cluster.replace_directory(0, Some(SimulatedDirectory::default()));
    cluster.start(0);
    let node = cluster.node(0);
    let replica = node.replica();
    node.local().handshake(&cluster.node(1).local().hello()).unwrap();
    assert!(replica.topology.is_paused() && !replica.topology.is_unreplicated(), "no further write begins");
    let version = Version::new(replica.clock.tick(replica.wall.now()), index(0), replica.incarnation());
    // It stands for a write that has begun before, so it does not pass the session's check of the epoch.
    let write = PeerRequest::Write { record: Record::new(b"k0", Some(b"alone"), None), version };
    assert!(node.local().serve(index(0), write, None, replica.wall.now(), &mut Vec::new()).is_none());
    assert_kept_out(&cluster, &[0], &[1, 2]).await;
    assert_eq!(node.local().membership.state().epoch, 0);
}

#[tokio::test(start_paused = true)]
async fn the_directory_of_a_single_node_is_not_merged_into_a_grown_cluster() {
    let single = Setup { disks: Some(AppendFsync::Always), ..Setup::new(1, (1, 1, 1)) }.start().await;
    assert!(single.set(0, "foreign", "x").await.is_done());
    single.stop(0);
    let cluster = grown_from_one().await;
    cluster.replace_directory(0, Some(single.directory(0)));
    cluster.start(0);
    assert_kept_out(&cluster, &[0], &[1, 2]).await;
    assert_eq!(cluster.value_at(1, "foreign"), None);
}

/// They come back with new disks, with old copies that have the cluster's id, or have never had disks.
#[tokio::test(start_paused = true)]
async fn the_nodes_of_the_file_that_have_served_without_a_later_member_are_kept_out() {
    for (disks, has_copies) in [(Some(AppendFsync::Always), false), (Some(AppendFsync::Always), true), (None, false)] {
        let cluster = filled(three(disks)).await;
        let copy = |node| SimulatedDirectory::with_files(cluster.directory(node).files());
        let directories =
            [0, 1, 2].map(|node| disks.map(|_| if has_copies { copy(node) } else { SimulatedDirectory::default() }));
        cluster.change(join(3, None)).await;
        cluster.isolate(3);
        directories.into_iter().enumerate().for_each(|(node, directory)| cluster.replace_directory(node, directory));
        start_until_counting(&cluster, &[0, 1, 2]).await;
        set_all(&cluster, 0, Some("alone")).await;
        assert!(cluster.flush(0).await.is_done());
        cluster.network.heal_all();
        assert_kept_out(&cluster, &[0, 1, 2], &[3]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn two_nodes_with_new_disks_that_have_served_without_the_third_do_not_overwrite_it() {
    let cluster = filled(three(Some(AppendFsync::Always))).await;
    cluster.stop(2);
    (0..2).for_each(|node| cluster.replace_directory(node, Some(SimulatedDirectory::default())));
    start_until_counting(&cluster, &[0, 1]).await;
    set_all(&cluster, 0, Some("alone")).await;
    start_until_counting(&cluster, &[0, 1]).await;
    cluster.start(2);
    assert_kept_out(&cluster, &[0, 1], &[2]).await;

    (0..2).for_each(|node| cluster.replace_directory(node, Some(SimulatedDirectory::default())));
    start_until_counting(&cluster, &[0, 1]).await;
    assert_placed(&cluster, Some("v"));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_waited_in_vain_and_refused_all_writes_is_let_in() {
    let cluster = filled(three(Some(AppendFsync::Always))).await;
    cluster.change(set_quorum((3, 2, 2))).await;
    cluster.isolate(0);
    cluster.replace_directory(0, Some(SimulatedDirectory::default()));
    start_until_counting(&cluster, &[0]).await;
    for reply in [cluster.set(0, "k0", "alone").await, cluster.call(0, "INCR n").await, cluster.flush(0).await] {
        assert!(matches!(reply, ClientReply::NotWritten(_)), "{reply:?}");
    }
    cluster.network.heal_all();
    cluster.until_stable().await;
    cluster.until_in_sync().await;
    assert_placed(&cluster, Some("v"));
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_that_serves_before_all_have_started_gets_one_id_whatever_the_clocks_show() {
    let cluster = three(Some(AppendFsync::Always)).skews_ms(&[-60_000, 0, 0]).build();
    start_until_counting(&cluster, &[1, 2]).await;
    set_all(&cluster, 1, Some("v")).await;
    // The third node restarts before its disk has the id.
    cluster.network.cut(index(0), index(2));
    start_until_counting(&cluster, &[0]).await;
    cluster.network.heal_all();
    cluster.set_disk_hangs(2, true);
    cluster.wait_until("there is an id", |cluster| cluster.node(0).local().history.cluster_id().is_some()).await;
    cluster.set_disk_hangs(2, false);
    cluster.start(2);
    cluster.until_in_sync().await;
    assert_placed(&cluster, Some("v"));
}

#[tokio::test(start_paused = true)]
async fn a_flush_of_nodes_that_were_declared_dead_stays_with_them() {
    let cluster = filled(three(None)).await;
    cluster.change(join(3, None)).await;
    cluster.change(leave(3)).await;
    cluster.isolate(0);
    cluster.until_unlinked(0).await;
    cluster.sleep_ms(1_000).await;
    cluster.request(0, &recover(&[1, 2])).await.unwrap();
    cluster.wait_until("it goes on", |cluster| cluster.state().is_stable()).await;
    assert!(cluster.flush(1).await.is_done());
    cluster.network.heal_all();
    cluster.wait_until("they know", |cluster| cluster.node(1).local().membership.state().has_left(index(1))).await;
    assert_eq!(cluster.count(0).await, Ok(40));
}
