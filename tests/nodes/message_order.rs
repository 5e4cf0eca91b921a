//! Large messages are sent to other nodes in chunks, and no later message overtakes them.

use std::time::Duration;

use crate::harness::{Cluster, Layout, RawClient, Reply, command};

/// Writes its key if it has one, and publishes a message of each given length.
const PUBLISH: &str = "if KEYS[1] then redis.call('INCR', KEYS[1]) end \
                       for _, length in ipairs(ARGV) do redis.call('PUBLISH', 'c', ('x'):rep(length)) end";
const LARGE: usize = 1 << 20;

/// Three nodes, and a subscriber at the last. The link from the first to that is slower than the way through the second.
fn start(replication_factor: usize) -> (Cluster, RawClient) {
    let write_quorum = replication_factor / 2 + 1;
    let layout =
        Layout { replication_factor, write_quorum, has_proxies: true, request_timeout_ms: 20_000, ..Layout::of(3) };
    let cluster = Cluster::start(&layout);
    let mut subscriber = cluster.node(2).client();
    subscriber.ask(&["SUBSCRIBE", "c"]);
    cluster.links.as_ref().unwrap().delay_one_way(0, 2, Duration::from_millis(5));
    (cluster, subscriber)
}

fn script(key: Option<&str>, lengths: &[usize]) -> Vec<Vec<u8>> {
    let head = ["EVAL", PUBLISH, if key.is_some() { "1" } else { "0" }].into_iter().chain(key).map(str::to_owned);
    vec![command(&head.chain(lengths.iter().map(usize::to_string)).collect::<Vec<_>>())]
}

fn transaction(key: Option<&str>, lengths: &[usize]) -> Vec<Vec<u8>> {
    let mut commands = vec![command(&["MULTI"])];
    commands.extend(key.map(|key| command(&["INCR", key])));
    commands.extend(lengths.iter().map(|&length| command(&["PUBLISH", "c", &"x".repeat(length)])));
    commands.push(command(&["EXEC"]));
    commands
}

fn run(client: &mut RawClient, commands: &[Vec<u8>]) {
    client.send(commands.concat());
    for _ in commands {
        let reply = client.reply();
        assert!(!reply.is_error(""), "{reply:?}");
    }
}

fn next_length(subscriber: &mut RawClient) -> usize {
    let Reply::Array(message) = subscriber.reply() else { panic!("no message") };
    message[2].text().len()
}

#[test]
fn the_messages_of_an_update_keep_their_order_and_precede_those_after_its_reply() {
    for copies in [1, 3] {
        let (cluster, mut subscriber) = start(copies);
        let [mut first, mut second] = [0, 1].map(|node| cluster.node(node).client());
        for key in [None, Some("a"), Some("b"), Some("c")] {
            for update in [script, transaction] {
                run(&mut first, &update(key, &[1, 2 * LARGE, 2, LARGE]));
                assert_eq!(second.ask(&["PUBLISH", "c", "end"]), Reply::Integer(1));
                let lengths = [(); 5].map(|()| next_length(&mut subscriber));
                assert_eq!(lengths, [1, 2 * LARGE, 2, LARGE, 3], "{copies} copies, key {key:?}");
            }
        }
    }
}

#[test]
fn many_messages_that_are_too_large_together_for_the_ledger_are_not_overtaken() {
    let (cluster, mut subscriber) = start(3);
    let lengths = [LARGE - 1; 10];
    run(&mut cluster.node(0).client(), &script(Some("a"), &lengths));
    assert_eq!(cluster.node(1).client().ask(&["PUBLISH", "c", "end"]), Reply::Integer(1));
    assert_eq!(lengths.map(|_| next_length(&mut subscriber)), lengths);
}

#[test]
fn the_next_update_of_a_key_does_not_overtake_a_large_message() {
    let (cluster, mut subscriber) = start(3);
    let [mut first, mut second, mut near] = [0; 3].map(|node| cluster.node(node).client());
    near.ask(&["SUBSCRIBE", "c"]);
    first.send(script(Some("a"), &[8 * LARGE]).concat());
    assert_eq!(next_length(&mut near), 8 * LARGE);
    run(&mut second, &script(Some("a"), &[1]));
    assert_eq!([(); 2].map(|()| next_length(&mut subscriber)), [8 * LARGE, 1]);
}
