//! FLUSHALL and FLUSHDB, also while some nodes are out of reach.

use ringkv::peer::{OmittedValues, Payload, UpdateRequest};
use ringkv::record::Record;
use ringkv::version::Hlc;

use super::*;
use crate::support::cluster::{in_database, read};

/// Node 2 is cut off during a FLUSHALL. No older key may come back with it, not even in the first read.
#[tokio::test(start_paused = true)]
async fn a_node_that_was_away_learns_of_a_flush_before_any_data() {
    let cluster = three().skews_ms(&[0, 0, 20_000]).start().await;
    for number in 0..20 {
        assert!(cluster.set(2, &format!("k{number}"), "v").await.is_done());
    }
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    assert!(cluster.flush(0).await.is_done());
    cluster.network.heal_all();
    cluster.until_linked().await;

    for number in 0..20 {
        for node in cluster.indices() {
            assert_eq!(cluster.get(node, &format!("k{number}")).await, ClientReply::nil());
        }
    }
    assert_eq!(cluster.count(2).await, Ok(0));
    assert!(cluster.set(0, "k1", "again").await.is_done());
    assert_eq!(cluster.get(2, "k1").await, ClientReply::value("again"));
}

/// A restarted node gets the flush marker from the nodes that it catches up from.
#[tokio::test(start_paused = true)]
async fn a_flush_survives_the_restart_of_a_node_that_applied_it() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    assert!(cluster.set(2, "k", "v").await.is_done());
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    assert!(cluster.flush(0).await.is_done());
    cluster.start(0);
    cluster.network.heal_all();
    cluster.until_in_sync().await;

    for node in cluster.indices() {
        assert_eq!(cluster.get(node, "k").await, ClientReply::nil(), "at node {node}");
        assert!(cluster.node(node).replica().store.flush_marker() > Version::default());
    }
}

/// Nodes 1 and 2 have acknowledged "late" with a version from a clock that is ahead. While node 2 is cut off, node 1 restarts and
/// forgets that version. A flush by nodes 0 and 1 would get a lower version and leave the key.
#[tokio::test(start_paused = true)]
async fn a_restarted_node_does_not_count_for_a_flush() {
    let cluster = Setup::new(3, (3, 2, 2)).skews_ms(&[0, 30_000, 0]).start().await;
    cluster.isolate(0);
    cluster.until_unlinked(0).await;
    assert!(cluster.set(1, "k", "late").await.is_done());
    cluster.isolate(2);
    cluster.set_skew_ms(1, 0);
    cluster.start(1);
    cluster.network.heal(index(0), index(1));
    cluster.wait_until("0 and 1 are linked", |cluster| cluster.is_linked(0, 1) && cluster.is_linked(1, 0)).await;
    cluster.until_unlinked(2).await;

    let flushed = cluster.flush(0).await;

    cluster.network.heal_all();
    cluster.until_in_sync().await;
    assert!(matches!(flushed, ClientReply::NotWritten(_)), "{flushed:?}");
    assert_eq!(cluster.get(0, "k").await, ClientReply::value("late"));
}

#[tokio::test(start_paused = true)]
async fn a_flush_without_a_quorum_drops_nothing() {
    let cluster = three().start().await;
    assert!(cluster.set(0, "k", "v").await.is_done());
    cluster.crash(1);
    cluster.crash(2);
    cluster.until_unlinked(1).await;
    cluster.until_unlinked(2).await;

    assert!(matches!(cluster.flush(0).await, ClientReply::NotWritten(_)));
    assert_eq!(cluster.get(0, "k").await, ClientReply::value("v"));
}

/// Clients write through all nodes, whose clocks differ, while another client flushes. What was written before the flush is gone,
/// and what was written after it stays.
#[tokio::test(start_paused = true)]
async fn a_flush_among_writes_takes_what_was_before_and_leaves_what_comes_after() {
    let cluster = three().skews_ms(&[0, 30_000, -25_000]).start().await;
    for (from, to) in [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)] {
        cluster.network.set_delay(index(from), index(to), Duration::from_millis(5 + 3 * (from + 2 * to) as u64));
    }
    for number in 0..30 {
        assert!(cluster.set(number % 3, &format!("before-{number}"), "v").await.is_done());
    }
    let writes = async {
        for number in 0..30 {
            assert!(cluster.set(number % 3, &format!("during-{number}"), "v").await.is_done());
        }
    };
    let (flushed, ()) = tokio::join!(cluster.flush(2), writes);
    assert!(flushed.is_done(), "{flushed:?}");
    for number in 0..30 {
        assert!(cluster.set(number % 3, &format!("after-{number}"), "v").await.is_done());
    }
    cluster.sleep_ms(100).await;

    for node in cluster.indices() {
        for number in 0..30 {
            assert_eq!(cluster.get(node, &format!("before-{number}")).await, ClientReply::nil());
            assert_eq!(cluster.get(node, &format!("after-{number}")).await, ClientReply::value("v"));
        }
    }
}

/// A read copied "v" from node 0 to node 1 before the write itself arrived there. Then comes a FLUSHALL, and only then the write.
/// Node 2 knows only the flush. If nodes 1 and 2 both refused the write, it would get a new version, after the flush.
#[tokio::test(start_paused = true)]
async fn a_write_that_was_read_before_a_flush_does_not_come_again_after_it() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let (key, value, version) = (b"k".as_slice(), Some(b"v".as_slice()), next_version(&cluster, 0));
    cluster.deliver(2, 1, PeerRequest::Copy { record: Record::new(key, value.map(Payload::string), None), version });
    assert_eq!(cluster.value_at(1, "k").as_deref(), Some("v"));
    assert!(cluster.flush(2).await.is_done());

    let late = PeerRequest::Write { record: Record::new(key, value, None), version };

    assert_eq!(cluster.ask(0, 1, late.clone()), encoded(&PeerReply::Ok), "it took effect before the flush");
    assert!(cluster.ask(0, 2, late).starts_with(b"-STALE "), "it never was there");
    assert_eq!(cluster.get(0, "k").await, ClientReply::nil());
}

/// A version that node 0 could stamp `ms` milliseconds from now.
fn version_in(cluster: &TestCluster, ms: u64) -> Version {
    let now = next_version(cluster, 0);
    Version::new(Hlc::first_of(UnixMs(now.hlc().wall().0 + ms)), now.node(), now.incarnation())
}

fn prepare(key: &str, ballot: Version) -> PeerRequest<'_> {
    PeerRequest::Update(UpdateRequest::Prepare {
        key: key.as_bytes(),
        ballot,
        force: true,
        omitted: OmittedValues::Trees,
        oldest_id: None,
    })
}

/// An update was prepared while the flush was on its way. It has seen the old value, so its write must not survive the flush.
#[tokio::test(start_paused = true)]
async fn a_flush_is_stamped_above_what_was_promised_to_updates() {
    let cluster = three().start().await;
    assert!(cluster.set(0, "k", "v").await.is_done());
    cluster.sleep_ms(100).await;
    let base = cluster.version_at(1, "k").unwrap();
    let ballot = version_in(&cluster, 25);
    for node in [1, 2] {
        cluster.deliver(0, node, prepare("k", ballot));
    }

    assert!(cluster.flush(0).await.is_done());

    for node in [1, 2] {
        assert!(cluster.node(node).replica().store.flush_marker() > ballot);
        let accept = UpdateRequest::Accept {
            record: Record::new(b"k", Some(Payload::string(b"v and more")), None).into(),
            ballot,
            base,
            entry: &[],
        };
        cluster.deliver(0, node, PeerRequest::Update(accept));
    }
    for node in cluster.indices() {
        assert_eq!(cluster.get(node, "k").await, ClientReply::nil());
    }
}

/// Clients of all nodes increment counters all the time.
#[tokio::test(start_paused = true)]
async fn a_flush_succeeds_between_updates() {
    let cluster = three().start().await;
    let counting = |node: usize| {
        let cluster = &cluster;
        async move {
            let mut sure = 0;
            for number in 0..600 {
                let reply = cluster.call(node, &format!("INCR k{}", number % 20)).await;
                sure += usize::from(matches!(reply, ClientReply::Value(_)));
            }
            sure
        }
    };
    let flushing = async {
        for _ in 0..20 {
            cluster.sleep_ms(7).await;
            assert!(cluster.flush(1).await.is_done());
        }
    };
    let (first, second, third, ()) = tokio::join!(counting(0), counting(1), counting(2), flushing);
    assert!(first + second + third > 1_000, "{first} {second} {third}");
}

/// The coordinator of a flush died when only node 0 had the marker, and nodes 1 and 2 had promised a higher ballot for one key.
/// That key may exist or not, but the same on all nodes.
#[tokio::test(start_paused = true)]
async fn an_unfinished_flush_leaves_replicas_equal() {
    let cluster = three().hint_bytes_max(0).start().await;
    for number in 0..20 {
        assert!(cluster.set(0, &format!("k{number}"), "v").await.is_done());
    }
    cluster.sleep_ms(3_000).await;
    let marker = version_in(&cluster, 1);
    for node in [1, 2] {
        cluster.deliver(0, node, prepare("k7", version_in(&cluster, 2)));
    }
    cluster.deliver(0, 0, PeerRequest::Flush { version: marker, is_committed: false });

    let shown = |cluster: &TestCluster, number| {
        cluster.indices().map(|node| cluster.value_at(node, &format!("k{number}"))).collect::<Vec<_>>()
    };
    cluster
        .wait_until("all are equal", |cluster| {
            (0..20).all(|number| shown(cluster, number).windows(2).all(|pair| pair[0] == pair[1]))
        })
        .await;

    for number in (0..20).filter(|&number| number != 7) {
        assert_eq!(shown(&cluster, number), [const { None }; 3], "k{number}");
    }
    assert!(cluster.elapsed_ms() < 20_000, "{}", cluster.elapsed_ms());
    assert!(cluster.flush(2).await.is_done());
    assert_eq!(shown(&cluster, 7), [const { None }; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_committed_flush_marker_is_taken_whatever_was_promised() {
    let cluster = three().start().await;
    assert!(cluster.set(0, "k", "v").await.is_done());
    let (marker, ballot) = (version_in(&cluster, 1), version_in(&cluster, 2));
    cluster.deliver(0, 1, prepare("k", ballot));

    let refused = cluster.ask(0, 1, PeerRequest::Flush { version: marker, is_committed: false });
    assert!(refused.starts_with(b"-PROMISED"), "{}", refused.escape_ascii());
    assert_eq!(cluster.value_at(1, "k").as_deref(), Some("v"));

    let taken = cluster.ask(0, 1, PeerRequest::Flush { version: marker, is_committed: true });
    assert_eq!(taken, encoded(&PeerReply::Ok));
    assert_eq!(cluster.value_at(1, "k"), None);
    assert_eq!(cluster.node(1).replica().store.flush_marker(), marker);
}

/// Node 2 has just hung, and no node has noticed. The flush waits for its clock no longer than updates wait for the flush.
#[tokio::test(start_paused = true)]
async fn updates_outlast_a_flush_that_waits_for_a_node_that_hangs() {
    let cluster = three().start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    let count = format!("INCR {key}");
    cluster.network.freeze(index(2));
    assert_eq!(cluster.call(1, &count).await, ClientReply::value(":1"), "it needs no more than two");

    let counting = async {
        cluster.sleep_ms(5).await;
        cluster.call(1, &count).await
    };
    let (flushed, counted) = tokio::join!(cluster.flush(0), counting);

    assert!(matches!(counted, ClientReply::Value(_)), "{counted:?} beside {flushed:?}");
}

/// Node 2 misses the FLUSHDB, and node 0 has hints for it from before.
#[tokio::test(start_paused = true)]
async fn a_flush_of_one_database_reaches_a_node_that_was_away_and_leaves_the_others() {
    for flushed in [0, 1] {
        let cluster = three().skews_ms(&[0, 0, 20_000]).start().await;
        let set_in_all = |key| (0..3).map(|database| in_database(database, write(key, Some("v")))).collect();
        assert!(cluster.batch(2, set_in_all("early")).await.iter().all(ClientReply::is_done));
        cluster.isolate(2);
        cluster.until_unlinked(2).await;
        assert!(cluster.batch(0, set_in_all("hinted")).await.iter().all(ClientReply::is_done));
        assert!(cluster.flush_database(1, flushed).await.is_done());
        assert!(cluster.batch(0, set_in_all("late")).await.iter().all(ClientReply::is_done));
        cluster.network.heal_all();
        cluster.until_linked().await;
        assert_eq!(cluster.single(2, in_database(flushed, read("early"))).await, ClientReply::nil());
        cluster.until_hints_delivered(2).await;

        for node in cluster.indices() {
            for database in 0..3 {
                let reads = ["early", "hinted", "late"].map(|key| in_database(database, read(key)));
                let older = || if database == flushed { ClientReply::nil() } else { ClientReply::value("v") };
                assert_eq!(cluster.batch(node, reads.into()).await, [older(), older(), ClientReply::value("v")]);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_flush_of_the_only_database_in_use_needs_no_marker_of_its_own() {
    let cluster = three().start().await;
    assert!(cluster.set(0, "k", "v").await.is_done());
    assert!(cluster.flush_database(0, 0).await.is_done());
    assert_eq!(cluster.get(1, "k").await, ClientReply::nil());
    assert!(!cluster.node(1).replica().store.flush_markers().started.has_databases());

    assert!(cluster.flush_database(0, 1).await.is_done());
    assert!(cluster.node(1).replica().store.flush_markers().started.has_databases());
    assert!(cluster.flush(0).await.is_done());
    cluster.sleep_ms(10).await;
    assert!(!cluster.node(1).replica().store.flush_markers().started.has_databases(), "FLUSHALL supersedes it");
}

/// An update after the reading of the clocks would have a version above the marker, and a value from before it.
#[tokio::test(start_paused = true)]
async fn an_update_at_the_only_replica_does_not_carry_a_value_past_a_flush() {
    let cluster = Setup::new(2, (1, 1, 1)).start().await;
    let replica = cluster.replicas_of("k")[0];
    cluster.network.set_delay(index(1 - replica), index(replica), std::time::Duration::from_millis(20));
    for update in ["INCR k", r#"EVAL "return redis.call('INCR', KEYS[1])" 1 k"#] {
        assert!(cluster.set(replica, "k", "100").await.is_done());
        let in_between = async {
            cluster.sleep_ms(30).await;
            cluster.call(replica, update).await
        };
        let (flushed, updated) = tokio::join!(cluster.flush(1 - replica), in_between);
        assert!(flushed.is_done());
        assert_eq!(updated, ClientReply::value(":1"));
    }
}
