//! Writes: acknowledged by their quorum, refused beforehand, or reverted.

use std::sync::Arc;

use ringkv::record::Record;
use ringkv::ring::NodeNumber;

use super::*;

/// Two of three nodes are down. A write must not wait for a quorum that is out of reach, nor leave anything behind.
#[tokio::test(start_paused = true)]
async fn nothing_is_written_when_the_quorum_is_out_of_reach_and_it_fails_at_once() {
    let cluster = with_only_node_0().await;

    let began = Instant::now();
    let reply = cluster.set(0, "k", "v").await;

    assert_eq!(reply, ClientReply::NotWritten("NOQUORUM 1 of 2 replicas reachable; nothing was written".to_owned()));
    assert_eq!(began.elapsed(), Duration::ZERO);
    assert_eq!(cluster.version_at(0, "k"), None);
}

/// With N=W=3 any node can answer reads alone, but one dead node stops all writes.
#[tokio::test(start_paused = true)]
async fn with_all_replicas_required_one_dead_node_stops_writes_but_not_reads() {
    let cluster = Setup::new(3, (3, 3, 1)).start().await;
    assert_eq!(cluster.set(0, "k", "v").await, done());
    cluster.crash(2);
    cluster.until_unlinked(2).await;

    assert!(matches!(cluster.set(0, "k", "w").await, ClientReply::NotWritten(_)));
    assert!(matches!(cluster.delete(1, "k").await, ClientReply::NotWritten(_)));
    for node in [0, 1] {
        assert_eq!(cluster.get(node, "k").await, ClientReply::value("v"));
    }
}

/// Node 2 refuses the write after nodes 0 and 1 have taken it. All
/// three confirm that they do not keep it, so the client may be told so.
#[tokio::test(start_paused = true)]
async fn a_write_that_loses_its_quorum_is_reverted_when_every_replica_confirms() {
    let cluster = with_node_2_refusing(Setup::new(3, (3, 3, 1))).await;

    let ClientReply::Reverted(words) = cluster.set(0, "k", "v").await else { panic!("it is taken back") };

    assert!(words.contains("of 3 acks; reverted"), "{words}");
    for node in cluster.indices() {
        assert_eq!(cluster.version_at(node, "k"), None);
        assert_eq!(cluster.get(node, "k").await, ClientReply::nil());
    }
}

/// A client has read the value before its write fails, because node 2 refuses it. So it cannot be reverted any more.
#[tokio::test(start_paused = true)]
async fn a_write_that_was_read_before_it_failed_is_indeterminate_and_stays() {
    let cluster = with_node_2_refusing(Setup::new(3, (3, 3, 1))).await;
    let node = cluster.node(0);
    let batch = node.coordinator.start(vec![write("k", Some("v"))], node.replica().wall.now());
    assert_eq!(cluster.get(0, "k").await, ClientReply::value("v"), "it shows at once");

    let reply = ClientReply::from(batch.wait().await.remove(0));

    assert!(matches!(reply, ClientReply::Indeterminate(_)), "{reply:?}");
    assert_eq!(cluster.get(0, "k").await, ClientReply::value("v"));
}

/// Node 2 hangs with the write in its buffers. Whatever nodes 0 and 1 do, node 2 may still apply it.
#[tokio::test(start_paused = true)]
async fn a_write_that_a_hung_replica_may_hold_is_indeterminate() {
    let cluster = Setup::new(3, (3, 3, 1)).start().await;
    cluster.network.freeze(index(2));

    let began = Instant::now();
    let reply = cluster.set(0, "k", "v").await;

    assert!(matches!(&reply, ClientReply::Indeterminate(words) if words.contains("2 of 3 acks")), "{reply:?}");
    assert!(began.elapsed() <= 2 * cluster.config.request_timeout());
    assert_eq!(cluster.get(0, "k").await, ClientReply::nil(), "those that could be asked have taken it back");
}

/// Node 1 is down when a write of node 0 fails, because node 2 refuses it, and is reverted. When node 1 is back, no node brings
/// the value to it.
#[tokio::test(start_paused = true)]
async fn a_reverted_value_does_not_return_with_the_missing_peer() {
    let cluster = with_node_2_refusing(three()).await;
    cluster.crash(1);
    cluster.until_unlinked(1).await;
    let reply = cluster.set(0, "k", "v").await;
    assert!(matches!(&reply, ClientReply::Reverted(words) if words.contains("1 of 2 acks")), "{reply:?}");

    cluster.start(1);
    cluster.until_in_sync().await;

    for node in cluster.indices() {
        assert_eq!(cluster.get(node, "k").await, ClientReply::nil());
    }
}

/// The revert of a write arrives before the write itself.
#[tokio::test(start_paused = true)]
async fn a_write_that_arrives_after_its_revert_is_refused() {
    let cluster = three().start().await;
    let version = next_version(&cluster, 0);
    let key = b"k";
    assert_eq!(cluster.ask(0, 1, PeerRequest::Revert { key, version }), encoded(&PeerReply::Ok));

    let late = PeerRequest::Write { record: Record::new(key, Some(b"v"), None), version };

    assert_eq!(cluster.ask(0, 1, late), encoded(&PeerReply::Aborted));
    assert_eq!(cluster.get(1, "k").await, ClientReply::nil());
}

/// Node 0's hybrid clock is so far ahead that the other nodes refuse its writes.
async fn with_node_0_ahead() -> Arc<TestCluster> {
    let cluster = three().skews_ms(&[20_000, 0, 0]).start().await;
    stamp_at_the_limit(&cluster, 0);
    cluster
}

/// Node 0's write of "lost" is on its way when node 1 writes "kept", with a far lower version, and gets its quorum. When "lost"
/// is reverted, "kept" must show on all nodes, also on node 0, which it reaches later.
#[tokio::test(start_paused = true)]
async fn an_acknowledged_write_survives_the_revert_of_a_concurrent_one() {
    let cluster = with_node_0_ahead().await;
    cluster.network.set_delay(index(0), index(1), Duration::from_millis(1));
    cluster.network.set_delay(index(1), index(0), Duration::from_millis(10));
    let node = cluster.node(0);
    let batch = node.coordinator.start(vec![write("k", Some("lost"))], node.replica().wall.now());
    assert_eq!(cluster.set(1, "k", "kept").await, done());
    // The refusal of "lost" arrives before "kept".
    cluster.network.set_delay(index(1), index(0), Duration::ZERO);

    let reply = ClientReply::from(batch.wait().await.remove(0));

    assert!(matches!(reply, ClientReply::Reverted(_)), "{reply:?}");
    cluster.sleep_ms(20).await;
    for node in cluster.indices() {
        assert_eq!(cluster.get(node, "k").await, ClientReply::value("kept"), "at node {node}");
    }
}

/// The same, but "kept" has reached node 0 before "lost" is written on top of it there, and gets its quorum only then.
#[tokio::test(start_paused = true)]
async fn a_reverted_write_restores_what_was_acknowledged_meanwhile() {
    let cluster = with_node_0_ahead().await;
    for (from, to) in [(0, 1), (1, 2)] {
        cluster.network.set_delay(index(from), index(to), Duration::from_millis(10));
    }
    let keeping = cluster.set(1, "k", "kept");
    let losing = async {
        cluster.sleep_ms(5).await;
        assert!(cluster.version_at(0, "k").is_some(), "it is there");
        cluster.set(0, "k", "lost").await
    };

    let (kept, lost) = tokio::join!(keeping, losing);

    assert_eq!(kept, done());
    assert!(matches!(lost, ClientReply::Reverted(_)), "{lost:?}");
    for node in cluster.indices() {
        assert_eq!(cluster.get(node, "k").await, ClientReply::value("kept"), "at node {node}");
    }
}

/// One node hangs. Clients of the others notice nothing.
#[tokio::test(start_paused = true)]
async fn a_hung_replica_neither_fails_nor_delays_a_write_that_has_its_quorum() {
    let cluster = three().start().await;
    cluster.network.freeze(index(2));
    for number in 0..200 {
        let began = Instant::now();
        assert_eq!(cluster.set(number % 2, &format!("k{number}"), "v").await, done());
        assert_eq!(began.elapsed(), Duration::ZERO);
        cluster.sleep_ms(3).await;
    }
}

/// SETs of one key in one pipeline, from a node whose clock is behind the version of the key: all are refused as stale and get
/// new versions, and still the last one wins.
#[tokio::test(start_paused = true)]
async fn the_last_write_of_a_pipeline_wins_on_every_replica() {
    let cluster = three().skews_ms(&[0, 30_000, -20_000]).start().await;
    for number in 0..20 {
        let key = format!("k{number}");
        assert!(cluster.set(1, &key, "before").await.is_done());
        let pipeline = ["1", "2", "3"].map(|value| write(&key, Some(value)));
        let replies = cluster.batch(number % 3, pipeline.to_vec()).await;
        assert!(replies.iter().all(ClientReply::is_done), "{replies:?}");
        for node in cluster.indices() {
            assert_eq!(cluster.value_at(node, &key).as_deref(), Some("3"));
        }
    }
}

/// Uncommitted records cost more memory than committed ones. Once traffic ends, the watermark and the sweep must commit all of
/// them, also in the coordinator's own store, long before they would be committed for their age.
#[tokio::test(start_paused = true)]
async fn no_record_stays_uncommitted_once_traffic_has_ended() {
    let cluster = three().with(|config| config.request_timeout_ms = 10_000).start().await;
    for number in 0..100 {
        assert!(cluster.set(number % 3, &format!("k{}", number % 50), "v").await.is_done());
    }
    cluster.sleep_ms(6_000).await;
    for node in cluster.indices() {
        assert_eq!(cluster.node(node).replica().store.counts().uncommitted_records, 0, "at node {node}");
    }
}

/// A broken peer, or a client that poses as one, must not store records that no node can order or expire.
#[tokio::test(start_paused = true)]
async fn a_record_that_cannot_be_of_this_cluster_is_refused() {
    let cluster = three().start().await;
    let right = next_version(&cluster, 2);
    let foreign = Version::new(right.hlc(), NodeNumber(3), right.incarnation());
    for (version, expires_at) in [(foreign, None), (right, Some(UnixMs(u64::MAX)))] {
        let request = PeerRequest::Write { record: Record::new(b"k", Some(b"v"), expires_at), version };
        assert!(cluster.ask(2, 0, request).starts_with(b"-ERR "), "{version} {expires_at:?}");
    }
    assert_eq!(cluster.get(0, "k").await, ClientReply::nil());
}

/// Clients of all nodes write one key all the time, so nearly every write meets newer ones on its way, again and again.
#[tokio::test(start_paused = true)]
async fn no_write_is_refused_because_many_clients_write_the_same_key() {
    write_one_key(&three().start().await, 24).await;
}

/// No living node can tell whether the dead one had acknowledged what the other one holds.
#[tokio::test(start_paused = true)]
async fn no_write_is_refused_because_two_clients_write_the_same_key_while_a_node_is_dead() {
    let cluster = three().start().await;
    cluster.crash(2);
    cluster.until_unlinked(2).await;
    write_one_key(&cluster, 2).await;
}

async fn write_one_key(cluster: &Arc<TestCluster>, clients: usize) {
    for (from, to, ms) in [(0, 1, 1), (1, 2, 2), (2, 0, 3), (1, 0, 2), (2, 1, 1), (0, 2, 2)] {
        cluster.network.set_delay(index(from), index(to), Duration::from_millis(ms));
    }
    let (mut writers, nodes) = (tokio::task::JoinSet::new(), cluster.running());
    for client in 0..clients {
        let (cluster, node) = (Arc::clone(cluster), nodes[client % nodes.len()]);
        writers.spawn(async move {
            for number in 0..50 {
                let reply = cluster.set(node, "k", &format!("{client}:{number}")).await;
                assert!(reply.is_done(), "{reply:?}");
                cluster.sleep_ms(number % 3).await;
            }
        });
    }
    writers.join_all().await;
}

/// A FLUSHALL has not reached node 2 yet, whose clock is slow. Nodes 0 and 1 have acknowledged "first" after it. So the next
/// write of node 2 needs a version above "first", not only above the flush.
#[tokio::test(start_paused = true)]
async fn a_write_from_before_a_flush_does_not_go_below_what_was_acknowledged_after_it() {
    let cluster = Setup::new(3, (3, 2, 2)).skews_ms(&[0, 0, -30_000]).without_anti_entropy().start().await;
    cluster.sleep_ms(1_000).await;
    let marker = next_version(&cluster, 0);
    for node in [0, 1] {
        let flush = PeerRequest::Flush { version: marker, is_committed: false };
        assert_eq!(cluster.ask(0, node, flush), encoded(&PeerReply::Ok));
    }
    cluster.sleep_ms(100).await;
    let first = next_version(&cluster, 1);
    for node in [0, 1] {
        let write = PeerRequest::Write { record: Record::new(b"k", Some(b"first"), None), version: first };
        assert_eq!(cluster.ask(1, node, write), encoded(&PeerReply::Ok));
    }

    assert!(cluster.set(2, "k", "second").await.is_done());

    assert_eq!(cluster.get(2, "k").await, ClientReply::value("second"));
}

/// Nodes 1 and 2 hold newer writes that will fail, and refuse "x", so "x" will get a new version. No client may read it with its
/// first version, or it would take effect twice.
#[tokio::test(start_paused = true)]
async fn a_restamped_write_was_not_read_before() {
    let cluster = Setup::new(4, (3, 2, 2)).skews_ms(&[0, 0, 0, 30_000]).without_anti_entropy().start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    cluster.network.cut(index(1), index(2));
    cluster.wait_until("1 misses 2", |cluster| !cluster.is_linked(1, 2)).await;
    let mut failing = Vec::new();
    for node in [1, 2] {
        let (version, value) = (next_version(&cluster, 3), Some(b"fails".as_slice()));
        let write = PeerRequest::Write { record: Record::new(key.as_bytes(), value, None), version };
        assert_eq!(cluster.ask(3, node, write), encoded(&PeerReply::Ok));
        failing.push(version);
        cluster.sleep_ms(100).await;
    }
    cluster.network.set_delay(index(0), index(2), Duration::from_millis(60));
    let writer = tokio::spawn({
        let (cluster, key) = (Arc::clone(&cluster), key.clone());
        async move { cluster.set(0, &key, "x").await }
    });
    cluster.sleep_ms(20).await;
    let revert = PeerRequest::Revert { key: key.as_bytes(), version: failing[0] };
    assert_eq!(cluster.ask(3, 1, revert), encoded(&PeerReply::NotReverted), "it has refused x, and has to go on");

    let read = cluster.get(1, &key).await;
    assert!(cluster.set(1, &key, "y").await.is_done());
    assert_eq!(cluster.get(1, &key).await, ClientReply::value("y"));
    assert!(writer.await.unwrap().is_done());

    let last = cluster.get(1, &key).await;
    assert!(read != ClientReply::value("x") || last != ClientReply::value("x"), "x, y and x again");
}
