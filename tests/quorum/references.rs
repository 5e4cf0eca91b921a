//! RENAME, COPY and MOVE of a large value, which the replicas take from their own copies.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::support::equality::{difference, until_equal};
use super::*;

/// Smaller values are sent whole.
const VALUE_BYTES: usize = 1 << 20;

/// Each of these gives the key `{k}old` a value of at least [`VALUE_BYTES`].
fn fillings() -> [String; 3] {
    let members: Vec<_> = (0..1000).map(|number| format!("{number:0>1100}")).collect();
    [
        format!("SET {{k}}old {}", "v".repeat(VALUE_BYTES)),
        format!("SETRANGE {{k}}old {VALUE_BYTES} end"),
        format!("SADD {{k}}old {}", members.join(" ")),
    ]
}

fn keys() -> [String; 2] {
    ["{k}old", "{k}new"].map(String::from)
}

/// Counts what the nodes send each other from now on.
fn count_traffic(cluster: &TestCluster) -> Arc<AtomicUsize> {
    let sent = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&sent);
    cluster.network.watch(move |bytes| {
        counted.fetch_add(bytes.len(), Ordering::Relaxed);
    });
    sent
}

async fn payload_of(cluster: &TestCluster, node: usize, key: &str) -> Option<String> {
    cluster.connect(node).pipeline(&[format!("DUMP {key}")]).await.remove(0)
}

#[tokio::test(start_paused = true)]
async fn replicas_that_have_a_value_are_not_sent_it_again() {
    let requests: [&[&str]; 4] = [
        &["RENAME {k}old {k}new"],
        &["COPY {k}old {k}new REPLACE"],
        &["MULTI", "PERSIST {k}old", "DEL {k}new", "RENAMENX {k}old {k}new", "EXEC"],
        &["EVAL return(redis.call('RENAME',KEYS[1],KEYS[2])) 2 {k}old {k}new"],
    ];
    for nodes in [3, 5] {
        let cluster = Setup::new(nodes, (3, 2, 2)).without_anti_entropy().start().await;
        let sent = count_traffic(&cluster);
        for (filling, request) in fillings().iter().flat_map(|filling| requests.map(|request| (filling, request))) {
            let node = cluster.replicas_of("{k}old")[1];
            cluster.call_all(node, &["DEL {k}old {k}new", filling]).await;
            let payload = payload_of(&cluster, node, "{k}old").await;
            cluster.sleep_ms(200).await;
            sent.store(0, Ordering::Relaxed);
            cluster.call_all(node, request).await;
            cluster.sleep_ms(200).await;
            let case = format!("{request:?} after {filling:.8} on {nodes} nodes");
            assert!(sent.load(Ordering::Relaxed) < VALUE_BYTES / 20, "{case}: {sent:?}");
            assert_eq!(difference(&cluster, &keys()), None, "{case}");
            assert!(payload_of(&cluster, node, "{k}new").await == payload, "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn nor_for_another_database() {
    let cluster = three().without_anti_entropy().start().await;
    cluster.call(0, &fillings()[2]).await;
    cluster.sleep_ms(200).await;
    let sent = count_traffic(&cluster);
    assert_eq!(cluster.call(0, "MOVE {k}old 1").await, ClientReply::value(":1"));
    cluster.sleep_ms(200).await;
    assert!(sent.load(Ordering::Relaxed) < VALUE_BYTES / 20, "{sent:?}");
    for node in cluster.indices() {
        assert_eq!(cluster.connect(node).last_reply(&["SELECT 1", "SCARD {k}old"]).await, ":1000");
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_with_an_older_value_of_the_source_gets_the_new_one() {
    let cluster = three().without_anti_entropy().start().await;
    let [proposer, _, behind] = cluster.replicas_of("{k}old")[..] else { panic!("the key has three replicas") };
    cluster.call(proposer, &fillings()[2]).await;
    cluster.sleep_ms(200).await;
    cluster.isolate(behind);
    cluster.until_unlinked(behind).await;
    cluster.call(proposer, "SADD {k}old missed").await;
    cluster.network.heal_all();
    cluster.until_in_sync().await;
    assert!(cluster.version_at(behind, "{k}old") < cluster.version_at(proposer, "{k}old"));
    assert!(cluster.call(proposer, "RENAME {k}old {k}new").await == ClientReply::value("+OK"));
    cluster.sleep_ms(2000).await;
    assert_eq!(difference(&cluster, &keys()), None);
    assert_eq!(cluster.call(behind, "SCARD {k}new").await, ClientReply::value(":1001"));
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_has_missed_a_rename_catches_up() {
    for filling in fillings() {
        let cluster = three().start().await;
        cluster.call(0, &filling).await;
        cluster.sleep_ms(200).await;
        cluster.isolate(2);
        cluster.until_unlinked(2).await;
        assert!(cluster.call(0, "RENAME {k}old {k}new").await == ClientReply::value("+OK"));
        cluster.network.heal_all();
        assert_eq!(until_equal(&cluster, &keys()).await, Ok(()));
        assert_eq!(cluster.call(2, "EXISTS {k}old {k}new {k}new").await, ClientReply::value(":2"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_rename_whose_messages_are_cut_off_at_any_time_keeps_the_value_under_one_name() {
    for delay_ms in (0..70).step_by(5) {
        let cluster = Setup::new(3, (3, 2, 2)).start().await;
        let [proposer, near, far] = cluster.replicas_of("{k}old")[..] else { panic!("the key has three replicas") };
        cluster.call(proposer, &fillings()[2]).await;
        cluster.sleep_ms(200).await;
        cluster.delay(proposer, &[near], 10);
        cluster.delay(proposer, &[far], 25);
        let client = cluster.connect(proposer);
        client.send(&["RENAME {k}old {k}new"]);
        cluster.sleep_ms(delay_ms).await;
        cluster.isolate(proposer);
        cluster.crash(proposer);
        cluster.sleep_ms(5000).await;
        let counts = cluster.connect(far).last_reply(&["MULTI", "SCARD {k}old", "SCARD {k}new", "EXEC"]).await;
        assert!(["*2\r\n:1000\r\n:0", "*2\r\n:0\r\n:1000"].contains(&&counts[..]), "after {delay_ms} ms: {counts}");
    }
}
