//! RENAME, RENAMENX and COPY between keys with different replicas, where a transaction has limits or is impossible.

use super::*;

/// A cluster, and two keys that have no replica in common.
async fn keys_apart(quorums: (u16, u16, u16)) -> (Arc<TestCluster>, [String; 2]) {
    let replicas = usize::from(quorums.0);
    let cluster = Setup::new(2 * quorums.0, quorums).with(|config| config.virtual_nodes = 64).start().await;
    let nodes: Vec<usize> = cluster.indices().collect();
    let keys = [cluster.key_kept_by(&nodes[..replicas]), cluster.key_kept_by(&nodes[replicas..])];
    (cluster, keys)
}

/// Quorums that allow no transaction of such keys: one copy, and a W that is no majority.
const WITHOUT_TRANSACTIONS: [(u16, u16, u16); 2] = [(1, 1, 1), (2, 1, 2)];

#[tokio::test(start_paused = true)]
async fn without_transactions_the_replies_are_those_of_redis() {
    for quorums in WITHOUT_TRANSACTIONS {
        let (cluster, [a, b]) = keys_apart(quorums).await;
        let mut client = cluster.connect(0);
        for (command, reply) in [
            ("RENAME <a> <b>", "-ERR no such key"),
            ("RENAMENX <a> <b>", "-ERR no such key"),
            ("COPY <a> <b>", ":0"),
            ("SET <a> first PXAT 9000000000000", "+OK"),
            ("RPUSH <b> second", ":1"),
            ("RENAMENX <a> <b>", ":0"),
            ("COPY <a> <b>", ":0"),
            ("LLEN <b>", ":1"),
            ("RENAME <a> <b>", "+OK"),
            ("EXISTS <a>", ":0"),
            ("PEXPIRETIME <b>", ":9000000000000"),
            ("RENAMENX <b> <a>", ":1"),
            ("COPY <a> <b>", ":1"),
            ("MGET <a> <b>", "*2\r\n$5\r\nfirst\r\n$5\r\nfirst"),
            ("DEL <a>", ":1"),
            ("JSON.SET <a> $ [1,2]", "+OK"),
            ("COPY <a> <b> REPLACE", ":1"),
            ("JSON.GET <b>", "$5\r\n[1,2]"),
            ("TTL <b>", ":-1"),
        ] {
            let command = command.replace("<a>", &a).replace("<b>", &b);
            assert_eq!(client.last_reply(&[&command]).await, reply, "{command} with {quorums:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn without_transactions_a_rename_deletes_no_write_that_it_has_not_copied() {
    for quorums in WITHOUT_TRANSACTIONS {
        let (cluster, [a, b]) = keys_apart(quorums).await;
        assert!(cluster.set(0, &a, "old").await.is_done());
        cluster.delay(0, &cluster.replicas_of(&b), 10);
        let mut client = cluster.connect(0);
        client.send(&[format!("RENAME {a} {b}")]);
        cluster.sleep_ms(5).await;
        assert!(cluster.set(0, &a, "new").await.is_done());

        assert!(client.reply().await.unwrap().starts_with("-TRYAGAIN the key has changed"), "{quorums:?}");
        assert_eq!(cluster.get(0, &a).await, ClientReply::value("new"));
        assert_eq!(client.last_reply(&[&format!("RENAME {a} {b}")]).await, "+OK");
        assert_eq!(cluster.get(0, &b).await, ClientReply::value("new"));
    }
}

#[tokio::test(start_paused = true)]
async fn without_transactions_the_source_stays_if_the_destination_cannot_be_written() {
    let (cluster, [a, b]) = keys_apart((1, 1, 1)).await;
    assert!(cluster.set(0, &a, "value").await.is_done());
    cluster.crash(1);
    cluster.until_unlinked(1).await;
    assert!(matches!(cluster.call(0, &format!("RENAME {a} {b}")).await, ClientReply::NotWritten(_)));
    assert_eq!(cluster.get(0, &a).await, ClientReply::value("value"));
}

#[tokio::test(start_paused = true)]
async fn a_large_value_is_renamed_within_the_limit_of_a_transaction_and_stays_beyond_it() {
    let (cluster, [a, b]) = keys_apart((3, 2, 2)).await;
    let mut client = cluster.connect(0);
    assert_eq!(client.last_reply(&[&format!("SETRANGE {a} 5999999 x")]).await, ":6000000");
    assert_eq!(client.last_reply(&[&format!("RENAME {a} {b}")]).await, "+OK");

    cluster.call(0, "CLUSTER SET transaction_bytes_max 4194304").await;
    cluster.until_stable().await;
    for command in ["RENAME", "RENAMENX", "COPY"] {
        let refusal = client.last_reply(&[&format!("{command} {b} {a}")]).await;
        assert!(refusal.starts_with("-CROSSSLOT") && refusal.contains("4 MiB"), "{command}: {refusal}");
        assert_eq!(client.last_reply(&[&format!("EXISTS {a}")]).await, ":0");
        assert_eq!(client.last_reply(&[&format!("STRLEN {b}")]).await, ":6000000");
    }
}
