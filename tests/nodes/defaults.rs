//! What a node promises if it is given no settings: an acknowledged write is on W disks, and every later read sees it.

use std::fs;
use std::path::Path;

use crate::harness::machine::{Machine, Process};
use crate::harness::members::run;
use crate::harness::{Reply, Signal, ringkv_command};

/// Starts a node, and waits until it is ready.
fn start(machine: &Machine, node: usize, arguments: &str) -> Process {
    let process = machine.spawn(node, &format!("--port {} {arguments}", machine.port(node)));
    machine.wait_for(node, &["READY"], "READY");
    process
}

fn setting(machine: &Machine, node: usize, name: &str) -> Reply {
    let Reply::Array(pair) = machine.ask(node, &["CONFIG", "GET", name]) else { panic!("no array") };
    pair[1].clone()
}

/// The output of a command that has to succeed.
fn output_in(directory: &Path, arguments: &str) -> String {
    let output = ringkv_command(None).args(arguments.split(' ')).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{arguments}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn a_single_node_keeps_its_keys_over_a_stop_and_a_kill() {
    let machine = Machine::new();
    let mut node = start(&machine, 0, "");
    assert_eq!(setting(&machine, 0, "appendfsync"), Reply::bulk("always"));
    assert_eq!(machine.ask(0, &["SET", "stopped", "kept"]), Reply::ok());
    Signal::Terminate.send_to(&node.0);
    assert!(node.0.wait().unwrap().success());

    let node = start(&machine, 0, "");
    assert_eq!(machine.ask(0, &["SET", "killed", "kept"]), Reply::ok());
    drop(node);
    let _node = start(&machine, 0, "");
    assert_eq!(machine.ask(0, &["EXISTS", "stopped", "killed"]), Reply::Integer(2));
    assert!(machine.directory.path().join(format!("ringkv-data/{}", machine.port(0))).is_dir());
}

#[test]
fn a_node_that_is_later_told_to_keep_its_data_stays_in_its_directory() {
    let machine = Machine::new();
    fs::write(machine.directory.path().join("redis.conf"), "save 60 1\n").unwrap();
    for (arguments, starts) in ["", "--appendonly yes", "redis.conf"].into_iter().zip(1..) {
        let _node = start(&machine, 0, arguments);
        assert_eq!(machine.ask(0, &["INCR", "starts"]), Reply::Integer(starts), "{arguments}");
    }
}

#[test]
fn the_flag_of_a_directory_outranks_the_variable_for_none() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("redis.conf"), "").unwrap();
    for (flags, has_log) in [(&["--dir", "data"][..], true), (&[], false)] {
        let mut check = ringkv_command(None);
        check.args(flags).args(["check", "redis.conf"]).env("RINGKV_IN_MEMORY", "yes").current_dir(&directory);
        let shown = String::from_utf8(check.output().unwrap().stdout).unwrap();
        assert!(shown.contains("promise: ") && shown.contains("log in ") == has_log, "{shown}");
    }
}

#[test]
fn a_file_with_only_nodes_gives_strict_reads_and_directories() {
    let machine = Machine::new();
    let table = |node| format!("[[nodes]]\nid = 'n{node}'\naddr = '127.0.0.1:{}'\n", machine.port(node));
    fs::write(machine.directory.path().join("cluster.toml"), [0, 1, 2].map(table).concat()).unwrap();
    let start_all = || {
        let nodes = [0, 1, 2].map(|node| machine.spawn(node, &format!("--config cluster.toml --node n{node}")));
        (0..3).for_each(|node| machine.wait_for(node, &["READY"], "READY"));
        nodes
    };
    let nodes = start_all();
    assert_eq!(setting(&machine, 2, "read-quorum"), Reply::bulk("2"));
    assert_eq!(machine.ask(0, &["SET", "key", "kept"]), Reply::ok());
    drop(nodes);
    let _nodes = start_all();
    assert_eq!(machine.ask(2, &["GET", "key"]), Reply::bulk("kept"));
    assert!(machine.directory.path().join("ringkv-data/n2").is_dir());
}

#[test]
fn a_cluster_that_has_grown_from_one_node_is_strict_and_finds_its_directories_again() {
    let machine = Machine::new();
    let join = |node| {
        let (seed, port) = (machine.port(0), machine.port(node));
        let process = machine.spawn(node, &format!("join --seed 127.0.0.1:{seed} --node n{node} --port {port}"));
        machine.wait_for(node, &["READY"], "READY");
        run(port, "status --wait stable 60").unwrap();
        process
    };
    let nodes = [start(&machine, 0, ""), join(1), join(2)];
    assert_eq!(machine.ask(0, &["SET", "key", "kept"]), Reply::ok());
    drop(nodes);
    let _nodes = [(0, ""), (1, "--node n1"), (2, "--node n2")]
        .map(|(node, name)| machine.spawn(node, &format!("--port {} {name}", machine.port(node))));
    for node in 0..3 {
        machine.wait_for(node, &["GET", "key"], "kept");
        assert_eq!(setting(&machine, node, "read-quorum"), Reply::bulk("2"));
    }
}

#[test]
fn a_node_that_is_told_to_keep_nothing_writes_no_file() {
    let machine = Machine::new();
    fs::write(machine.directory.path().join("redis.conf"), "save \"\"\n").unwrap();
    for arguments in ["--in-memory", "--in-memory yes --dir ringkv-data", "redis.conf"] {
        let _node = start(&machine, 0, arguments);
        assert_eq!(machine.ask(0, &["INCR", "starts"]), Reply::Integer(1), "{arguments}");
        assert!(!machine.directory.path().join("ringkv-data").exists(), "{arguments}");
    }
}

#[test]
fn a_relative_socket_is_not_in_the_default_directory() {
    let machine = Machine::new();
    let _node = start(&machine, 0, "--unixsocket node.sock");
    assert!(machine.directory.path().join("node.sock").exists());
}

#[test]
fn a_directory_that_cannot_be_written_stops_the_start_and_names_both_ways_out() {
    let machine = Machine::new();
    fs::write(machine.directory.path().join("ringkv-data"), "").unwrap();
    let mut node = machine.spawn(0, &format!("--port {}", machine.port(0)));
    assert!(!node.0.wait().unwrap().success());
    let log = machine.log(0);
    assert!(["ringkv-data/", "--dir", "--in-memory"].iter().all(|part| log.contains(part)), "{log}");
}

#[test]
fn compose_and_the_manifest_give_the_nodes_a_secret_that_is_not_the_password() {
    assert!(include_str!("../../compose.yaml").contains("RINGKV_SECRET: ${RINGKV_SECRET:?"));
    let variable = "RINGKV_SECRET, valueFrom: { secretKeyRef: { name: ringkv, key: secret } }";
    assert!(include_str!("../../deploy/kubernetes/ringkv.yaml").contains(variable));
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/compose/cluster.toml");
    for (secret, lacks_own) in [("", true), ("between the nodes", false)] {
        let variables = [("RINGKV_REQUIREPASS", "of the clients"), ("RINGKV_SECRET", secret)];
        let output = ringkv_command(None).args(["check", file]).envs(variables).output().unwrap();
        let shown = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(shown.contains("the nodes have no secret that clients do not know"), lacks_own, "{shown}");
    }
}

/// The test of the chart checks its file.
#[test]
fn each_shipped_file_promises_the_same() {
    let directory = tempfile::tempdir().unwrap();
    output_in(directory.path(), "init 198.51.100.1 198.51.100.2 198.51.100.3");
    let of_init = fs::read_to_string(directory.path().join("ringkv-cluster/node/cluster.toml")).unwrap();
    let manifest = include_str!("../../deploy/kubernetes/ringkv.yaml").split_once("cluster.toml: |").unwrap().1;
    for (text, promise) in [
        (include_str!("../../cluster.toml"), "linearizable"),
        (include_str!("../../deploy/compose/cluster.toml"), "linearizable"),
        (manifest.split_once("---").unwrap().0, "linearizable"),
        (&of_init, "linearizable"),
        // The package has a single node.
        (include_str!("../../deploy/systemd/cluster.toml"), "reads return the last acknowledged write"),
    ] {
        fs::write(directory.path().join("checked.toml"), text).unwrap();
        let shown = output_in(directory.path(), "check checked.toml");
        assert!(shown.contains(&format!("promise: {promise}")), "{shown}");
        let nodes = text.lines().filter(|line| line.trim() == "[[nodes]]").count();
        assert_eq!(shown.matches("(appendfsync always)").count(), nodes, "{shown}");
    }
}
