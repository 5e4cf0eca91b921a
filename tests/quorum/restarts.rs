//! Restarted nodes, which start empty.

use ringkv::config::AppendFsync;
use ringkv::disk::SimulatedDirectory;
use ringkv::record::Record;

use super::*;
use crate::support::cluster::members::recover;

#[tokio::test(start_paused = true)]
async fn the_first_start_of_a_cluster_takes_no_time() {
    let cluster = Setup::new(5, (3, 2, 1)).with(|config| config.request_timeout_ms = 10_000).build();
    cluster.indices().for_each(|node| cluster.start(node));
    let began = Instant::now();
    cluster.wait_until("all count", |cluster| cluster.indices().all(|node| !cluster.is_syncing(node))).await;
    assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
}

/// Until it is in sync, a restarted node must not answer from its empty store, count toward a write quorum, or confirm reverts.
#[tokio::test(start_paused = true)]
async fn a_restarted_node_does_not_count_until_it_is_in_sync() {
    let cluster = three().start().await;
    for number in 0..100 {
        assert!(cluster.set(0, &format!("k{number}"), "v").await.is_done());
    }
    cluster.network.cut(index(0), index(1));
    cluster.start(1);
    cluster.wait_until("1 and 2 are linked", |cluster| cluster.is_linked(1, 2) && cluster.is_linked(2, 1)).await;
    cluster.network.cut(index(0), index(2));
    cluster.until_unlinked(0).await;
    cluster.sleep_ms(5_000).await;

    assert!(cluster.is_syncing(1), "it has heard one of the two others");
    assert!(matches!(cluster.set(2, "k1", "w").await, ClientReply::NotWritten(_)), "not a write quorum");
    assert!(matches!(cluster.set(1, "k1", "w").await, ClientReply::NotWritten(_)), "not a write quorum");
    let (key, version) = (b"k2", next_version(&cluster, 2));
    assert_eq!(cluster.ask(2, 1, PeerRequest::Read { key }), encoded(&PeerReply::Syncing), "not an answer");
    let revert = PeerRequest::Revert { key, version };
    assert_eq!(cluster.ask(2, 1, revert), encoded(&PeerReply::Syncing), "not a confirmation");
    assert_eq!(cluster.get(1, "k2").await, ClientReply::value("v"), "another answers");

    cluster.network.heal_all();
    cluster.until_in_sync().await;
    for number in 0..100 {
        assert_eq!(cluster.value_at(1, &format!("k{number}")).as_deref(), Some("v"));
    }
    cluster.crash(0);
    cluster.until_unlinked(0).await;
    assert!(cluster.set(2, "k1", "w").await.is_done(), "now it counts");
}

/// How many round trips a restarted node needs to catch up on so many keys.
async fn round_trips_of_catch_up(keys: usize) -> u128 {
    let delay = Duration::from_millis(2);
    let cluster = three().without_anti_entropy().start().await;
    let keys: Vec<_> = (0..keys).map(|number| format!("k{number}")).collect();
    let replies = cluster.batch(0, keys.iter().map(|key| write(key, Some("v"))).collect()).await;
    assert!(replies.iter().all(ClientReply::is_done));
    cluster.sleep_ms(1_000).await;
    for (from, to) in [(0, 1), (1, 0), (2, 1), (1, 2)] {
        cluster.network.set_delay(index(from), index(to), delay);
    }
    let began = Instant::now();
    cluster.start(1);
    cluster.until_in_sync().await;
    assert!(keys.iter().all(|key| cluster.value_at(1, key).is_some()));
    began.elapsed().as_millis() / (2 * delay).as_millis()
}

/// With a round trip for each slot, a catch-up is slower than clients that make new keys.
#[tokio::test(start_paused = true)]
async fn a_catch_up_fetches_the_records_of_many_slots_in_one_round_trip() {
    let (one, many) = (round_trips_of_catch_up(1).await, round_trips_of_catch_up(4_000).await);
    assert!(many < one + 400, "{one} round trips for one key, and {many} for keys in thousands of slots");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_catch_up_waits_until_the_missing_one_is_declared_dead() {
    let cluster = three().start().await;
    assert!(cluster.set(0, "k", "v").await.is_done());
    cluster.crash(0);
    cluster.start(1);
    cluster.sleep_ms(2 * cluster.config.sync_timeout_ms).await;
    assert!(cluster.is_syncing(1));

    cluster.request(2, &recover(&[0])).await.unwrap();
    cluster.wait_until("it goes on", |cluster| !cluster.is_syncing(1) && cluster.state().is_stable()).await;

    assert_eq!(cluster.get(1, "k").await, ClientReply::value("v"));
    assert!(cluster.set(1, "k", "w").await.is_done());
}

/// Node 2 dials the empty nodes long before they can dial it, so they know of its cluster and cannot fetch from it yet.
#[tokio::test(start_paused = true)]
async fn empty_nodes_wait_until_they_have_fetched_the_data() {
    let cluster = Setup { disks: Some(AppendFsync::Always), ..three() }.start().await;
    assert!(cluster.set(2, "k", "v").await.is_done());
    cluster.sleep_ms(1_000).await;
    for node in [0, 1] {
        cluster.replace_directory(node, Some(SimulatedDirectory::default()));
        cluster.network.block_link(index(node), index(2));
    }
    (0..2).for_each(|node| cluster.start(node));

    cluster.sleep_ms(10_000).await;
    assert!(cluster.node(0).local().history.cluster_id().is_some());
    assert!(cluster.is_syncing(0) && cluster.is_syncing(1));

    cluster.network.heal_all();
    cluster.until_in_sync().await;
    assert_eq!(cluster.value_at(0, "k").as_deref(), Some("v"));
}

/// Nodes 0 and 1 acknowledge "old" while node 2 is cut off. Node 0 restarts. While it catches up, nodes 0 and 1 get a newer,
/// uncommitted write, which is then reverted. Node 0 must have fetched "old" nevertheless.
#[tokio::test(start_paused = true)]
async fn catch_up_does_not_miss_the_record_below_a_reverted_write() {
    for has_the_other in [true, false] {
        let cluster = Setup::new(3, (3, 2, 2)).with(|config| config.request_timeout_ms = 1_000).start().await;
        cluster.isolate(2);
        cluster.until_unlinked(2).await;
        assert!(cluster.set(0, "k", "old").await.is_done());
        cluster.network.heal_all();
        cluster.until_linked().await;
        cluster.start(0);
        cluster.until_linked().await;
        let (key, value, version) = (b"k".as_slice(), Some(b"new".as_slice()), next_version(&cluster, 2));
        cluster.deliver(2, 0, PeerRequest::Write { record: Record::new(key, value, None), version });
        if has_the_other {
            cluster.deliver(2, 1, PeerRequest::Write { record: Record::new(key, value, None), version });
        }
        assert!(cluster.is_syncing(0));
        cluster.wait_until("0 has caught up", |cluster| !cluster.is_syncing(0)).await;
        let revert = PeerRequest::Revert { key, version };
        let is_kept = cluster.ask(2, 1, revert.clone()) == encoded(&PeerReply::NotReverted);
        cluster.deliver(2, 0, revert);

        let expected = if is_kept { "new" } else { "old" };
        for node in cluster.indices() {
            assert_eq!(cluster.get(node, "k").await, ClientReply::value(expected), "at node {node}");
        }
    }
}

/// Node 3 of five is dead for good, so node 1, restarted, stays syncing for the slots that both have. It counts for its other
/// slots: when node 0 restarts as well, it must find what nodes 0 and 1 have acknowledged, although node 1 reports that it is
/// syncing.
#[tokio::test(start_paused = true)]
async fn a_syncing_node_counts_for_the_slots_that_are_in_sync() {
    let cluster = Setup::new(5, (3, 2, 2)).start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    cluster.crash(3);
    cluster.start(1);
    cluster
        .wait_until("1 counts for the key", |cluster| {
            !cluster.node(1).replica().syncing.contains(slot(&key)) && cluster.is_syncing(1)
        })
        .await;
    // Node 2 misses the write.
    let (bytes, value, version) = (key.as_bytes(), Some(b"v".as_slice()), next_version(&cluster, 4));
    for node in [0, 1] {
        let write = PeerRequest::Write { record: Record::new(bytes, value, None), version };
        assert_eq!(cluster.ask(4, node, write), encoded(&PeerReply::Ok), "node {node} counts toward W");
    }
    cluster.start(0);
    cluster.wait_until("0 counts for the key", |cluster| !cluster.node(0).replica().syncing.contains(slot(&key))).await;

    assert_eq!(cluster.version_at(0, &key), Some(version));
}

/// Node 2 comes back with a slow clock, so it refuses what the others hold. It must not count as
/// if there were nothing to fetch.
#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_take_what_the_others_hold_does_not_count() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    cluster.isolate(1);
    cluster.until_unlinked(1).await;
    stamp_at_the_limit(&cluster, 0);
    assert!(cluster.set(0, "k", "v").await.is_done());
    cluster.set_skew_ms(2, -20_000);
    cluster.start(2);
    cluster.network.heal_all();
    cluster.until_linked().await;
    cluster.sleep_ms(1_000).await;

    assert!(cluster.is_syncing(2));
    assert_eq!(cluster.get(1, "k").await, ClientReply::value("v"));
}

#[tokio::test(start_paused = true)]
async fn a_catch_up_does_not_list_empty_slots() {
    let cluster = three().without_anti_entropy().start().await;
    assert!(cluster.set(0, "kept", "v").await.is_done());
    assert!(cluster.delete(0, "deleted").await.is_done());
    cluster.delay(2, &[0, 1], 10);
    let began = Instant::now();
    cluster.start(2);
    cluster.wait_until("it has caught up", |cluster| !cluster.is_syncing(2)).await;

    assert!(began.elapsed() < Duration::from_millis(350), "{:?}", began.elapsed());
    assert!(["kept", "deleted"].iter().all(|key| cluster.version_at(2, key).is_some()));
}

/// Its links come up one after another, so the other nodes would disagree on the proposer for a while.
#[tokio::test(start_paused = true)]
async fn a_restarted_node_is_not_the_proposer_of_the_keys_that_it_had_announced() {
    let cluster = Setup::new(5, (3, 2, 1)).start().await;
    let kept = format!("INCR {}", cluster.key_kept_by(&[0, 1, 2]));
    let announced = format!("INCR {}", cluster.key_kept_by(&[2, 3, 4]));
    let transaction = ["MULTI", &kept, &announced, "EXEC"];
    let has_proposed = || cluster.node(0).replica().value_cache.size().0 > 0;
    let mut client = cluster.connect(3);
    for _ in 0..20 {
        cluster.connect(0).pipeline(&transaction).await;
    }
    assert!(has_proposed());
    // The last cleanup ends, so nothing is left to settle.
    cluster.sleep_ms(10).await;

    cluster.crash(0);
    cluster.start(0);
    cluster.until_linked().await;
    assert!(cluster.is_syncing(0));
    assert_eq!(client.pipeline(&transaction).await.pop().flatten().unwrap(), "*2\r\n:21\r\n:21");
    assert!(!has_proposed());
}
