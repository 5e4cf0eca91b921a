//! Plain requests, updates and transactions that meet on a key: each gets its reply, and only one effect.

use bytes::Bytes;
use ringkv::codec::Protocol;
use ringkv::command::parse_update;
use ringkv::peer::{OmittedValues, UpdateRequest};

use super::support::cluster::transfers::read_and_write;
use super::*;

fn delay_all(cluster: &TestCluster, millis: u64) {
    for (from, to) in cluster.indices().flat_map(|from| cluster.indices().map(move |to| (from, to))) {
        cluster.network.set_delay(index(from), index(to), Duration::from_millis(millis));
    }
}

/// These nodes promise a key to an update of the last of them that never writes.
fn promise(cluster: &TestCluster, nodes: &[usize], key: &str) {
    let (proposer, key) = (nodes[nodes.len() - 1], key.as_bytes());
    let ballot = next_version(cluster, proposer);
    for &node in nodes {
        let prepare =
            UpdateRequest::Prepare { key, ballot, force: true, omitted: OmittedValues::Trees, oldest_id: None };
        cluster.deliver(proposer, node, PeerRequest::Update(prepare));
    }
}

#[tokio::test(start_paused = true)]
async fn a_set_that_was_read_before_an_update_kept_it_from_its_quorum_is_written_again() {
    let cluster = three().start().await;
    delay_all(&cluster, 10);
    let (set, ()) = tokio::join!(cluster.set(0, "k", "v"), async {
        cluster.sleep_ms(5).await;
        assert_eq!(cluster.get(0, "k").await, ClientReply::value("v"));
        promise(&cluster, &[1, 2], "k");
    });
    assert!(set.is_done(), "{set:?}");
    assert_eq!(cluster.call(1, "APPEND k w").await, ClientReply::value(":2"));
}

#[tokio::test(start_paused = true)]
async fn an_update_that_was_read_before_another_kept_it_from_its_quorum_takes_effect_once() {
    let cluster = three().with_two_rounds().start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    let increment = format!("INCR {key}");
    delay_all(&cluster, 4);
    let (reply, ()) = tokio::join!(cluster.call(0, &increment), async {
        cluster.sleep_ms(10).await;
        assert_eq!(cluster.get(0, &key).await, ClientReply::value("1"));
        promise(&cluster, &[1, 2], &key);
    });
    assert_eq!([reply, cluster.call(0, &increment).await], [":1", ":2"].map(ClientReply::value));
}

/// Each key has a quorum of promises, but only the proposer could accept both writes, and its clients read them at once.
#[tokio::test(start_paused = true)]
async fn a_transaction_of_which_each_replica_refuses_another_key_begins_again() {
    let cluster = three().skews_ms(&[0, 1_000, 1_000]).start().await;
    delay_all(&cluster, 4);
    promise(&cluster, &[1], "a");
    promise(&cluster, &[2], "b");
    let transaction = read_and_write(2, "v", "a! b!");
    let (reply, _) = tokio::join!(cluster.call(0, &transaction), async {
        cluster.sleep_ms(10).await;
        cluster.value_at(0, "a")
    });
    assert_eq!(reply, ClientReply::value("- -"));
}

#[tokio::test(start_paused = true)]
async fn a_transaction_reads_a_key_that_is_set_more_often_than_its_messages_travel() {
    let cluster = three().with(|config| config.request_timeout_ms = 1_000).start().await;
    delay_all(&cluster, 5);
    let set = |number: u64| {
        let cluster = Arc::clone(&cluster);
        tokio::spawn(async move {
            cluster.sleep_ms(number).await;
            cluster.set(1, "hot", "v").await
        })
    };
    let sets: Vec<_> = (0..1_500).map(set).collect();
    cluster.sleep_ms(50).await;
    for transaction in ["hot cold", "hot cold!", "hot! cold"] {
        let reply = cluster.call(0, &read_and_write(2, "v", transaction)).await;
        assert!(matches!(reply, ClientReply::Value(_)), "{transaction}: {reply:?}");
    }
    for set in sets {
        let reply = set.await.unwrap();
        assert!(reply.is_done(), "{reply:?}");
    }
}

/// Node 2 has missed the key's writes while it was cut off, and the proposer of its update cannot reach it yet.
#[tokio::test(start_paused = true)]
async fn a_node_that_lacks_an_update_of_its_client_does_not_read_its_own_copy() {
    let cluster = three().without_anti_entropy().hint_bytes_max(0).start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    assert!(cluster.set(0, &key, "1").await.is_done());
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    assert!(cluster.set(0, &key, "23").await.is_done());
    cluster.network.heal_all();
    cluster.until_in_sync().await;
    cluster.network.set_delay(index(2), index(0), Duration::from_millis(10));

    assert_eq!(cluster.call(2, &format!("INCR {key}")).await, ClientReply::value(":24"));
    cluster.sleep_ms(5_000).await;
    assert_eq!(cluster.get(2, &key).await, ClientReply::value("24"));
    cluster.isolate(2);
    assert_eq!(cluster.get(2, &key).await, ClientReply::value("24"), "the read has repaired its copy");
}

#[tokio::test(start_paused = true)]
async fn a_script_runs_once_whatever_its_own_error_says() {
    let own_errors =
        ["NOQUORUM too few votes", "NOQUORUM 0 of 2 acks; reverted (its keys were in use by the node with number 1)"];
    let cluster = three().start().await;
    let mut runs = 0;
    for (node, error) in cluster.indices().flat_map(|node| own_errors.iter().map(move |error| (node, error))) {
        let source =
            format!("redis.call('INCR', KEYS[1]) redis.call('INCR', KEYS[2]) return redis.error_reply('{error}')");
        let words = ["REVAL", "RW", "0", &source, "2 0", "{t}a", "{t}b"].map(|word| Bytes::from(word.to_owned()));
        let script = parse_update(words.into(), Protocol::Resp2).unwrap();
        assert_eq!(cluster.node(node).update(vec![script]).await, [format!("-{error}\r\n")]);
        runs += 1;
        assert_eq!(cluster.call(0, "INCRBY {t}a 0").await, ClientReply::value(&format!(":{runs}")));
    }
}
