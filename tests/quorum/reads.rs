//! Reads: which replies count, and what a read writes back. Also DBSIZE.

use ringkv::record::Record;

use super::*;
use crate::support::cluster::read;

#[tokio::test(start_paused = true)]
async fn a_node_without_a_copy_serves_a_key_like_any_other() {
    let cluster = Setup::new(5, (3, 2, 1)).start().await;
    let key = cluster.key_on(&[0, 1, 2]);

    assert_eq!(cluster.set(4, &key, "v").await, done());
    assert_eq!(cluster.version_at(4, &key), None);
    assert_eq!(cluster.get(4, &key).await, ClientReply::value("v"));
    assert_eq!(cluster.get(4, "other").await, ClientReply::nil());
    assert_eq!(cluster.delete(4, &key).await, ClientReply::Done { existed: true });
    assert_eq!(cluster.delete(4, &key).await, ClientReply::Done { existed: false });
    assert_eq!(cluster.get(4, &key).await, ClientReply::nil());
}

/// Each of the nodes 0 to 3 has a copy of three of the four keys, so any two of them have all.
#[tokio::test(start_paused = true)]
async fn concurrent_reads_go_to_few_nodes() {
    let cluster = Setup::new(5, (3, 2, 1)).start().await;
    let keys = [[0, 1, 2], [0, 1, 3], [0, 2, 3], [1, 2, 3]].map(|replicas| cluster.key_on(&replicas));
    for key in &keys {
        assert!(cluster.set(4, key, key).await.is_done());
        // This has its slot confirmed. Until then, a read asks two replicas.
        assert_eq!(cluster.get(4, key).await, ClientReply::value(key));
    }
    cluster.sleep_ms(1_000).await;
    let coordinator = cluster.node(4).coordinator;
    let now = coordinator.replica.wall.now();
    let in_one = vec![keys.iter().map(|key| read(key)).collect::<Vec<_>>()];
    let apart = keys.iter().map(|key| vec![read(key)]).collect();
    for batches in [in_one, apart] {
        let pending: Vec<_> = batches.into_iter().map(|batch| coordinator.start(batch, now)).collect();

        let asked = (0..4).map(|peer| coordinator.peers.status(index(peer)).unwrap().requests_in_flight);
        assert_eq!(asked.filter(|requests| *requests > 0).count(), 2);
        let mut found = Vec::new();
        for batch in pending {
            found.extend(batch.wait().await.into_iter().map(ClientReply::from));
        }
        assert_eq!(found, keys.each_ref().map(|key| ClientReply::value(key)));
    }
}

/// Reads and writes of one batch run at the same time, even if some of them fail, and their outcomes stay in order.
#[tokio::test(start_paused = true)]
async fn a_batch_of_both_kinds_takes_one_round_trip() {
    let cluster = Setup::new(5, (3, 2, 2)).start().await;
    let keys: Vec<String> = (0..10).map(|number| format!("k{number}")).collect();
    let batch = |generation: usize| {
        let pair = |key: &String| {
            [read(&format!("{key}:{}", generation - 1)), write(&format!("{key}:{generation}"), Some(key))]
        };
        keys.iter().flat_map(pair).collect::<Vec<_>>()
    };
    let first = cluster.batch(0, keys.iter().map(|key| write(&format!("{key}:0"), Some(key))).collect()).await;
    assert!(first.iter().all(ClientReply::is_done), "{first:?}");
    // A read takes a further round to mark a write that is still open.
    cluster.sleep_ms(1_000).await;
    for (generation, crashed) in [(1, None), (2, None), (3, Some(4)), (4, None)] {
        for (from, to) in (0..5).flat_map(|from| (0..5).map(move |to| (from, to))) {
            cluster.network.set_delay(index(from), index(to), Duration::from_millis(10));
        }
        if let Some(node) = crashed {
            cluster.crash(node);
        }
        let began = Instant::now();

        let replies = cluster.batch(generation % 4, batch(generation)).await;

        let expected = keys.iter().flat_map(|key| [ClientReply::value(key), done()]);
        assert_eq!(replies, expected.collect::<Vec<_>>(), "generation {generation}");
        let round_trip = Duration::from_millis(20);
        assert!(crashed.is_some() || began.elapsed() == round_trip, "generation {generation}: {:?}", began.elapsed());
        cluster.sleep_ms(1_000).await;
    }
}

/// Node 2 misses a write, then a delete. A delete through it returns the right count all the same.
#[tokio::test(start_paused = true)]
async fn deletes_return_the_right_count_although_one_replica_missed_writes() {
    let cluster = three().hint_bytes_max(0).start().await;
    for (before, counted) in [(Some("v"), true), (None, false)] {
        assert!(cluster.set(0, "k", "old").await.is_done());
        cluster.isolate(2);
        cluster.until_unlinked(2).await;
        if before.is_none() {
            assert_eq!(cluster.delete(0, "k").await, ClientReply::Done { existed: true });
        } else {
            assert!(cluster.delete(0, "k").await.is_done());
            assert!(cluster.set(0, "k", "v").await.is_done());
        }
        cluster.network.heal_all();
        cluster.until_linked().await;

        assert_eq!(cluster.delete(2, "k").await, ClientReply::Done { existed: counted }, "after {before:?}");
    }
}

/// One replica has the key, another one missed it, and the third is dead. A missing key on one replica proves nothing.
#[tokio::test(start_paused = true)]
async fn nil_is_returned_only_when_no_reachable_replica_has_the_key() {
    let cluster = three().hint_bytes_max(0).start().await;
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    assert!(cluster.set(0, "k", "v").await.is_done());
    cluster.network.heal_all();
    cluster.until_linked().await;
    cluster.crash(0);
    cluster.until_unlinked(0).await;

    assert_eq!(cluster.version_at(2, "k"), None);
    assert_eq!(cluster.get(2, "k").await, ClientReply::value("v"));
}

/// Node 0, which is asked first, hangs. That must not cost a client of node 4 a whole timeout.
#[tokio::test(start_paused = true)]
async fn a_hung_replica_delays_a_read_by_a_fraction_of_the_timeout() {
    let cluster = Setup::new(5, (3, 2, 1)).start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    assert!(cluster.set(4, &key, "v").await.is_done());
    cluster.network.freeze(index(0));

    let began = Instant::now();
    assert_eq!(cluster.get(4, &key).await, ClientReply::value("v"));
    assert!(began.elapsed() <= cluster.config.request_timeout() / 4, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn without_a_reachable_replica_a_read_fails_and_never_returns_nil() {
    let cluster = Setup::new(5, (3, 2, 1)).start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    assert!(cluster.set(4, &key, "v").await.is_done());
    cluster.isolate(4);
    cluster.until_unlinked(4).await;
    cluster.wait_until("4 misses all others", |cluster| (0..4).all(|other| !cluster.is_linked(4, other))).await;

    assert!(matches!(cluster.get(4, &key).await, ClientReply::ReadFailed(_)));
}

/// Only node 1 has a write, whose coordinator is gone. Once one read has returned it, every later read must.
#[tokio::test(start_paused = true)]
async fn a_value_read_with_a_quorum_is_there_for_every_later_read() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let (key, value, version) = (b"k".as_slice(), Some(b"v".as_slice()), next_version(&cluster, 0));
    cluster.deliver(0, 1, PeerRequest::Write { record: Record::new(key, value, None), version });
    assert_eq!(cluster.get(1, "k").await, ClientReply::value("v"));

    cluster.crash(1);
    cluster.until_unlinked(1).await;

    for node in [0, 2] {
        assert_eq!(cluster.get(node, "k").await, ClientReply::value("v"), "at node {node}");
    }
}

/// N=4, W=3: two replicas hold a newer value than the two that are asked first. The read has to return it.
#[tokio::test(start_paused = true)]
async fn a_read_finds_a_newer_value_than_those_of_its_first_quorum() {
    let cluster = Setup::new(4, (4, 3, 2)).start().await;
    let replicas = cluster.replicas_of("k");
    for (holders, value) in [(&replicas[..2], "old"), (&replicas[2..], "new")] {
        let version = next_version(&cluster, 0);
        for &node in holders {
            let (key, value) = (b"k".as_slice(), Some(value.as_bytes()));
            cluster.deliver(0, node, PeerRequest::Write { record: Record::new(key, value, None), version });
        }
    }

    assert_eq!(cluster.get(replicas[0], "k").await, ClientReply::value("new"));
}

#[tokio::test(start_paused = true)]
async fn every_key_is_counted_once_also_while_a_node_is_down() {
    let cluster = Setup::new(5, (3, 2, 1)).start().await;
    for number in 0..300 {
        assert!(cluster.set(number % 5, &format!("k{number}"), "v").await.is_done());
    }
    for number in 0..20 {
        assert!(cluster.delete(number % 5, &format!("k{number}")).await.is_done());
    }
    for node in cluster.indices() {
        assert_eq!(cluster.count(node).await, Ok(280));
    }
    cluster.crash(3);
    cluster.until_unlinked(3).await;
    for node in [0, 1, 2, 4] {
        assert_eq!(cluster.count(node).await, Ok(280));
    }
    cluster.start(3);
    cluster.until_linked().await;
    assert_eq!(cluster.count(0).await, Ok(280), "while it catches up");
    assert_eq!(cluster.count(3).await, Ok(280));
}

/// A batch in which some keys have no value, some were deleted, some have values too large for a common reply, and some were
/// missed by the first replica in the ring.
#[tokio::test(start_paused = true)]
async fn each_key_of_a_batch_is_answered_as_if_it_were_alone() {
    for read_quorum in [1, 2] {
        let cluster = Setup::new(5, (3, 2, read_quorum)).start().await;
        let large = "v".repeat(200 << 10);
        let keys: Vec<String> = (0..48).map(|number| format!("k{number}")).collect();
        let mut expected = Vec::new();
        for (number, key) in keys.iter().enumerate() {
            let reply = match number % 6 {
                0 => ClientReply::nil(),
                1 => {
                    assert!(cluster.set(number % 5, key, "gone").await.is_done());
                    assert!(cluster.delete(number % 5, key).await.is_done());
                    ClientReply::nil()
                }
                2 => {
                    let version = next_version(&cluster, 0);
                    for &node in &cluster.replicas_of(key)[1..] {
                        let (key, value) = (key.as_bytes(), Some(b"missed".as_slice()));
                        cluster.deliver(0, node, PeerRequest::Write { record: Record::new(key, value, None), version });
                    }
                    ClientReply::value("missed")
                }
                3 => {
                    assert!(cluster.set(number % 5, key, &large).await.is_done());
                    ClientReply::value(&large)
                }
                _ => {
                    assert!(cluster.set(number % 5, key, key).await.is_done());
                    ClientReply::value(key)
                }
            };
            expected.push(reply);
        }
        cluster.sleep_ms(100).await;

        for node in cluster.indices() {
            let replies = cluster.batch(node, keys.iter().map(|key| read(key)).collect()).await;
            for ((key, reply), expected) in keys.iter().zip(&replies).zip(&expected) {
                assert!(reply == expected, "{key} at node {node}, R={read_quorum}");
            }
        }
    }
}

/// Five nodes with R = 2. A long string has just grown at its replicas 0 and 2, and replica 1 has yet to get the delta.
async fn amid_an_append() -> (Arc<TestCluster>, String, String) {
    let cluster = Setup::new(5, (3, 2, 2)).without_anti_entropy().start().await;
    let (key, value) = (cluster.key_on(&[0, 1, 2]), "v".repeat(100_000));
    assert!(cluster.set(4, &key, &value).await.is_done());
    cluster.sleep_ms(100).await;
    cluster.network.set_delay(index(0), index(1), cluster.config.request_timeout() / 2);
    assert_eq!(cluster.call(4, &format!("APPEND {key} w")).await, ClientReply::value(":100001"));
    (cluster, key, value + "w")
}

#[tokio::test(start_paused = true)]
async fn a_long_string_that_a_write_quorum_has_is_not_written_back() {
    let (cluster, key, value) = amid_an_append().await;
    assert!(cluster.get(4, &key).await == ClientReply::value(&value));
    assert!(cluster.version_at(1, &key) < cluster.version_at(0, &key));
}

#[tokio::test(start_paused = true)]
async fn a_long_string_is_written_back_soon_if_its_other_holder_hangs() {
    let (cluster, key, value) = amid_an_append().await;
    cluster.network.freeze(index(2));
    let began = Instant::now();
    assert!(cluster.get(4, &key).await == ClientReply::value(&value));
    assert!(began.elapsed() < cluster.config.request_timeout() / 4, "{:?}", began.elapsed());
    assert_eq!(cluster.version_at(1, &key), cluster.version_at(0, &key));
}
