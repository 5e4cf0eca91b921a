//! Which node proposes the updates of busy keys.

use std::collections::BTreeSet;

use super::one_round::{counts, timed, with_default_timeout};
use super::*;
use crate::support::cluster::transfers::TRANSFER;

fn transfer(queue: usize) -> String {
    format!("{TRANSFER} from{queue} to{queue} 1")
}

/// A client at each of these nodes makes so many transfers in each queue.
async fn work(cluster: &Arc<TestCluster>, queues: usize, nodes: &[usize], transfers: usize) {
    let mut clients = tokio::task::JoinSet::new();
    for (queue, &node) in (0..queues).flat_map(|queue| nodes.iter().map(move |node| (queue, node))) {
        let cluster = Arc::clone(cluster);
        clients.spawn(async move {
            for _ in 0..transfers {
                assert_eq!(cluster.call(node, &transfer(queue)).await, ClientReply::value(":0"));
            }
        });
    }
    clients.join_all().await;
}

fn proposer_of(cluster: &TestCluster, queue: usize) -> usize {
    cluster.version_at(0, &format!("to{queue}")).unwrap().node().as_usize()
}

#[tokio::test(start_paused = true)]
async fn busy_queues_get_different_proposers_and_keep_to_one_round() {
    let cluster = with_default_timeout(three()).await;
    work(&cluster, 9, &[0, 1, 2], 5).await;
    let (done, refused) = counts(&cluster);
    work(&cluster, 9, &[0, 1, 2], 40).await;
    assert_eq!(counts(&cluster), (done + 9 * 3 * 40, refused));
    let by_ring: Vec<_> = (0..9).map(|queue| cluster.replicas_of(&format!("from{queue}"))[0]).collect();
    assert_eq!((0..9).map(|queue| proposer_of(&cluster, queue)).collect::<Vec<_>>(), by_ring);
    assert!(BTreeSet::from_iter(by_ring).len() > 1);
}

#[tokio::test(start_paused = true)]
async fn the_proposer_of_a_busy_queue_follows_its_clients() {
    let cluster = with_default_timeout(three()).await;
    work(&cluster, 1, &[0, 1, 2], 10).await;
    for node in [0, 1, 2, 0] {
        work(&cluster, 1, &[node; 4], 20).await;
        assert_eq!((timed(&cluster, node, &transfer(0)).await.1, proposer_of(&cluster, 0)), (1, node));
    }
    assert_eq!(cluster.get(0, "to0").await, ClientReply::value("354"));
}

#[tokio::test(start_paused = true)]
async fn a_busy_queue_leaves_a_dead_proposer_and_does_not_return_to_it() {
    let cluster = with_default_timeout(three()).await;
    cluster.assign("from0", 2);
    tokio::join!(work(&cluster, 1, &[0, 0, 1, 1], 100), async {
        cluster.sleep_ms(205).await;
        assert_eq!(proposer_of(&cluster, 0), 2);
        cluster.crash(2);
        cluster.sleep_ms(200).await;
        cluster.start(2);
    });
    assert!(!cluster.is_syncing(2) && proposer_of(&cluster, 0) != 2);
    assert_eq!(cluster.call(2, "INCRBY to0 0").await, ClientReply::value(":400"));
}

/// No key is busy, but nearly every group shares one with a group of each other node. Each takes two thirds of the timeout.
#[tokio::test(start_paused = true)]
async fn transactions_that_overlap_at_random_all_succeed() {
    let cluster = Setup::new(5, (3, 2, 1)).start().await;
    let nodes: Vec<_> = cluster.indices().collect();
    cluster.indices().for_each(|node| cluster.delay(node, &nodes, cluster.config.request_timeout_ms / 12));
    let mut clients = tokio::task::JoinSet::new();
    for (seed, node) in (0..30).zip(cluster.indices().cycle()) {
        let (mut client, mut rng) = (cluster.connect(node), fastrand::Rng::with_seed(seed));
        clients.spawn(async move {
            let mut longest = Duration::ZERO;
            for _ in 0..4 {
                let mut pairs = || [(); 10].map(|()| format!("k{} v", rng.u64(..2_000))).join(" ");
                let commands = [(); 8].map(|()| format!("MSET {}", pairs()));
                let began = Instant::now();
                for reply in client.pipeline(&commands).await {
                    assert_eq!(reply.as_deref(), Some("+OK"));
                }
                longest = longest.max(began.elapsed());
            }
            longest
        });
    }
    let longest = clients.join_all().await.into_iter().max().unwrap();
    assert!(longest < cluster.config.request_timeout() * 8, "{longest:?}");
}
