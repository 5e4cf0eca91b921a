//! Write coalescing: writes that clients send at the same time leave as one batch, and each client gets its own reply.

use std::sync::Arc;

use ringkv::coordinator::{ConsistentHashingKvStore, Operation, Outcome};
use ringkv::peer::NodeCommunicator;
use ringkv::record::Record;

use super::counting_peers::CountingPeers;
use super::*;

fn writes(count: usize) -> Vec<Operation> {
    (0..count).map(|number| write(&format!("k{number}"), Some("v"))).collect()
}

/// A coordinator for node 0 that counts its requests to peers.
fn counted(cluster: &TestCluster) -> (Arc<ConsistentHashingKvStore>, Arc<CountingPeers>) {
    let coordinator = cluster.node(0).coordinator;
    let counting = CountingPeers::around(&coordinator.peers);
    let peers: Arc<dyn NodeCommunicator> = counting.clone();
    (Arc::new(ConsistentHashingKvStore::new(Arc::clone(&coordinator.node), peers)), counting)
}

/// The replies to operations that are submitted at the same time.
async fn submit_all(coordinator: &Arc<ConsistentHashingKvStore>, operations: Vec<Operation>) -> Vec<ClientReply> {
    let submit = |operation| {
        let coordinator = Arc::clone(coordinator);
        tokio::spawn(async move { coordinator.submit(operation).await.0 })
    };
    let asked: Vec<_> = operations.into_iter().map(submit).collect();
    let mut replies = Vec::new();
    for outcome in asked {
        replies.push(ClientReply::from(outcome.await.unwrap()));
    }
    replies
}

#[tokio::test(start_paused = true)]
async fn writes_that_come_at_the_same_time_are_one_request_to_each_replica() {
    let cluster = three().start().await;
    let (coordinator, sent) = counted(&cluster);
    assert_eq!(submit_all(&coordinator, writes(20)).await, vec![done(); 20]);
    assert_eq!(sent.requests(), 2);
    for number in 0..20 {
        assert_eq!(cluster.get(1, &format!("k{number}")).await, ClientReply::value("v"));
    }
}

/// Otherwise a short write would wait for more than a request's worth of others.
#[tokio::test(start_paused = true)]
async fn more_bytes_than_a_request_holds_are_several_groups() {
    let cluster = three().start().await;
    let (coordinator, sent) = counted(&cluster);
    let long = "v".repeat(4 << 10);
    let operations = (0..40).map(|number| write(&format!("k{number}"), Some(&long))).collect();
    assert_eq!(submit_all(&coordinator, operations).await, vec![done(); 40]);
    assert_eq!(sent.requests(), 5 * 2);
}

#[tokio::test(start_paused = true)]
async fn writes_that_come_one_after_the_other_do_not_wait_for_each_other() {
    let cluster = three().start().await;
    let (coordinator, sent) = counted(&cluster);
    let began = Instant::now();
    for operation in writes(3) {
        assert_eq!(submit_all(&coordinator, vec![operation]).await, [done()]);
    }
    assert_eq!((sent.requests(), began.elapsed()), (3 * 2, Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_all_are_told_at_once_that_nothing_was_written() {
    let cluster = with_only_node_0().await;

    let began = Instant::now();
    let replies = cluster.concurrent(0, writes(5)).await;

    assert!(replies.iter().all(|reply| matches!(reply, ClientReply::NotWritten(_))), "{replies:?}");
    assert_eq!(began.elapsed(), Duration::ZERO);
}

/// Node 1 refuses one of the writes, because it has a newer version of the key. Node 2, whose reply would decide what follows,
/// hangs. So that write has to wait; the others have their quorum.
#[tokio::test(start_paused = true)]
async fn no_client_waits_for_the_write_of_another() {
    let cluster = three().skews_ms(&[0, 0, 100]).start().await;
    let version = next_version(&cluster, 2);
    cluster.deliver(2, 1, PeerRequest::Write { record: Record::new(b"k1", Some(b"newer"), None), version });
    cluster.network.freeze(index(2));
    let began = Instant::now();
    let ask = |operation| {
        let cluster = Arc::clone(&cluster);
        tokio::spawn(async move { (cluster.single(0, operation).await, began.elapsed()) })
    };

    let asked: Vec<_> = writes(3).into_iter().map(ask).collect();

    let mut replies = Vec::new();
    for reply in asked {
        replies.push(reply.await.unwrap());
    }
    assert_eq!(replies[0], (done(), Duration::ZERO));
    assert!(matches!(replies[1], (ClientReply::Done { .. }, waited) if waited > Duration::ZERO), "{:?}", replies[1]);
    assert_eq!(replies[2], (done(), Duration::ZERO));
}

/// Both others have a newer version of the key and refuse its writes, so the last write gets a new version. The one before it
/// counts as having taken effect just before. Neither waits for a third replica's reply about another key.
#[tokio::test(start_paused = true)]
async fn a_superseded_write_is_answered_with_the_one_that_supersedes_it() {
    let cluster = three().skews_ms(&[0, 0, 100]).start().await;
    let version = next_version(&cluster, 2);
    for node in [1, 2] {
        cluster.deliver(2, node, PeerRequest::Write { record: Record::new(b"k", Some(b"newer"), None), version });
    }
    let began = Instant::now();

    let replies = cluster.concurrent(0, vec![write("k", Some("first")), write("k", Some("last"))]).await;

    assert_eq!(replies[0], done());
    assert_eq!(replies[1], ClientReply::Done { existed: true });
    assert_eq!(began.elapsed(), Duration::ZERO);
    for node in cluster.indices() {
        assert_eq!(cluster.get(node, "k").await, ClientReply::value("last"));
    }
}

#[tokio::test(start_paused = true)]
async fn of_several_writes_of_one_key_the_last_one_stays() {
    let cluster = three().start().await;
    let operations = (0..10).map(|number| write("k", Some(&number.to_string()))).collect();
    assert!(cluster.concurrent(0, operations).await.iter().all(ClientReply::is_done));
    for node in cluster.indices() {
        assert_eq!(cluster.get(node, "k").await, ClientReply::value("9"));
    }
}

/// What was already sent is written all the same.
#[tokio::test(start_paused = true)]
async fn a_client_that_hangs_up_does_not_affect_the_others() {
    let cluster = three().start().await;
    let coordinator = cluster.node(0).coordinator;
    let gone = tokio::spawn({
        let coordinator = Arc::clone(&coordinator);
        async move { coordinator.submit(write("gone", Some("v"))).await.0 }
    });
    let stays = tokio::spawn(async move { coordinator.submit(write("stays", Some("v"))).await.0 });
    tokio::task::yield_now().await;
    gone.abort();

    assert!(matches!(stays.await.unwrap(), Outcome::Written(_)));
    assert!(gone.await.unwrap_err().is_cancelled());
    for key in ["gone", "stays"] {
        assert_eq!(cluster.get(1, key).await, ClientReply::value("v"));
    }
}

#[tokio::test(start_paused = true)]
async fn only_short_values_with_common_replicas_are_coalesced() {
    let (three, five) = (three().start().await, Setup::new(5, (3, 2, 1)).start().await);
    let may_coalesce = |cluster: &TestCluster, value| cluster.node(0).coordinator.may_coalesce(&write("k", value));
    let (short, long) = ("v".repeat(4 << 10), "v".repeat(5 << 10));
    assert!(may_coalesce(&three, Some(&short)));
    assert!(!may_coalesce(&three, Some(&long)));
    assert!(!may_coalesce(&three, None), "a delete tells what was there");
    assert!(!may_coalesce(&five, Some(&short)), "the next key has other replicas");
    let alone = Setup::new(3, (3, 1, 1)).start().await;
    assert!(!may_coalesce(&alone, Some(&short)), "it is answered at once");
}
