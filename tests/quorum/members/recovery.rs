//! Members that are down during a change, and those that are lost for good.

use ringkv::config::AppendFsync;

use super::*;

async fn crash(cluster: &TestCluster, nodes: &[usize]) {
    for &node in nodes {
        cluster.crash(node);
        cluster.until_unlinked(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_node_of_three_goes_on_and_gets_its_quorums_back() {
    let cluster = filled(3, (3, 2, 1)).await;
    cluster.change(set_quorum((3, 3, 2))).await;
    assert!(cluster.request(0, &recover(&[1, 2])).await.unwrap_err().contains("node-2 is not dead"));
    crash(&cluster, &[1, 2]).await;
    for request in [join(3, Some(1)), recover(&[1])] {
        let refusal = cluster.request(0, &request).await.unwrap_err();
        assert!(refusal.contains("node-2, node-3") && refusal.contains("recover --dead"), "{refusal}");
    }
    for (request, quorums) in [
        (recover(&[1, 2]), "N=1, W=1, R=1"),
        (recover(&[1, 2]), "N=1, W=1, R=1"),
        (join(3, None), "N=2, W=2, R=2"),
        (join(4, None), "N=3, W=3, R=2"),
    ] {
        cluster.change(request).await;
        assert!(cluster.progress(0).await.ends_with(quorums));
        assert_placed(&cluster, Some("v"));
        assert!(cluster.set(0, "other", "w").await.is_done());
    }
}

#[tokio::test(start_paused = true)]
async fn two_dead_of_five_are_removed_only_when_their_writes_are_given_up() {
    let cluster = filled(5, (3, 2, 1)).await;
    crash(&cluster, &[3, 4]).await;
    cluster.request(0, &ChangeRequest::Leave(vec!["node-4".into(), "node-5".into()])).await.unwrap();
    cluster.sleep_ms(1000).await;
    assert!(cluster.progress(0).await.contains("some writes may be only on node-4 and node-5"));
    cluster.request(0, &recover(&[3, 4])).await.unwrap();
    assert!(cluster.progress(0).await.contains("of 16384 slots, 0 lose all keys"));
    assert!(cluster.request(0, &ChangeRequest::Cancel).await.unwrap_err().contains("cannot be cancelled"));
    cluster.until_stable().await;
    assert_placed(&cluster, Some("v"));
}

#[tokio::test(start_paused = true)]
async fn a_survivor_that_has_restarted_goes_on_with_its_disk() {
    let cluster = Setup { disks: Some(AppendFsync::Always), ..three() }.start().await;
    set_all(&cluster, 0, Some("v")).await;
    crash(&cluster, &[1, 2]).await;
    cluster.start(0);
    cluster.change(recover(&[1, 2])).await;
    assert_eq!(cluster.count(0).await, Ok(40));
}

/// The quorums can do without one member, but the catch-up of another one could not.
#[tokio::test(start_paused = true)]
async fn a_node_that_restarts_during_a_recovery_does_not_wait_for_the_dead() {
    let cluster = filled(5, (3, 2, 2)).await;
    crash(&cluster, &[2]).await;
    cluster.request(0, &recover(&[2])).await.unwrap();
    cluster.start(1);
    cluster.until_stable().await;
    cluster.sleep_ms(300).await;
    assert_placed(&cluster, Some("v"));
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_the_deaths_have_interrupted_is_settled() {
    for (nodes, millis) in [3, 5].into_iter().flat_map(|nodes| [5, 15, 25, 35].map(|millis| (nodes, millis))) {
        let cluster = filled(nodes, (3, 2, 2)).await;
        for (from, to) in cluster.indices().flat_map(|from| cluster.indices().map(move |to| (from, to))) {
            cluster.network.set_delay(index(from), index(to), Duration::from_millis(4));
        }
        // Each has a replica that survives, and node 1 is the proposer.
        let mut names = (0..1000).map(|number| format!("a{number}")).filter(|key| cluster.replicas_of(key)[0] == 1);
        let first = names.find(|key| cluster.replicas_of(key).contains(&2)).unwrap();
        let accounts = format!("{first} {}", names.next().unwrap());
        let transfer = format!("{TRANSFER} {accounts} 1");
        tokio::join!(cluster.call(1, &transfer), async {
            cluster.sleep_ms(millis).await;
            crash(&cluster, &[1, 2]).await;
        });
        cluster.change(recover(&[1, 2])).await;
        for command in [transfer, total_of(&accounts)] {
            assert_eq!(cluster.call(0, &command).await, ClientReply::value(":0"), "{nodes} nodes, {millis} ms");
        }
        let is_settled = |node| cluster.node(node).replica().store.undecided_transactions().is_empty();
        cluster.wait_until("no intent is left", |cluster| cluster.running().into_iter().all(is_settled)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn members_that_were_declared_dead_end_when_they_return_and_keep_their_data() {
    let cluster = filled(3, (3, 2, 1)).await;
    cluster.change(set("read_quorum=2")).await;
    cluster.isolate(0);
    cluster.sleep_ms(500).await;
    for rate in 1..6 {
        cluster.request(1, &set(&format!("move_rate={rate}mb"))).await.unwrap();
    }
    set_all(&cluster, 1, Some("theirs")).await;
    cluster.request(0, &recover(&[1, 2])).await.unwrap();
    cluster.wait_until("the switch", |cluster| cluster.state().is_stable()).await;
    cluster.network.heal_all();
    let knows = |node| cluster.node(node).local().membership.state().has_left(index(node));
    cluster.wait_until("they know", |_| knows(1) && knows(2)).await;
    cluster.sleep_ms(500).await;
    assert_eq!([0, 1].map(|node| cluster.value_at(node, "k0").unwrap()), ["v", "theirs"]);
    assert!(!cluster.set(1, "k0", "late").await.is_done());
}

#[tokio::test(start_paused = true)]
async fn a_change_waits_for_a_member_that_is_down_until_it_returns_or_is_removed() {
    for returns in [true, false] {
        let cluster = filled(3, (3, 2, 1)).await;
        cluster.request(0, &join(3, None)).await.unwrap();
        crash(&cluster, &[2]).await;
        cluster.sleep_ms(1000).await;
        assert!(cluster.progress(0).await.contains("node-3 does not answer"));
        set_all(&cluster, 1, Some("w")).await;
        if returns {
            cluster.start(2);
        }
        cluster.change(if returns { join(3, None) } else { leave(2) }).await;
        assert_placed(&cluster, Some("w"));
    }
}
