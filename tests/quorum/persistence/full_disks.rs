//! Writes that too few replicas can log are refused at once and leave nothing. The time is simulated.

use std::sync::Arc;

use ringkv::config::AppendFsync;

use crate::support::cluster::{ClientReply, Setup, TestCluster};

/// Each way to write. `@` stands for a key that exists, and `{@}new` is in its slot.
const WRITES: &[&str] = &[
    "SET @ new",
    "SETEX {@}new 100 new",
    "SET {@}new new NX",
    "MSET @ new {@}new new",
    "DEL @",
    "DEL @ {@}new",
    "EXPIRE @ 0",
    "LPUSH {@}new new",
    "BLPOP {@}new 0",
    "RENAME @ {@}new",
    "FLUSHALL",
    "FLUSHDB",
    r#"EVAL "return redis.call('SET', KEYS[1], 'new')" 1 @"#,
    r#"EVAL "return redis.call('RENAME', KEYS[1], KEYS[2])" 2 @ {@}new"#,
    r#"EVAL "return redis.call('SET', ARGV[1], 'new')" 1 @ {@}new"#,
    r#"EVAL "return redis.call('MSET', ARGV[1], 'new', ARGV[2], 'new')" 0 @ {@}new"#,
];
/// A small part of the request timeout, in which the disks that work take a few steps.
const AT_ONCE_MS: u64 = 50;

async fn start(nodes: u16, quorum: (u16, u16, u16)) -> Arc<TestCluster> {
    let setup = Setup::new(nodes, quorum).with(|config| config.request_timeout_ms = 1000);
    Setup { disks: Some(AppendFsync::EverySec), ..setup }.start().await
}

/// Fills the disks of these nodes, and gives the others the time to learn of it.
async fn fill(cluster: &TestCluster, nodes: &[usize]) {
    cluster.sleep_ms(100).await;
    for &node in nodes {
        cluster.directory(node).fail_after(Some(0));
        cluster.node(node).local().persistence.disk().unwrap().request_snapshot();
    }
    let is_full = |&node: &usize| !cluster.node(node).replica().is_disk_well();
    cluster.wait_until("the disks have failed", |_| nodes.iter().all(is_full)).await;
    cluster.sleep_ms(300).await;
}

fn is_refused(reply: &ClientReply) -> bool {
    matches!(reply, ClientReply::NotWritten(text) if text.starts_with("-MISCONF "))
}

async fn assert_writes_are_refused(cluster: &TestCluster, key: &str) {
    for node in cluster.running() {
        for write in WRITES {
            let write = write.replace('@', key);
            let began = cluster.elapsed_ms();
            let reply = cluster.call(node, &write).await;
            let took = cluster.elapsed_ms() - began;
            assert!(is_refused(&reply) && took <= AT_ONCE_MS, "{write} at {node}: {reply:?} after {took} ms");
        }
        assert_eq!(cluster.get(node, key).await, ClientReply::value("old"));
        let read = format!(r#"EVAL "return redis.call('GET', KEYS[1])" 1 {key}"#);
        assert_eq!(cluster.call(node, &read).await, ClientReply::value("old"));
        assert_eq!(cluster.value_at(node, &format!("{{{key}}}new")), None);
    }
}

#[tokio::test(start_paused = true)]
async fn writes_are_refused_at_once_until_enough_disks_have_room() {
    for (nodes, quorum, full) in [
        (3, (3, 2, 1), &[0, 1, 2][..]),
        (3, (3, 2, 2), &[0, 1]),
        (3, (3, 3, 1), &[2]),
        (5, (3, 2, 1), &[0, 1]),
        (3, (1, 1, 1), &[0]),
    ] {
        let cluster = start(nodes, quorum).await;
        let key = cluster.key_kept_by(&[0, 1, 2][..quorum.0.into()]);
        assert!(cluster.set(0, &key, "old").await.is_done());
        fill(&cluster, full).await;

        assert_writes_are_refused(&cluster, &key).await;

        cluster.repair_disks().await;
        for node in cluster.indices() {
            let length = ClientReply::value(&format!(":{}", "old".len() + node + 1));
            assert_eq!(cluster.call(node, &format!("APPEND {key} x")).await, length);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_beside_a_dead_node_refuses_writes() {
    let cluster = start(3, (3, 2, 1)).await;
    assert!(cluster.set(0, "key", "old").await.is_done());
    fill(&cluster, &[1]).await;
    cluster.crash(2);
    cluster.until_unlinked(2).await;
    assert_writes_are_refused(&cluster, "key").await;
}

#[tokio::test(start_paused = true)]
async fn keys_with_enough_other_replicas_are_written() {
    let cluster = start(5, (3, 2, 1)).await;
    let (kept, refused) = (cluster.key_kept_by(&[1, 2, 3]), cluster.key_kept_by(&[0, 1, 2]));
    assert!(cluster.set(0, &refused, "old").await.is_done());
    fill(&cluster, &[0, 1]).await;
    let script = format!(r#"EVAL "redis.call('INCR', KEYS[1]) redis.call('SET', ARGV[1], 1)" 1 {kept} {refused}"#);
    for node in cluster.indices() {
        assert!(is_refused(&cluster.call(node, &format!("MSET {kept} 9 {refused} 9")).await));
        assert!(is_refused(&cluster.call(node, &script).await));
        assert_eq!(cluster.call(node, &format!("INCR {kept}")).await, ClientReply::value(&format!(":{}", node + 1)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_plain_write_needs_as_many_disks_as_its_connection_has_chosen() {
    let ok = ClientReply::value("+OK");
    let cluster = start(3, (3, 2, 1)).await;
    let mut client = cluster.connect(0);
    fill(&cluster, &[2]).await;
    assert_eq!(client.call("QUORUM WRITE 3").await, ok);
    assert!(is_refused(&client.call("SET a 1").await));
    assert!(is_refused(&client.call("MSET a 1 b 1").await));
    assert_eq!(client.call("SET a 1 NX").await, ok);

    fill(&cluster, &[1]).await;
    assert_eq!(client.call("QUORUM WRITE 1").await, ok);
    assert_eq!(client.call("SET a 2").await, ok);
    assert!(is_refused(&client.call("SET a 3 XX").await));
}

#[tokio::test(start_paused = true)]
async fn a_transaction_is_discarded_whether_the_disks_fill_before_or_after_its_commands() {
    let cluster = start(3, (3, 2, 1)).await;
    let mut client = cluster.connect(0);
    client.pipeline(&["MULTI", "SET a 1", "SET b 1"]).await;
    fill(&cluster, &[0, 1, 2]).await;
    let replies = client.pipeline(&["EXEC", "MULTI", "SET a 1", "EXEC", "EXISTS a b"]).await;
    let expected = ["-EXECABORT Transaction discarded because of: MISCONF", "+OK", "-MISCONF", "-EXECABORT", ":0"];
    for (reply, expected) in replies.iter().zip(expected) {
        assert!(reply.as_ref().unwrap().starts_with(expected), "{replies:?}");
    }
}
