//! A node that is often late slows only its own clients.

use ringkv::config::AppendFsync;
use ringkv::peer::SlowCause;

use super::*;

/// The delay of a slow link in each direction.
const DELAY: Duration = Duration::from_millis(20);

fn delay_links(cluster: &TestCluster, node: usize, delay: Duration) {
    for other in cluster.indices() {
        cluster.network.set_delay(index(node), index(other), delay);
        cluster.network.set_delay(index(other), index(node), delay);
    }
}

/// Whether all running nodes know this of `node`.
fn all_say(cluster: &TestCluster, node: usize, cause: Option<SlowCause>) -> bool {
    cluster.running().into_iter().all(|at| cluster.node(at).replica().slow_nodes.cause(index(node)) == cause)
}

async fn with_slow_node_0(setup: Setup) -> Arc<TestCluster> {
    let cluster = setup.without_anti_entropy().start().await;
    cluster.sleep_ms(1_000).await;
    delay_links(&cluster, 0, DELAY);
    cluster.sleep_ms(5_000).await;
    assert!(all_say(&cluster, 0, Some(SlowCause::Link)));
    assert!(cluster.indices().skip(1).all(|node| all_say(&cluster, node, None)));
    cluster
}

/// The reply to the last of these commands, which must not wait for a slow link.
async fn quick_reply(cluster: &TestCluster, node: usize, commands: &[&str]) -> String {
    let began = Instant::now();
    let reply = cluster.connect(node).pipeline(commands).await.pop().flatten().unwrap();
    assert!(began.elapsed() < DELAY / 2, "{commands:?} took {:?}", began.elapsed());
    assert!(!reply.starts_with('-'), "{commands:?}: {reply}");
    reply
}

#[tokio::test(start_paused = true)]
async fn reads_and_updates_at_other_nodes_do_not_wait_for_a_slow_one() {
    for (nodes, read) in [(3, 1), (3, 2), (5, 1), (5, 2)] {
        let cluster = with_slow_node_0(Setup::new(nodes, (3, 2, read))).await;
        for (key, node) in (0..20).zip(cluster.indices().skip(1).cycle()) {
            for command in [
                "GET k#",
                "HGET h# f",
                "SET k# 1",
                "GET k#",
                "INCR k#",
                "SETNX k# 1",
                "HSET h# f v",
                "HGET h# f",
                "DEL h#",
            ] {
                quick_reply(&cluster, node, &[&command.replace('#', &key.to_string())]).await;
            }
            quick_reply(&cluster, node, &["MULTI", &format!("INCR a{key}"), &format!("INCR b{key}"), "EXEC"]).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_subscribers_of_a_slow_node_get_messages_and_are_counted_without_a_wait() {
    let cluster = with_slow_node_0(three()).await;
    let mut subscriber = cluster.connect(0);
    subscriber.pipeline(&["SUBSCRIBE news", "PSUBSCRIBE n*"]).await;

    assert_eq!(quick_reply(&cluster, 1, &["INCR k", "PUBLISH news first"]).await, ":2");
    assert_eq!(quick_reply(&cluster, 1, &["PUBLISH other first"]).await, ":0");
    // Messages from different nodes that arrive at the same time have no order.
    cluster.sleep_ms(1).await;
    let transaction = ["MULTI", "INCR k", "PUBLISH news second", "EXEC"];
    assert_eq!(quick_reply(&cluster, 2, &transaction).await, "*2\r\n:2\r\n:2");

    for text in ["first", "first", "second", "second"] {
        assert!(subscriber.reply().await.unwrap().contains(text));
    }
}

#[tokio::test(start_paused = true)]
async fn a_blocked_client_is_woken_without_the_slow_node() {
    let cluster = with_slow_node_0(three()).await;
    let key = cluster.key_on(&[0, 1, 2]);
    let mut consumer = cluster.connect(1);
    consumer.send(&[format!("BLPOP {key} 0")]);
    cluster.sleep_ms(100).await;
    let began = Instant::now();

    quick_reply(&cluster, 2, &[&format!("RPUSH {key} job")]).await;

    assert!(consumer.reply().await.unwrap().contains("job"));
    assert!(began.elapsed() < DELAY, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_slow_node_serves_clients_and_counts_toward_quorums() {
    let cluster = with_slow_node_0(three()).await;
    assert_eq!(quick_reply(&cluster, 0, &["READY"]).await, "+READY");
    cluster.crash(2);
    cluster.until_unlinked(2).await;
    for node in [0, 1] {
        assert_eq!(cluster.connect(node).pipeline(&["INCR k"]).await, [Some(format!(":{}", node + 1))]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_stays_slow_for_a_while_after_its_delay_has_ended() {
    let cluster = with_slow_node_0(three()).await;
    delay_links(&cluster, 0, Duration::ZERO);
    cluster.sleep_ms(15_000).await;
    assert!(all_say(&cluster, 0, Some(SlowCause::Link)));
    cluster.sleep_ms(7_000).await;
    assert!(all_say(&cluster, 0, None));
}

#[tokio::test(start_paused = true)]
async fn nodes_that_are_equally_far_apart_are_not_slow() {
    let cluster = three().without_anti_entropy().start().await;
    cluster.sleep_ms(8_000).await;
    cluster.indices().for_each(|node| delay_links(&cluster, node, DELAY));
    cluster.sleep_ms(10_000).await;
    assert!(cluster.indices().all(|node| all_say(&cluster, node, None)));
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_syncs_outlast_the_timeout_names_its_disk_and_is_not_ready() {
    let cluster = Setup { disks: Some(AppendFsync::Always), ..three() }.without_anti_entropy().start().await;
    for _ in 0..20 {
        cluster.set_disk_hangs(0, true);
        let mut client = cluster.connect(0);
        client.send(&["SET k v"]);
        cluster.sleep_ms(600).await;
        cluster.set_disk_hangs(0, false);
        client.reply().await;
    }

    assert!(all_say(&cluster, 0, Some(SlowCause::Disk)));
    let mut client = cluster.connect(0);
    client.send(&["READY", "INFO persistence"]);
    assert!(client.reply().await.unwrap().contains("is slow because of its disk"));
    assert!(client.reply().await.unwrap().contains("disk_state:slow"));
}
