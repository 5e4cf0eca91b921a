//! Large values, which are transferred before their writes: a write does not show before its value has arrived, and a replica
//! that is too slow gets it later.

use super::*;

/// A value that is transferred before its write.
fn large(letter: &str) -> String {
    letter.repeat(ringkv::codec::LARGE_BULK_BYTES)
}

/// Both other replicas become unreachable during the transfer. There is nothing to revert.
#[tokio::test(start_paused = true)]
async fn a_large_value_that_does_not_arrive_was_never_written() {
    let cluster = three().start().await;
    for (from, to) in [(0, 1), (0, 2)] {
        cluster.network.set_delay(index(from), index(to), Duration::from_millis(20));
    }
    let writer = Arc::clone(&cluster);
    let write = tokio::spawn(async move { writer.set(0, "k", &large("v")).await });
    cluster.sleep_ms(10).await;
    assert_eq!(cluster.version_at(0, "k"), None, "its value has not arrived");
    cluster.network.cut(index(0), index(1));
    cluster.network.cut(index(0), index(2));

    let reply = write.await.unwrap();

    assert_eq!(reply, ClientReply::NotWritten("NOQUORUM 1 of 2 replicas reachable; nothing was written".to_owned()));
    assert_eq!(cluster.version_at(0, "k"), None);
}

/// Node 2 is cut off, and no node has noticed.
#[tokio::test(start_paused = true)]
async fn a_silent_replica_costs_a_large_write_one_timeout_and_gets_it_later() {
    let cluster = three().start().await;
    cluster.isolate(2);
    let (began, value) = (Instant::now(), large("v"));

    assert_eq!(cluster.set(0, "k", &value).await, done());

    assert!(began.elapsed() <= cluster.node(0).replica().config.request_timeout() * 3 / 2, "{:?}", began.elapsed());
    assert_eq!(cluster.hints(0, 2).bytes, 0, "it is not kept for whom it may take long to reach");
    cluster.network.heal_all();
    cluster.wait_until("replicas compare", |cluster| cluster.value_at(2, "k").as_ref() == Some(&value)).await;
}

/// Another client writes a small value during the transfer. The small write is the older one on all replicas.
#[tokio::test(start_paused = true)]
async fn a_large_write_is_stamped_when_its_value_has_arrived() {
    let cluster = three().start().await;
    for (from, to) in [(0, 1), (1, 0), (0, 2), (2, 0)] {
        cluster.network.set_delay(index(from), index(to), Duration::from_millis(20));
    }
    let (writer, value) = (Arc::clone(&cluster), large("v"));
    let write = tokio::spawn({
        let value = value.clone();
        async move { writer.set(0, "k", &value).await }
    });
    cluster.sleep_ms(5).await;
    assert_eq!(cluster.set(1, "k", "small").await, done());
    assert!(write.await.unwrap().is_done());

    cluster
        .wait_until("all replicas have it", |cluster| {
            (0..3).all(|node| cluster.value_at(node, "k").as_ref() == Some(&value))
        })
        .await;
}

/// The writes of a pipeline take effect in order, large or small.
#[tokio::test(start_paused = true)]
async fn large_and_small_writes_of_one_batch_take_effect_in_order() {
    let cluster = three().start().await;
    let values = [large("a"), "b".to_owned(), large("c"), "d".to_owned()];
    for last in 1..=values.len() {
        let batch = values[..last].iter().map(|value| write("k", Some(value))).collect();
        assert!(cluster.batch(0, batch).await.iter().all(ClientReply::is_done));
        let value = &values[last - 1];
        cluster
            .wait_until("all replicas have it", |cluster| {
                (0..3).all(|node| cluster.value_at(node, "k").as_ref() == Some(value))
            })
            .await;
    }
}

/// Where replicas differ, the value that a delete has seen has to reach all, although the delete has not asked for it.
#[tokio::test(start_paused = true)]
async fn a_large_value_that_some_replicas_lack_is_deleted_by_a_node_without_a_copy() {
    let cluster = Setup::new(5, (3, 2, 2)).start().await;
    let replicas = cluster.replicas_of("k");
    let without = cluster.indices().find(|node| !replicas.contains(node)).unwrap();
    assert!(cluster.set(without, "k", "old").await.is_done());
    cluster.isolate(replicas[2]);
    assert!(cluster.set(without, "k", &large("v")).await.is_done());
    cluster.network.heal_all();
    cluster.isolate(replicas[1]);
    cluster.wait_until("a way to the others", |cluster| cluster.is_linked(without, replicas[2])).await;

    assert_eq!(cluster.call(without, "DEL k").await, ClientReply::value(":1"));

    cluster.network.heal_all();
    cluster.until_in_sync().await;
    for node in cluster.indices() {
        assert_eq!(cluster.get(node, "k").await, ClientReply::nil(), "{node}");
    }
}
