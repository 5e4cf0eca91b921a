//! Libraries of functions in a cluster: how they reach nodes that were away, and what is left of them after a restart.
//! The replies of the commands are compared with those of Redis in `conformance/functions.txt`.

use std::fs;

use crate::harness::members::{spawn, wait_until_stable};
use crate::harness::{Cluster, Layout, NodeProcess, Ports, RawClient, Reply, TIMEOUT, command, poll, wait_until};

/// Loads a library whose function has its name, counts its calls in its key, and returns `result`.
fn load(client: &mut RawClient, name: &str, result: i64) -> Reply {
    let body = format!("redis.call('INCR', keys[1]) return {result}");
    let source = format!("#!lua name={name}\nredis.register_function('{name}', function(keys) {body} end)");
    client.ask(&["FUNCTION", "LOAD", "REPLACE", &source])
}

/// A connection as soon as the node accepts one.
fn connect(cluster: &Cluster, index: usize) -> RawClient {
    poll("a connection", TIMEOUT, || RawClient::try_connect(cluster.ports[index]).ok())
}

/// Calls a function with keys of all nodes.
fn assert_returns(client: &mut RawClient, name: &str, result: i64) {
    for key in (0..20).map(|number| format!("{name}:{number}")) {
        assert_eq!(client.ask(&["FCALL", name, "1", &key]), Reply::Integer(result), "{key}");
    }
}

/// How many libraries a node has, without letting it ask its peers.
fn count(node: &NodeProcess) -> String {
    node.info("number_of_libraries").unwrap_or_default()
}

fn patient(nodes: usize) -> Layout {
    Layout { request_timeout_ms: 5000, ..Layout::of(nodes) }
}

#[test]
fn all_nodes_have_a_library_before_the_reply_and_a_new_member_gets_it() {
    let (cluster, ports) = (Cluster::start(&Layout { read_quorum: 2, ..patient(5) }), Ports::reserve(1));
    for index in 0..5 {
        let result = i64::try_from(index).unwrap();
        assert_eq!(load(&mut connect(&cluster, index), "f", result), Reply::bulk("f"));
        assert!((0..5).all(|index| count(cluster.node(index)) == "1"));
        assert_returns(&mut connect(&cluster, (index + 1) % 5), "f", result);
    }
    assert_eq!(connect(&cluster, 0).ask(&["GET", "f:7"]), Reply::bulk("5"));
    let member = spawn(&cluster, "join", "node-6", ports.numbers[0]);
    wait_until_stable(&member, "nodes = 6");
    wait_until("the library", || count(&member) == "1");
    assert_returns(&mut member.client(), "f", 4);
}

#[test]
fn changes_pass_around_a_cut_link_and_a_node_without_a_quorum_makes_none() {
    let cluster = Cluster::start(&Layout { has_proxies: true, ..patient(3) });
    let (links, mut client) = (cluster.links.as_ref().unwrap(), connect(&cluster, 0));
    let wait_for_peers =
        |index, peers| wait_until("the links", || cluster.node(index).info("peers_up").unwrap() == peers);
    links.cut(0, 2);
    wait_for_peers(0, "1");
    assert_eq!(load(&mut client, "f", 1), Reply::bulk("f"));
    wait_until("the library", || count(cluster.node(2)) == "1");

    links.cut(1, 2);
    wait_for_peers(2, "0");
    assert!(load(&mut connect(&cluster, 2), "lonely", 1).is_error("NOQUORUM"));
    assert_eq!(load(&mut client, "f", 2), Reply::bulk("f"));
    links.heal();
    (0..3).for_each(|index| wait_for_peers(index, "2"));
    // Some of these calls run at the node that has missed the change.
    assert_returns(&mut client, "f", 2);
    assert_eq!(count(cluster.node(2)), "1");
}

#[test]
fn libraries_and_deletions_survive_restarts() {
    let data = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(&Layout { server: format!("dir = \"{}\"", data.path().display()), ..patient(3) });
    let mut client = connect(&cluster, 0);
    for name in ["kept", "gone"] {
        assert_eq!(load(&mut client, name, 1), Reply::bulk(name));
    }
    cluster.kill(2);
    assert_eq!(client.ask(&["FUNCTION", "DELETE", "gone"]), Reply::ok());
    assert_eq!(load(&mut client, "kept", 2), Reply::bulk("kept"));
    cluster.kill(0);
    cluster.kill(1);

    cluster.spawn(2);
    wait_until("the libraries of its file", || count(cluster.node(2)) == "2");
    cluster.spawn(0);
    cluster.spawn(1);
    cluster.wait_all_ready();
    wait_until("the deletion", || count(cluster.node(2)) == "1");
    // A deletion arrives with a peer's first request, and the source of a library only with its second.
    let mut client = connect(&cluster, 2);
    wait_until("the new version", || client.ask(&["FCALL", "kept", "1", "kept"]) != Reply::Integer(1));
    assert_returns(&mut client, "kept", 2);
    assert!(connect(&cluster, 1).ask(&["FCALL", "gone", "0"]).is_error("ERR Function not found"));

    cluster.kill(0);
    let file = data.path().join("node-1/functions");
    fs::write(&file, fs::read(&file).unwrap().split_last().unwrap().1).unwrap();
    cluster.spawn(0);
    let mut node = cluster.detach(0);
    assert!(
        !node.wait_for_exit(TIMEOUT).success() && node.log().contains("functions: it is damaged"),
        "{}",
        node.log()
    );
}

#[test]
fn a_change_that_cannot_be_saved_is_not_acknowledged() {
    let data = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(&Layout { server: format!("dir = \"{}\"", data.path().display()), ..patient(1) });
    fs::create_dir(data.path().join("node-1/functions.new")).unwrap();
    let reply = load(&mut connect(&cluster, 0), "f", 1);
    assert!(reply.is_error("INDETERMINATE") && reply.text().contains("node-1: cannot save"), "{reply:?}");
}

#[test]
fn a_function_has_the_permissions_of_its_caller() {
    let cluster = Cluster::start(&patient(3));
    let mut client = connect(&cluster, 0);
    assert_eq!(load(&mut client, "f", 1), Reply::bulk("f"));
    assert_eq!(client.ask(&["ACL", "SETUSER", "app", "on", "nopass", "~f:*", "+fcall"]), Reply::ok());
    assert_eq!(client.ask(&["AUTH", "app", "any"]), Reply::ok());
    assert!(
        client.ask(&["FCALL", "f", "1", "other"]).is_error("NOPERM") && load(&mut client, "f", 2).is_error("NOPERM")
    );
    for key in (0..20).map(|number| format!("f:{number}")) {
        assert!(client.ask(&["FCALL", "f", "1", &key]).is_error("ERR ACL failure in script: This user has no"));
    }
}

#[test]
fn a_full_node_deletes_libraries_but_loads_none() {
    let cluster = Cluster::start(&patient(1));
    let mut client = connect(&cluster, 0);
    assert_eq!(load(&mut client, "f", 1), Reply::bulk("f"));
    assert_eq!(client.ask(&["CONFIG", "SET", "maxmemory", "1"]), Reply::ok());
    assert!(load(&mut client, "g", 1).is_error("OOM"));
    assert_eq!(client.ask(&["FUNCTION", "DELETE", "f"]), Reply::ok());
}

#[test]
fn every_node_shows_a_running_function_until_it_is_killed() {
    let cluster = Cluster::start(&patient(3));
    let (mut clients, mut slow) = ([0, 1, 2].map(|index| connect(&cluster, index)), connect(&cluster, 0));
    for client in &mut clients {
        assert_eq!(client.ask(&["CONFIG", "SET", "script-time-limit-ms", "0"]), Reply::ok());
    }
    let source = "#!lua name=slow\nredis.register_function('spin', function() while true do end end)";
    assert_eq!(slow.ask(&["FUNCTION", "LOAD", source]), Reply::bulk("slow"));
    let running = |client: &mut RawClient| match client.ask(&["FUNCTION", "STATS"]) {
        Reply::Array(mut fields) => fields.remove(1),
        other => panic!("{other:?}"),
    };
    let call = ["FCALL", "spin", "1", "key", "argument"];
    slow.send(command(&call));
    wait_until("the function runs", || running(&mut clients[0]) != Reply::Null);
    for client in &mut clients {
        let Reply::Array(fields) = running(client) else { panic!("no function is shown") };
        let [name, spin, command, duration] = ["name", "spin", "command", "duration_ms"].map(Reply::bulk);
        assert_eq!(fields[..5], [name, spin, command, Reply::Array(call.map(Reply::bulk).into()), duration]);
    }
    assert_eq!(clients[1].ask(&["FUNCTION", "KILL"]), Reply::ok());
    assert!(slow.reply().is_error("ERR Script killed by user"));
    assert_eq!(running(&mut clients[2]), Reply::Null);
}
