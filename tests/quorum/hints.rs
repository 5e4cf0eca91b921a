//! Hints: a replica that is back gets what it missed, and nothing else. No test here reads with a quorum, so no read brings a
//! record to a replica.

use std::sync::atomic::Ordering;

use ringkv::replica::HintStatus;

use super::*;

/// How many hints of `node` were accepted so far.
fn repairs(cluster: &TestCluster, node: usize) -> u64 {
    cluster.node(node).replica().convergence.repairs_by_hint.load(Ordering::Relaxed)
}

/// A cluster in which node 2 is cut off, and the other nodes have noticed.
async fn without_node_2(setup: Setup) -> std::sync::Arc<TestCluster> {
    let cluster = setup.start().await;
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    cluster
}

async fn heal(cluster: &TestCluster) {
    cluster.network.heal_all();
    cluster.until_linked().await;
}

#[track_caller]
fn assert_same_everywhere(cluster: &TestCluster, key: &str) {
    let versions: Vec<_> = cluster.replicas_of(key).iter().map(|&node| cluster.version_at(node, key)).collect();
    assert!(versions[0].is_some() && versions.iter().all(|version| *version == versions[0]), "{key}: {versions:?}");
}

/// Every key is written twice while node 2 is cut off. Out of order, the older hints would be refused and not counted.
#[tokio::test(start_paused = true)]
async fn a_replica_that_was_cut_off_gets_all_that_it_missed_in_order() {
    let cluster = without_node_2(three()).await;
    for number in 0..200 {
        let (coordinator, key) = (number % 2, format!("k{}", number % 100));
        assert!(cluster.set(coordinator, &key, &format!("v{number}")).await.is_done());
    }
    assert_eq!(cluster.hints(0, 2).count + cluster.hints(1, 2).count, 200);
    assert_eq!(cluster.hints(0, 1), HintStatus::default(), "it missed nothing");

    heal(&cluster).await;
    cluster.until_hints_delivered(2).await;

    for number in 0..100 {
        let key = format!("k{number}");
        assert_same_everywhere(&cluster, &key);
        assert_eq!(cluster.value_at(2, &key), Some(format!("v{}", number + 100)));
    }
    assert_eq!(repairs(&cluster, 0) + repairs(&cluster, 1), 200);
    assert_eq!(cluster.hints(0, 2), HintStatus::default(), "no memory is left behind");
}

/// The link still counts as up when the write is sent. The coordinator notices the loss when the reply is overdue, long after it
/// has answered the client.
#[tokio::test(start_paused = true)]
async fn a_write_whose_third_reply_never_comes_leaves_a_hint() {
    let cluster = three().start().await;
    cluster.isolate(2);
    assert_eq!(cluster.set(0, "k", "v").await, done());
    assert_eq!(cluster.hints(0, 2).count, 0);

    cluster.wait_until("the hint is there", |cluster| cluster.hints(0, 2).count == 1).await;
    heal(&cluster).await;
    cluster.until_hints_delivered(2).await;

    assert_eq!(cluster.value_at(2, "k").as_deref(), Some("v"));
}

/// A tombstone needs a hint like any record, or the key would come back with the replica that missed its delete.
#[tokio::test(start_paused = true)]
async fn a_delete_leaves_a_hint_too() {
    let cluster = three().start().await;
    assert!(cluster.set(0, "k", "v").await.is_done());
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    assert_eq!(cluster.delete(1, "k").await, ClientReply::Done { existed: true });
    assert_eq!(cluster.value_at(2, "k").as_deref(), Some("v"));

    heal(&cluster).await;
    cluster.until_hints_delivered(2).await;

    assert_same_everywhere(&cluster, "k");
    assert_eq!(cluster.value_at(2, "k"), None);
}

#[tokio::test(start_paused = true)]
async fn a_coordinator_without_a_copy_of_its_own_keeps_hints() {
    let cluster = without_node_2(Setup::new(5, (3, 2, 1))).await;
    let key = cluster.key_on(&[0, 1, 2]);
    assert!(cluster.set(4, &key, "v").await.is_done());
    assert_eq!(cluster.hints(4, 2).count, 1);

    heal(&cluster).await;
    cluster.until_hints_delivered(2).await;

    assert_same_everywhere(&cluster, &key);
}

/// The network fails again and again while a megabyte of hints is on its way.
#[tokio::test(start_paused = true)]
async fn hints_survive_repeated_cuts() {
    let cluster = without_node_2(three().hint_bytes_max(4 << 20)).await;
    let value = "v".repeat(10_000);
    for number in 0..100 {
        assert!(cluster.set(0, &format!("k{number}"), &value).await.is_done());
    }
    let mut left = vec![cluster.hints(0, 2).count];
    while *left.last().unwrap() > 0 {
        cluster.network.heal_all();
        cluster.wait_until("node 0 has its link", |cluster| cluster.is_linked(0, 2)).await;
        cluster.sleep_ms(10).await;
        cluster.isolate(2);
        cluster.until_unlinked(2).await;
        left.push(cluster.hints(0, 2).count);
    }
    assert!(left.len() > 3, "there were some cuts: {left:?}");
    for number in 0..100 {
        assert_same_everywhere(&cluster, &format!("k{number}"));
    }
    assert_eq!(cluster.hints(0, 2), HintStatus::default());
}

/// The process that missed the writes is gone, and its successor has missed everything.
#[tokio::test(start_paused = true)]
async fn a_restarted_replica_gets_what_the_earlier_process_missed() {
    let cluster = three().start().await;
    cluster.crash(2);
    cluster.until_unlinked(2).await;
    for number in 0..10 {
        assert!(cluster.set(0, &format!("k{number}"), "v").await.is_done());
    }
    cluster.start(2);
    cluster.until_in_sync().await;
    cluster.until_hints_delivered(2).await;

    for number in 0..10 {
        assert_same_everywhere(&cluster, &format!("k{number}"));
    }
    assert_eq!(cluster.hints(0, 2), HintStatus::default(), "whether as hints or by catching up");
}

#[tokio::test(start_paused = true)]
async fn at_the_bound_hints_are_dropped_and_counted() {
    let cluster = without_node_2(three().hint_bytes_max(10_000)).await;
    for number in 0..100 {
        assert!(cluster.set(0, &format!("k{number}"), "v").await.is_done());
    }
    let HintStatus { count, bytes, dropped, .. } = cluster.hints(0, 2);
    assert!(count > 10 && count + dropped == 100 && bytes <= 10_000, "{count} {dropped} {bytes}");

    heal(&cluster).await;
    cluster.until_hints_delivered(2).await;

    let missing = (0..100).filter(|number| cluster.version_at(2, &format!("k{number}")).is_none()).count();
    assert_eq!(missing as u64, dropped);
    assert_eq!(cluster.hints(0, 2), HintStatus { dropped, ..HintStatus::default() });
}

/// Tombstone GC relies on this.
#[tokio::test(start_paused = true)]
async fn a_hint_is_never_sent_at_the_end_of_its_life() {
    for (away_ms, arrives) in [(700, true), (1000, false)] {
        let cluster = without_node_2(three().with(|config| config.hint_ttl_ms = 1000)).await;
        assert!(cluster.set(0, "k", "v").await.is_done());
        assert_eq!(cluster.hints(0, 2).count, 1);
        cluster.sleep_ms(away_ms).await;
        assert_eq!(cluster.hints(0, 2).oldest_age_ms, away_ms);

        // Without the backoff, the link is up within one `request_timeout`, which a lost attempt may still take.
        cluster.node(0).coordinator.peers.dial_now(index(2));
        heal(&cluster).await;
        cluster.until_hints_delivered(2).await;

        assert_eq!(cluster.version_at(2, "k").is_some(), arrives, "after {away_ms} ms");
        assert_eq!(cluster.hints(0, 2), HintStatus { dropped: u64::from(!arrives), ..HintStatus::default() });
    }
}

/// Memory must not wait for a peer that never comes back.
#[tokio::test(start_paused = true)]
async fn old_hints_are_dropped_while_the_peer_is_away() {
    let cluster = without_node_2(three().with(|config| config.hint_ttl_ms = 5000)).await;
    assert!(cluster.set(0, "k", "v").await.is_done());
    cluster.sleep_ms(4_900).await;
    assert_eq!(cluster.hints(0, 2).count, 1);
    cluster.sleep_ms(1_100).await;
    assert_eq!(cluster.hints(0, 2), HintStatus { dropped: 1, ..HintStatus::default() });
}

#[tokio::test(start_paused = true)]
async fn a_flush_drops_hints() {
    let cluster = without_node_2(three()).await;
    for coordinator in [0, 1] {
        assert!(cluster.set(coordinator, &format!("k{coordinator}"), "v").await.is_done());
    }
    assert!(cluster.flush(0).await.is_done());
    assert!(cluster.set(1, "after", "v").await.is_done());
    assert_eq!(cluster.hints(0, 2), HintStatus::default());
    assert_eq!(cluster.hints(1, 2).count, 1, "the one that came after");

    heal(&cluster).await;
    cluster.until_hints_delivered(2).await;

    assert_same_everywhere(&cluster, "after");
    for key in ["k0", "k1"] {
        assert_eq!(cluster.get(2, key).await, ClientReply::nil());
    }
}

/// Node 1 is down, and node 2 refuses the write (its clock is behind). So the write is reverted,
/// and needs no hint.
#[tokio::test(start_paused = true)]
async fn a_reverted_write_leaves_no_hint() {
    let cluster = with_node_2_refusing(three()).await;
    cluster.crash(1);
    cluster.until_unlinked(1).await;
    let reply = cluster.set(0, "k", "v").await;
    assert!(matches!(reply, ClientReply::Reverted(_)), "{reply:?}");
    cluster.sleep_ms(1000).await;
    for peer in [1, 2] {
        assert_eq!(cluster.hints(0, peer), HintStatus::default());
    }
    assert_eq!(cluster.node(0).replica().convergence.reverted_writes.load(Ordering::Relaxed), 1);
}

/// One write of a pipeline gets its quorum and one fails. Node 2 misses both, and its link is found broken later. Only the
/// acknowledged write leaves a hint.
#[tokio::test(start_paused = true)]
async fn of_one_pipeline_only_acknowledged_writes_leave_hints() {
    let cluster = Setup::new(5, (3, 2, 1)).start().await;
    let on = |nodes: [usize; 3]| {
        let has_all = |key: &String| nodes.iter().all(|node| cluster.replicas_of(key).contains(node));
        (0..1000).map(|number| format!("k{number}")).find(has_all).unwrap()
    };
    let (failing, done) = (on([0, 1, 2]), on([2, 3, 4]));
    for node in [0, 1, 2] {
        cluster.isolate(node);
    }
    let replies = cluster.batch(4, vec![write(&failing, Some("v")), write(&done, Some("v"))]).await;
    assert!(matches!(replies[0], ClientReply::Indeterminate(_)) && replies[1].is_done(), "{replies:?}");

    cluster.sleep_ms(1000).await;

    assert_eq!(cluster.hints(4, 2).count, 1);
    assert_eq!((cluster.hints(4, 0).count, cluster.hints(4, 1).count), (0, 0));
    heal(&cluster).await;
    cluster.until_hints_delivered(2).await;
    assert_eq!(cluster.value_at(2, &done).as_deref(), Some("v"));
    assert_eq!(cluster.version_at(2, &failing), None);
}

/// A write that too many replicas refuse as stale can never be read, so it gets a new version. Only that one was acknowledged,
/// and leaves a hint for the replica that missed both.
#[tokio::test(start_paused = true)]
async fn a_restamped_write_leaves_one_hint() {
    let cluster = Setup::new(5, (3, 2, 1)).skews_ms(&[30_000, 30_000, 0, 0, -20_000]).start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    assert!(cluster.set(0, &key, "before").await.is_done());
    cluster.isolate(2);

    assert!(cluster.set(4, &key, "after").await.is_done());

    cluster.sleep_ms(1000).await;
    assert_eq!(cluster.hints(4, 2).count, 1);
    heal(&cluster).await;
    cluster.until_hints_delivered(2).await;
    assert_same_everywhere(&cluster, &key);
    assert_eq!(cluster.value_at(2, &key).as_deref(), Some("after"));
}
