//! All that a node holds for a client counts as working memory, and toward `maxmemory-clients`.

use super::*;

/// A client that has sent these commands and has read their replies.
fn client_after(node: &NodeProcess, commands: &[&[&str]]) -> RawClient {
    let mut client = node.client();
    for words in commands {
        assert!(!client.ask(words).is_error(""), "{}", words[0]);
    }
    client
}

fn figure(node: &NodeProcess, field: &str) -> usize {
    node.info(field).unwrap().parse().unwrap()
}

fn working_megabytes(node: &NodeProcess) -> usize {
    figure(node, "used_memory_working") / MEGABYTE
}

fn set(node: &NodeProcess, setting: &str, value: &str) {
    assert_eq!(node.client().ask(&["CONFIG", "SET", setting, value]), Reply::ok());
}

/// The node comes to hold megabytes for one client, and frees them by closing it once there is a lower limit.
fn assert_counted_and_evicted(node: &NodeProcess, what: &str) {
    let evicted = figure(node, "evicted_clients");
    wait_until(&format!("{what} counts"), || working_megabytes(node) >= 2);
    set(node, "maxmemory-clients", "1mb");
    wait_until(&format!("{what} is freed"), || figure(node, "used_memory_working") == 0);
    assert_eq!(figure(node, "evicted_clients"), evicted + 1, "{what}");
    set(node, "maxmemory-clients", "0");
}

#[test]
fn what_a_client_does_not_read_of_others_counts() {
    let cluster = single();
    let node = cluster.node(0);
    let long = "x".repeat(30_000);
    let fill = |_stalled: RawClient, words: &[&str]| {
        let mut other = node.client();
        wait_until("the socket is full", || {
            assert!((0..50).all(|_| !other.ask(words).is_error("")));
            working_megabytes(node) >= 8
        });
        assert_counted_and_evicted(node, words[0]);
    };
    fill(client_after(node, &[&["SUBSCRIBE", "news"]]), &["PUBLISH", "news", &long]);
    fill(client_after(node, &[&["PSUBSCRIBE", "*"]]), &["PUBLISH", "news", &long]);
    fill(client_after(node, &[&["SSUBSCRIBE", "news"]]), &["SPUBLISH", "news", &long]);
    fill(client_after(node, &[&["MONITOR"]]), &[&["EXISTS"][..], &[&long[..1000]; 30]].concat());
    let mut tracker = node.client();
    tracker.send("HELLO 3\r\nCLIENT TRACKING ON BCAST\r\nBLPOP empty 0\r\n");
    fill(tracker, &["INCR", &long]);
}

#[test]
fn replies_requests_and_names_count() {
    let cluster = single();
    let node = cluster.node(0);
    let large = "x".repeat(20 * MEGABYTE);
    client_after(node, &[&["SET", "string", &large], &["RPUSH", "list", &large]]);
    let names: Vec<String> = (100..200).map(|number| number.to_string().repeat(10_000)).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let each = |start: &[&str]| names.iter().flat_map(|&name| command(&[start, &[name]].concat())).collect();
    let cases: [(&str, Vec<u8>); 6] = [
        ("a value", command(&["GET", "string"])),
        ("a reply", command(&["LINDEX", "list", "0"])),
        ("a blocked command", command(&[&["BLPOP"], &names[..], &["0"]].concat())),
        ("WATCH", each(&["WATCH"])),
        ("SUBSCRIBE", each(&["SUBSCRIBE"])),
        ("PREFIX", each(&["CLIENT", "TRACKING", "ON", "BCAST", "PREFIX"])),
    ];
    for (what, requests) in cases {
        let mut client = node.client();
        client.send(requests);
        assert_counted_and_evicted(node, what);
    }
}

#[test]
fn many_small_buffers_count_toward_a_share_of_maxmemory() {
    let cluster = single();
    let node = cluster.node(0);
    let value = "x".repeat(40_000);
    let _clients: Vec<_> = (0..100).map(|_| client_after(node, &[&["MULTI"], &["SET", "k", &value]])).collect();
    set(node, "maxmemory-clients", "1%");
    set(node, "maxmemory", "100mb");
    wait_until("three quarters are closed", || working_megabytes(node) == 0);
    assert!((74..=76).contains(&figure(node, "evicted_clients")));
    set(node, "maxmemory-clients", "1");
    wait_until("128 KiB are left to them", || figure(node, "evicted_clients") == 97);
}

#[test]
fn what_many_clients_wait_for_is_working_memory_once() {
    let cluster = single();
    let node = cluster.node(0);
    let large = "x".repeat(20 * MEGABYTE);
    let mut clients: Vec<_> = (0..5).map(|_| client_after(node, &[&["SUBSCRIBE", "news"]])).collect();
    client_after(node, &[&["PUBLISH", "news", &large], &["SET", "k", &large], &["PING"]]);
    for _ in 0..5 {
        let mut reader = node.client();
        reader.send("GET k\r\n");
        assert_eq!(reader.stream().peek(&mut [0]).unwrap(), 1);
        clients.push(reader);
    }
    assert_eq!(working_megabytes(node), 40);
    drop(clients);
    wait_until("all is freed", || figure(node, "used_memory_working") == 0);
}

#[test]
fn slow_subscribers_are_closed_and_one_that_reads_or_is_exempt_gets_everything() {
    const MESSAGES: usize = 200;
    let server = "maxmemory_clients = '2mb'".to_owned();
    let cluster = Cluster::start(&Layout { server, request_timeout_ms: 5000, ..Layout::of(3) });
    let node = cluster.node(0);
    let [mut reader, _slow, _also_slow] = [(); 3].map(|()| client_after(node, &[&["SUBSCRIBE", "news"]]));
    let mut exempt = client_after(node, &[&["CLIENT", "NO-EVICT", "ON"], &["SUBSCRIBE", "news"]]);
    let mut publisher = cluster.node(1).client();
    let payload = "x".repeat(100_000);
    let message = Reply::Array(["message", "news", &payload].map(Reply::bulk).into());
    for _ in 0..MESSAGES {
        publisher.ask(&["PUBLISH", "news", &payload]);
        assert!(reader.reply() == message);
    }
    assert_eq!(figure(node, "evicted_clients"), 2);
    assert!((0..MESSAGES).all(|_| exempt.reply() == message));
}

#[test]
fn long_requests_take_turns_and_one_that_cannot_fit_is_refused() {
    let cluster = single();
    let node = cluster.node(0);
    set(node, "maxmemory", "1mb");
    let large = "x".repeat(20 * MEGABYTE);
    std::thread::scope(|scope| {
        for (mut client, large) in (0..8).map(|_| (node.client(), &large)) {
            scope.spawn(move || assert_eq!(client.ask(&["SISMEMBER", "k", large]), Reply::Integer(0)));
        }
    });
    let mut careless = node.client();
    // The node may close the connection before all is sent.
    drop(careless.try_send(&command(&["SET", "k", &"x".repeat(70 * MEGABYTE)])));
    assert!(careless.reply().is_error("OOM"));
    assert_eq!(node.client().ask(&["EXISTS", "k"]), Reply::Integer(0));
    wait_until("all is freed", || working_megabytes(node) == 0);
}

#[test]
fn stalled_clients_give_their_memory_to_one_that_reads() {
    let cluster = single();
    let node = cluster.node(0);
    let large = "x".repeat(15 * MEGABYTE);
    let mut reader = client_after(node, &[&["RPUSH", "list", &large]]);
    set(node, "maxmemory", "17mb");
    let mut stalled = [(); 4].map(|()| node.client());
    for client in &mut stalled {
        client.send("LINDEX list 0\r\n");
        assert_eq!(client.stream().peek(&mut [0]).unwrap(), 1);
    }
    wait_until("half of them are closed", || figure(node, "evicted_clients") == 2);
    assert!(reader.ask(&["LINDEX", "list", "0"]) == Reply::bulk(&large));
}

/// A node with a list of 30 MB, and a client that has asked for all of it and has read nothing.
fn with_unread_list() -> (Cluster, RawClient) {
    let cluster = single();
    let element = "x".repeat(100_000);
    client_after(cluster.node(0), &[&["RPUSH", "list", &element][..]; 300]);
    let mut reader = cluster.node(0).client();
    reader.send("LRANGE list 0 -1\r\n");
    assert_eq!(reader.stream().peek(&mut [0]).unwrap(), 1);
    (cluster, reader)
}

#[test]
fn a_slow_reader_gets_the_value_of_its_moment_and_blocks_nobody() {
    let (cluster, mut reader) = with_unread_list();
    let node = cluster.node(0);
    assert_eq!(working_megabytes(node), 0, "the store has the value");
    client_after(node, &[&["LSET", "list", "-1", "changed"], &["LTRIM", "list", "150", "-1"], &["DEL", "list"]]);
    wait_until("the old value counts", || working_megabytes(node) >= 25);
    assert!(reader.reply() == Reply::Array(vec![Reply::bulk(&"x".repeat(100_000)); 300]));
    wait_until("it is freed", || working_megabytes(node) == 0);
}

#[test]
fn a_streamed_reply_counts_toward_the_output_limit() {
    let (cluster, mut reader) = with_unread_list();
    let node = cluster.node(0);
    set(node, "client-output-buffer-limit", "normal 5mb 0 0");
    wait_until("the reader is closed", || !node.client().ask(&["CLIENT", "LIST"]).text().contains("cmd=lrange"));
    assert!(reader.try_reply().is_err());
}

#[test]
fn the_old_versions_that_slow_readers_share_count_once() {
    let (cluster, first) = with_unread_list();
    let node = cluster.node(0);
    // Two readers have each version of the list, and the second version shares nearly all its memory with the first.
    set(node, "maxmemory-clients", "70mb");
    let Reply::Integer(usage) = node.client().ask(&["MEMORY", "USAGE", "list"]) else { panic!("the list is missing") };
    let list_bytes = usize::try_from(usage).unwrap();
    let mut readers = vec![first];
    for command in [&["PING"][..], &["LSET", "list", "0", "changed"], &["PING"]] {
        let mut reader = client_after(node, &[command]);
        reader.send("LRANGE list 0 -1\r\n");
        assert_eq!(reader.stream().peek(&mut [0]).unwrap(), 1);
        readers.push(reader);
    }
    client_after(node, &[&["DEL", "list"]]);
    wait_until("the old value counts", || working_megabytes(node) >= 25);
    for mut reader in readers {
        let working_bytes = figure(node, "used_memory_working");
        // The leaf of the tree in which the versions differ counts for both.
        assert!(working_bytes < list_bytes * 5 / 4, "{working_bytes} for a list of {list_bytes}");
        assert!(matches!(reader.reply(), Reply::Array(elements) if elements.len() == 300));
    }
    assert_eq!(figure(node, "evicted_clients"), 0);
    wait_until("it is freed", || working_megabytes(node) == 0);
}

#[test]
fn readers_of_a_value_that_exceeds_the_limit_of_clients_are_closed_in_turn() {
    let (cluster, _first) = with_unread_list();
    let node = cluster.node(0);
    let mut second = node.client();
    second.send("LRANGE list 0 -1\r\n");
    assert_eq!(second.stream().peek(&mut [0]).unwrap(), 1);
    set(node, "maxmemory-clients", "5mb");
    wait_until("both are closed", || figure(node, "evicted_clients") == 2);
}
