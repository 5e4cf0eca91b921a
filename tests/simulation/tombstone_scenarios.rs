//! The ways by which a deleted value could return if its tombstone were dropped too early. Each fails under one mutation.

use std::sync::Arc;
use std::time::Duration;

use ringkv::mutation::Mutation;
use ringkv::node::repair::anti_entropy;
use ringkv::peer::{OmittedValues, PeerRequest, UpdateRequest};
use ringkv::record::Record;
use ringkv::store::{AcceptResult, NewValue, UpdateWrite, WriteResult};
use ringkv::version::Version;

use crate::support::cluster::{Setup, TestCluster, index, slot};

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    match mutation {
        Mutation::EarlyDropUnconfirmed => Some(a_replica_that_has_missed_the_delete_gets_it_before_the_tombstone_goes),
        Mutation::EarlyDropIgnoresHints => Some(a_hint_does_not_bring_the_value_to_a_replica_that_has_restarted),
        Mutation::EarlyDropWithoutDrain => Some(a_fetch_in_flight_does_not_bring_the_value_back),
        Mutation::LateBaseIsStored => Some(late_messages_of_an_older_update_bring_nothing_back),
        Mutation::DroppedIsNotCheckedAgain => {
            Some(a_fetch_in_flight_leaves_no_value_at_a_replica_without_the_tombstone)
        }
        Mutation::LinkOutlivesIncarnation => Some(tombstones_go_after_a_replica_has_raised_its_incarnation),
        _ => None,
    }
}

/// Gives one replica a record, and the others nothing.
pub(crate) fn store(cluster: &TestCluster, node: usize, key: &str, value: Option<&[u8]>, version: Version) {
    let (node, record) = (cluster.node(node), Record::new(key.as_bytes(), value.map(NewValue::Copied), None));
    node.replica().store.copy_fetched(slot(key), record, version, node.replica().wall.now());
}

/// Commits the versions that a node has stamped, by the watermark of a later write.
pub(crate) async fn commit_stamps(cluster: &TestCluster, node: usize) {
    assert!(cluster.set(node, "other", "v").await.is_done());
}

/// Lets one node compare replicas and drop tombstones.
pub(crate) fn start_repairs(cluster: &TestCluster, node: usize, interval_ms: u64) {
    let (coordinator, interval) = (cluster.node(node).coordinator, Some(Duration::from_millis(interval_ms)));
    tokio::spawn(anti_entropy::run(Arc::clone(&coordinator.node), Arc::clone(&coordinator.peers), interval));
}

/// Whether no running node has a record of the key, not even a tombstone.
pub(crate) fn is_forgotten(cluster: &TestCluster, key: &str) -> bool {
    cluster.running().into_iter().all(|node| cluster.version_at(node, key).is_none())
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_has_missed_the_delete_gets_it_before_the_tombstone_goes() {
    let cluster = Setup::new(3, (3, 2, 2)).without_anti_entropy().start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    let [old, deleted] = [(); 2].map(|()| cluster.next_version(0));
    store(&cluster, 0, &key, None, deleted);
    store(&cluster, 1, &key, None, deleted);
    store(&cluster, 2, &key, Some(b"old"), old);
    commit_stamps(&cluster, 0).await;
    start_repairs(&cluster, 0, 1_000);
    cluster.sleep_ms(4_000).await;
    assert!(is_forgotten(&cluster, &key));
}

/// Node 1 notes the first `Hello` of node 2, but its reply is lost. So node 2 takes that incarnation for one of an earlier
/// process and raises its own, while node 0 is already linked to it.
#[tokio::test(start_paused = true)]
async fn tombstones_go_after_a_replica_has_raised_its_incarnation() {
    let cluster = Setup::new(3, (3, 2, 2)).without_anti_entropy().start().await;
    cluster.crash(2);
    cluster.until_unlinked(2).await;
    cluster.network.block_link(index(1), index(2));
    cluster.delay(1, &[2], 600_000);
    cluster.start(2);
    cluster.wait_until("node 0 is linked", |cluster| cluster.is_linked(0, 2)).await;
    let first = cluster.node(2).replica().incarnation();
    cluster.sleep_ms(1_000).await;
    cluster.delay(1, &[2], 0);
    cluster.wait_until("it is raised", |cluster| cluster.node(2).replica().incarnation() > first).await;
    cluster.network.heal_all();
    cluster.sleep_ms(1_000).await;
    cluster.until_in_sync().await;

    let (key, deleted) = (cluster.key_on(&[0, 1, 2]), cluster.next_version(0));
    for node in cluster.indices() {
        store(&cluster, node, &key, None, deleted);
    }
    commit_stamps(&cluster, 0).await;
    start_repairs(&cluster, 0, 1_000);
    cluster.sleep_ms(4_000).await;
    assert!(is_forgotten(&cluster, &key));
}

/// Node 3 keeps no copy of the key, but a hint of its value for node 2. A restart makes node 2 forget what it refuses.
#[tokio::test(start_paused = true)]
async fn a_hint_does_not_bring_the_value_to_a_replica_that_has_restarted() {
    let cluster = Setup::new(4, (3, 2, 2)).start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    cluster.network.cut(index(3), index(2));
    cluster.wait_until("the link is down", |cluster| !cluster.is_linked(3, 2)).await;
    assert!(cluster.set(3, &key, "old").await.is_done());
    assert!(cluster.delete(0, &key).await.is_done());
    cluster.sleep_ms(4_000).await;
    assert_eq!(cluster.hints(3, 2).count, 1);
    cluster.start(2);
    cluster.network.heal_all();
    cluster.until_in_sync().await;
    cluster.sleep_ms(4_000).await;
    assert!(is_forgotten(&cluster, &key));
}

/// Node 0 lacks the keys and fetches them over a slow link, while they are deleted one after the other. So some reply
/// carries a value that all replicas have deleted by the time it arrives.
#[tokio::test(start_paused = true)]
async fn a_fetch_in_flight_does_not_bring_the_value_back() {
    let cluster = Setup::new(3, (3, 2, 2)).without_anti_entropy().start().await;
    let tag = cluster.key_on(&[2, 1, 0]);
    let keys: Vec<_> = (10..70).map(|number| format!("{{{tag}}}{number}")).collect();
    for key in &keys {
        let version = cluster.next_version(2);
        for node in [1, 2] {
            store(&cluster, node, key, Some(b"old"), version);
        }
    }
    cluster.network.set_delay(index(1), index(0), Duration::from_millis(130));
    start_repairs(&cluster, 0, 300);
    start_repairs(&cluster, 2, 50);
    for key in &keys {
        let version = cluster.next_version(2);
        let record = Record::new(key.as_bytes(), None, None);
        cluster.indices().for_each(|node| cluster.deliver(2, node, PeerRequest::Copy { record, version }));
        commit_stamps(&cluster, 2).await;
        cluster.sleep_ms(60).await;
        assert_eq!(
            keys.iter().take_while(|&earlier| earlier != key).find(|key| cluster.value_at(0, key).is_some()),
            None
        );
    }
    assert!(is_forgotten(&cluster, &keys[0]));
}

/// The same, but node 0 does not store the tombstones, because its slot has dropped a later one.
#[tokio::test(start_paused = true)]
async fn a_fetch_in_flight_leaves_no_value_at_a_replica_without_the_tombstone() {
    let cluster = Setup::new(3, (3, 2, 2)).without_anti_entropy().start().await;
    let tag = cluster.key_on(&[2, 1, 0]);
    let keys: Vec<_> = (10..50).map(|number| format!("{{{tag}}}{number}")).collect();
    let [old, deleted] = [(); 2].map(|()| cluster.next_version(2));
    assert!(cluster.delete(2, &tag).await.is_done());
    start_repairs(&cluster, 2, 50);
    cluster.wait_until("the later tombstone has gone", |cluster| is_forgotten(cluster, &tag)).await;
    let store_at_two = |key, value, version| (1..3).for_each(|node| store(&cluster, node, key, value, version));
    for key in &keys {
        store_at_two(key, Some(b"old"), old);
    }
    cluster.network.set_delay(index(1), index(0), Duration::from_millis(130));
    start_repairs(&cluster, 0, 300);
    // Two comparisons show the same difference before the first key goes.
    cluster.sleep_ms(800).await;
    for key in &keys {
        store_at_two(key, None, deleted);
        cluster.sleep_ms(20).await;
    }
    cluster.sleep_ms(1_000).await;
    assert_eq!(keys.iter().find(|key| !is_forgotten(&cluster, key)), None);
}

/// Node 2 has an old tombstone, as after a restart from its log. Unused promises keep the others from storing it.
#[tokio::test(start_paused = true)]
async fn a_tombstone_below_the_minimum_ballots_of_the_other_replicas_goes() {
    for has_dropped_later_one in [true, false] {
        let cluster = Setup::new(3, (3, 2, 2)).with_two_rounds().start().await;
        let old = cluster.next_version(2);
        commit_stamps(&cluster, 2).await;
        if has_dropped_later_one {
            assert!(cluster.delete(0, "{k}later").await.is_done());
        }
        let ballot = cluster.next_version(0);
        for node in [cluster.node(0), cluster.node(1)] {
            let _ =
                node.replica().store.prepare(slot("k"), b"{k}read", (ballot, true), node.replica().wall.now(), |_| ());
        }
        cluster.sleep_ms(2_000).await;
        store(&cluster, 2, "k", None, old);
        assert_eq!(cluster.version_at(2, "k"), Some(old));
        cluster.sleep_ms(8_000).await;
        assert!(is_forgotten(&cluster, "k"), "{has_dropped_later_one}");
    }
}

/// An update has read the value and ended. Its messages reach one replica only after the key was deleted and forgotten.
#[tokio::test(start_paused = true)]
async fn late_messages_of_an_older_update_bring_nothing_back() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    assert!(cluster.set(0, "k", "old").await.is_done());
    let (base, ballot) = (cluster.version_at(0, "k").unwrap(), cluster.next_version(0));
    assert!(cluster.delete(0, "k").await.is_done());
    cluster.wait_until("the tombstone has gone", |cluster| is_forgotten(cluster, "k")).await;

    let prepare =
        UpdateRequest::Prepare { key: b"k", ballot, force: true, omitted: OmittedValues::Trees, oldest_id: None };
    cluster.deliver(0, 2, PeerRequest::Update(prepare));
    let node = cluster.node(2);
    let (store, now) = (&node.replica().store, node.replica().wall.now());
    let record = |value| Record::new(b"k".as_slice(), Some(NewValue::Copied(value)), None);
    store.copy_base(slot("k"), record(b"old"), (base, ballot), now);
    let accepted =
        store.accept(&UpdateWrite { slot: slot("k"), record: record(b"new"), base, entry: &[] }, ballot, now);
    assert!(matches!(accepted, AcceptResult::Written(WriteResult::Stale(_))), "{accepted:?}");
    assert!(is_forgotten(&cluster, "k"));
}
