//! What a client costs at worst: its memory is bounded and freed in the end, and others are served meanwhile.

use std::io::{ErrorKind, Read};

use super::*;

/// Asserts that the node takes about as much processor time for some work as for all its parts. `work` gets the number of
/// parts into which it is divided, and does one of them.
fn assert_linear(node: &NodeProcess, mut work: impl FnMut(usize)) {
    const PARTS: usize = 32;
    /// Quadratic work would have the ratio `PARTS`. Large work also misses the caches more often.
    const RATIO_MAX: u32 = 8;
    /// Processor time is counted in ticks, so a shorter one says little.
    const MEASURABLE: Duration = Duration::from_millis(250);
    let [divided, whole] = [PARTS, 1].map(|parts| {
        let before = node.processor_time();
        (0..parts).for_each(|_| work(parts));
        node.processor_time().saturating_sub(before)
    });
    assert!(whole < RATIO_MAX * divided.max(MEASURABLE), "{whole:?} for the whole, {divided:?} for all parts");
}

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
    assert_linear(measured.node(), |parts| {
        for piece in command(&[b"SET", &b"large"[..], &value[..value.len() / parts]]).chunks(16 << 10) {
            client.send(piece);
        }
        assert_eq!(client.reply(), Reply::ok());
    });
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

/// A command with so many numbered keys. For MSET each has a value.
fn words(name: &str, keys: usize) -> Vec<String> {
    let pair = |number| [Some(format!("key{number}")), (name == "MSET").then(|| format!("value{number}"))];
    [name.to_owned()].into_iter().chain((0..keys).flat_map(pair).flatten()).collect()
}

#[test]
fn a_million_arguments_are_served_in_linear_time() {
    let measured = MeasuredNode::new();
    let mut client = measured.client();
    assert_eq!(client.ask(&["DEL", "other"]), Reply::Integer(1));
    assert_linear(measured.node(), |parts| {
        let keys = 500_000 / parts;
        let count = Reply::Integer(keys.try_into().unwrap());
        for piece in command(&words("MSET", keys)).chunks(16 << 10) {
            client.send(piece);
        }
        assert_eq!(client.reply(), Reply::ok());
        assert_eq!(client.ask(&["DBSIZE"]), count);
        let values = (0..keys).map(|number| Reply::bulk(&format!("value{number}")));
        assert!(client.ask(&words("MGET", keys)) == Reply::Array(values.collect()), "other values came back");
        assert_eq!(client.ask(&words("EXISTS", keys)), count);
        assert_eq!(client.ask(&words("DEL", keys)), count);
        assert_eq!(client.ask(&["DBSIZE"]), Reply::Integer(0));
    });
    drop(client);
    measured.assert_recovers();
}

fn has_reply(client: &RawClient) -> bool {
    client.stream().set_nonblocking(true).unwrap();
    let peeked = client.stream().peek(&mut [0]);
    client.stream().set_nonblocking(false).unwrap();
    !peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

/// Sends a long command that also names a counter, which another client raises meanwhile. The counter shows when the command
/// has taken effect. Returns how often the other client was served between that moment and the reply.
fn served_within(node: &NodeProcess, name: &str) -> i64 {
    const KEYS: usize = 50_000;
    const FIRST_COUNT: i64 = 1 << 40;
    let (mut client, mut other) = (node.client(), node.client());
    let mut count = FIRST_COUNT;
    assert_eq!(other.ask(&["SET", "counter", &count.to_string()]), Reply::ok());
    let mut request = words(name, KEYS);
    request.extend(["counter", "0"].map(str::to_owned));
    client.send(command(&request));
    while !has_reply(&client) {
        let Reply::Integer(next) = other.ask(&["INCR", "counter"]) else { panic!("INCR has failed") };
        count = next;
        if count < FIRST_COUNT {
            let exists = other.ask(&["EXISTS", &format!("key{}", fastrand::usize(..KEYS))]);
            assert_eq!(exists, Reply::Integer((name == "MSET").into()), "only a part of {name} has taken effect");
        }
    }
    match client.reply() {
        Reply::Error(error) => panic!("{error}"),
        Reply::Array(values) => count - values[KEYS].text().parse::<i64>().unwrap(),
        _ if count < FIRST_COUNT => count,
        _ => 0,
    }
}

#[test]
fn others_are_served_within_a_long_command_and_see_all_of_it() {
    let data = tempfile::tempdir().unwrap();
    for server in [String::new(), format!("dir = \"{}\"\nappendonly = true", data.path().display())] {
        let cluster = Cluster::start(&Layout { server, ..Layout::of(1) });
        let mut most = [0; 3];
        // On a busy machine, the other client may get no processor during one command.
        wait_until("another client is served several times within each command", || {
            for (name, most) in ["MSET", "MGET", "DEL"].into_iter().zip(&mut most) {
                *most = served_within(cluster.node(0), name).max(*most);
            }
            most.iter().all(|&served| served >= 4)
        });
    }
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
