//! More work than a cluster can do at once makes clients wait, and nothing else.

use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::support::cluster::index;

fn delay_all(cluster: &TestCluster, millis: u64) {
    for from in cluster.indices() {
        for to in cluster.indices() {
            cluster.network.set_delay(index(from), index(to), Duration::from_millis(millis));
        }
    }
}

async fn throttled_clients(cluster: &TestCluster) -> usize {
    let ClientReply::Value(Some(info)) = cluster.call(0, "INFO clients").await else { panic!("INFO has failed") };
    info.lines().find_map(|line| line.strip_prefix("throttled_clients:")).unwrap().parse().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_burst_waits_before_it_begins_and_a_single_command_passes_it() {
    let cluster = three().start().await;
    delay_all(&cluster, 5);
    let burst = |client| {
        let cluster = Arc::clone(&cluster);
        let commands: Vec<String> = (0..40).map(|key| format!("MSETNX a{client}:{key} 1 b{client}:{key} 1")).collect();
        tokio::spawn(async move { cluster.call_all(0, &commands).await })
    };
    let clients: Vec<_> = (0..50).map(burst).collect();
    cluster.sleep_ms(1).await;
    assert!(cluster.node(0).replica().store.undecided_transactions().len() <= 200);
    assert!(cluster.call(0, "SET other v").await.of_write().is_done());
    assert_eq!(cluster.call(0, "INCR counter").await, ClientReply::value(":1"));
    assert!(throttled_clients(&cluster).await >= 25);
    for client in clients {
        assert_eq!(client.await.unwrap(), vec![ClientReply::value(":1"); 40]);
    }
    assert_eq!(throttled_clients(&cluster).await, 0);
}

/// A script that lists keys begins a group of its own, so each takes its own round trips.
#[tokio::test(start_paused = true)]
async fn updates_do_not_time_out_in_a_queue_that_advances() {
    const CLIENTS: usize = 150;
    let cluster = three().start().await;
    delay_all(&cluster, 5);
    let script = r#"EVAL "redis.call('DBSIZE') redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])" 2 a b"#;
    let call = |client| {
        let cluster = Arc::clone(&cluster);
        tokio::spawn(async move { cluster.call(client % 3, script).await })
    };
    let began = tokio::time::Instant::now();
    for client in (0..CLIENTS).map(call).collect::<Vec<_>>() {
        let reply = client.await.unwrap();
        assert!(matches!(reply, ClientReply::Value(_)), "{reply:?}");
    }
    assert!(began.elapsed() > 10 * cluster.config.request_timeout(), "the queue was long");
    assert_eq!(cluster.call(0, "INCRBY b 0").await, ClientReply::value(&format!(":{CLIENTS}")));
}

#[tokio::test(start_paused = true)]
async fn no_message_but_the_commit_record_has_all_bytes_of_a_transaction() {
    let cluster = three().start().await;
    let long_messages = Arc::new(std::sync::Mutex::new(Vec::new()));
    let seen = Arc::clone(&long_messages);
    cluster.network.watch(move |requests| {
        if requests.len() > 1 << 20 {
            seen.lock().unwrap().push(String::from_utf8_lossy(&requests[..60]).into_owned());
        }
    });
    let value = "v".repeat(30_000);
    let sets = (0..200).map(|key| format!("SET k{key} {value}"));
    assert!(matches!(cluster.connect(1).transaction(sets).await, ClientReply::Value(_)));
    let script = r#"EVAL "for i = 1, 200 do redis.call('SETRANGE', 's' .. i, 29999, 'v') end return 1" 1 s1"#;
    assert_eq!(cluster.call(1, script).await, ClientReply::value(":1"));
    for key in ["k199", "s200"] {
        assert_eq!(cluster.call(2, &format!("STRLEN {key}")).await, ClientReply::value(":30000"));
    }
    let long_messages = long_messages.lock().unwrap();
    assert!(long_messages.len() == 4 && long_messages.iter().all(|head| head.contains("large:")), "{long_messages:?}");
}
