//! Fixed scenarios for the rules of plain writes, reads, flushes, eviction and listings.

use std::sync::Arc;

use ringkv::config::MaxmemoryPolicy;
use ringkv::mutation::Mutation;
use ringkv::peer::{OmittedValues, PeerRequest, UpdateRequest};
use ringkv::record::Record;

use crate::support::cluster::{ClientReply, Setup, TestCluster};

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    match mutation {
        Mutation::RetryAtFirstStale => Some(a_write_that_one_replica_calls_stale_does_not_take_effect_twice),
        Mutation::AbortMarkerIsIgnored => Some(a_reverted_write_that_arrives_again_is_not_read),
        Mutation::CheckCountsAnyVersion => Some(a_long_string_that_was_read_outlives_its_only_holder),
        Mutation::SyncingAcks => Some(a_write_does_not_rest_on_a_node_that_has_forgotten_a_newer_one),
        Mutation::SyncingCountsForFlush => Some(a_flush_does_not_rest_on_a_node_that_has_forgotten_a_write),
        Mutation::EvictionOfOneNode => Some(eviction_does_not_bring_back_an_overwritten_value),
        _ => None,
    }
}

/// The first write is read and overwritten while its acks are on their way. Then it reaches the third replica.
#[tokio::test(start_paused = true)]
async fn a_write_that_one_replica_calls_stale_does_not_take_effect_twice() {
    let cluster = Setup::new(4, (3, 2, 2)).start().await;
    let key = cluster.key_kept_by(&[0, 1, 2]);
    cluster.delay(0, &[3], 60);
    cluster.delay(1, &[3], 60);
    cluster.delay(3, &[2], 30);
    let (first, ()) = tokio::join!(cluster.set(3, &key, "first"), async {
        cluster.sleep_ms(5).await;
        assert_eq!(cluster.get(0, &key).await, ClientReply::value("first"));
        assert!(cluster.set(0, &key, "second").await.is_done());
    });
    assert!(first.is_done(), "{first:?}");
    assert_eq!(cluster.get(0, &key).await, ClientReply::value("second"));
}

/// All replicas are needed, and node 2 refuses the write.
#[tokio::test(start_paused = true)]
async fn a_reverted_write_that_arrives_again_is_not_read() {
    let cluster = Setup { refusing: Some(2), ..Setup::new(3, (3, 3, 1)) }.start().await;
    cluster.delay(0, &[2], 20);
    let (reply, version) = tokio::join!(cluster.set(0, "k", "v"), async {
        cluster.sleep_ms(5).await;
        cluster.version_at(1, "k").unwrap()
    });
    assert!(matches!(reply, ClientReply::Reverted(_)), "{reply:?}");
    cluster.deliver(0, 1, PeerRequest::Write { record: Record::new(b"k", Some(b"v"), None), version });
    assert_eq!(cluster.get(1, "k").await, ClientReply::nil());
}

/// The write has reached only node 0.
#[tokio::test(start_paused = true)]
async fn a_long_string_that_was_read_outlives_its_only_holder() {
    let cluster = Setup::new(3, (3, 2, 2)).without_anti_entropy().start().await;
    assert!(cluster.set(1, "k", "old").await.is_done());
    let long = "v".repeat(5_000);
    let record = Record::new(b"k", Some(long.as_bytes()), None);
    cluster.deliver(1, 0, PeerRequest::Write { record, version: cluster.next_version(1) });
    assert_eq!(cluster.get(0, "k").await, ClientReply::value(&long));
    cluster.crash(0);
    assert_eq!(cluster.call(1, "STRLEN k").await, ClientReply::value(":5000"));
}

/// Nodes 1 and 2 have acknowledged a write whose stamp is ahead. Then node 1 restarts, and node 2 is cut off.
async fn with_forgotten_write() -> Arc<TestCluster> {
    let cluster = Setup::new(3, (3, 2, 2)).skews_ms(&[0, 0, 20_000]).start().await;
    cluster.isolate(0);
    cluster.sleep_ms(10).await;
    assert!(cluster.set(2, "k", "v").await.is_done());
    cluster.until_unlinked(0).await;
    cluster.network.heal_all();
    cluster.isolate(2);
    cluster.start(1);
    cluster.wait_until("nodes 0 and 1 are linked", |cluster| cluster.is_linked(0, 1)).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_write_does_not_rest_on_a_node_that_has_forgotten_a_newer_one() {
    let cluster = with_forgotten_write().await;
    let write = cluster.set(0, "k", "later").await;
    cluster.network.heal_all();
    cluster.until_in_sync().await;
    let expected = if write.is_done() { "later" } else { "v" };
    assert_eq!(cluster.get(2, "k").await, ClientReply::value(expected), "after {write:?}");
}

#[tokio::test(start_paused = true)]
async fn a_flush_does_not_rest_on_a_node_that_has_forgotten_a_write() {
    let cluster = with_forgotten_write().await;
    let flush = cluster.flush(0).await;
    cluster.network.heal_all();
    cluster.until_in_sync().await;
    let expected = if flush.is_done() { ClientReply::nil() } else { ClientReply::value("v") };
    assert_eq!(cluster.get(2, "k").await, expected, "after {flush:?}");
}

/// Node 2 has missed the second write, and node 0 evicts it. Then these two are read.
#[tokio::test(start_paused = true)]
async fn eviction_does_not_bring_back_an_overwritten_value() {
    let cluster = Setup::new(3, (3, 2, 2)).without_anti_entropy().hint_bytes_max(0).start().await;
    assert!(cluster.set(0, "k", "old").await.is_done());
    cluster.sleep_ms(10).await;
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    assert!(cluster.set(0, "k", "new").await.is_done());
    cluster.network.heal_all();
    cluster.until_in_sync().await;
    cluster.node(0).local().memory.configure(Some(1), Some(MaxmemoryPolicy::AllKeysRandom));
    cluster.wait_until("it is evicted", |cluster| cluster.value_at(0, "k").is_none()).await;
    cluster.node(0).local().memory.set_limit(0);
    cluster.crash(1);
    assert_eq!(cluster.get(2, "k").await, ClientReply::nil());
}

/// The client is at node 1. Node 2 carries out its write, which is slow to reach node 0, where its script runs.
#[tokio::test(start_paused = true)]
async fn a_script_lists_the_key_that_its_client_has_just_written() {
    let cluster = Setup::new(3, (3, 2, 2)).with_two_rounds().start().await;
    let written = cluster.key_on(&[2, 1, 0]);
    let declared = cluster.key_on(&[0, 1, 2]);
    cluster.delay(2, &[0], 30);
    let mut client = cluster.connect(1);
    assert_eq!(client.call(&format!("INCR {written}")).await, ClientReply::value(":1"));
    let script = format!(r#"EVAL "return redis.call('KEYS', '*')[1]" 1 {declared}"#);
    assert_eq!(client.call(&script).await, ClientReply::value(&written));
}

/// The prepare of an update that writes nothing reaches node 0 before the SET does, so that node refuses the SET.
#[tokio::test(start_paused = true)]
async fn a_script_lists_a_key_that_its_node_had_refused() {
    // With this timeout, the promise keeps the hint out for longer than the script takes.
    let cluster =
        Setup::new(3, (3, 2, 2)).with(|config| config.request_timeout_ms = 2000).with_two_rounds().start().await;
    let written = cluster.key_on(&[2, 1, 0]);
    let declared = cluster.key_on(&[0, 1, 2]);
    cluster.delay(1, &[0], 10);
    let mut client = cluster.connect(1);
    assert_eq!(client.call(&format!("SET {written} v")).await, ClientReply::value("+OK"));
    let (key, ballot) = (written.as_bytes(), cluster.next_version(2));
    let prepare = UpdateRequest::Prepare { key, ballot, force: true, omitted: OmittedValues::Trees, oldest_id: None };
    cluster.deliver(2, 0, PeerRequest::Update(prepare));
    cluster.sleep_ms(15).await;
    assert_eq!(cluster.value_at(0, &written), None);
    let script = format!(r#"EVAL "return redis.call('KEYS', '*')[1]" 1 {declared}"#);
    assert_eq!(client.call(&script).await, ClientReply::value(&written));
}
