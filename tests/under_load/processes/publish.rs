//! Messages between the clients of several nodes, while nodes hang and die.

use super::*;

fn message(channel: &str, payload: &str) -> Reply {
    Reply::Array(["message", channel, payload].map(Reply::bulk).into())
}

fn subscribe(cluster: &Cluster, index: usize, channel: &str) -> RawClient {
    let mut client = cluster.node(index).client();
    let confirmation = Reply::Array(vec![Reply::bulk("subscribe"), Reply::bulk(channel), Reply::Integer(1)]);
    assert_eq!(client.ask(&["SUBSCRIBE", channel]), confirmation);
    client
}

#[test]
fn messages_reach_all_nodes_in_order_and_those_that_live_if_one_dies() {
    let mut cluster = Cluster::start(&Layout::of(3));
    let mut publisher = cluster.node(0).client();
    // What is published before anybody listens makes the nodes promise that they have no subscribers.
    assert_eq!(publisher.ask(&["PUBLISH", "news", "early"]), Reply::Integer(0));
    let mut subscribers: Vec<RawClient> = (0..3).map(|index| subscribe(&cluster, index, "news")).collect();

    // When many messages are published in one pipeline
    let numbers: Vec<String> = (0..1000).map(|number| number.to_string()).collect();
    publisher.send(numbers.iter().flat_map(|number| command(&["PUBLISH", "news", number])).collect::<Vec<u8>>());
    // Then each subscriber gets each once and in order, and the publisher learns of all three.
    for number in &numbers {
        assert_eq!(publisher.reply(), Reply::Integer(3));
        for subscriber in &mut subscribers {
            assert_eq!(subscriber.reply(), message("news", number));
        }
    }
    let counts = Reply::Array(vec![Reply::bulk("news"), Reply::Integer(3), Reply::bulk("x"), Reply::Integer(0)]);
    assert_eq!(cluster.node(1).client().ask(&["PUBSUB", "NUMSUB", "news", "x"]), counts);

    // When a node hangs, then the publisher gets its reply without it.
    cluster.node(2).signal(Signal::Stop);
    assert_eq!(publisher.ask(&["PUBLISH", "news", "while one hangs"]), Reply::Integer(2));

    // When it dies, then the others go on.
    cluster.kill(2);
    wait_until("the loss is noticed", || cluster.node(0).info("peers_up").as_deref() == Some("1"));
    assert_eq!(publisher.ask(&["PUBLISH", "news", "after a death"]), Reply::Integer(2));
    for subscriber in &mut subscribers[..2] {
        assert_eq!(subscriber.reply(), message("news", "while one hangs"));
        assert_eq!(subscriber.reply(), message("news", "after a death"));
    }

    // When it is back, then its clients can subscribe again.
    cluster.spawn(2);
    cluster.wait_all_ready();
    let mut back = subscribe(&cluster, 2, "news");
    assert_eq!(publisher.ask(&["PUBLISH", "news", "again"]), Reply::Integer(3));
    assert_eq!(back.reply(), message("news", "again"));
}

#[test]
fn a_subscriber_sees_what_was_written_before_the_message() {
    let cluster = Cluster::start(&Layout::of(3));
    let (mut publisher, mut reader) = (cluster.node(0).client(), cluster.node(2).client());
    let mut subscriber = subscribe(&cluster, 2, "changed");
    for number in (0..500).map(|number: u32| number.to_string()) {
        publisher.send([command(&["SET", "key", &number]), command(&["PUBLISH", "changed", &number])].concat());
        assert_eq!(subscriber.reply(), message("changed", &number));
        assert_eq!(reader.ask(&["GET", "key"]), Reply::bulk(&number));
        assert_eq!((publisher.reply(), publisher.reply()), (Reply::ok(), Reply::Integer(1)));
    }
    // Updates are carried out by one of the three nodes, which depends on the key.
    for number in 1..=100_i64 {
        for key in ["a", "b", "c", "d"] {
            assert_eq!(publisher.ask(&["INCR", key]), Reply::Integer(number));
            publisher.send(command(&["PUBLISH", "changed", key]));
            assert_eq!(subscriber.reply(), message("changed", key));
            assert_eq!(reader.ask(&["GET", key]), Reply::bulk(&number.to_string()));
            assert_eq!(publisher.reply(), Reply::Integer(1));
        }
    }
}

#[test]
fn a_subscriber_that_does_not_read_is_closed_and_one_that_leaves_is_forgotten() {
    let server = "client_output_buffer_limit = \"pubsub 1mb 0 0\"".to_owned();
    let cluster = Cluster::start(&Layout { server, ..Layout::of(1) });
    let (mut publisher, payload) = (cluster.node(0).client(), "x".repeat(100_000));
    let _stalled = subscribe(&cluster, 0, "news");
    wait_until("the stalled subscriber is closed", || {
        publisher.ask(&["PUBLISH", "news", &payload]) == Reply::Integer(0)
    });
    wait_until("the log tells of it", || cluster.node(0).log().contains("it did not take its messages in time"));

    drop(subscribe(&cluster, 0, "news"));
    wait_until("nobody is subscribed", || cluster.node(0).info("pubsub_channels").as_deref() == Some("0"));
}

#[test]
fn sigterm_ends_subscribers_too() {
    let mut cluster = Cluster::start(&Layout::of(1));
    let mut subscriber = subscribe(&cluster, 0, "news");
    let mut node = cluster.detach(0);
    node.signal(Signal::Terminate);
    assert_eq!(node.wait_for_exit(TIMEOUT).code(), Some(0));
    assert!(subscriber.is_closed());
}

#[test]
fn messages_of_transactions_have_the_order_of_their_writes_and_count_all_subscribers() {
    const CLIENTS: usize = 6;
    const CALLS: usize = 30;
    for nodes in [1, 3] {
        let cluster = Cluster::start(&Layout { request_timeout_ms: 5000, ..Layout::of(nodes) });
        let mut subscribers: Vec<RawClient> = (0..nodes).map(|index| subscribe(&cluster, index, "log")).collect();
        let mut by_pattern = cluster.node(0).client();
        by_pattern.ask(&["PSUBSCRIBE", "l*"]);
        let mut clients: Vec<_> = (0..CLIENTS).map(|index| cluster.node(index % nodes).client()).collect();
        for (index, client) in clients.iter_mut().enumerate() {
            let name = index.to_string();
            let commands: [&[&str]; 4] = [&["MULTI"], &["PUBLISH", "log", &name], &["RPUSH", "list", &name], &["EXEC"]];
            client.send(commands.map(command).concat().repeat(CALLS));
        }
        let mut written = vec![String::new(); CLIENTS * CALLS];
        for (index, client) in clients.iter_mut().enumerate() {
            for _ in 0..CALLS {
                let [.., Reply::Array(replies)] = [(); 4].map(|()| client.reply()) else { panic!("EXEC has failed") };
                let [Reply::Integer(count), Reply::Integer(length)] = replies[..] else { panic!("{replies:?}") };
                assert_eq!(usize::try_from(count), Ok(nodes + 1));
                written[usize::try_from(length).unwrap() - 1] = index.to_string();
            }
        }
        for subscriber in &mut subscribers {
            for name in &written {
                assert_eq!(subscriber.reply(), message("log", name));
            }
        }
    }
}

#[test]
fn a_message_to_the_publisher_itself_comes_after_the_reply_of_its_transaction() {
    let cluster = Cluster::start(&Layout::of(1));
    let mut client = cluster.node(0).client();
    client.send("HELLO 3\r\nSUBSCRIBE c\r\nMULTI\r\nPUBLISH c own\r\nPING\r\nEXEC\r\n");
    let (mut stream, mut received) = (client.stream(), Vec::new());
    while !received.ends_with(b"own\r\n") {
        let mut byte = [0];
        std::io::Read::read_exact(&mut stream, &mut byte).unwrap();
        received.extend(byte);
    }
    let received = String::from_utf8_lossy(&received).replace("\r\n", " ");
    assert!(received.ends_with("+QUEUED *2 :1 +PONG >3 $7 message $1 c $3 own "), "{received}");
}

#[test]
fn no_message_stands_within_the_reply_to_exec() {
    let cluster = Cluster::start(&Layout::of(3));
    let message = Reply::Push(["message", "news", "a"].map(Reply::bulk).into());
    for second in ["PUBLISH other b", "UNSUBSCRIBE news", "HELLO 3"] {
        let mut client = cluster.node(0).client();
        for line in ["HELLO 3", "SUBSCRIBE news", "INCR count", "MULTI", "PUBLISH news a", second] {
            assert!(!ask(&mut client, line).is_error(""), "{line}");
        }
        let reply = ask(&mut client, "EXEC");
        assert!(matches!(&reply, Reply::Array(replies) if !replies.contains(&message)), "{second}: {reply:?}");
        assert_eq!(client.reply(), message);
        assert_eq!(ask(&mut client, "ECHO next"), Reply::bulk("next"));
    }
}
