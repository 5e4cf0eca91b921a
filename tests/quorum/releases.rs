//! Nodes of two releases in one cluster: each knows the release of every peer, in whatever order nodes are replaced.

use ringkv::peer::Release;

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
