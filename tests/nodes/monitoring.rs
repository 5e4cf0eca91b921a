//! Monitoring of real nodes: MONITOR, SLOWLOG, LATENCY and the statistics of INFO.

use crate::harness::{Cluster, Layout, NodeProcess, RawClient, Reply, Signal, TIMEOUT, command, poll_for, wait_until};

/// The request timeout where a node hangs.
const HANGING_MS: u64 = 3000;
/// Less than the timeout, because the peers may have waited for a reply before.
const SLOW_MICROS: u32 = 750_000;

/// A client in MONITOR mode.
fn monitor(node: &NodeProcess) -> RawClient {
    let mut client = node.client();
    assert_eq!(client.ask(&["MONITOR"]), Reply::ok());
    client
}

/// The next line of a monitor without its time and address, which are checked.
fn next_line(monitor: &mut RawClient, by: &RawClient) -> String {
    let Reply::Simple(line) = monitor.reply() else { panic!("no line of a monitor") };
    let (time, rest) = line.split_once(' ').unwrap();
    let (seconds, micros) = time.split_once('.').unwrap();
    assert!(seconds.parse::<u64>().unwrap() > 1_700_000_000 && micros.len() == 6, "{time}");
    let address = format!("[0 {}] ", by.stream().local_addr().unwrap());
    rest.strip_prefix(&address).unwrap_or_else(|| panic!("{rest:?} is not by {address}")).to_owned()
}

/// The fields of a line of INFO, such as `calls` in `cmdstat_get`.
fn field(node: &NodeProcess, section: &str, line: &str, field: &str) -> Option<f64> {
    let text = node.client().ask(&["INFO", section]).text();
    let fields = text.lines().find_map(|other| other.strip_prefix(line)?.strip_prefix(':'))?.to_owned();
    fields.split(',').find_map(|pair| pair.strip_prefix(field)?.strip_prefix('=')?.parse().ok())
}

/// The entries of SLOWLOG GET about `command`: microseconds and words. On a busy machine other commands may be slow, too.
fn slow_log(node: &NodeProcess, command: &str) -> Vec<(i64, Vec<String>)> {
    let Reply::Array(entries) = node.client().ask(&["SLOWLOG", "GET", "-1"]) else { panic!("no list") };
    let read = |entry: Reply| {
        let Reply::Array(fields) = entry else { panic!("no entry") };
        let [Reply::Integer(_), Reply::Integer(_), Reply::Integer(micros), Reply::Array(words), _, _] = &fields[..]
        else {
            panic!("no entry: {fields:?}")
        };
        (*micros, words.iter().map(Reply::text).collect::<Vec<_>>())
    };
    entries.into_iter().map(read).filter(|(_, words)| words[0] == command).collect()
}

#[test]
fn a_monitor_shows_client_commands_in_order() {
    let cluster = Cluster::start(&Layout::of(1));
    let mut monitor = monitor(cluster.node(0));
    let mut client = cluster.node(0).client();
    client.send(
        [command(&["set", "k", "a\r\n\"\0\u{fc}"]), b"GET k\r\nCONFIG GET save\r\nnosuch\r\nGET\r\n".to_vec()].concat(),
    );
    for _ in 0..5 {
        client.reply();
    }
    client.ask(&["AUTH", "default", "password"]);
    client.ask(&["HELLO", "2", "AUTH", "default", "password", "SETNAME", "bob"]);
    client.ask(&["DBSIZE"]);
    client.ask(&["QUIT"]);
    for line in [
        r#""set" "k" "a\r\n\"\x00\xc3\xbc""#,
        r#""GET" "k""#,
        r#""AUTH" "(redacted)" "(redacted)""#,
        r#""HELLO" "2" "AUTH" "(redacted)" "(redacted)" "SETNAME" "bob""#,
        r#""DBSIZE""#,
        r#""QUIT""#,
    ] {
        assert_eq!(next_line(&mut monitor, &client), line);
    }
}

#[test]
fn a_monitor_cannot_access_keys_until_it_resets() {
    let cluster = Cluster::start(&Layout::of(1));
    let mut monitor = monitor(cluster.node(0));
    assert_eq!(monitor.ask(&["PING"]), Reply::Simple("PONG".to_owned()));
    let Reply::Simple(line) = monitor.reply() else { panic!("no line") };
    assert!(line.ends_with("] \"PING\""), "{line}");
    assert!(monitor.ask(&["GET", "k"]).is_error("ERR Replica can't interact with the keyspace"));
    assert_eq!(monitor.ask(&["RESET"]), Reply::Simple("RESET".to_owned()));
    assert_eq!(cluster.node(0).client().ask(&["SET", "k", "v"]), Reply::ok());
    assert_eq!(monitor.ask(&["GET", "k"]), Reply::bulk("v"));
}

#[test]
fn a_monitor_does_not_show_requests_between_nodes() {
    let cluster = Cluster::start(&Layout::of(3));
    let mut monitors: Vec<RawClient> = (0..3).map(|index| monitor(cluster.node(index))).collect();
    let mut client = cluster.node(0).client();
    for number in 0..20 {
        assert_eq!(client.ask(&["SET", &format!("k{number}"), "v"]), Reply::ok());
        assert_eq!(next_line(&mut monitors[0], &client), format!(r#""SET" "k{number}" "v""#));
    }
    for (index, monitor) in monitors.iter_mut().enumerate().skip(1) {
        let mut other = cluster.node(index).client();
        other.ask(&["PING"]);
        assert_eq!(next_line(monitor, &other), r#""PING""#);
    }
}

/// A numeric field in the line of the client with this id.
fn client_field(node: &NodeProcess, id: &str, name: &str) -> i64 {
    let line = node.client().ask(&["CLIENT", "LIST", "ID", id]).text();
    line.split(' ').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')?.parse().ok()).unwrap()
}

#[test]
fn client_list_tells_what_the_node_holds_for_each_client() {
    const BYTES: i64 = 100 << 10;
    let cluster = Cluster::start(&Layout::of(1));
    let (node, long) = (cluster.node(0), "x".repeat(usize::try_from(BYTES).unwrap()));
    let connect = || {
        let mut client = node.client();
        let Reply::Integer(id) = client.ask(&["CLIENT", "ID"]) else { panic!("no id") };
        (client, id.to_string())
    };
    let reaches = |id: &str, name: &str| {
        wait_until(name, || {
            client_field(node, id, name) >= BYTES - 1024 && client_field(node, id, "tot-mem") >= BYTES - 1024
        });
    };

    let (mut client, id) = connect();
    assert_eq!(["multi", "redir", "tot-mem"].map(|name| client_field(node, &id, name)), [-1, -1, 0]);
    for words in [&["CLIENT", "TRACKING", "ON"][..], &["MULTI"], &["SET", "k", &long], &["GET", "k"]] {
        client.ask(words);
    }
    assert_eq!(["multi", "redir"].map(|name| client_field(node, &id, name)), [2, 0]);
    assert!(node.client().ask(&["CLIENT", "LIST", "ID", &id]).text().contains(" flags=xt "));
    reaches(&id, "multi-mem");
    client.ask(&["RESET"]);
    assert_eq!(["multi", "redir", "multi-mem"].map(|name| client_field(node, &id, name)), [-1, -1, 0]);

    client.send(command(&["BLPOP", &long, "0"]));
    reaches(&id, "argv-mem");

    let (mut unfinished, id) = connect();
    unfinished.send([b"*2\r\n$3\r\nGET\r\n$900000\r\n", long.as_bytes()].concat());
    reaches(&id, "qbuf");

    let ((mut subscriber, id), mut publisher) = (connect(), node.client());
    subscriber.ask(&["SUBSCRIBE", "news"]);
    wait_until("messages wait", || {
        assert_eq!(publisher.ask(&["PUBLISH", "news", &long]), Reply::Integer(1));
        client_field(node, &id, "omem") >= 4 * BYTES
    });
}

#[test]
fn a_monitor_that_does_not_read_is_closed_and_costs_little_memory() {
    const EXTRA_BYTES_MAX: usize = 160 << 20;
    let cluster = Cluster::start(&Layout::of(1));
    let node = cluster.node(0);
    let idle_bytes = node.resident_bytes();
    let mut stalled = monitor(node);
    let mut client = node.client();
    let value = "v".repeat(60 << 10);
    let closed = poll_for(TIMEOUT, || {
        for _ in 0..16 {
            assert_eq!(client.ask(&["SET", "k", &value]), Reply::ok());
        }
        let extra_bytes = node.resident_bytes().saturating_sub(idle_bytes);
        assert!(extra_bytes < EXTRA_BYTES_MAX, "{extra_bytes} bytes more than before");
        (!client.ask(&["CLIENT", "LIST"]).text().contains("flags=O")).then_some(())
    });
    assert!(closed.is_some(), "it is still connected");
    assert!(stalled.replies_until_end().is_err(), "it was cut off");
}

#[test]
fn calls_of_pipelines_are_counted_one_by_one() {
    let cluster = Cluster::start(&Layout::of(1));
    let node = cluster.node(0);
    let mut client = node.client();
    client.ask(&["CONFIG", "RESETSTAT"]);
    let bytes: Vec<u8> =
        (0..100).flat_map(|_| [command(&["SET", "k", "v"]), command(&["GET", "k"])].concat()).collect();
    client.send([bytes, command(&["INCR", "k"])].concat());
    for _ in 0..200 {
        client.reply();
    }
    assert!(client.reply().is_error("ERR value is not an integer"));
    let calls = |line: &str, name: &str| field(node, "commandstats", line, name);
    assert_eq!((calls("cmdstat_set", "calls"), calls("cmdstat_get", "calls")), (Some(100.0), Some(100.0)));
    assert_eq!((calls("cmdstat_incr", "failed_calls"), calls("cmdstat_set", "failed_calls")), (Some(1.0), Some(0.0)));
    assert_eq!(field(node, "errorstats", "errorstat_ERR", "count"), Some(1.0));
    assert!(field(node, "latencystats", "latency_percentiles_usec_get", "p50").unwrap() > 0.0);
    let histogram = client.ask(&["LATENCY", "HISTOGRAM", "set"]);
    let Reply::Array(fields) = &histogram else { panic!("no map: {histogram:?}") };
    let Reply::Array(of_set) = &fields[1] else { panic!("no map: {histogram:?}") };
    assert_eq!(of_set[..2], [Reply::bulk("calls"), Reply::Integer(100)]);
    wait_until("the rate of commands", || {
        client.send(command(&["PING"]).repeat(100));
        (0..100).for_each(|_| drop(client.reply()));
        node.info("instantaneous_ops_per_sec").unwrap() != "0"
    });
}

#[test]
fn writes_that_wait_for_hanging_nodes_are_logged_as_slow_and_failed() {
    let cluster = Cluster::start(&Layout { request_timeout_ms: HANGING_MS, ..Layout::of(3) });
    let node = cluster.node(0);
    let mut client = node.client();
    assert_eq!(client.ask(&["SET", "warm", "up"]), Reply::ok());
    client.ask(&["SLOWLOG", "RESET"]);
    for index in [1, 2] {
        cluster.node(index).signal(Signal::Stop);
    }
    client.send(
        [command(&["SET", "k", "v"]), command(&["SET", "longer", "value"]), command(&["SET", "l", "v"])].concat(),
    );
    for _ in 0..3 {
        assert!(matches!(client.reply(), Reply::Error(_)));
    }
    let entries = slow_log(node, "SET");
    let (micros, words) = &entries[0];
    assert_eq!(words[..4], ["SET", "longer", "value", "... (2 more commands)"], "{entries:?}");
    assert!(matches!(&words[4..], [note] if note.starts_with("... (peer node-")), "{entries:?}");
    assert!(*micros >= SLOW_MICROS.into(), "{micros}");
    assert_eq!(entries.len(), 1, "{entries:?}");
    assert_eq!(field(node, "commandstats", "cmdstat_set", "failed_calls"), Some(3.0));
    assert!(field(node, "commandstats", "cmdstat_set", "usec").unwrap() >= SLOW_MICROS.into());
    let text = client.ask(&["INFO", "errorstats"]).text();
    let counts: u64 = text.lines().filter_map(|line| line.split_once("count=")?.1.parse::<u64>().ok()).sum();
    assert_eq!(counts, 3, "{text}");
}

#[test]
fn a_cluster_wide_command_is_timed_alone() {
    let cluster = Cluster::start(&Layout { request_timeout_ms: HANGING_MS, ..Layout::of(3) });
    let node = cluster.node(0);
    let mut client = node.client();
    client.ask(&["SLOWLOG", "RESET"]);
    cluster.node(1).signal(Signal::Stop);
    client.send(b"PING\r\nDBSIZE\r\nPING\r\n");
    for _ in 0..3 {
        client.reply();
    }
    let entries = slow_log(node, "DBSIZE");
    assert!(
        matches!(&entries[..], [(_, words)] if words.len() == 2 && words[1].contains("peer node-2")),
        "{entries:?}"
    );
    assert_eq!(field(node, "commandstats", "cmdstat_dbsize", "calls"), Some(1.0));
    let micros = |line: &str| field(node, "commandstats", line, "usec").unwrap();
    assert!(micros("cmdstat_ping") < micros("cmdstat_dbsize") / 2.0);
}

#[test]
fn commands_of_scripts_are_shown_and_counted_once_at_the_node_of_their_client() {
    // Its undeclared key and its loop make it run several times.
    const BODY: &str = "redis.call('set', 'k', 'v') redis.pcall('incr', 'k') redis.pcall('incr') \
                        for i = 1, 1e6 do end redis.call('select', 2) return redis.call('strlen', 'k')";
    const LINES: [&str; 4] =
        [r#"[0 lua] "set" "k" "v""#, r#"[0 lua] "incr" "k""#, r#"[2 lua] "select" "2""#, r#"[2 lua] "strlen" "k""#];
    for nodes in [1, 3, 5] {
        let cluster = Cluster::start(&Layout::of(nodes));
        let library = format!("#!lua name=l\nredis.register_function('f', function() {BODY} end)");
        cluster.node(0).client().ask(&["FUNCTION", "LOAD", &library]);
        for node in (0..nodes).map(|node| cluster.node(node)) {
            let mut client = node.client();
            client.send(command(&["EVAL", "return redis.call('strlen', KEYS[1])", "1", "a"]).repeat(2));
            assert_eq!([client.reply(), client.reply()], [0, 0].map(Reply::Integer));
            let mut monitor = monitor(node);
            for call in [&["EVAL", BODY, "0"][..], &["FCALL", "f", "1", "a"]] {
                assert_eq!(client.ask(call), Reply::Integer(0));
                assert!(next_line(&mut monitor, &client).contains(call[0]));
                assert_eq!(LINES.map(|_| monitor.reply().text().split_once(' ').unwrap().1.to_owned()), LINES);
            }
            client.ask(&["MULTI"]);
            client.ask(&["EVAL", BODY, "1", "a"]);
            assert_eq!(client.ask(&["EXEC"]), Reply::Array(vec![Reply::Integer(0)]));
            assert_eq!((0..3 + LINES.len()).filter(|_| monitor.reply().text().contains(" lua] ")).count(), LINES.len());
            assert_eq!(field(node, "commandstats", "cmdstat_strlen", "calls"), Some(5.0));
            for counter in ["calls", "failed_calls", "rejected_calls"] {
                assert_eq!(field(node, "commandstats", "cmdstat_incr", counter), Some(3.0), "{counter}");
            }
        }
    }
}

#[test]
fn errors_within_exec_are_counted_once_at_the_node_of_their_client() {
    const PUSH: &[&str] = &["LPUSH", "k", "x"];
    const SCRIPT: &[&str] = &["EVAL", "return redis.error_reply('MINE text')", "1", "k"];
    // The second one has no key, and the third one is more than one update.
    const TRANSACTIONS: [&[&[&str]]; 4] =
        [&[PUSH, PUSH, SCRIPT], &[&["PING", "a", "b"], &["PING", "a", "b"]], &[PUSH, &["SELECT", "x"]], &[PUSH]];
    for nodes in [1, 5] {
        let cluster = Cluster::start(&Layout::of(nodes));
        for node in (0..nodes).map(|node| cluster.node(node)) {
            let mut client = node.client();
            for tracking in [&["CLIENT", "TRACKING", "OFF"][..], &["CLIENT", "TRACKING", "ON", "NOLOOP"]] {
                for request in [tracking, &["SET", "k", "v"], &["CONFIG", "RESETSTAT"]] {
                    assert_eq!(client.ask(request), Reply::ok());
                }
                assert!(client.ask(PUSH).is_error("WRONGTYPE") && client.ask(SCRIPT).is_error("MINE"));
                for commands in TRANSACTIONS {
                    client.ask(&["MULTI"]);
                    for words in commands {
                        client.ask(words);
                    }
                    let reply = client.ask(&["EXEC"]);
                    assert!(matches!(&reply, Reply::Array(errors) if errors.len() == commands.len()), "{reply:?}");
                }
                let errors = |code| field(node, "errorstats", &format!("errorstat_{code}"), "count");
                assert_eq!(["WRONGTYPE", "MINE", "ERR"].map(errors), [5.0, 2.0, 3.0].map(Some), "{tracking:?}");
                for counter in ["calls", "failed_calls"] {
                    assert_eq!(field(node, "commandstats", "cmdstat_lpush", counter), Some(5.0), "{counter}");
                }
            }
        }
    }
}

#[test]
fn every_node_finds_a_key_that_is_hot_at_another_one() {
    let settings = "maxmemory_policy = \"allkeys-lfu\"".to_owned();
    let cluster = Cluster::start(&Layout { settings, read_quorum: 1, write_quorum: 3, ..Layout::of(4) });
    let mut reader = cluster.node(0).client();
    assert_eq!(reader.ask(&["MSET", "hot", "v", "cold", "v"]), Reply::ok());
    for _ in 0..1000 {
        assert_eq!(reader.ask(&["GET", "hot"]), Reply::bulk("v"));
    }
    for index in 0..4 {
        let mut client = cluster.node(index).client();
        let counters = ["hot", "cold", "missing"].map(|key| client.ask(&["OBJECT", "FREQ", key]));
        assert!(matches!(counters, [Reply::Integer(10..), Reply::Integer(..=6), Reply::Null]), "{counters:?}");
    }
}
