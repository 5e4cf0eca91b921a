//! Nodes that are stopped in turn under a load of updates: what has begun is finished, wherever its client is connected.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread::{self, JoinHandle};

use super::*;

const SCRIPT: &str = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])";
/// Each update adds one to its last word. The first has keys of one slot, and the second has keys of two.
const UPDATES: [&[&str]; 3] =
    [&["EVAL", SCRIPT, "2", "{a}1", "{a}2"], &["EVAL", SCRIPT, "2", "b", "c"], &["INCR", "counter"]];

/// A client that repeats an update until its connection or the test ends.
struct Client {
    update: &'static [&'static str],
    acknowledged: Arc<AtomicI64>,
    errors: JoinHandle<Vec<Reply>>,
}

impl Client {
    fn start(port: u16, update: &'static [&'static str], has_ended: Arc<AtomicBool>) -> Self {
        let (acknowledged, mut connection) = (Arc::<AtomicI64>::default(), RawClient::connect(port));
        let count = Arc::clone(&acknowledged);
        let errors = thread::spawn(move || {
            let mut errors = Vec::new();
            while !has_ended.load(Ordering::Relaxed) {
                match connection.try_send(&command(update)).and_then(|()| connection.try_reply()) {
                    Ok(Reply::Integer(_)) => _ = count.fetch_add(1, Ordering::Relaxed),
                    Ok(error) => errors.push(error),
                    Err(_) => break,
                }
            }
            errors
        });
        Self { update, acknowledged, errors }
    }

    fn count(&self) -> i64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    fn wait_for_progress(&self) {
        let before = self.count();
        wait_until("a client goes on", || self.count() > before + 2 || self.errors.is_finished());
    }
}

/// Restarts the first three of so many nodes.
fn restart_in_turn(nodes: usize) {
    let (mut cluster, has_ended) = (Cluster::start(&Layout::of(nodes)), Arc::<AtomicBool>::default());
    let connect = |&port: &u16| UPDATES.map(|update| Client::start(port, update, Arc::clone(&has_ended)));
    let mut clients: Vec<Client> = cluster.ports.iter().flat_map(connect).collect();
    for index in 0..3 {
        clients.iter().for_each(Client::wait_for_progress);
        let mut node = cluster.detach(index);
        node.signal(Signal::Terminate);
        assert_eq!(node.wait_for_exit(TIMEOUT).code(), Some(0));
        cluster.spawn(index);
        cluster.wait_all_ready();
        clients.extend(connect(&cluster.ports[index]));
    }
    has_ended.store(true, Ordering::Relaxed);
    wait_until("all clients have ended", || clients.iter().all(|client| client.errors.is_finished()));

    let total = |update| clients.iter().filter(|client| client.update == update).map(Client::count).sum::<i64>();
    let next_replies = UPDATES.map(|update| Reply::Integer(total(update) + 1));
    for Client { update, errors, .. } in clients {
        assert_eq!(errors.join().unwrap(), [], "{update:?}");
    }
    // A request without a reply has had no effect.
    assert_eq!(UPDATES.map(|update| cluster.node(0).client().ask(update)), next_replies);
}

#[test]
fn no_update_fails_while_all_of_three_nodes_restart_in_turn() {
    restart_in_turn(3);
}

#[test]
fn no_update_fails_while_three_of_five_nodes_restart_in_turn() {
    restart_in_turn(5);
}
