//! `ringkv set` for the settings that CONFIG SET changes, with real nodes that are absent, restart and join.

use std::fs;

use tempfile::TempDir;

use crate::harness::members::{run, spawn, wait_until_stable};
use crate::harness::{Cluster, Layout, NodeProcess, Ports, Reply, TIMEOUT, poll, ringkv_command, wait_until};

/// Nodes with directories, whose file sets `timeout` to 700.
fn start(nodes: usize) -> (TempDir, Cluster) {
    let data = tempfile::tempdir().unwrap();
    let server = format!("dir = '{}'\ntimeout = 700", data.path().display());
    (data, Cluster::start(&Layout { server, ..Layout::of(nodes) }))
}

fn value(node: &NodeProcess, name: &str) -> String {
    wait_until("the node listens", || node.try_info().is_some());
    let Reply::Array(pair) = node.client().ask(&["CONFIG", "GET", name]) else { panic!("no array") };
    pair[1].text()
}

fn status(port: u16) -> String {
    let line = format!("status --timeout 20000 --addr 127.0.0.1:{port}");
    String::from_utf8(ringkv_command(None).args(line.split(' ')).output().unwrap().stdout).unwrap()
}

#[test]
fn a_setting_reaches_absent_and_future_nodes_and_outlasts_a_restart_of_all() {
    let (_data, mut cluster) = start(3);
    let port = cluster.ports[0];
    let values = |node: &NodeProcess| ["timeout", "maxmemory", "notify-keyspace-events"].map(|name| value(node, name));
    let expected = ["900", "1073741824", "AKE"];
    cluster.kill(2);
    wait_until("the node is missed", || cluster.node(0).info("peers_up").as_deref() == Some("1"));
    run(port, "set timeout=900 maxmemory=1gb notify-keyspace-events=KEA").unwrap();
    assert_eq!(values(cluster.node(1)), expected);

    cluster.kill(0);
    cluster.kill(1);
    cluster.spawn(1);
    assert_eq!(values(cluster.node(1)), expected);
    cluster.spawn(2);
    wait_until("the absent node has them", || values(cluster.node(2)) == expected);

    cluster.spawn(0);
    cluster.wait_all_ready();
    let ports = Ports::reserve(1);
    let fourth = spawn(&cluster, "join", "node-4", ports.numbers[0]);
    wait_until_stable(&fourth, "nodes = 4");
    wait_until("the new node has them", || values(&fourth) == expected);

    run(port, "set --reset timeout,notify_keyspace_events").unwrap();
    assert_eq!(values(&fourth), ["700", "1073741824", ""]);
}

#[test]
fn config_set_local_changes_one_node_and_status_names_the_difference() {
    let (_data, cluster) = start(2);
    let port = cluster.ports[0];
    run(port, "set timeout=900").unwrap();
    assert_eq!(cluster.node(1).client().ask(&["CONFIG", "SET", "timeout", "800", "LOCAL"]), Reply::ok());
    run(port, "set databases=4").unwrap();
    assert!(status(port).contains("warning: timeout differs (800 at node-2; 900 at node-1)"), "{}", status(port));
    run(port, "set timeout=900").unwrap();
    assert!(!status(port).contains(" differs ("), "{}", status(port));
}

#[test]
fn config_set_saves_the_policy_once_a_node_has_peers() {
    let (_data, mut cluster) = start(1);
    let policy = |node: &NodeProcess| value(node, "maxmemory-policy");
    let request = ["CONFIG", "SET", "maxmemory-policy", "volatile-ttl"];
    assert_eq!(cluster.node(0).client().ask(&request), Reply::ok());
    cluster.kill(0);
    cluster.spawn(0);
    cluster.wait_all_ready();
    assert_eq!(policy(cluster.node(0)), "noeviction");

    assert_eq!(cluster.node(0).client().ask(&request), Reply::ok());
    let ports = Ports::reserve(1);
    let second = spawn(&cluster, "join", "node-2", ports.numbers[0]);
    wait_until_stable(&second, "nodes = 2");
    wait_until("the new node has it", || policy(&second) == "volatile-ttl");

    assert_eq!(
        second.client().ask(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "timeout", "900"]),
        Reply::ok()
    );
    assert_eq!([policy(cluster.node(0)), value(cluster.node(0), "timeout")], ["allkeys-lru", "900"]);
    drop(second);
    cluster.kill(0);
    cluster.spawn(0);
    assert_eq!([policy(cluster.node(0)), value(cluster.node(0), "timeout")], ["allkeys-lru", "700"]);
}

#[test]
fn a_request_with_a_refused_part_changes_nothing() {
    let (_data, cluster) = start(2);
    for (pair, error) in [
        ("write_quorum=9", "must be from 1 to replication_factor"),
        ("tls_auth_clients=no", "no TLS port"),
        ("maxmemory=much", "must be a memory value"),
        ("worker_threads=1", "cannot be set"),
    ] {
        let text = run(cluster.ports[0], &format!("set timeout=900 {pair}")).unwrap_err();
        assert!(text.contains(error), "{text}");
        assert_eq!(value(cluster.node(0), "timeout"), "700");
    }
    assert!(run(cluster.ports[0], "set timeout=900 read_quorum=2").unwrap().contains("R=2"));
    assert_eq!(value(cluster.node(1), "timeout"), "900");
}

#[test]
fn a_value_that_a_node_cannot_use_is_refused_unless_it_is_forced() {
    let (_data, mut cluster) = start(2);
    cluster.kill(1);
    fs::write(&cluster.config, Layout::of(2).text(&cluster.ports)).unwrap();
    cluster.spawn(1);
    cluster.wait_all_ready();
    for command in ["CONFIG", "CLUSTER"] {
        let reply = cluster.node(0).client().ask(&[command, "SET", "appendfsync", "everysec", "timeout", "900"]);
        assert!(format!("{reply:?}").contains("node-2 cannot use this appendfsync"), "{reply:?}");
        assert_ne!(value(cluster.node(0), "timeout"), "900");
    }
    let request = ["CLUSTER", "SET", "appendfsync", "everysec", "timeout", "900", "ANYWAY"];
    assert_eq!(cluster.node(0).client().ask(&request), Reply::ok());
    assert_eq!(value(cluster.node(1), "timeout"), "900");
    assert!(status(cluster.ports[0]).contains("node-2 cannot use the appendfsync of the cluster"));
    run(cluster.ports[0], "set --reset appendfsync").unwrap();
    assert!(!status(cluster.ports[0]).contains("cannot use"));
}

#[test]
fn a_log_that_was_switched_on_for_the_cluster_keeps_writes_over_restarts() {
    let data = tempfile::tempdir().unwrap();
    let server = format!("dir = '{}'\nappendonly = false", data.path().display());
    let mut cluster = Cluster::start(&Layout { server, ..Layout::of(1) });
    run(cluster.ports[0], "set appendonly=yes appendfsync=always").unwrap();
    assert_eq!(value(cluster.node(0), "save"), "");
    for count in 1..=3 {
        cluster.kill(0);
        cluster.spawn(0);
        cluster.wait_all_ready();
        assert_eq!(cluster.node(0).client().ask(&["INCR", "starts"]), Reply::Integer(count));
    }
    run(cluster.ports[0], "set --reset appendonly").unwrap();
    assert_eq!(value(cluster.node(0), "save"), "3600 1 300 100 60 10000");
}

#[test]
fn a_value_that_costs_any_node_most_keys_or_clients_needs_a_flag() {
    let cluster = Cluster::start(&Layout { replication_factor: 1, write_quorum: 1, ..Layout::of(2) });
    let refusal = |port, settings: &str| {
        let text = run(port, &format!("set tcp_keepalive=77 {settings}")).unwrap_err();
        assert!(text.contains("--anyway"), "{text}");
        assert_eq!([0, 1].map(|node| value(cluster.node(node), "tcp-keepalive")), ["300", "300"]);
        text
    };
    let port = cluster.ports[0];
    assert!(refusal(port, "maxmemory=4").contains("a unit such as gb"));
    let mut clients: Vec<_> = (0..12).map(|_| cluster.node(1).client()).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        assert_eq!(client.ask(&["SELECT", "5"]), Reply::ok());
        assert_eq!(client.ask(&["SET", &format!("{{one node}}{number}"), &"x".repeat(100_000)]), Reply::ok());
    }
    for &port in &cluster.ports {
        assert!(refusal(port, "maxmemory=200kb maxmemory_policy=allkeys-lru").contains("leave 204800 bytes"));
        assert!(refusal(port, "databases=5").contains("12 of 12 keys"));
        assert!(refusal(port, "max_clients=4").contains("at node-2, max_clients"));
    }
    let is_long_idle = |line: &&str| !line.contains(" idle=0 ") && !line.contains(" idle=1 ");
    wait_until("idle clients", || clients[0].ask(&["CLIENT", "LIST"]).text().lines().filter(is_long_idle).count() > 10);
    assert!(refusal(port, "timeout=1").contains("at node-2, timeout"));
    assert!(refusal(port, "maxmemory_clients=4").contains("maxmemory_clients"));
    assert!(
        clients[0].ask(&["CLUSTER", "SET", "client_output_buffer_limit", "normal 4 0 0"]).is_error("ERR at node-2")
    );

    run(port, "set maxmemory=1mb databases=6 max_clients=50").unwrap();
    run(port, "set maxmemory=200kb --anyway").unwrap();
    run(port, "set maxmemory=300kb").unwrap();
    assert!(refusal(port, "maxmemory_policy=allkeys-lru").contains("leave 307200 bytes"));
    assert_eq!(clients[0].ask(&["CONFIG", "SET", "maxmemory", "4"]), Reply::ok());
    wait_until("the warning", || cluster.node(1).log().contains("costs most keys or clients"));
    assert_eq!(clients[0].ask(&["DBSIZE"]), Reply::Integer(12));
}

#[test]
fn a_reset_to_a_value_that_costs_most_keys_needs_a_flag() {
    let cluster = Cluster::start(&Layout { server: "maxmemory = '100kb'".to_owned(), ..Layout::of(1) });
    run(cluster.ports[0], "set maxmemory=1gb").unwrap();
    assert_eq!(cluster.node(0).client().ask(&["SET", "key", &"x".repeat(500_000)]), Reply::ok());
    assert!(run(cluster.ports[0], "set --reset maxmemory").unwrap_err().contains("--anyway"));
    run(cluster.ports[0], "set --reset maxmemory --anyway").unwrap();
    assert_eq!(value(cluster.node(0), "maxmemory"), "102400");
}

#[test]
fn links_between_nodes_take_no_place_of_a_client() {
    let (_data, mut cluster) = start(3);
    run(cluster.ports[0], "set max_clients=2 --anyway").unwrap();
    let admitted = |cluster: &Cluster| {
        let mut client = cluster.node(0).client();
        matches!(client.ask(&["PING"]), Reply::Simple(_)).then_some(client)
    };
    let mut held = [(); 2].map(|()| poll("a place", TIMEOUT, || admitted(&cluster)));
    let mut expect_full = |cluster: &Cluster, links: usize| {
        let field = format!("cluster_connections:{links}");
        wait_until(&field, || held[0].ask(&["INFO", "clients"]).text().contains(&field));
        assert!(admitted(cluster).is_none());
    };
    expect_full(&cluster, 2);
    cluster.kill(2);
    expect_full(&cluster, 1);
    cluster.spawn(2);
    expect_full(&cluster, 2);
    drop(held);
    wait_until("the operator gets in", || run(cluster.ports[0], "set --reset max_clients").is_ok());
    assert_eq!(value(cluster.node(0), "maxclients"), value(cluster.node(1), "maxclients"));
}

#[test]
fn a_start_can_ignore_the_values_in_its_directory_and_those_of_the_other_nodes() {
    let (data, mut cluster) = start(2);
    let port = cluster.ports[1];
    run(port, "set timeout=900 appendfsync=everysec databases=4").unwrap();
    cluster.kill(1);
    let restart = |names: &str| {
        let mut command = ringkv_command(None);
        command.args(["--ignore-cluster-settings", names]);
        NodeProcess::spawn_with(command, &cluster.config, "node-2", port)
    };
    let values = |node: &NodeProcess| ["timeout", "appendfsync", "databases"].map(|name| value(node, name));
    assert_eq!(values(&restart("all")), ["700", "always", "16"]);

    fs::remove_file(data.path().join("node-2/settings")).unwrap();
    let node = restart("Timeout,appendfsync");
    wait_until("the node has learned the values", || value(&node, "databases") == "4");
    assert_eq!(values(&node), ["700", "always", "4"]);
    wait_until("the warning", || status(port).contains("--ignore-cluster-settings"));
    run(port, "set timeout=800 --reset appendfsync").unwrap();
    assert_eq!(values(&node), ["800", "always", "4"]);
    wait_until("the other node follows", || values(cluster.node(0)) == values(&node));
}

#[test]
fn the_log_level_changes_at_once() {
    let (_data, cluster) = start(1);
    for pair in ["loglevel=warning", "timeout=7777", "--reset loglevel", "timeout=8888"] {
        run(cluster.ports[0], &format!("set {pair}")).unwrap();
    }
    wait_until("the last change is logged", || cluster.node(0).log().contains("\"8888\""));
    assert!(!cluster.node(0).log().contains("\"7777\""));
}

#[test]
fn the_password_is_set_from_a_file() {
    let (data, cluster) = start(2);
    let file = data.path().join("password");
    fs::write(&file, "open sesame\n").unwrap();
    run(cluster.ports[0], &format!("set timeout=900 --requirepass-file {}", file.display())).unwrap();
    let mut client = cluster.node(1).client();
    assert!(client.ask(&["PING"]).is_error("NOAUTH"));
    assert_eq!(client.ask(&["AUTH", "open sesame"]), Reply::ok());
}

#[test]
fn the_read_quorum_of_the_file_is_raised_node_by_node_also_at_a_node_that_has_joined() {
    let (_data, mut cluster) = start(2);
    let port = cluster.ports[0];
    let ports = Ports::reserve(1);
    let join = |cluster: &Cluster| spawn(cluster, "join", "node-3", ports.numbers[0]);
    let mut third = join(&cluster);
    wait_until_stable(&third, "nodes = 3");
    assert_eq!(third.client().ask(&["SET", "key", "kept"]), Reply::ok());
    let raised = fs::read_to_string(&cluster.config).unwrap().replace("[cluster]", "[cluster]\nread_quorum = 2");
    fs::write(&cluster.config, raised).unwrap();

    third.kill();
    third = join(&cluster);
    assert_eq!(value(&third, "read-quorum"), "2");
    run(port, "status --wait ready 60").unwrap();
    assert!(status(port).contains("read_quorum differs"), "{}", status(port));
    for node in 0..2 {
        cluster.kill(node);
        cluster.spawn(node);
        run(port, "status --wait ready 60").unwrap();
        assert_eq!(value(cluster.node(node), "read-quorum"), "2");
        assert_eq!(cluster.node(node).client().ask(&["GET", "key"]), Reply::bulk("kept"));
    }

    run(port, "set read_quorum=1").unwrap();
    wait_until("the node has the new quorum", || value(&third, "read-quorum") == "1");
    third.kill();
    assert_eq!(value(&join(&cluster), "read-quorum"), "1");
}

#[test]
fn a_read_quorum_that_nobody_has_chosen_follows_the_other_quorums() {
    let cluster = Cluster::start(&Layout::of(5));
    assert_eq!(value(cluster.node(4), "read-quorum"), "2");
    for (change, read_quorum) in [("replication_factor=5", "3"), ("write_quorum=4", "2")] {
        run(cluster.ports[0], &format!("set {change}")).unwrap();
        run(cluster.ports[0], "status --wait stable 60").unwrap();
        assert_eq!(value(cluster.node(4), "read-quorum"), read_quorum, "{change}");
    }
}
