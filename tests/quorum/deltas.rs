//! Large collections, of which replicas get deltas: what happens to one that has missed some.

use ringkv::peer::{Payload, TransactionRequest};
use ringkv::record::Record;
use ringkv::version::Version;

use super::support::equality::difference;
use super::*;

/// A cluster with a large list, whose proposer is node 0. Node 2 has missed its last element, and has no hint coming.
async fn with_a_replica_behind(quorum: (u16, u16, u16)) -> (Arc<TestCluster>, String) {
    let cluster = Setup::new(3, quorum).without_anti_entropy().start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    cluster.call(0, &format!("RPUSH {key}{}", " element".repeat(2000))).await;
    cluster.sleep_ms(100).await;
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    assert_eq!(cluster.call(0, &format!("RPUSH {key} missed")).await, ClientReply::value(":2001"));
    cluster.network.heal_all();
    cluster.until_in_sync().await;
    assert!(cluster.version_at(2, &key) < cluster.version_at(0, &key));
    // Its replies come when the others have made the quorum.
    cluster.network.set_delay(index(2), index(0), Duration::from_millis(20));
    (cluster, key)
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_cannot_apply_a_delta_gets_the_value_while_updates_go_on() {
    let (cluster, key) = with_a_replica_behind((3, 2, 1)).await;
    for length in 2002..2100 {
        assert_eq!(cluster.call(0, &format!("RPUSH {key} e")).await, ClientReply::value(&format!(":{length}")));
        cluster.sleep_ms(2).await;
    }
    assert_eq!(difference(&cluster, &[key]), None);
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_is_behind_shows_the_update_of_its_own_client() {
    let (cluster, key) = with_a_replica_behind((3, 2, 1)).await;
    assert_eq!(cluster.call(2, &format!("RPUSH {key} own")).await, ClientReply::value(":2002"));
    assert_eq!(cluster.call(2, &format!("LLEN {key}")).await, ClientReply::value(":2002"));
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_is_behind_shows_the_update_by_which_its_client_has_made_the_value_small() {
    let (cluster, key) = with_a_replica_behind((3, 2, 1)).await;
    assert_eq!(cluster.call(2, &format!("LTRIM {key} -1 -1")).await, ClientReply::value("+OK"));
    assert_eq!(cluster.call(2, &format!("LINDEX {key} 0")).await, ClientReply::value("missed"));
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_alone_has_a_later_write_shows_the_update_of_its_own_client() {
    let (cluster, key) = with_a_replica_behind((3, 2, 1)).await;
    let record = Record::new(key.as_bytes(), Some(Payload::string(b"never acknowledged")), None);
    cluster.deliver(1, 2, PeerRequest::Copy { record, version: next_version(&cluster, 1) });
    cluster.sleep_ms(10).await;
    assert_eq!(cluster.call(2, &format!("RPUSH {key} own")).await, ClientReply::value(":2002"));
    assert_eq!(cluster.call(2, &format!("LLEN {key}")).await, ClientReply::value(":2002"));
    cluster.sleep_ms(500).await;
    assert_eq!(cluster.version_at(2, &key), cluster.version_at(0, &key));
}

#[tokio::test(start_paused = true)]
async fn a_quorum_read_has_the_value_brought_to_a_replica_that_is_behind() {
    let (cluster, key) = with_a_replica_behind((3, 2, 2)).await;
    cluster.crash(0);
    cluster.until_unlinked(0).await;
    assert_eq!(cluster.call(2, &format!("LINDEX {key} -1")).await, ClientReply::value("missed"));
    assert_eq!(cluster.version_at(2, &key), cluster.version_at(1, &key));
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_misses_every_third_change_has_all_after_the_next() {
    let (cluster, key) = with_a_replica_behind((3, 2, 1)).await;
    for change in 1..12 {
        let is_missed = change % 3 == 0;
        if is_missed {
            cluster.isolate(2);
            cluster.until_unlinked(2).await;
        }
        // Counts and sizes stay the same, so only the version tells a delta's base from another value.
        cluster.call(0, &format!("LSET {key} {change} changed")).await;
        cluster.network.heal_all();
        cluster.until_in_sync().await;
        cluster.sleep_ms(200).await;
        assert_eq!(difference(&cluster, std::slice::from_ref(&key)).is_some(), is_missed, "change {change}");
    }
}

#[tokio::test(start_paused = true)]
async fn replicas_agree_on_a_string_in_pages_also_after_one_has_missed_a_change() {
    let cluster = three().start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    cluster.call(0, &format!("SETRANGE {key} 100000 end")).await;
    for change in 1..7 {
        if change == 3 {
            cluster.isolate(1);
            cluster.until_unlinked(1).await;
        }
        let reply =
            cluster.call(0, &format!("BITFIELD {key} SET u8 #{change} 65 SET u8 #{} 66", 90_000 + change)).await;
        assert!(matches!(reply, ClientReply::Value(_)), "{reply:?}");
        cluster.network.heal_all();
        cluster.until_in_sync().await;
    }
    cluster.sleep_ms(3000).await;
    assert_eq!(difference(&cluster, std::slice::from_ref(&key)), None);
    for node in cluster.indices() {
        let ClientReply::Value(Some(string)) = cluster.get(node, &key).await else {
            panic!("node {node} has no string")
        };
        assert_eq!(string.replace('\0', ""), "AAAAAABBBBBBend");
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_has_time_to_send_large_values_while_its_proposer_lives() {
    for is_alive in [true, false] {
        let cluster = Setup::new(3, (3, 2, 2)).without_anti_entropy().start().await;
        assert!(cluster.set(0, "large", &"v".repeat(16 << 20)).await.is_done());
        let (proposer, other) = (cluster.node(0), cluster.node(1));
        let replica = proposer.replica();
        let ballot = Version::new(replica.clock.tick(replica.wall.now()), index(0), replica.incarnation());
        for node in [1, 2] {
            let begin = TransactionRequest::Begin { ballot, settles: false, keys: vec![b"copy", b"large"] };
            cluster.deliver(0, node, PeerRequest::Transaction(begin));
        }
        let began = cluster.elapsed_ms();
        if !is_alive {
            cluster.crash(0);
            cluster.until_unlinked(0).await;
        }
        cluster.call(1, "INCR copy").await;
        cluster.wait_until("it is settled", |_| other.replica().store.undecided_transactions().is_empty()).await;
        assert_eq!(cluster.elapsed_ms() - began > cluster.config.request_timeout_ms, is_alive);
    }
}

/// Five nodes. The large list is on nodes 0 to 2, and node 0 is its proposer.
async fn with_a_list_elsewhere() -> (Arc<TestCluster>, String) {
    let cluster = Setup::new(5, (3, 2, 1)).start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    cluster.call(0, &format!("RPUSH {key}{}", " element".repeat(2000))).await;
    cluster.sleep_ms(100).await;
    (cluster, key)
}

#[tokio::test(start_paused = true)]
async fn a_query_whose_proposer_hangs_is_answered_by_another_replica() {
    let (cluster, key) = with_a_list_elsewhere().await;
    cluster.network.freeze(index(0));
    assert_eq!(cluster.call(4, &format!("LLEN {key}")).await, ClientReply::value(":2000"));
}

#[tokio::test(start_paused = true)]
async fn a_query_of_keys_with_different_replicas_is_computed_where_the_large_value_is() {
    for read_quorum in [1, 2] {
        let cluster = Setup::new(5, (3, 2, read_quorum)).without_anti_entropy().start().await;
        let (large, small) = (cluster.key_on(&[0, 1, 2]), cluster.key_kept_by(&[2, 3, 4]));
        let members = (0..20_000).fold(String::new(), |words, member| format!("{words} member{member}"));
        cluster.call(0, &format!("SADD {large}{members}")).await;
        cluster.call(4, &format!("SADD {small} member7 other")).await;
        cluster.sleep_ms(100).await;
        let sent_bytes = Arc::new(std::sync::Mutex::new(0));
        let counted = Arc::clone(&sent_bytes);
        cluster.network.watch(move |bytes| *counted.lock().unwrap() += bytes.len());
        for node in 0..5 {
            assert_eq!(cluster.call(node, &format!("SINTERCARD 2 {small} {large}")).await, ClientReply::value(":1"));
        }
        assert!(*sent_bytes.lock().unwrap() < 20_000, "{sent_bytes:?}");
        cluster.crash(0);
        assert_eq!(cluster.call(4, &format!("SINTERCARD 2 {small} {large}")).await, ClientReply::value(":1"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_query_of_several_keys_needs_no_more_replicas_than_a_read() {
    let (cluster, key) = with_a_list_elsewhere().await;
    let members = (0..2000).fold(String::new(), |words, member| format!("{words} member{member}"));
    cluster.call(0, &format!("SADD {{{key}}}set{members}")).await;
    cluster.sleep_ms(100).await;
    for node in [0, 1] {
        cluster.crash(node);
        cluster.until_unlinked(node).await;
    }
    assert_eq!(cluster.call(4, &format!("SINTERCARD 2 {{{key}}}set {{{key}}}set")).await, ClientReply::value(":2000"));
}
