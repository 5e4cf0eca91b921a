//! Fixed scenarios in which requests reach their deadline, or have it extended.

use std::sync::Arc;

use ringkv::database::Database;
use ringkv::peer::{PeerRequest, TransactionRequest};
use ringkv::ring::Slot;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::settling_scenarios::{begin, begin_large};
use crate::support::cluster::{Setup, TestCluster};

/// Sends a plain write, an update and a transaction for a key, each at another node.
fn send_writes(cluster: &Arc<TestCluster>, key: &str) -> JoinSet<()> {
    let commands = [format!("SET {key} 1"), format!("INCR {key}"), format!("MSETNX {key} 1 {{{key}}}other 1")];
    let send = |(node, command): (usize, String)| {
        let cluster = Arc::clone(cluster);
        async move { _ = cluster.call(node, &command).await }
    };
    commands.into_iter().enumerate().map(send).collect()
}

#[tokio::test(start_paused = true)]
pub(super) async fn requests_wait_for_as_long_as_a_large_transaction_is_renewed() {
    let cluster = Setup { part_keys: &[2], ..Setup::new(3, (3, 2, 2)) }.start().await;
    let ballot = cluster.next_version(2);
    let keys = [&*Database::INTERNAL.qualify(b"large:1"), b"a", b"b"];
    for node in cluster.indices() {
        cluster.deliver(2, node, begin_large(ballot, false, &keys));
    }
    // From now on, all versions are above that ballot.
    cluster.sleep_ms(5).await;
    let mut requests = send_writes(&cluster, "a");
    // That is forty timeouts.
    for _ in 0..320 {
        for node in cluster.indices() {
            cluster.deliver(2, node, PeerRequest::Transaction(TransactionRequest::Renew { ballot }));
        }
        cluster.sleep_ms(cluster.config.request_timeout_ms / 8).await;
    }
    assert!(requests.try_join_next().is_none(), "a request has not waited");
    requests.join_all().await;
    assert_eq!(cluster.quorum_errors.lock().unwrap().len(), 0);
}

/// The key has its quorum, but the commit record of its transaction has none. docs/errors.md gives the figure.
#[tokio::test(start_paused = true)]
async fn requests_that_cannot_succeed_get_their_errors_before_the_socket_timeout() {
    let cluster = Setup::new(5, (3, 2, 2)).start().await;
    let key = cluster.key_kept_by(&[0, 1, 2]);
    let needs_dead_nodes =
        |key: &Vec<u8>| cluster.replicas_of_slot(Slot::of_key(key)).iter().filter(|&&node| node >= 3).count() == 2;
    let mut records = (0..1000).map(|number| Database::INTERNAL.qualify(number.to_string().as_bytes()).to_vec());
    let (record, abandoned) = (records.find(needs_dead_nodes).unwrap(), cluster.next_version(3));
    for node in [0, 1, 2] {
        cluster.deliver(3, node, begin(abandoned, &[key.as_bytes(), &record]));
    }
    cluster.crash(3);
    cluster.crash(4);
    cluster.sleep_ms(2 * cluster.config.request_timeout_ms).await;
    let began = Instant::now();
    tokio::join!(send_writes(&cluster, &key).join_all(), cluster.get(0, &key));
    assert!(began.elapsed() < 30 * cluster.config.request_timeout(), "{:?}", began.elapsed());
    assert_eq!(cluster.quorum_errors.lock().unwrap().len(), 4);
}
