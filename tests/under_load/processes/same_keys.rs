//! Clients at all running nodes write and read the same few keys. Errors count as much as wrong values.

use std::collections::BTreeMap;
use std::thread;

use super::*;

const CLIENTS_PER_NODE: usize = 3;
const ROUNDS: usize = 60;

/// Plain writes and reads. `#` stands for a value that only this client writes in this round.
const PLAIN: &[&str] = &["SET a #", "GET a", "MSET b # a #", "MGET a b", "SETEX b 100 #", "SET c # PX 100000", "GET c"];
/// The same beside updates and transactions of their keys.
const MIXED: &[&str] = &[
    "SET a #",
    "GET a",
    "DEL a b",
    "SET b # NX",
    "MSET a # b #",
    "EXPIRE b 100",
    "MULTI",
    "GET a",
    "SET b #",
    "EXEC",
    "GET b",
];

/// Sends `lines` again and again, and returns the errors. Every third client sends them as a pipeline.
fn run_client(mut client: RawClient, number: usize, lines: &[&str]) -> Vec<String> {
    let mut errors = Vec::new();
    let depth = if number.is_multiple_of(3) { lines.len() } else { 1 };
    for round in 0..ROUNDS {
        for part in lines.chunks(depth) {
            client.send(part.join("\r\n").replace('#', &format!("{number}-{round}")) + "\r\n");
            for line in part {
                if let Reply::Error(error) = client.reply() {
                    errors.push(format!("{line}: {error}"));
                }
            }
        }
    }
    errors
}

/// Runs clients at these nodes, and fails if any request does.
fn assert_no_errors(cluster: &Cluster, nodes: &[usize], lines: &[&str]) {
    let mut counts = BTreeMap::<String, usize>::new();
    thread::scope(|scope| {
        let clients = nodes.iter().flat_map(|&node| (0..CLIENTS_PER_NODE).map(move |_| cluster.node(node).client()));
        let runs: Vec<_> = clients
            .enumerate()
            .map(|(number, client)| scope.spawn(move || run_client(client, number, lines)))
            .collect();
        for error in runs.into_iter().flat_map(|run| run.join().unwrap()) {
            *counts.entry(error).or_default() += 1;
        }
    });
    assert!(counts.is_empty(), "{counts:#?}");
}

fn assert_no_errors_without(layout: &Layout, missing: usize, fail: impl FnOnce(&mut Cluster)) {
    let mut cluster = Cluster::start(layout);
    let others: Vec<usize> = (0..layout.nodes).filter(|&node| node != missing).collect();
    fail(&mut cluster);
    let has_noticed = |&node: &usize| cluster.node(node).info("peers_up") == Some((others.len() - 1).to_string());
    wait_until("the failure is noticed", || others.iter().all(has_noticed));
    for lines in [MIXED, PLAIN] {
        assert_no_errors(&cluster, &others, lines);
    }
    let last_round = format!("-{}", ROUNDS - 1);
    for key in ["a", "b", "c"] {
        wait_until("all nodes show the same write of the last round", || {
            let values: Vec<_> = others.iter().map(|&node| cluster.node(node).client().ask(&["GET", key])).collect();
            values.iter().all(|value| *value == values[0] && value.text().ends_with(&last_round))
        });
    }
}

#[test]
fn no_request_fails_while_one_of_three_nodes_is_dead() {
    for (dead, read_quorum) in [(0, 1), (1, 2), (2, 1)] {
        assert_no_errors_without(&Layout { read_quorum, ..Layout::of(3) }, dead, |cluster| cluster.kill(dead));
    }
}

#[test]
fn no_request_fails_while_one_of_five_nodes_is_dead() {
    for (dead, read_quorum) in [(0, 1), (3, 2)] {
        assert_no_errors_without(&Layout { read_quorum, ..Layout::of(5) }, dead, |cluster| cluster.kill(dead));
    }
}

#[test]
fn no_request_fails_while_a_node_hangs_and_the_others_are_a_millisecond_apart() {
    assert_no_errors_without(&Layout { has_proxies: true, ..Layout::of(3) }, 2, |cluster| {
        cluster.node(2).signal(Signal::Stop);
        for (from, to) in [(0, 1), (1, 0)] {
            cluster.links.as_ref().unwrap().delay_one_way(from, to, Duration::from_millis(1));
        }
    });
}

/// Five nodes on which only the writes themselves, hints and the repair of deltas make copies equal.
fn without_background_repair() -> Cluster {
    let (settings, server) = ("read_repair_chance = 0.0".to_owned(), "anti_entropy_interval_ms = 0".to_owned());
    Cluster::start(&Layout { settings, server, ..Layout::of(5) })
}

/// With R = 1, each replica answers a new connection from its own copy.
fn wait_until_copies_agree(cluster: &Cluster, reads: &[String]) {
    let replies_at = |node| {
        let mut client = cluster.node(node).client();
        reads.iter().map(|read| ask(&mut client, read)).collect::<Vec<_>>()
    };
    wait_until("all copies agree", || (1..5).all(|node| replies_at(node) == replies_at(0)));
}

#[test]
fn copies_agree_without_anti_entropy_after_a_transaction_has_read_them() {
    let cluster = without_background_repair();
    let (mut client, mut reads) = (cluster.node(0).client(), Vec::new());
    let long_list = format!("RPUSH #{}", " element-of-a-list".repeat(600));
    for (name, create, read, change) in
        [("counter", "SET # 0", "GET #", "INCR #"), ("list", &long_list, "LLEN #", "RPUSH # x")]
    {
        for number in 0..150 {
            let with_key = |line: &str| line.replace('#', &format!("{name}{number}"));
            for line in [create, "MULTI", "INCR other-#", read, "EXEC", change] {
                assert!(!ask(&mut client, &with_key(line)).is_error(""), "{line}");
            }
            reads.push(with_key(read));
        }
    }
    wait_until_copies_agree(&cluster, &reads);
}
