//! Members that join, leave and are replaced, and quorums that change.

mod recovery;
mod settings;

use ringkv::record::Record;
use ringkv::topology::ChangeRequest;
use tokio_util::sync::CancellationToken;

use super::support::cluster::members::{assert_placed, filled, join, keys, leave, recover, set, set_all, set_quorum};
use super::support::cluster::transfers::{TRANSFER, total_of};
use super::*;

/// Counts, writes, reads and transfers at node 0 until `stop`. No request may fail.
async fn load(cluster: Arc<TestCluster>, accounts: &'static str, stop: CancellationToken) {
    for count in (1..u64::MAX).take_while(|_| !stop.is_cancelled()) {
        assert_eq!(cluster.call(0, "INCR counter").await, ClientReply::value(&format!(":{count}")));
        assert!(cluster.set(0, "last", &count.to_string()).await.is_done());
        assert_eq!(cluster.get(0, "last").await, ClientReply::value(&count.to_string()));
        for command in [format!("{TRANSFER} {accounts} 1"), total_of(accounts)] {
            assert_eq!(cluster.call(0, &command).await, ClientReply::value(":0"));
        }
        cluster.sleep_ms(2).await;
    }
}

async fn change_under_load(
    cluster: &Arc<TestCluster>,
    accounts: &'static str,
    requests: impl IntoIterator<Item = ChangeRequest>,
) {
    let stop = CancellationToken::new();
    let load = tokio::spawn(load(Arc::clone(cluster), accounts, stop.clone()));
    for request in requests {
        cluster.change(request).await;
        assert_placed(cluster, Some("v"));
        assert_eq!(cluster.count(0).await, Ok(44));
    }
    stop.cancel();
    load.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn members_and_quorums_change_without_a_failed_request() {
    let cluster = filled(3, (3, 2, 2)).await;
    let requests = [join(3, None), set_quorum((4, 3, 2)), set_quorum((3, 2, 2)), leave(1), join(4, Some(2))];
    change_under_load(&cluster, "a b", requests).await;
    assert_eq!(cluster.running(), [0, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_single_node_grows_into_a_cluster_and_back() {
    let cluster = filled(1, (1, 1, 1)).await;
    change_under_load(&cluster, "{t}a {t}b", [join(1, None), join(2, None), set_quorum((1, 1, 1)), leave(1), leave(2)])
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_dead_node_is_replaced_and_transactions_go_on() {
    let cluster = filled(3, (3, 2, 1)).await;
    cluster.crash(2);
    let refusal = cluster.request(0, &join(3, None)).await.unwrap_err();
    assert!(refusal.starts_with("NOQUORUM") && refusal.contains("node-3 does not answer"), "{refusal}");
    cluster.change(join(3, Some(2))).await;
    assert_placed(&cluster, Some("v"));
    cluster.crash(0);
    cluster.until_unlinked(0).await;
    assert_eq!(cluster.call(3, &format!("{TRANSFER} a b 1")).await, ClientReply::value(":0"));
}

#[tokio::test(start_paused = true)]
async fn a_change_says_what_it_waits_for_and_can_be_cancelled() {
    let cluster = filled(3, (3, 2, 1)).await;
    cluster.request(1, &join(3, None)).await.unwrap();
    cluster.crash(3);
    cluster.sleep_ms(1000).await;
    assert!(cluster.progress(2).await.ends_with("; node-4 does not answer"));
    set_all(&cluster, 2, Some("w")).await;
    cluster.change(ChangeRequest::Cancel).await;
    assert!(cluster.progress(2).await.ends_with("nodes = 3, N=3, W=2, R=1"));
    assert_placed(&cluster, Some("w"));
}

#[tokio::test(start_paused = true)]
async fn a_change_waits_for_room_at_the_new_node() {
    let cluster = filled(3, (3, 2, 1)).await;
    cluster.request(0, &join(3, None)).await.unwrap();
    cluster.node(3).local().memory.set_limit(1);
    cluster.sleep_ms(1500).await;
    assert!(cluster.progress(0).await.ends_with("node-4 has reached its maxmemory"));
    cluster.node(3).local().memory.set_limit(0);
    cluster.until_stable().await;
}

#[tokio::test(start_paused = true)]
async fn deletes_and_flushes_reach_what_was_copied_already() {
    for flushes in [false, true] {
        let cluster = filled(3, (3, 2, 1)).await;
        for node in [3, 4] {
            cluster.request(0, &join(node, None)).await.unwrap();
        }
        cluster.isolate(4);
        cluster.wait_until("keys are copied", |cluster| keys().any(|key| cluster.version_at(3, &key).is_some())).await;
        match flushes {
            true => assert!(cluster.flush(0).await.is_done()),
            false => set_all(&cluster, 0, None).await,
        }
        cluster.network.heal_all();
        cluster.until_stable().await;
        assert_placed(&cluster, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_ends_although_its_driver_has_died() {
    let cluster = filled(3, (3, 2, 2)).await;
    cluster.network.set_delay(index(1), index(0), Duration::from_millis(10));
    cluster.request(0, &join(3, None)).await.unwrap();
    cluster.wait_until("the pause", |cluster| cluster.node(1).replica().topology.is_paused()).await;
    cluster.crash(0);
    set_all(&cluster, 1, Some("w")).await;
    cluster.start(0);
    cluster.until_stable().await;
    cluster.sleep_ms(300).await;
    assert_placed(&cluster, Some("w"));
}

#[tokio::test(start_paused = true)]
async fn equal_digests_hide_no_tombstone_from_a_new_replica() {
    let cluster = filled(3, (3, 2, 1)).await;
    let key = (0..1000).map(|number| format!("k{number}")).find(|key| slot(key).number() < 500).unwrap();
    let deleted = format!("{{{key}}}deleted");
    assert!(cluster.set(0, &key, "v").await.is_done());
    // The sources are asked in order. The first has never had the key, the second its tombstone, the third its value.
    for (node, value) in [(2, Some(&b"old"[..])), (1, None)] {
        let version = next_version(&cluster, 0);
        cluster.deliver(0, node, PeerRequest::Write { record: Record::new(deleted.as_bytes(), value, None), version });
    }
    cluster.sleep_ms(2000).await;
    cluster.change(join(3, Some(1))).await;
    assert_eq!([&key, &deleted].map(|key| cluster.value_at(3, key)), [Some("v".to_owned()), None]);
}
