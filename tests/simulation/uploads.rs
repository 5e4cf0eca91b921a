//! Scenarios for the option UPLOAD of RESTORE. `tests/nodes/transfer/uploads.rs` has the tools that use it.

use bytes::Bytes;
use ringkv::codec::reply;
use ringkv::rdb;
use ringkv::value::Value;

use crate::support::cluster::{Setup, TestCluster};

/// The reply to `RESTORE key time payload options`, with the payload of the string `part`.
async fn restore(cluster: &TestCluster, node: usize, line: &str, part: &'static str) -> String {
    let payload = rdb::dump(Value::from(Bytes::from(part)).as_ref());
    let mut words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    words.insert(3, &payload);
    let mut request = Vec::new();
    reply::array(&mut request, words.len());
    for word in words {
        reply::bulk(&mut request, word);
    }
    let mut client = cluster.connect(node);
    client.send_bytes(&request);
    client.reply().await.unwrap()
}

fn stored_keys(cluster: &TestCluster) -> usize {
    cluster.indices().map(|node| cluster.node(node).replica().store.counts().live_keys).sum()
}

#[tokio::test(start_paused = true)]
async fn the_parts_of_an_upload_become_one_value_through_any_nodes() {
    let cluster = Setup::new(5, (3, 2, 2)).start().await;
    assert_eq!(restore(&cluster, 0, "RESTORE k 60000 UPLOAD 1 APPEND 0", "ab").await, "+OK");
    assert_eq!(restore(&cluster, 1, "RESTORE k 60000 UPLOAD 2 APPEND 0", "other").await, "+OK");
    assert_eq!(restore(&cluster, 2, "RESTORE k 60000 UPLOAD 1 APPEND 2", "c").await, "+OK");
    assert_eq!(cluster.connect(3).last_reply(&["EXISTS k"]).await, ":0");

    assert_eq!(restore(&cluster, 3, "RESTORE k 0 UPLOAD 1 COMMIT", "").await, "*3\r\n:1\r\n:1\r\n:0");
    assert_eq!(restore(&cluster, 4, "RESTORE k 0 UPLOAD 2 COMMIT", "").await, "*3\r\n:1\r\n:0\r\n:1");
    assert_eq!(cluster.connect(0).last_reply(&["GET k"]).await, "$3\r\nabc");
    assert_eq!(cluster.connect(0).last_reply(&["PTTL k"]).await, ":-1");
    cluster.wait_until("only the key is left", |cluster| stored_keys(cluster) == 3).await;
}

#[tokio::test(start_paused = true)]
async fn the_parts_of_an_upload_expire_without_an_event() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let mut subscriber = cluster.connect(1);
    subscriber.last_reply(&["CONFIG SET notify-keyspace-events AKE", "PSUBSCRIBE *"]).await;
    assert!(restore(&cluster, 0, "RESTORE k 0 UPLOAD 1 APPEND 0", "ab").await.starts_with("-ERR invalid expire time"));
    assert_eq!(restore(&cluster, 0, "RESTORE k 500 UPLOAD 1 APPEND 0", "ab").await, "+OK");
    assert!(stored_keys(&cluster) > 0);

    cluster.wait_until("the parts have expired", |cluster| stored_keys(cluster) == 0).await;
    cluster.sleep_ms(1000).await;
    cluster.connect(0).last_reply(&["PUBLISH end now"]).await;
    assert!(subscriber.reply().await.unwrap().ends_with("now"));
}

#[tokio::test(start_paused = true)]
async fn no_upload_begins_while_a_node_would_list_its_key() {
    let cluster = Setup::new(3, (3, 2, 2)).old_release(&[2]).start().await;
    assert!(restore(&cluster, 0, "RESTORE k 500 UPLOAD 1 APPEND 0", "ab").await.starts_with("-ERR UPLOAD is refused"));
    assert_eq!(stored_keys(&cluster), 0);
}
