//! A node shuts down gracefully and returns, while the clients of the others keep the same keys busy with transactions.

use std::sync::Arc;

use ringkv::peer::TransactionRequest;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::support::rng::SeededRng;
use super::transactions::next_version;
use super::*;

/// A cluster whose links take different times, so that its nodes learn of a change one after the other.
async fn cluster_with_delays(nodes: u16, seed: u64) -> Arc<TestCluster> {
    let setup = Setup::new(nodes, (3, 2, 1)).seed(seed).with(|config| config.request_timeout_ms = 1000);
    let (cluster, mut rng) = (setup.start().await, SeededRng::new(seed));
    for from in cluster.indices() {
        for to in cluster.indices().filter(|&to| to != from) {
            cluster.network.set_delay(index(from), index(to), rng.millis(1..5));
        }
    }
    cluster
}

/// Restarts `node` under load, and returns the errors of the clients.
async fn restart_under_load(cluster: &Arc<TestCluster>, node: usize, keys: [&'static str; 2]) -> Vec<ClientReply> {
    let (mut clients, end) = (JoinSet::new(), CancellationToken::new());
    for at in cluster.indices().filter(|&at| at != node).flat_map(|at| [at; 3]) {
        let (cluster, end) = (Arc::clone(cluster), end.clone());
        clients.spawn(async move {
            let mut replies = Vec::new();
            while !end.is_cancelled() {
                replies.push(cluster.connect(at).count_up(&keys).await);
            }
            replies
        });
    }
    cluster.sleep_ms(100).await;
    cluster.shut_down(node).await;
    cluster.start(node);
    cluster.until_in_sync().await;
    cluster.sleep_ms(1500).await;
    end.cancel();
    let mut replies = clients.join_all().await.concat();
    assert!(replies.len() > 100, "{} replies", replies.len());
    replies.retain(|reply| !matches!(reply, ClientReply::Value(_)));
    replies
}

#[tokio::test(start_paused = true)]
async fn no_transaction_fails_while_its_proposer_restarts() {
    let mut failures = Vec::new();
    // With the first two seeds a catch-up meets transactions that end meanwhile. With the last, a former proposer has updates left.
    for seed in [5, 10, 37] {
        let cluster = cluster_with_delays([3, 5][usize::from(seed % 2 == 1)], seed).await;
        let (keys, proposer) = match seed % 4 < 2 {
            true => (["{a}1", "{a}2"], cluster.replicas_of("a")[0]),
            false => (["b", "c"], ["b", "c"].iter().flat_map(|key| cluster.replicas_of(key)).min().unwrap()),
        };
        failures.extend(restart_under_load(&cluster, proposer, keys).await.pop().map(|error| (seed, error)));
    }
    assert_eq!(failures, []);
}

/// Such an intent would be settled, which interrupts the transactions that are running by then.
#[tokio::test(start_paused = true)]
async fn a_node_that_catches_up_is_left_with_no_intent_of_a_transaction_that_has_ended() {
    for (nodes, is_replica) in [(3, true), (5, false)] {
        let cluster = Setup::new(nodes, (3, 2, 1)).with(|config| config.request_timeout_ms = 1000).start().await;
        let replicas = cluster.replicas_of("a");
        let node =
            cluster.indices().find(|node| *node != replicas[0] && replicas.contains(node) == is_replica).unwrap();
        let (proposer, others) = (replicas[0], || replicas.iter().copied().filter(|&other| other != node));
        let resolve = |to, ballot| {
            let request = TransactionRequest::Resolve { ballot, has_settled: false };
            cluster.deliver(proposer, to, PeerRequest::Transaction(request));
        };
        cluster.crash(node);
        cluster.start(node);
        cluster.sleep_ms(900).await;

        // Given a transaction whose end the others learn only after they have listed it for the catch-up
        let ballot = next_version(&cluster, proposer);
        for other in others() {
            let begin = TransactionRequest::Begin { ballot, settles: false, keys: vec![b"{a}1", b"{a}2"] };
            cluster.deliver(proposer, other, PeerRequest::Transaction(begin));
        }
        if is_replica {
            resolve(node, ballot);
        }
        let slots_left = || cluster.node(node).replica().syncing.count();
        let all = slots_left();
        cluster.wait_until("it has caught up on some slots", |_| slots_left() < all).await;

        assert!(others().all(|other| cluster.node(other).replica().store.is_transaction(ballot)));
        assert!(!cluster.node(node).replica().store.has_intents(), "{nodes} nodes");
    }
}
