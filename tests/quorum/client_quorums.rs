//! Clients that choose their own quorum, beside clients with the configured one.

use ringkv::coordinator::Operation;
use ringkv::topology::Quorum;

use super::support::cluster::read;
use super::*;

/// Sends an operation to `node` for a client with its own `(write, read)` quorum.
async fn send_with_quorum(
    cluster: &TestCluster,
    node: usize,
    (write, read): (u16, u16),
    operation: Operation,
) -> ClientReply {
    let node = cluster.node(node);
    let quorum = Quorum { replicas: cluster.config.replication_factor, write, read };
    let batch = node.coordinator.start_with(quorum, vec![operation].into(), node.replica().wall.now());
    ClientReply::from(batch.wait().await.remove(0))
}

/// Two of three nodes are down. A client that needs only one copy can still write and read.
#[tokio::test(start_paused = true)]
async fn a_client_content_with_one_copy_writes_where_others_cannot() {
    let cluster = three().start().await;
    cluster.crash(1);
    cluster.crash(2);
    cluster.until_unlinked(1).await;
    cluster.until_unlinked(2).await;

    assert!(matches!(cluster.set(0, "k", "v").await, ClientReply::NotWritten(_)));
    assert_eq!(send_with_quorum(&cluster, 0, (1, 1), write("k", Some("v"))).await, done());
    assert_eq!(send_with_quorum(&cluster, 0, (1, 1), read("k")).await, ClientReply::value("v"));
    // When the others are back, they get this write like any other.
    cluster.start(1);
    cluster.start(2);
    cluster.until_in_sync().await;
    assert_eq!(cluster.get(2, "k").await, ClientReply::value("v"));
}

/// One node is down. A write that needs all replicas is refused at once, and leaves nothing behind.
#[tokio::test(start_paused = true)]
async fn a_client_that_wants_all_copies_is_refused_where_others_are_served() {
    let cluster = three().start().await;
    cluster.crash(2);
    cluster.until_unlinked(2).await;

    let reply = send_with_quorum(&cluster, 0, (3, 1), write("k", Some("v"))).await;

    assert_eq!(reply, ClientReply::NotWritten("NOQUORUM 2 of 3 replicas reachable; nothing was written".to_owned()));
    assert_eq!(cluster.version_at(0, "k"), None);
    assert!(cluster.set(0, "k", "v").await.is_done());
    assert!(matches!(send_with_quorum(&cluster, 0, (2, 3), read("k")).await, ClientReply::ReadFailed(_)));
}

/// Node 2 missed a write. A read of one copy there returns the old value. A read of two returns the new one, and writes it back.
#[tokio::test(start_paused = true)]
async fn a_client_that_reads_more_copies_sees_what_one_of_them_missed() {
    let cluster = three().hint_bytes_max(0).without_anti_entropy().start().await;
    assert!(cluster.set(0, "k", "old").await.is_done());
    cluster.sleep_ms(100).await;
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    assert!(cluster.set(0, "k", "new").await.is_done());
    cluster.network.heal_all();
    cluster.until_linked().await;
    assert_eq!(cluster.value_at(2, "k").as_deref(), Some("old"));

    assert_eq!(send_with_quorum(&cluster, 2, (2, 2), read("k")).await, ClientReply::value("new"));
}

/// A write that its client wanted on one replica only is on one. A read of two returns it only once it is on as many replicas as
/// the configured W, so that no later read misses it.
#[tokio::test(start_paused = true)]
async fn a_value_read_from_two_replicas_is_on_a_configured_quorum() {
    let cluster = three().hint_bytes_max(0).without_anti_entropy().start().await;
    cluster.isolate(0);
    cluster.until_unlinked(0).await;
    assert!(send_with_quorum(&cluster, 0, (1, 1), write("k", Some("v"))).await.is_done());
    cluster.network.heal_all();
    cluster.until_linked().await;
    assert_eq!(cluster.value_at(1, "k"), None);
    assert_eq!(cluster.value_at(2, "k"), None);

    assert_eq!(send_with_quorum(&cluster, 0, (1, 2), read("k")).await, ClientReply::value("v"));

    let holders = cluster.indices().filter(|&node| cluster.value_at(node, "k").is_some()).count();
    assert!(holders >= 2, "{holders} replicas hold it");
}

/// Node 2 missed a write and its clock is behind, so both others refuse its own write as stale. No read can return that any more,
/// so it gets a new version, even for a client that wants all three.
#[tokio::test(start_paused = true)]
async fn a_write_refused_by_a_configured_quorum_is_restamped_whatever_its_client_chose() {
    for write_quorum in [2, 3] {
        let cluster = three().skews_ms(&[1000, 1000, 0]).hint_bytes_max(0).without_anti_entropy().start().await;
        cluster.isolate(2);
        cluster.until_unlinked(2).await;
        assert!(cluster.set(0, "k", "first").await.is_done());
        cluster.network.heal_all();
        cluster.until_linked().await;

        let reply = send_with_quorum(&cluster, 2, (write_quorum, 2), write("k", Some("second"))).await;

        assert!(reply.is_done(), "W={write_quorum}: {reply:?}");
        assert_eq!(
            send_with_quorum(&cluster, 1, (2, 2), read("k")).await,
            ClientReply::value("second"),
            "W={write_quorum}"
        );
    }
}
