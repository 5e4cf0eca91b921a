//! What a client costs at worst: its memory is bounded and freed in the end, and others are served meanwhile.

use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::*;

#[test]
fn a_client_that_never_reads_costs_bounded_memory() {
    let measured = MeasuredNode::new();
    let stalled = stall(&measured);
    for _ in 0..100 {
        assert_serves(measured.node());
        assert!(measured.extra_bytes() < CLIENT_BYTES_MAX, "{} bytes", measured.extra_bytes());
    }
    drop(stalled);
    measured.assert_recovers();
}

#[test]
fn a_client_that_never_reads_can_be_killed() {
    let measured = MeasuredNode::new();
    let stalled = stall(&measured);
    let address = stalled.stream().local_addr().unwrap().to_string();
    let mut other = measured.client();
    assert_eq!(other.ask(&["CLIENT", "KILL", "ADDR", &address]), Reply::Integer(1));
    wait_until("it is gone from CLIENT LIST", || !other.ask(&["CLIENT", "LIST"]).text().contains(&address));
}

#[test]
fn a_thousand_idle_connections_cost_little() {
    const CONNECTIONS: usize = 1000;
    let measured = MeasuredNode::new();

    // When they have connected and been served once
    let mut clients: Vec<RawClient> = (0..CONNECTIONS).map(|_| measured.client()).collect();
    for client in &mut clients {
        assert_eq!(client.ask(&["PING"]), Reply::Simple("PONG".to_owned()));
    }
    // Then each costs its session and no buffer.
    let each = measured.extra_bytes() / CONNECTIONS;
    assert!(each < 16 << 10, "{each} bytes per idle connection");
    assert_serves(measured.node());

    // When each holds half a request
    for client in &mut clients {
        client.send(b"PING\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100\r\nhalf");
        assert_eq!(client.reply(), Reply::Simple("PONG".to_owned()));
    }
    // Then each costs at most one input buffer more.
    let each = measured.extra_bytes() / CONNECTIONS;
    assert!(each < 96 << 10, "{each} bytes per connection with half a request");

    drop(clients);
    measured.assert_recovers();
}

#[test]
fn a_large_value_in_small_pieces_arrives_in_linear_time() {
    let measured = MeasuredNode::new();
    let value = random_bytes(7, 64 * MEGABYTE);
    let mut client = measured.client();
    let before = measured.node().processor_time();
    for piece in command(&[b"SET", &b"large"[..], &value]).chunks(16 << 10) {
        client.send(piece);
    }
    assert_eq!(client.reply(), Reply::ok());
    let took = measured.node().processor_time().saturating_sub(before);
    assert!(took < Duration::from_secs(5), "SET took {took:?}");
    assert_eq!(client.ask(&["STRLEN", "large"]), Reply::Integer(64 << 20));
    assert!(client.ask(&["GET", "large"]) == Reply::Bulk(value), "another value came back");
    assert!(measured.extra_bytes() < 5 * 64 * MEGABYTE, "{} bytes", measured.extra_bytes());

    assert_eq!(client.ask(&["DEL", "large"]), Reply::Integer(1));
    measured.assert_recovers();
}

#[test]
fn nothing_is_allocated_ahead_of_what_a_client_has_sent() {
    let measured = MeasuredNode::new();
    let clients: Vec<RawClient> = (0..100)
        .map(|number| {
            let mut client = measured.client();
            let promise =
                if number % 2 == 0 { "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$536870912\r\n" } else { "*2147483647\r\n" };
            client.send(format!("PING\r\n{promise}"));
            assert_eq!(client.reply(), Reply::Simple("PONG".to_owned()));
            client
        })
        .collect();
    assert!(measured.extra_bytes() < 100 * 2 * MEGABYTE, "{} bytes for 100 promises", measured.extra_bytes());
    drop(clients);
    measured.assert_recovers();
}

#[test]
fn a_command_of_many_batches_stays_in_its_database() {
    const PAIRS: i64 = 20_000;
    let measured = MeasuredNode::new();
    let mut client = measured.client();
    for (database, keys) in [("0", PAIRS), ("1", PAIRS), ("0", 2 * PAIRS)] {
        let mut words = vec!["MSET".to_owned()];
        words.extend((0..PAIRS).flat_map(|number| [format!("{database} {keys} {number}"), "value".to_owned()]));
        assert_eq!(client.ask(&["SELECT", database]), Reply::ok());
        client.ask(&["DEL", "other"]);
        client.send(command(&words));
        assert_eq!(client.reply(), Reply::ok());
        assert_eq!(client.ask(&["DBSIZE"]), Reply::Integer(keys));
    }
}

#[test]
fn a_million_arguments_are_served_in_linear_time_and_let_others_through() {
    const PAIRS: usize = 500_000;
    let measured = MeasuredNode::new();
    let mut words = vec!["MSET".to_owned()];
    words.extend((0..PAIRS).flat_map(|number| [format!("key{number}"), format!("value{number}")]));
    let bytes = command(&words);
    let done = Arc::new(AtomicBool::new(false));
    let (mut client, sender_done) = (measured.client(), Arc::clone(&done));
    let before = measured.node().processor_time();
    let sender = thread::spawn(move || {
        for piece in bytes.chunks(16 << 10) {
            client.send(piece);
        }
        let reply = client.reply();
        sender_done.store(true, Ordering::Release);
        (reply, client)
    });
    while !done.load(Ordering::Acquire) {
        assert_serves(measured.node());
        // These requests count as the node's time, too, and must not be most of it.
        thread::sleep(Duration::from_millis(1));
    }
    let (reply, mut client) = sender.join().unwrap();
    assert_eq!(reply, Reply::ok());
    let took = measured.node().processor_time().saturating_sub(before);
    assert!(took < Duration::from_secs(5), "MSET and the clients beside it took {took:?}");
    assert_eq!(client.ask(&["DEL", "other"]), Reply::Integer(1));
    assert_eq!(client.ask(&["DBSIZE"]), Reply::Integer(500_000));

    // Every pair took effect, and as many keys can be read, counted and deleted at once.
    let keys = |name: &str| {
        command(&[&[name.to_owned()][..], &(0..PAIRS).map(|n| format!("key{n}")).collect::<Vec<_>>()].concat())
    };
    client.send(keys("MGET"));
    let Reply::Array(values) = client.reply() else { panic!("no array") };
    assert!(
        values.iter().enumerate().all(|(number, value)| *value == Reply::Bulk(format!("value{number}").into_bytes()))
    );
    client.send(keys("EXISTS"));
    assert_eq!(client.reply(), Reply::Integer(500_000));
    client.send(keys("DEL"));
    assert_eq!(client.reply(), Reply::Integer(500_000));
    assert_eq!(client.ask(&["DBSIZE"]), Reply::Integer(0));
    drop((client, words, values));
    measured.assert_recovers();
}

#[test]
fn a_value_mentioned_a_hundred_thousand_times_is_never_in_memory_as_often() {
    const MENTIONS: usize = 100_000;
    const READ_BYTES: usize = 300 * MEGABYTE;
    let measured = MeasuredNode::new();
    let mut client = measured.client();
    assert_eq!(client.ask(&[b"SET", &b"large"[..], &vec![b'v'; MEGABYTE]]), Reply::ok());
    client.send(command(&[&["MGET"][..], &vec!["large"; MENTIONS]].concat()));

    // Enough of the reply to show that it is streamed
    let mut buffer = vec![0; MEGABYTE];
    let mut read = 0;
    while read < READ_BYTES {
        let count = client.stream().read(&mut buffer).unwrap();
        assert!(count > 0, "closed after {read} bytes");
        read += count;
        assert!(measured.extra_bytes() < CLIENT_BYTES_MAX, "{} bytes after {read}", measured.extra_bytes());
    }
    assert_serves(measured.node());
    drop(client);
    measured.assert_recovers();
}

#[test]
fn one_client_too_many_is_refused_with_an_error() {
    let cluster = Cluster::start(&Layout { server: "max_clients = 10".to_owned(), ..Layout::of(1) });
    let node = cluster.node(0);
    // Any other connection would be counted for a moment longer.
    let mut first = node.client();
    wait_until("the clients of the start are gone", || {
        first.ask(&["INFO", "clients"]).text().contains("connected_clients:1\r\n")
    });
    let mut held = vec![first];
    let mut refused = fill_connections(node, &mut held);
    assert_eq!(held.len(), 10);
    assert_eq!(refused.reply(), Reply::Error("ERR max number of clients reached".to_owned()));
    assert!(refused.is_closed());

    // When one client leaves, another one is accepted.
    held.pop();
    wait_until("a client is let in", || node.info("connected_clients").is_some());
    assert_eq!(held[0].ask(&["PING"]), Reply::Simple("PONG".to_owned()));
}

/// Connects clients until one is refused. Returns another one.
fn fill_connections(node: &NodeProcess, held: &mut Vec<RawClient>) -> RawClient {
    loop {
        let mut client = node.client();
        client.send(b"PING\r\n");
        match client.try_reply() {
            Ok(Reply::Simple(_)) => held.push(client),
            _ => return node.client(),
        }
        assert!(held.len() < 100, "nobody is turned away");
    }
}

#[test]
fn unauthenticated_clients_hold_little_memory() {
    const CLIENTS: usize = 300;
    let cluster = Cluster::configure(Layout { server: "requirepass = \"open sesame\"".to_owned(), ..Layout::of(1) });
    let mut cluster = cluster;
    cluster.spawn(0);
    let node = cluster.node(0);
    let refused = |client: &mut RawClient| client.try_reply().is_ok_and(|reply| reply.is_error("NOAUTH"));
    poll_for(TIMEOUT, || {
        let mut client = RawClient::try_connect(cluster.ports[0]).ok()?;
        client.try_send(b"PING\r\n").ok()?;
        refused(&mut client).then_some(())
    })
    .expect("it answers");
    let idle_bytes = node.resident_bytes();
    // One large argument, many medium ones, a line, and a short request, all of them incomplete.
    let rest = "x".repeat(60_000);
    let many = format!("$15000\r\n{}\r\n", "y".repeat(15_000)).repeat(5);
    let requests = [
        format!("*2\r\n$5\r\nHELLO\r\n$80000\r\n{rest}"),
        format!("*500\r\n{many}"),
        rest,
        "*2\r\n$3\r\nGET\r\n".to_owned(),
    ];
    let clients: Vec<RawClient> = (0..CLIENTS)
        .map(|number| {
            let mut client = node.client();
            client.send(&requests[number % requests.len()]);
            client
        })
        .collect();
    let mut client = node.client();
    client.send(b"PING\r\n");
    assert!(refused(&mut client));
    let each = node.resident_bytes().saturating_sub(idle_bytes) / CLIENTS;
    assert!(each < 256 << 10, "{each} bytes per stranger");
    drop(clients);
}
