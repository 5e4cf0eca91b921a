//! Nodes of two releases in one cluster: an older node gets only requests that it knows, in whatever order nodes are replaced.

use ringkv::coordinator::ScanRange;
use ringkv::peer::Release;

use super::convergence::{delete_all, keys, set_all, unhinted, until_equal};
use super::*;

/// The latest release that `node` knows to have in common with `peer`.
fn common_release(cluster: &TestCluster, node: usize, peer: usize) -> Option<Release> {
    [Release::CURRENT, Release::PREVIOUS]
        .into_iter()
        .find(|&release| cluster.node(node).replica().peer_has(index(peer), release))
}

#[tokio::test(start_paused = true)]
async fn a_node_knows_the_release_of_each_peer_after_the_handshake() {
    let cluster = three().old_release(&[2]).build();
    cluster.start(0);
    assert_eq!(common_release(&cluster, 0, 1), None);
    cluster.start(1);
    cluster.start(2);
    cluster.until_in_sync().await;

    for (node, peer, expected) in
        [(0, 1, Release::CURRENT), (0, 2, Release::PREVIOUS), (1, 0, Release::CURRENT), (1, 2, Release::PREVIOUS)]
    {
        assert_eq!(common_release(&cluster, node, peer), Some(expected), "{peer} at {node}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_comes_back_as_another_release_is_known_as_that_one() {
    let cluster = three().start().await;
    for (is_old, expected) in [(true, Release::PREVIOUS), (false, Release::CURRENT), (true, Release::PREVIOUS)] {
        cluster.crash(2);
        cluster.until_unlinked(2).await;
        cluster.set_old_release(2, is_old);
        cluster.start(2);
        cluster.until_in_sync().await;
        for node in [0, 1] {
            assert_eq!(common_release(&cluster, node, 2), Some(expected), "{node}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn all_have_this_release_once_the_last_node_is_upgraded() {
    let cluster = three().old_release(&[2]).start().await;
    let all_have = |release| cluster.node(0).replica().all_have(release);
    assert!(all_have(Release::PREVIOUS) && !all_have(Release::CURRENT));

    cluster.crash(2);
    cluster.until_unlinked(2).await;
    cluster.set_old_release(2, false);
    cluster.start(2);
    cluster.until_in_sync().await;
    assert!(all_have(Release::CURRENT));
}

/// A cluster of three in which each node in turn is the only one of the previous release.
async fn mixed(setup: impl Fn() -> Setup) -> Vec<(usize, Arc<TestCluster>)> {
    let mut clusters = Vec::new();
    for old_node in 0..3 {
        clusters.push((old_node, setup().old_release(&[old_node]).start().await));
    }
    clusters
}

#[tokio::test(start_paused = true)]
async fn a_write_at_a_node_of_either_release_is_read_at_the_other() {
    for (old_node, cluster) in mixed(|| Setup::new(3, (3, 2, 2))).await {
        for node in cluster.indices() {
            for (other, key) in cluster.indices().map(|other| (other, format!("k{node}{other}"))) {
                assert!(cluster.set(node, &key, "v").await.is_done());
                assert_eq!(cluster.get(other, &key).await, ClientReply::value("v"), "{key} with {old_node}");
                assert!(cluster.delete(other, &key).await.is_done());
                assert_eq!(cluster.get(node, &key).await, ClientReply::nil(), "{key} with {old_node}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn counters_continue_at_nodes_of_either_release() {
    for (old_node, cluster) in mixed(three).await {
        // One counter for each node as the proposer.
        for proposer in cluster.indices() {
            let key = cluster.key_on(&[proposer, (proposer + 1) % 3, (proposer + 2) % 3]);
            for (node, sum) in (0..9).map(|step| (step % 3, step + 1)) {
                let counted = cluster.call(node, &format!("INCR {key}")).await;
                assert_eq!(
                    counted,
                    ClientReply::value(&format!(":{sum}")),
                    "home {proposer}, at {node}, with {old_node}"
                );
            }
            let taken = cluster.call((proposer + 1) % 3, &format!("GETDEL {key}")).await;
            assert_eq!(taken, ClientReply::value("9"), "home {proposer} with {old_node}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn replicas_of_either_release_get_what_they_missed() {
    // By hints, and by anti-entropy where there are none.
    for setup in [three as fn() -> Setup, unhinted] {
        for (old_node, cluster) in mixed(setup).await {
            let keys = keys(60);
            set_all(&cluster, 0, &keys, "old").await;
            for away in cluster.indices() {
                cluster.isolate(away);
                cluster.until_unlinked(away).await;
                let node = (away + 1) % 3;
                set_all(&cluster, node, &keys[away..30 + away], "new").await;
                delete_all(&cluster, node, &keys[30 + away..]).await;
                cluster.network.heal_all();
                cluster.until_linked().await;
                until_equal(&cluster, &keys).await;
                assert_eq!(cluster.value_at(away, &keys[away]).as_deref(), Some("new"), "{away} with {old_node}");
                assert_eq!(cluster.value_at(away, &keys[59]), None, "{away} with {old_node}");
            }
        }
    }
}

/// All keys, as KEYS finds them at `node`.
async fn all_keys(cluster: &TestCluster, node: usize) -> Vec<String> {
    let mut found = Vec::new();
    let collect = |key: &[u8]| {
        found.push(String::from_utf8(key.to_vec()).expect("text"));
        true
    };
    cluster.node(node).coordinator.walk(ScanRange::ALL, collect).await.expect("enough replicas are there");
    found
}

#[tokio::test(start_paused = true)]
async fn a_flush_a_count_and_a_walk_reach_nodes_of_either_release() {
    for (old_node, cluster) in mixed(three).await {
        let keys = keys(300);
        for node in cluster.indices() {
            set_all(&cluster, node, &keys, "v").await;
            for other in cluster.indices() {
                let mut found = all_keys(&cluster, other).await;
                found.sort_by_key(|key| key[1..].parse::<usize>().expect("a number"));
                assert_eq!(found, keys, "walked at {other} with {old_node}");
                assert_eq!(cluster.count(other).await, Ok(300), "counted at {other} with {old_node}");
            }
            assert!(cluster.flush(node).await.is_done(), "at {node} with {old_node}");
            for other in cluster.indices() {
                assert_eq!(cluster.count(other).await, Ok(0), "at {other} with {old_node}");
            }
        }
    }
}

/// The nodes are upgraded one by one, and then downgraded again, while clients write.
#[tokio::test(start_paused = true)]
async fn a_cluster_that_is_upgraded_node_by_node_and_back_loses_nothing() {
    let cluster = three().old_release(&[0, 1, 2]).start().await;
    let mut written = Vec::new();
    for (step, is_old) in [false, true].into_iter().flat_map(|is_old| [(0, is_old), (1, is_old), (2, is_old)]) {
        cluster.crash(step);
        cluster.until_unlinked(step).await;
        let part: Vec<String> = (0..50).map(|number| format!("{is_old}:{step}:{number}")).collect();
        set_all(&cluster, (step + 1) % 3, &part, "v").await;
        written.extend(part);
        cluster.set_old_release(step, is_old);
        cluster.start(step);
        cluster.until_in_sync().await;
        assert_eq!(cluster.call(step, "INCR counter").await, ClientReply::value(&format!(":{}", written.len() / 50)));
    }
    for (node, key) in cluster.indices().flat_map(|node| written.iter().map(move |key| (node, key))) {
        assert_eq!(cluster.value_at(node, key).as_deref(), Some("v"), "{key} at {node}");
    }
}
