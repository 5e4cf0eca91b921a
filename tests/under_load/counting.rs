//! Counters on real nodes: clients of all nodes increment one counter while a node is killed, and the sum is right. So are the
//! counts that DEL returns.

use std::sync::Barrier;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use crate::harness::{Cluster, Layout, RawClient, Reply, command, wait_until};

/// As many clients as a pool usually has.
const CLIENTS: usize = 50;
/// Increments of each client, in pipelines of [`PIPELINE`].
const TIMES: usize = 2000;
const PIPELINE: usize = 20;

/// The outcomes of all increments.
#[derive(Default)]
struct ReplyCounts {
    counted: AtomicUsize,
    /// Commands whose node died before it replied.
    unanswered: AtomicUsize,
}

impl ReplyCounts {
    fn record(&self, reply: &Reply) {
        assert!(matches!(reply, Reply::Integer(_)), "no increment fails while a quorum is up: {reply:?}");
        self.counted.fetch_add(1, Ordering::Relaxed);
    }
}

/// Increments the counter until all is done, or the node dies.
fn count(mut client: RawClient, counts: &ReplyCounts) {
    let pipeline = command(&["INCR", "counter"]).repeat(PIPELINE);
    for _ in 0..TIMES / PIPELINE {
        if client.try_send(&pipeline).is_err() {
            return;
        }
        for answered in 0..PIPELINE {
            match client.try_reply() {
                Ok(reply) => counts.record(&reply),
                Err(_) => {
                    counts.unanswered.fetch_add(PIPELINE - answered, Ordering::Relaxed);
                    return;
                }
            }
        }
    }
}

fn sum(cluster: &Cluster, node: usize) -> usize {
    match cluster.node(node).client().ask(&["INCRBY", "counter", "0"]) {
        Reply::Integer(sum) => usize::try_from(sum).unwrap(),
        other => panic!("a whole cluster counts: {other:?}"),
    }
}

/// Lets clients of all nodes count while `act` runs.
fn count_from_everywhere(cluster: &mut Cluster, act: impl FnOnce(&mut Cluster, &ReplyCounts)) -> ReplyCounts {
    let counts = ReplyCounts::default();
    let clients: Vec<RawClient> = (0..CLIENTS).map(|number| cluster.node(number % 3).client()).collect();
    thread::scope(|scope| {
        for client in clients {
            let counts = &counts;
            scope.spawn(move || count(client, counts));
        }
        act(cluster, &counts);
    });
    counts
}

#[test]
fn fifty_clients_of_three_nodes_count_to_a_hundred_thousand() {
    let mut cluster = Cluster::start(&Layout::of(3));
    let counts = count_from_everywhere(&mut cluster, |_, _| {});

    assert_eq!(counts.counted.into_inner(), CLIENTS * TIMES);
    for node in 0..3 {
        assert_eq!(sum(&cluster, node), CLIENTS * TIMES);
    }
}

#[test]
fn killing_a_node_neither_loses_nor_repeats_increments() {
    let mut cluster = Cluster::start(&Layout::of(3));
    let counts = count_from_everywhere(&mut cluster, |cluster, told| {
        wait_until("a good part is counted", || told.counted.load(Ordering::Relaxed) > CLIENTS * TIMES / 10);
        cluster.kill(0);
    });

    let (counted, perhaps) = (counts.counted.into_inner(), counts.unanswered.into_inner());
    let sum = sum(&cluster, 1);
    assert!((counted..=counted + perhaps).contains(&sum), "{counted} <= {sum} <= {counted} + {perhaps}");
    assert!(counted >= 2 * CLIENTS / 3 * TIMES, "the living nodes count everything: {counted}");
}

#[test]
fn concurrent_deletes_count_a_value_once() {
    const ROUNDS: usize = 300;
    let cluster = Cluster::start(&Layout::of(3));
    let barrier = Barrier::new(3);
    // Every client takes part in all rounds: the others would wait at the barrier for ever.
    let delete = |mut client: RawClient, is_writer: bool| -> Vec<Reply> {
        let round = |round: usize| {
            let key = format!("k{}", round % 10);
            if is_writer {
                client.ask(&["SET", &key, "v"]);
            }
            barrier.wait();
            let reply = client.ask(&["DEL", &key, "none"]);
            barrier.wait();
            reply
        };
        (0..ROUNDS).map(round).collect()
    };
    let replies: Vec<Vec<Reply>> = thread::scope(|scope| {
        let clients = (0..3).map(|node| (cluster.node(node).client(), node == 0));
        let clients: Vec<_> = clients
            .map(|(client, is_writer)| {
                let delete = &delete;
                scope.spawn(move || delete(client, is_writer))
            })
            .collect();
        clients.into_iter().map(|client| client.join().unwrap()).collect()
    });
    for round in 0..ROUNDS {
        let mut counts: Vec<&Reply> = replies.iter().map(|replies| &replies[round]).collect();
        counts.sort_by_key(|reply| **reply != Reply::Integer(1));
        assert_eq!(counts, [&Reply::Integer(1), &Reply::Integer(0), &Reply::Integer(0)], "round {round}");
    }
}

/// Other clients write the key all the time. DEL still counts a value, because its own connection has just written one.
#[test]
fn a_delete_counts_the_value_that_its_pipeline_has_written() {
    let cluster = Cluster::start(&Layout::of(3));
    let is_over = AtomicUsize::new(0);
    thread::scope(|scope| {
        for node in 1..3 {
            let (mut client, is_over) = (cluster.node(node).client(), &is_over);
            scope.spawn(move || {
                while is_over.load(Ordering::Relaxed) == 0 {
                    client.ask(&["SET", "k", "other"]);
                }
            });
        }
        let mut client = cluster.node(0).client();
        let pipeline = [command(&["SET", "k", "a"]), command(&["DEL", "k"]), command(&["SET", "k", "b"])].concat();
        let counts: Vec<Reply> = (0..300)
            .map(|_| {
                client.try_send(&pipeline).unwrap();
                [(); 3].map(|()| client.try_reply().unwrap())[1].clone()
            })
            .collect();
        is_over.store(1, Ordering::Relaxed);
        assert_eq!(counts, vec![Reply::Integer(1); 300]);
    });
}
