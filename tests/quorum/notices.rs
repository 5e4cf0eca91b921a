//! What an update costs in messages: nobody waits for an ack, the end of an intent needs no message of its own, and a PUBLISH in a
//! transaction asks nobody.

use std::sync::Mutex;

use super::one_round::{counts, timed, with_default_timeout};
use super::*;

const ROUND_TRIP_MS: u64 = 20;
const TRANSACTION: [&str; 4] = ["MULTI", "INCR {k}a", "INCR {k}b", "EXEC"];
/// Replies with the value of its key, which it increments first if its argument is 1.
const SCRIPT: &str = "EVAL if(ARGV[1]=='1')then(redis.call)('INCR',KEYS[1])end;return(redis.call('GET',KEYS[1])) 1 k";

/// Notes the requests that nodes send each other from now on. The result says when each one was sent that has some text.
fn watch(cluster: &TestCluster) -> impl Fn(&str) -> Vec<Instant> + use<> {
    let sent = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&sent);
    cluster.network.watch(move |requests| {
        noted.lock().unwrap().push((Instant::now(), String::from_utf8_lossy(requests).into_owned()));
    });
    move |text| sent.lock().unwrap().iter().filter(|(_, requests)| requests.contains(text)).map(|(at, _)| *at).collect()
}

#[tokio::test(start_paused = true)]
async fn the_end_of_an_intent_leaves_with_the_next_message_or_after_a_millisecond() {
    let cluster = with_default_timeout(three()).await;
    cluster.assign("{k}a", 0);
    let sent = watch(&cluster);
    cluster.connect(1).last_reply(&TRANSACTION).await;
    cluster.sleep_ms(ROUND_TRIP_MS).await;
    let [result] = sent("RDONE")[..] else { panic!("the transaction is forwarded once") };
    assert_eq!(sent("RESOLVE"), [result, result + Duration::from_millis(1)]);
    assert!(cluster.indices().all(|node| !cluster.node(node).replica().store.has_intents()));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_only_gets_notices_is_never_suspect() {
    let cluster = with_default_timeout(Setup::new(4, (3, 2, 1))).await;
    let key = cluster.key_on(&[0, 1, 2]);
    for pause_ms in [0, 30, 110, 400, 1500] {
        for _ in 0..5 {
            assert_eq!(timed(&cluster, 3, &format!("INCR {key}")).await.1, 2);
            for _ in 0..=pause_ms / 10 {
                cluster.sleep_ms(10).await;
                let health = |from, to| cluster.node(from).coordinator.peers.health(index(to));
                assert_eq!([health(3, 0), health(0, 3)], [ringkv::peer::Health::Alive; 2]);
            }
        }
    }
}

/// The ack of the call is still at the proposer, and that of the result at the client's node.
#[tokio::test(start_paused = true)]
async fn a_reset_at_any_moment_of_a_forwarded_update_repeats_nothing() {
    for (from, to) in [(3, 0), (0, 3)] {
        let cluster = with_default_timeout(Setup::new(4, (3, 2, 1))).await;
        let command = format!("INCR {}", cluster.key_on(&[0, 1, 2]));
        for (count, reset_ms) in (1..).zip((1..3 * ROUND_TRIP_MS).step_by(4)) {
            let reset = async {
                cluster.sleep_ms(reset_ms).await;
                cluster.network.reset_link(index(from), index(to));
            };
            assert_eq!(tokio::join!(cluster.call(3, &command), reset).0, ClientReply::value(&format!(":{count}")));
            cluster.sleep_ms(1000).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_counts_the_subscribers_of_other_nodes_without_asking() {
    let cluster = with_default_timeout(three()).await;
    let mut subscriber = cluster.connect(2);
    let mut publisher = cluster.connect(0);
    let mut receivers = async || {
        let reply = publisher.last_reply(&["MULTI", "INCR k", "PUBLISH news a", "EXEC"]).await;
        reply.rsplit(':').next().unwrap().to_owned()
    };
    subscriber.call("SUBSCRIBE other").await;
    assert_eq!(receivers().await, "0");
    cluster.sleep_ms(5 * ROUND_TRIP_MS).await;
    let sent = watch(&cluster);
    subscriber.call("SUBSCRIBE news").await;
    assert_eq!(receivers().await, "1");
    assert!(subscriber.reply().await.unwrap().contains("message"));
    subscriber.call("UNSUBSCRIBE news").await;
    assert_eq!(receivers().await, "0");
    assert_eq!(sent("RSUBS"), []);
}

#[tokio::test(start_paused = true)]
async fn a_script_that_keeps_writing_nothing_is_read_where_its_client_is() {
    let cluster = with_default_timeout(three()).await;
    let call = async |node, writes: u8| {
        cluster.assign("k", 0);
        timed(&cluster, node, &format!("{SCRIPT} {writes}")).await
    };
    assert_eq!(call(1, 1).await, (ClientReply::value("1"), 2));
    for round_trips in [2, 2, 2, 2, 1, 1, 1, 1] {
        assert_eq!(call(1, 0).await, (ClientReply::value("1"), round_trips));
    }
    let proposed = counts(&cluster);
    assert_eq!(call(1, 0).await, (ClientReply::value("1"), 1));
    assert_eq!(counts(&cluster), proposed);
    assert_eq!(call(1, 1).await, (ClientReply::value("2"), 2), "a call that writes is proposed, once");

    // The copy of node 1 is behind, so it must not answer.
    cluster.network.set_delay(index(0), index(1), Duration::from_millis(100));
    assert_eq!(call(0, 1).await.0, ClientReply::value("3"));
    assert_eq!(cluster.value_at(1, "k").as_deref(), Some("2"));
    assert_eq!(call(1, 0).await.0, ClientReply::value("3"));
    assert_eq!(cluster.get(1, "k").await, ClientReply::value("3"));
}
