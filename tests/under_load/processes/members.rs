//! `ringkv join`, `leave`, `replace` and `set`, under load.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::key_changes::{next_invalidation, tracking_client};
use super::*;
use crate::harness::Ports;
use crate::harness::members::{run, spawn, wait_until_stable};

const KEYS: usize = 2000;

/// Does `work` while clients count and write at the node at `port`. None of their requests may fail or be lost.
fn under_load<T>(port: u16, work: impl FnOnce() -> T) -> T {
    let is_done = Arc::new(AtomicBool::new(false));
    let client = |number| {
        let (is_done, mut client) = (Arc::clone(&is_done), RawClient::connect(port));
        thread::spawn(move || {
            let Reply::Integer(mut count) = ask(&mut client, &format!("INCRBY c{number} 0")) else {
                panic!("no count")
            };
            while !is_done.load(Ordering::Relaxed) {
                count += 1;
                assert_eq!(ask(&mut client, &format!("INCR c{number}")), Reply::Integer(count));
                assert_eq!(ask(&mut client, &format!("SET c{number}:{count} v")), Reply::ok());
                assert_eq!(ask(&mut client, &format!("GET c{number}:{}", 1 + count / 2)), Reply::bulk("v"));
                thread::sleep(Duration::from_millis(2));
            }
        })
    };
    let (clients, result) = ([0, 1].map(client), work());
    is_done.store(true, Ordering::Relaxed);
    for client in clients {
        client.join().unwrap();
    }
    result
}

#[test]
fn a_cluster_changes_under_load_and_remembers_it() {
    let data = tempfile::tempdir().unwrap();
    let server = format!("dir = \"{}\"\nappendonly = true", data.path().display());
    let settings = "secret = \"swordfish\"".to_owned();
    let mut cluster = Cluster::start(&Layout { read_quorum: 2, server, settings, ..Layout::of(3) });
    let (ports, port, mut client) = (Ports::reserve(2), cluster.ports[0], cluster.node(0).client());
    let pairs: Vec<String> = (0..KEYS).map(|number| format!("k{number} v")).collect();
    assert_eq!(ask(&mut client, &format!("MSET {}", pairs.join(" "))), Reply::ok());
    assert!(run(port, "leave node-2").unwrap_err().contains("the 2 nodes that stay"));
    assert!(ask(&mut client, "CLUSTER JOIN node-4 127.0.0.1:1").is_error("ERR this cluster has a secret"));

    let (_tracker, mut receiver) = tracking_client(&cluster, "");
    let fourth = under_load(port, || {
        let fourth = spawn(&cluster, "join", "node-4", ports.numbers[0]);
        wait_until_stable(&fourth, "nodes = 4");
        assert_eq!(next_invalidation(&mut receiver), None, "slots have moved");
        assert!(run(cluster.ports[1], "leave node-2").unwrap().contains("nodes = 3"));
        assert!(cluster.detach(1).wait_for_exit(TIMEOUT).success());
        fourth
    });
    cluster.kill(2);
    wait_until("the node is missed", || cluster.node(0).info("peers_up").as_deref() == Some("1"));
    let fifth = under_load(port, || {
        let fifth = spawn(&cluster, "replace node-3", "node-5", ports.numbers[1]);
        wait_until_stable(&fifth, "nodes = 3");
        assert!(run(port, "set write_quorum=3").unwrap().contains("N=3, W=3"));
        fifth
    });
    assert_eq!(ask(&mut client, "QUORUM"), ask(&mut fifth.client(), "QUORUM"));
    assert_eq!(ask(&mut client, "CLUSTER NODES").text().lines().count(), 3);
    let written: usize =
        ["GET c0", "GET c1"].map(|line| ask(&mut client, line).text().parse::<usize>().unwrap()).iter().sum();
    let keys = Some((KEYS + 2 + written).to_string());
    for node in [cluster.node(0), &fourth, &fifth] {
        assert_eq!(node.info("keys_held"), keys, "at {}", node.id);
    }

    for mut node in [cluster.detach(0), fourth, fifth] {
        node.signal(Signal::Terminate);
        assert!(node.wait_for_exit(TIMEOUT).success());
    }
    let fifth = spawn(&cluster, "replace node-3", "node-5", ports.numbers[1]);
    wait_until_stable(&fifth, "nodes = 3, N=3, W=3");
    assert_eq!(fifth.info("keys_held"), keys);
    cluster.spawn(0);
    wait_until_stable(cluster.node(0), "nodes = 3, N=3, W=3");
    cluster.spawn(1);
    let mut left = cluster.detach(1);
    assert!(!left.wait_for_exit(TIMEOUT).success() && left.log().contains("has left its cluster"));
}
