//! `client_view`: a cluster that looks like one Redis, or like a Redis Cluster.

use std::collections::BTreeSet;

use super::sentinel::ask;
use crate::harness::{Cluster, Layout, NodeProcess, RawClient, Reply, ringkv_command, wait_until};

const KEYS: usize = 300;

fn start(nodes: usize, view: &str) -> Cluster {
    Cluster::start(&Layout { server: format!("client_view = '{view}'"), read_quorum: 2, ..Layout::of(nodes) })
}

fn integer(reply: &Reply) -> usize {
    let Reply::Integer(number) = reply else { panic!("no integer: {reply:?}") };
    usize::try_from(*number).unwrap()
}

fn texts(reply: &Reply) -> Vec<String> {
    let Reply::Array(elements) = reply else { panic!("no array: {reply:?}") };
    elements.iter().map(Reply::text).collect()
}

fn scan(client: &mut RawClient) -> Vec<String> {
    let (mut keys, mut cursor) = (Vec::new(), "0".to_owned());
    loop {
        let Reply::Array(page) = ask(client, &format!("SCAN {cursor} COUNT 7")) else { panic!("no page") };
        keys.extend(texts(&page[1]));
        cursor = page[0].text();
        if cursor == "0" {
            return keys;
        }
    }
}

/// What `ringkv ARGUMENTS` prints, which has to succeed.
fn run_tool(arguments: &str, cluster: &Cluster) -> Vec<u8> {
    let address = format!("127.0.0.1:{}", cluster.ports[0]);
    let output = ringkv_command(None).args(arguments.split(' ')).args(["--addr", &address]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

/// The ports of the master and of the replicas of each range in CLUSTER SLOTS.
fn slot_map(client: &mut RawClient) -> Vec<Vec<u16>> {
    let elements = |reply: &Reply| if let Reply::Array(elements) = reply { elements.clone() } else { Vec::new() };
    let port = |node: &Reply| u16::try_from(integer(&elements(node)[1])).unwrap();
    elements(&ask(client, "CLUSTER SLOTS"))
        .iter()
        .map(|range| elements(range)[2..].iter().map(port).collect())
        .collect()
}

#[test]
fn by_default_cluster_clients_see_one_shard_and_count_each_key_and_subscriber_once() {
    let mut cluster = start(4, "mixed");
    let mut subscriber = cluster.node(3).client();
    ask(&mut subscriber, "SUBSCRIBE news");
    let mut clients = [0, 1, 2, 3].map(|node| cluster.node(node).client());
    wait_until("all nodes name the first", || clients.iter_mut().all(|client| slot_map(client) == [&*cluster.ports]));
    for key in (0..20).map(|number| format!("key:{number}")) {
        let master = &mut clients[0];
        assert_eq!(master.ask(&["SET", &key, "1"]), Reply::ok());
        let slot = integer(&master.ask(&["CLUSTER", "KEYSLOT", &key]));
        assert_eq!(ask(master, &format!("CLUSTER COUNTKEYSINSLOT {slot}")), Reply::Integer(1));
        assert_eq!(texts(&ask(master, &format!("CLUSTER GETKEYSINSLOT {slot} 9"))), [key]);
    }
    for (command, counts) in [("READONLY", [1, 0, 0, 0]), ("READWRITE", [1; 4])] {
        for (client, count) in clients.iter_mut().zip(counts) {
            assert_eq!(ask(client, command), Reply::ok());
            let expected = Reply::Array(vec![Reply::bulk("news"), Reply::Integer(count)]);
            assert_eq!(ask(client, "PUBSUB NUMSUB news"), expected, "{command}");
        }
    }

    cluster.kill(0);
    wait_until("the next node is the master", || slot_map(&mut clients[3]) == [&cluster.ports[1..]]);
    assert_eq!(ask(&mut clients[3], "CLIENT VIEW cluster"), Reply::ok());
    let spread: BTreeSet<_> = slot_map(&mut clients[3]).into_iter().collect();
    assert_eq!(spread, cluster.ports[1..].iter().map(|&port| vec![port]).collect());
}

#[test]
fn a_single_view_has_no_slot_map_but_the_tools_work() {
    let cluster = start(3, "single");
    let mut client = cluster.node(0).client();
    for subcommand in ["SLOTS", "SHARDS", "NODES", "INFO"] {
        let refusal = Reply::Error("ERR This instance has cluster support disabled".to_owned());
        assert_eq!(ask(&mut client, &format!("CLUSTER {subcommand}")), refusal);
    }
    for tool in ["status --wait ready", "ring"] {
        assert!(!run_tool(tool, &cluster).is_empty());
    }
    assert!(ask(&mut client, "CLIENT VIEW other").is_error("ERR a connection can have"));
    assert_eq!(ask(&mut client, "CLIENT VIEW MIXED"), Reply::ok());
    assert_eq!(ask(&mut client, "CLUSTER NODES").text().lines().count(), 3);
    ask(&mut client, "RESET");
    assert_eq!(ask(&mut client, "CLIENT VIEW"), Reply::bulk("single"));
}

#[test]
fn a_single_view_lists_and_closes_the_clients_of_all_nodes() {
    let cluster = start(3, "single");
    let mut clients = [0, 1, 2].map(|node| cluster.node(node).client());
    let ids = [0, 1, 2].map(|node| {
        ask(&mut clients[node], &format!("CLIENT SETNAME worker-{node}"));
        integer(&ask(&mut clients[node], "CLIENT ID"))
    });
    let [first, second, third] = &mut clients;
    let list = ask(first, "CLIENT LIST").text();
    for (node, id) in ids.iter().enumerate() {
        let line = ask(first, &format!("CLIENT LIST ID {id}")).text();
        assert!(line.lines().count() == 1 && line.contains(&format!(" name=worker-{node} ")), "{line}");
        assert!(list.contains(&format!("id={id} ")) && !list.contains("flags=S"), "{list}");
    }
    assert_eq!(ask(first, &format!("CLIENT KILL ID {}", ids[1])), Reply::Integer(1));
    assert_eq!(ask(first, &format!("CLIENT KILL {}", third.stream().local_addr().unwrap())), Reply::ok());
    assert!(second.is_closed() && third.is_closed());
    assert!(ask(first, "CLIENT KILL 127.0.0.1:1").is_error("ERR No such client"));
    assert_eq!(ask(first, "CLIENT KILL TYPE replica"), Reply::Integer(0));
    assert_eq!(ask(first, &format!("CLIENT KILL ID {} SKIPME no", ids[0])), Reply::Integer(1));
    assert!(first.is_closed());
}

#[test]
fn in_a_cluster_view_the_shares_of_the_nodes_add_up_also_when_one_is_dead() {
    let mut cluster = start(4, "cluster");
    let keys: BTreeSet<String> = (0..KEYS).map(|number| format!("key:{number}")).collect();
    let mut client = cluster.node(0).client();
    for key in &keys {
        assert_eq!(client.ask(&["SET", key, "1"]), Reply::ok());
    }
    assert_eq!(ask(&mut client, "WAIT 2 0"), Reply::Integer(2));
    assert_eq!(cluster.node(0).info("cluster_enabled").as_deref(), Some("1"));
    for nodes in [4, 3] {
        let mut all = Vec::new();
        for mut client in (0..nodes).map(|node| cluster.node(node).client()) {
            let share = scan(&mut client);
            assert_eq!(texts(&ask(&mut client, "KEYS *")), share);
            assert!(!share.is_empty() && integer(&ask(&mut client, "DBSIZE")) == share.len());
            all.extend(share);
        }
        all.sort();
        assert!(all.iter().eq(&keys), "{} keys on {nodes} nodes", all.len());
        if nodes == 4 {
            cluster.kill(3);
            cluster.wait_all_ready();
        }
    }
    let export = run_tool("export", &cluster);
    assert_eq!(export.windows(4).filter(|bytes| bytes == b"key:").count(), KEYS, "the tools see all keys");
}

#[test]
fn in_a_cluster_view_a_node_counts_its_own_subscribers() {
    let cluster = start(2, "cluster");
    let mut subscriber = cluster.node(0).client();
    ask(&mut subscriber, "SUBSCRIBE news");
    let counted = |count| Reply::Array(vec![Reply::bulk("news"), Reply::Integer(count)]);
    assert_eq!(
        [0, 1].map(|node| ask(&mut cluster.node(node).client(), "PUBSUB NUMSUB news")),
        [counted(1), counted(0)]
    );
    let mut other = cluster.node(1).client();
    ask(&mut other, "CLIENT VIEW mixed");
    wait_until("all nodes are asked", || ask(&mut other, "PUBSUB NUMSUB news") == counted(1));
}

#[test]
fn an_id_reaches_its_client_in_a_single_view_and_never_another_client() {
    let cluster = start(3, "single");
    let [mut asking, mut waiting] = [0, 2].map(|node| cluster.node(node).client());
    let id = integer(&ask(&mut waiting, "CLIENT ID"));
    waiting.send("BLPOP empty 0\r\n");
    wait_until("it waits", || cluster.node(2).info("blocked_clients").as_deref() == Some("1"));
    for (view, count) in [("mixed", 0), ("single", 1)] {
        ask(&mut asking, &format!("CLIENT VIEW {view}"));
        assert_eq!(ask(&mut asking, &format!("CLIENT UNBLOCK {id} ERROR")), Reply::Integer(count));
    }
    assert!(waiting.reply().is_error("UNBLOCKED"));
    assert_eq!(ask(&mut asking, &format!("CLIENT UNBLOCK {id}")), Reply::Integer(0));
}

#[test]
fn ids_are_unique_in_the_default_view() {
    let cluster = start(3, "mixed");
    let ids = (0..60).map(|number| integer(&ask(&mut cluster.node(number % 3).client(), "CLIENT ID")));
    assert_eq!(ids.collect::<BTreeSet<_>>().len(), 60);
}

#[test]
fn the_nodes_share_their_password_in_any_view_and_their_run_id_only_in_a_single_one() {
    let mut cluster = start(3, "single");
    let ids =
        |cluster: &Cluster, field| (0..3).map(|node| cluster.node(node).info(field).unwrap()).collect::<BTreeSet<_>>();
    assert_eq!(["run_id", "master_replid"].map(|field| ids(&cluster, field).len()), [1, 1]);
    let shared = ids(&cluster, "run_id");
    let is_open = |node: &NodeProcess| !matches!(ask(&mut node.client(), "PING"), Reply::Error(_));

    let mut client = cluster.node(0).client();
    cluster.kill(2);
    assert_eq!(ask(&mut client, "CONFIG SET requirepass sesame"), Reply::ok());
    cluster.spawn(2);
    wait_until("the node listens", || std::net::TcpStream::connect(("127.0.0.1", cluster.ports[2])).is_ok());
    for node in (0..3).map(|node| cluster.node(node)) {
        assert!(!is_open(node));
        assert_eq!(ask(&mut node.client(), "AUTH sesame"), Reply::ok());
    }
    let mut other = cluster.node(1).client();
    assert_eq!(ask(&mut other, "AUTH sesame"), Reply::ok());
    assert_eq!(other.ask(&["CONFIG", "SET", "requirepass", ""]), Reply::ok());
    wait_until("the last node is open", || is_open(cluster.node(2)));
    assert_eq!(ids(&cluster, "run_id"), shared);

    assert_eq!(ask(&mut client, "CLIENT VIEW mixed"), Reply::ok());
    assert!(!ask(&mut client, "INFO").text().contains(shared.first().unwrap()));
    assert_eq!(ask(&mut client, "CONFIG SET requirepass sesame"), Reply::ok());
    assert_eq!([0, 1, 2].map(|node| is_open(cluster.node(node))), [false; 3]);
}

#[test]
fn each_master_of_the_cluster_view_accepts_the_same_change_of_functions() {
    const LIBRARY: &str = "#!lua name=shop\nredis.register_function('one', function() return 1 end)";
    for (view, expected) in [("cluster", 3), ("mixed", 1)] {
        let cluster = start(3, view);
        let accepted = |words: &[&str]| {
            (0..3).filter(|&node| !matches!(cluster.node(node).client().ask(words), Reply::Error(_))).count()
        };
        assert_eq!(accepted(&["FUNCTION", "LOAD", LIBRARY]), expected, "{view}");
        assert!(accepted(&["FUNCTION", "LOAD", LIBRARY]) < 3, "a cluster client has to notice a second load");
        assert_eq!(accepted(&["FUNCTION", "LOAD", &LIBRARY.replace("return 1", "return 2")]), 0);
        assert_eq!(accepted(&["FUNCTION", "DELETE", "shop"]), expected, "{view}");
        assert_eq!(accepted(&["FUNCTION", "DELETE", "other"]), 0);
    }
}
