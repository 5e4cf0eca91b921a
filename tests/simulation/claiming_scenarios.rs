//! Consumers that take over the pending entries of others, and what has to wait for an upgrade.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use crate::support::cluster::{Setup, TestCluster};

async fn reply(cluster: &TestCluster, node: usize, command: &str) -> String {
    cluster.connect(node).last_reply(&[command]).await
}

/// Five nodes, and a stream whose one entry is pending.
async fn with_pending_entry() -> Arc<TestCluster> {
    let cluster = Setup::new(5, (3, 2, 2)).start().await;
    let commands = ["XADD s 1-0 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g first STREAMS s >"];
    assert!(cluster.connect(0).last_reply(&commands).await.contains("1-0"));
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_waiting_consumer_at_any_node_gets_an_entry_once_it_is_idle() {
    let cluster = with_pending_entry().await;
    for node in cluster.indices() {
        let read = format!("XREADGROUP GROUP g at{node} BLOCK 0 CLAIM 700 STREAMS s >");
        let text = timeout(Duration::from_millis(800), reply(&cluster, node, &read)).await.unwrap();
        let [deliveries, idle_ms] =
            [0, 1].map(|back| text.lines().nth_back(back).unwrap()[1..].parse::<usize>().unwrap());
        assert!(deliveries == node + 1 && idle_ms >= 700, "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_consumer_at_any_node_gets_an_entry_that_is_released() {
    let cluster = with_pending_entry().await;
    for node in cluster.indices() {
        let read = format!("XREADGROUP GROUP g at{node} BLOCK 200 CLAIM 60000 STREAMS s >");
        let release = async {
            cluster.sleep_ms(100).await;
            assert_eq!(reply(&cluster, 0, "XNACK s g SILENT IDS 1 1-0").await, ":1");
        };
        let (text, ()) = tokio::join!(reply(&cluster, node, &read), release);
        assert!(text.contains("1-0") && text.ends_with(":0"), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn what_the_previous_release_lacks_is_refused_while_a_node_has_it() {
    let cluster = with_pending_entry().await;
    let additions = [
        "INCREX n",
        "XNACK s g FAIL IDS 1 1-0",
        "XREADGROUP GROUP g second BLOCK 1 CLAIM 0 STREAMS s >",
        "FT.CREATE index NOHL SCHEMA t TEXT",
    ];
    for is_old in [true, false] {
        cluster.set_old_release(1, is_old);
        cluster.start(1);
        cluster.until_in_sync().await;
        for command in additions {
            let text = reply(&cluster, 0, command).await;
            assert_eq!(text.contains("needs release 0.7 at all nodes"), is_old, "{command}: {text}");
            assert_eq!(text.starts_with('-'), is_old, "{command}: {text}");
        }
        let queued = cluster.connect(0).last_reply(&["MULTI", "INCREX n"]).await;
        assert_eq!(queued == "+QUEUED", !is_old, "{queued}");
    }
}
