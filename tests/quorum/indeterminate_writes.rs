//! A write of unknown outcome that is left on one replica does not appear after a later update that has not seen it.

use ringkv::time::UnixMs;
use ringkv::version::Hlc;

use super::*;

/// The replica that gets the write, and is away afterwards.
const HOLDER: usize = 1;

/// Has a request at `node` end as INDETERMINATE and reach only [`HOLDER`], which is cut off from then on.
async fn leave_write(cluster: &TestCluster, node: usize, request: impl Future<Output = ClientReply>) {
    for (from, to) in cluster.indices().flat_map(|from| cluster.indices().map(move |to| (from, to))) {
        if from != to && (from, to) != (node, HOLDER) {
            cluster.network.cut_one_way(index(from), index(to));
        }
    }
    let reply = request.await;
    assert!(matches!(reply, ClientReply::Indeterminate(_)), "{reply:?}");
    cluster.network.heal_all();
    cluster.isolate(HOLDER);
    let others = || cluster.indices().filter(|&other| other != HOLDER);
    let are_linked =
        |cluster: &TestCluster| others().all(|from| others().all(|to| from == to || cluster.is_linked(from, to)));
    cluster.wait_until("the others are linked", are_linked).await;
}

async fn value_after_repair(cluster: &TestCluster, key: &str) -> ClientReply {
    cluster.network.heal_all();
    cluster.sleep_ms(20_000).await;
    cluster.get(0, key).await
}

/// Node 2 is a replica, and node 3 is none. Node 0 is the proposer.
#[tokio::test(start_paused = true)]
async fn an_update_that_changes_nothing_supersedes_a_set() {
    for node in [2, 3] {
        for command in ["DEL key", "GETDEL key", "DELIFEQ key unknown", "BITOP OR {key}other key"] {
            let cluster = Setup::new(4, (3, 2, 2)).start().await;
            let key = cluster.key_on(&[0, 1, 2]);
            leave_write(&cluster, node, cluster.set(node, &key, "unknown")).await;
            assert_eq!(cluster.value_at(HOLDER, &key).as_deref(), Some("unknown"));

            let reply = cluster.call(node, &command.replace("key", &key)).await;

            assert!(matches!(reply, ClientReply::Value(_)), "{reply:?}");
            assert_eq!(value_after_repair(&cluster, &key).await, ClientReply::nil(), "{command} at node {node}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn it_supersedes_an_update_and_keeps_the_value_that_it_has_seen() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    assert!(cluster.set(2, "k", "1").await.is_done());
    cluster.sleep_ms(100).await;
    leave_write(&cluster, 2, cluster.call(2, "INCR k")).await;
    assert_eq!(cluster.value_at(HOLDER, "k").as_deref(), Some("2"));

    assert_eq!(cluster.call(2, "DELIFEQ k 2").await, ClientReply::value(":0"));

    assert_eq!(value_after_repair(&cluster, "k").await, ClientReply::value("1"));
}

/// A proposer that has not got the SET may have an earlier time than that.
#[tokio::test(start_paused = true)]
async fn its_version_is_above_the_clock_of_the_node_that_has_forwarded_it() {
    let cluster = Setup::new(4, (3, 2, 2)).start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    leave_write(&cluster, 3, cluster.set(3, &key, "unknown")).await;
    let (node, now) = (cluster.node(3), cluster.node(3).replica().wall.now());
    let ahead = Hlc::first_of(UnixMs(now.0 + 100));
    node.replica().clock.observe(ahead, now).unwrap();

    assert_eq!(cluster.call(3, &format!("DELIFEQ {key} unknown")).await, ClientReply::value(":0"));

    assert!(cluster.version_at(0, &key).unwrap().hlc() > ahead);
}

#[tokio::test(start_paused = true)]
async fn only_the_first_update_that_succeeds_writes_the_key() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    leave_write(&cluster, 2, cluster.set(2, "k", "unknown")).await;
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    assert!(!matches!(cluster.call(2, "DEL k").await, ClientReply::Value(_)));
    cluster.network.heal_all();
    cluster.isolate(HOLDER);
    cluster.wait_until("two are linked", |cluster| cluster.is_linked(0, 2) && cluster.is_linked(2, 0)).await;

    assert_eq!(cluster.call(2, "DEL k").await, ClientReply::value(":0"));
    let tombstone = cluster.version_at(0, "k").expect("a tombstone");
    assert_eq!(cluster.call_all(2, &["DEL k", "DEL other"]).await, [":0"; 2].map(ClientReply::value));

    assert_eq!((cluster.version_at(0, "k"), cluster.version_at(0, "other")), (Some(tombstone), None));
}
