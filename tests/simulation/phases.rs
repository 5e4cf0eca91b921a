//! The slow log says where the time of a request has gone, also if another node has carried it out.

use std::sync::Arc;

use crate::support::cluster::{Setup, TestCluster};

/// Three nodes. The round trip is 20 ms between the first two, and 60 ms to the third.
async fn distant(setup: Setup) -> Arc<TestCluster> {
    let cluster = setup.start().await;
    for (one, other, millis) in [(0, 1, 10), (0, 2, 24), (1, 2, 24)] {
        cluster.delay(one, &[other], millis);
        cluster.delay(other, &[one], millis);
    }
    cluster.sleep_ms(5000).await;
    cluster
}

/// Sends commands to the first node, and returns their entry in its slow log.
async fn entry_of(cluster: &TestCluster, commands: &[&str]) -> String {
    let mut client = cluster.connect(0);
    client.call("SLOWLOG RESET").await;
    client.pipeline(commands).await;
    client.pipeline(&["SLOWLOG GET 1"]).await.remove(0).unwrap()
}

fn name(cluster: &TestCluster, node: usize) -> String {
    let node = cluster.node(node);
    node.replica().topology.name(node.replica().number).to_owned()
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_request_names_the_peer_that_it_has_waited_for() {
    let cluster = distant(Setup::new(3, (3, 2, 2))).await;
    let cases: [(&[&str], _, _); 6] = [
        (&["SET a v"], 1, "; key a)"),
        (&["GET a"], 1, "; key a)"),
        (&["SET b v", "SET longer v"], 1, "; key b)"),
        (&["SELECT 2", "INCR counter"], 1, "; key counter (db 2))"),
        (&["MULTI", "INCR first", "INCR second", "EXEC"], 1, "; key first)"),
        (&["DBSIZE"], 2, " ms)"),
    ];
    for (commands, peer, end) in cases {
        let (entry, last) = (entry_of(&cluster, commands).await, commands.last().unwrap().split(' ').next().unwrap());
        let start = format!("... (peer {} ", name(&cluster, peer));
        assert!(entry.contains(last) && entry.contains(&start) && entry.contains(end), "{entry}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_wait_in_the_queue_of_a_key_is_told_by_any_proposer() {
    for proposer in [0, 1] {
        let cluster = distant(Setup::new(3, (3, 2, 1))).await;
        cluster.assign("hot", proposer);
        let earlier = cluster.connect(proposer);
        earlier.send(&["INCR hot"]);
        cluster.sleep_ms(1).await;
        let entry = entry_of(&cluster, &["INCR hot"]).await;
        assert!(entry.contains("queue ") && entry.contains("; key hot)"), "{proposer}: {entry}");
    }
}

#[tokio::test(start_paused = true)]
async fn updates_that_meet_at_their_replicas_have_time_in_conflicts() {
    let cluster = distant(Setup::new(3, (3, 2, 1))).await;
    let rival = cluster.connect(2);
    rival.send(&["INCR hot"]);
    let other = cluster.connect(1);
    other.send(&["INCR hot"]);
    cluster.sleep_ms(2).await;
    let entry = entry_of(&cluster, &["INCR hot"]).await;
    assert!(entry.contains("conflicts "), "{entry}");
}

#[tokio::test(start_paused = true)]
async fn a_command_of_many_batches_has_the_waits_of_the_earlier_ones() {
    let cluster = distant(Setup::new(3, (3, 2, 1))).await;
    let keys: Vec<String> = (0..5000).map(|number| number.to_string()).collect();
    let entry = entry_of(&cluster, &[&format!("EXISTS {}", keys.join(" "))]).await;
    let micros: u64 = entry.lines().nth(4).unwrap()[1..].parse().unwrap();
    assert!(micros >= 200_000 && entry.contains("... (peer "), "{entry}");
}
