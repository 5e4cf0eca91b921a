//! The lock of a restore at nodes that start, return or join, beside requests in flight, and across crashes.

use super::setup::{ask, run};
use crate::harness::{
    Cluster, Layout, NodeProcess, Ports, RawClient, Reply, Signal, TIMEOUT, command, members, poll, wait_until,
};

/// Sends a step of a restore until it is done.
fn step(tool: &mut RawClient, line: &str) -> String {
    poll(line, TIMEOUT, || match tool.ask(&line.split(' ').collect::<Vec<_>>()) {
        reply if reply.is_error("TRYAGAIN") || reply.is_error("NOQUORUM") => None,
        Reply::Error(text) => panic!("{line}: {text}"),
        reply => Some(reply.text()),
    })
}

/// A connection that has the lock.
fn lock(port: u16) -> RawClient {
    let mut tool = RawClient::connect(port);
    let token = step(&mut tool, "CAPTURE RESTORE LOCK");
    step(&mut tool, &format!("CAPTURE RESTORE USE {token}"));
    tool
}

/// Connects as soon as a node listens.
fn first_client(port: u16) -> RawClient {
    poll("the node listens", TIMEOUT, || RawClient::try_connect(port).ok())
}

fn with_directories(nodes: usize, directory: &tempfile::TempDir, settings: &str) -> Layout {
    Layout { server: format!("dir = '{}'\n{settings}", directory.path().display()), ..Layout::of(nodes) }
}

fn assert_jobs_after_the_lock(mut tool: RawClient, node: &NodeProcess, expected: i64) {
    step(&mut tool, "CAPTURE REPORT RESTORED");
    assert_eq!(run(node.port, &["QUORUM READ 2", "LLEN jobs"])[1], Reply::Integer(expected));
}

#[test]
fn the_first_request_of_a_node_that_has_missed_the_lock_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    for layout in [Layout::of(3), with_directories(3, &directory, "appendonly = true")] {
        let mut cluster = Cluster::start(&layout);
        run(cluster.ports[0], &["RPUSH jobs a b c", "WAIT 2 0"]);
        cluster.kill(2);
        let tool = lock(cluster.ports[0]);
        cluster.spawn(2);
        let reply = first_client(cluster.ports[2]).ask(&["LPOP", "jobs"]);
        assert!(reply.is_error("LOADING"), "{reply:?}");
        cluster.wait_all_ready();
        assert_jobs_after_the_lock(tool, cluster.node(2), 3);
    }
}

#[test]
fn a_node_that_joins_serves_no_keys() {
    let (cluster, ports) = (Cluster::start(&Layout::of(3)), Ports::reserve(1));
    ask(cluster.ports[0], "RPUSH jobs a b c");
    drop(lock(cluster.ports[0]));
    let fourth = members::spawn(&cluster, "join", "node-4", ports.numbers[0]);
    // `join` first tries whether it can listen, and resets a connection that arrives in that moment.
    let reply = poll("the node replies", TIMEOUT, || {
        let mut client = first_client(fourth.port);
        client.try_send(b"LPOP jobs\r\n").and_then(|()| client.try_reply()).ok()
    });
    assert!(reply.is_error("LOADING"), "{reply:?}");
    wait_until("it has joined", || fourth.client().ask(&["READY"]).text() == "READY");
    assert_jobs_after_the_lock(lock(fourth.port), &fourth, 3);
}

#[test]
fn a_node_that_has_hung_gets_no_quorum_for_its_clients() {
    let cluster = Cluster::start(&Layout { request_timeout_ms: 1000, ..Layout::of(3) });
    run(cluster.ports[0], &["RPUSH jobs a b c", "WAIT 2 0"]);
    let (mut popper, mut writer) = (cluster.node(2).client(), cluster.node(2).client());
    assert_eq!([&mut popper, &mut writer].map(|client| client.ask(&["PING"]).text()), ["PONG", "PONG"]);
    cluster.node(2).signal(Signal::Stop);
    drop(lock(cluster.ports[0]));
    popper.send("LPOP jobs\r\n");
    writer.send("SET late 1\r\n");
    cluster.node(2).signal(Signal::Continue);
    let replies = [popper.reply(), writer.reply()];
    assert!(replies.iter().all(|reply| matches!(reply, Reply::Error(_))), "{replies:?}");
    step(&mut lock(cluster.ports[0]), "CAPTURE REPORT RESTORED");
    let found = run(cluster.ports[2], &["QUORUM READ 2", "LLEN jobs", "EXISTS late"]);
    for (reply, (found, expected)) in replies.iter().zip(found[1..].iter().zip([3, 0])) {
        assert!(*found == Reply::Integer(expected) || reply.is_error("INDETERMINATE"), "{reply:?} {found:?}");
    }
}

#[test]
fn the_first_request_of_a_node_that_starts_has_the_settings_and_the_classes_of_events() {
    let mut cluster = Cluster::start(&Layout::of(3));
    cluster.kill(2);
    run(cluster.ports[0], &["CLUSTER SET databases 32", "CONFIG SET notify-keyspace-events KEA"]);
    cluster.spawn(2);
    let mut client = first_client(cluster.ports[2]);
    let classes = Reply::Array(["notify-keyspace-events", "AKE"].map(Reply::bulk).to_vec());
    assert_eq!(client.ask(&["CONFIG", "GET", "notify-keyspace-events"]), classes);
    assert_eq!(client.ask(&["SELECT", "31"]), Reply::ok());
}

#[test]
fn a_lock_waits_for_the_scripts_of_all_nodes() {
    const SLOW: &str = "redis.call('SET', KEYS[1], 1) \
        local n = 0 for i = 1, 30000000 do n = n + i end return redis.call('SET', KEYS[2], 1)";
    for nodes in [1, 3] {
        let cluster = Cluster::start(&Layout::of(nodes));
        ask(cluster.ports[0], "CLUSTER SET script_time_limit_ms 60000");
        let (mut client, mut observer) = (cluster.node(nodes - 1).client(), cluster.node(nodes - 1).client());
        client.send(command(&["EVAL", SLOW, "2", "{t}first", "{t}second"]));
        wait_until("the script runs", || observer.ask(&["CLIENT", "LIST"]).text().contains("cmd=eval"));
        let mut tool = lock(cluster.ports[0]);
        assert_eq!(tool.ask(&["FLUSHALL"]), Reply::ok());
        assert_eq!(client.reply(), Reply::ok());
        step(&mut tool, "CAPTURE REPORT RESTORED");
        assert_eq!(ask(cluster.ports[0], "DBSIZE"), Reply::Integer(0), "{nodes} nodes");
    }
}

#[test]
fn what_a_position_or_the_end_of_a_restore_claims_survives_a_crash_without_a_log() {
    for claim in ["CAPTURE RESTORE NOTE whole 1000", "CAPTURE REPORT RESTORED"] {
        let directory = tempfile::tempdir().unwrap();
        let mut cluster = Cluster::start(&with_directories(3, &directory, "appendonly = false\nsave = '3600 1'"));
        let mut tool = lock(cluster.ports[0]);
        assert_eq!(tool.ask(&["RPUSH", "jobs", "a", "b"]), Reply::Integer(2));
        step(&mut tool, claim);
        (0..3).for_each(|node| cluster.kill(node));
        (0..3).for_each(|node| cluster.spawn(node));
        cluster.wait_all_ready();
        assert_eq!(cluster.node(1).info("restore_locked").is_some(), claim.contains("NOTE"));
        assert_jobs_after_the_lock(lock(cluster.ports[1]), cluster.node(1), 2);
    }
}

#[test]
fn a_standby_has_its_age_also_while_it_loads() {
    let mut cluster = Cluster::start(&Layout::of(3));
    let state = |node: &NodeProcess| {
        let age: u64 = node.info("standby_age_seconds").unwrap().parse().unwrap();
        (age > 1_000_000, node.info("standby_loading").unwrap())
    };
    assert_eq!(cluster.node(2).info("backup_state_kept").as_deref(), Some("0"));
    let mut tool = lock(cluster.ports[0]);
    assert_eq!(state(cluster.node(2)), (false, "1".to_owned()));
    step(&mut tool, "CAPTURE RESTORE NOTE whole 1000");
    assert_eq!(state(cluster.node(2)), (true, "0".to_owned()));
    step(&mut tool, "CAPTURE RESTORE NOTE loading");
    drop(lock(cluster.ports[1]));
    cluster.kill(2);
    cluster.spawn(2);
    drop(first_client(cluster.ports[2]));
    assert_eq!(state(cluster.node(2)), (true, "1".to_owned()));
    assert_eq!(cluster.node(2).info("backup_state_kept").as_deref(), Some("1"));
}
