//! OBJECT IDLETIME counts the reads at all replicas.

use ringkv::config::ServerConfig;

use super::*;

async fn tracking(nodes: u16, read_quorum: u16) -> Arc<TestCluster> {
    let other_settings = ServerConfig { track_idle_time: true, ..ServerConfig::default() };
    Setup { other_settings, ..Setup::new(nodes, (3, 2, read_quorum)) }.start().await
}

async fn ask(cluster: &TestCluster, node: usize, commands: &[&str]) -> Vec<String> {
    let replies = cluster.connect(node).pipeline(commands).await;
    replies.into_iter().map(|reply| reply.unwrap().trim_end().to_owned()).collect()
}

/// Checks the time at each node. A read counts as of the next whole second.
async fn assert_idle_for(cluster: &TestCluster, seconds: u64, case: &str) {
    for node in cluster.running() {
        let found: u64 = ask(cluster, node, &["OBJECT IDLETIME k"]).await[0][1..].parse().unwrap();
        assert!((seconds - 1..=seconds).contains(&found), "{case}: {found} s at node {node}, and not {seconds}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_or_a_write_at_any_node_ends_the_idle_time_and_a_question_does_not() {
    for (nodes, read_quorum) in [(3, 1), (5, 1), (5, 2)] {
        let cluster = tracking(nodes, read_quorum).await;
        for node in cluster.indices() {
            let uses: [&[&str]; 8] = [
                &["SET k 1"],
                &["GET k", "TTL k"],
                &["INCR k"],
                &["MGET other k more"],
                &["TOUCH k"],
                &["DEL k", "HSET k f v"],
                &["HGET k f"],
                &["MULTI", "HGETALL k", "EXEC"],
            ];
            for commands in uses {
                let case = format!("{commands:?} at node {node} of {nodes}, R = {read_quorum}");
                ask(&cluster, node, commands).await;
                cluster.sleep_ms(3000).await;
                assert_idle_for(&cluster, 3, &case).await;
                ask(&cluster, cluster.replicas_of("k")[node % 3], &["TTL k", "TYPE k", "EXISTS k", "SCAN 0"]).await;
                cluster.sleep_ms(2000).await;
                assert_idle_for(&cluster, 5, &case).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_is_not_idle_while_a_replica_cannot_tell() {
    let cluster = tracking(3, 1).await;
    ask(&cluster, 0, &["SET k 1"]).await;
    cluster.sleep_ms(5000).await;
    cluster.crash(2);
    assert_eq!(ask(&cluster, 0, &["OBJECT IDLETIME k", "OBJECT IDLETIME missing"]).await, [":0", "$-1"]);
}

#[tokio::test(start_paused = true)]
async fn without_the_setting_a_transaction_gets_the_error_or_nil() {
    let cluster = Setup::new(5, (3, 2, 2)).start().await;
    let commands = ["MULTI", "SET k 1", "OBJECT IDLETIME missing", "OBJECT IDLETIME k", "EXEC"];
    for node in cluster.indices() {
        let reply = ask(&cluster, node, &commands).await.remove(4);
        assert!(reply.starts_with("*3\r\n+OK\r\n$-1\r\n-ERR Idle time not tracked"), "{reply}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pipeline_takes_one_round_trip_and_keeps_its_order() {
    let cluster = tracking(5, 1).await;
    ask(&cluster, 0, &["SET k 1"]).await;
    cluster.delay(0, &[1, 2, 3, 4], 10);
    cluster.sleep_ms(7000).await;
    let began = Instant::now();
    let replies = ask(&cluster, 0, &["OBJECT IDLETIME k", "OBJECT IDLETIME missing"].repeat(50)).await;
    assert_eq!(replies, [":7", "$-1"].repeat(50));
    assert_eq!(began.elapsed(), Duration::from_millis(10));
    let in_transaction = ask(&cluster, 0, &["MULTI", "OBJECT IDLETIME k", "OBJECT IDLETIME k", "EXEC"]).await;
    assert_eq!(in_transaction[3], "*2\r\n:7\r\n:7");
    let mixed =
        ["OBJECT IDLETIME k", "OBJECT ENCODING k", "SET k 2", "OBJECT IDLETIME k", "DEL k", "OBJECT IDLETIME k"];
    assert_eq!(ask(&cluster, 0, &mixed).await, [":7", "$3\r\nint", "+OK", ":0", ":1", "$-1"]);
}
