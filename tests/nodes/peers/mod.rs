//! Bad peers: clients that pose as nodes, nodes with another configuration, and nodes that are silent, slow or broken. Clients of
//! the other nodes must notice no more than one short stall, and no data may be exchanged.

mod handshake;
mod links;
mod misbehaving;
mod unsupported;

use std::time::Duration;

use ringkv_base::ring::{NodeId, NodeNumber};
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Hlc, Incarnation, Version};
use ringkv_peer::{Hello, HelloReply, Release};

use crate::harness::{Cluster, FakePeer, Layout, RawClient, Reply, TIMEOUT, command, poll, wait_until};

/// Rounds of SET, GET and a GET of a missing key that each living node serves while a peer misbehaves.
const ROUNDS: usize = 20;

/// Three nodes, the last of which was killed so that a fake can take its place.
fn two_of_three() -> Cluster {
    let mut cluster = Cluster::start(&Layout::of(3));
    cluster.kill(2);
    // Otherwise the fake might get a redial, which ends when it finds another process.
    let has_noticed = |node| cluster.node(node).client().ask(&["INFO", "ring"]).text().contains("state=down");
    wait_until("the links to the third node are down", || (0..2).all(has_noticed));
    cluster
}

/// Reads the [`Hello`] of a node that connects.
fn read_hello(connection: &mut RawClient) -> Option<Hello> {
    let Ok(Reply::Array(words)) = connection.try_reply() else { return None };
    let words: Vec<Vec<u8>> = words.into_iter().map(|word| word.text().into_bytes()).collect();
    Hello::parse_args(&words.iter().map(Vec::as_slice).collect::<Vec<_>>()).ok()
}

/// Reads until the other side closes the connection, and sends no reply.
fn stay_silent(connection: &RawClient) {
    // An error ends the connection, too.
    let _ = std::io::copy(&mut connection.stream(), &mut std::io::sink());
}

/// Asserts that clients of both living nodes are served normally.
fn assert_served(cluster: &Cluster, name: &str) {
    for index in [0, 1] {
        let mut client = cluster.node(index).client();
        for round in 0..ROUNDS {
            let key = format!("{name} {index} {round}");
            for (words, expected) in [
                (&["SET", &key, "value"][..], Reply::ok()),
                (&["GET", &key], Reply::bulk("value")),
                (&["GET", &format!("no {key}")], Reply::Null),
            ] {
                assert_eq!(client.ask(words), expected, "{name}: {words:?}");
            }
        }
    }
}
