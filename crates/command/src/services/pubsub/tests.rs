//! The commands of one client on a node without peers. Replies were recorded from redis-server 7.0.15.

use std::sync::Arc;

use ringkv_cluster::coordinator::Outcomes;

use super::*;
use crate::RequestBatch;
use crate::testing::{TestBench, request};

/// The reply in one line, with the messages that it brings.
fn asked(bench: &mut TestBench, request: &str) -> String {
    bench.ask(request).replace("\r\n", " ")
}

#[test]
fn confirmations_count_channels_and_patterns_but_shard_channels_apart() {
    let mut bench = TestBench::single_node();
    for (request, reply) in [
        ("SUBSCRIBE a", "*3 $9 subscribe $1 a :1 "),
        ("PSUBSCRIBE b* b*", "*3 $10 psubscribe $2 b* :2 *3 $10 psubscribe $2 b* :2 "),
        ("SSUBSCRIBE a", "*3 $10 ssubscribe $1 a :1 "),
        ("UNSUBSCRIBE x", "*3 $11 unsubscribe $1 x :2 "),
        ("UNSUBSCRIBE", "*3 $11 unsubscribe $1 a :1 "),
        ("UNSUBSCRIBE", "*3 $11 unsubscribe $-1 :1 "),
        ("SUNSUBSCRIBE", "*3 $12 sunsubscribe $1 a :0 "),
        ("PUNSUBSCRIBE", "*3 $12 punsubscribe $2 b* :0 "),
    ] {
        assert_eq!(asked(&mut bench, request), reply, "{request}");
    }
    assert!(!bench.client.info().subscriptions.any());
}

#[test]
fn a_subscriber_may_do_little_in_resp2_and_everything_in_resp3() {
    let mut bench = TestBench::single_node();
    bench.ask("SUBSCRIBE c");
    let refusal = "-ERR Can't execute 'client|id': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed \
                   in this context\r\n";
    assert_eq!(bench.ask("CLIENT ID"), refusal);
    assert_eq!(asked(&mut bench, "PING x"), "*2 $4 pong $1 x ");
    bench.ask("UNSUBSCRIBE c");
    assert_eq!(bench.ask("PING"), "+PONG\r\n");
    bench.ask("HELLO 3");
    assert_eq!(asked(&mut bench, "SUBSCRIBE c"), ">3 $9 subscribe $1 c :1 ");
    assert_eq!((bench.ask("PING").as_str(), bench.ask("GET k").as_str()), ("+PONG\r\n", "_\r\n"));
    assert!(bench.ask("CLIENT INFO").contains(" flags=P db=0 sub=1 psub=0 ssub=0 "));
}

#[test]
fn a_message_has_its_place_among_the_replies_that_depend_on_it() {
    let mut bench = TestBench::single_node();
    bench.ask("HELLO 3");
    bench.ask("SUBSCRIBE c");
    assert_eq!(asked(&mut bench, "PUBLISH c x"), ":1 >3 $7 message $1 c $1 x ");
    let publish = |bench: &TestBench| {
        let message = Message { is_sharded: false, channel: b"c", payload: b"y" };
        assert_eq!(bench.server.node.subscriptions.deliver(message), 1);
    };
    publish(&bench);
    assert_eq!(asked(&mut bench, "UNSUBSCRIBE c"), ">3 $7 message $1 c $1 y >3 $11 unsubscribe $1 c :0 ");
    bench.ask("SUBSCRIBE c");
    publish(&bench);
    assert!(asked(&mut bench, "HELLO 2").starts_with(">3 $7 message $1 c $1 y *14 "));
    publish(&bench);
    assert_eq!(asked(&mut bench, "RESET"), "*3 $7 message $1 c $1 y +RESET ");
    assert_eq!(asked(&mut bench, "PUBLISH c x"), ":0 ");
}

#[test]
fn a_client_without_replies_gets_confirmations_and_messages() {
    let mut bench = TestBench::single_node();
    bench.ask("CLIENT REPLY OFF");
    assert_eq!(bench.ask("SUBSCRIBE c"), "");
    let feed = Arc::clone(&bench.state.subscriber.as_ref().unwrap().feed);
    assert_eq!(feed.take_all().concat(), b"*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n");
}

#[test]
fn many_names_are_spread_over_several_batches() {
    let mut bench = TestBench::single_node();
    let names: Vec<String> = (0..=NAMES_PER_BATCH).map(|number| format!("channel-{number}")).collect();
    let words = ["SUBSCRIBE".to_owned()].into_iter().chain(names).map(|word| format!("${}\r\n{word}\r\n", word.len()));
    let subscribe = format!("*{}\r\n{}", NAMES_PER_BATCH + 2, words.collect::<String>());
    let mut batch = RequestBatch::default();
    assert_eq!(bench.dispatch_first(&request(&subscribe), &mut batch), Flow::Resume(NAMES_PER_BATCH + 1));
    batch.finish(Outcomes::new(), Vec::new());
    assert_eq!(memchr::memmem::find_iter(&batch.out, "subscribe").count(), NAMES_PER_BATCH);
    bench.ask("SUBSCRIBE other");
    assert_eq!(bench.ask_with_flow("UNSUBSCRIBE").1, Flow::Resume(1));
}

#[tokio::test]
async fn pubsub_lists_and_counts() {
    let mut bench = TestBench::single_node();
    bench.ask("HELLO 3");
    bench.ask("SUBSCRIBE a1 b");
    bench.ask("PSUBSCRIBE a* b*");
    bench.ask("SSUBSCRIBE s");
    for (request, reply) in [
        ("PUBSUB CHANNELS", "*2 $2 a1 $1 b "),
        ("PUBSUB CHANNELS a*", "*1 $2 a1 "),
        ("PUBSUB NUMSUB b x b", "*6 $1 b :1 $1 x :0 $1 b :1 "),
        ("PUBSUB NUMSUB", "*0 "),
        ("PUBSUB NUMPAT", ":2 "),
        ("PUBSUB SHARDCHANNELS", "*1 $1 s "),
        ("PUBSUB SHARDNUMSUB s b", "*4 $1 s :1 $1 b :0 "),
    ] {
        assert_eq!(bench.ask_and_wait(request).await.replace("\r\n", " "), reply, "{request}");
    }
    assert!(bench.ask("INFO stats").contains("pubsub_channels:2\r\npubsub_patterns:2\r\npubsubshard_channels:1\r\n"));
}
