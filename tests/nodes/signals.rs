//! Signals that must not stop a node, because its data is only in memory.

use crate::harness::{Cluster, Layout, Reply, Signal, TIMEOUT, wait_until};

#[test]
fn signals_that_redis_ignores_stop_no_node() {
    let mut cluster = Cluster::start(&Layout::of(1));
    let node = cluster.node(0);
    let mut client = node.client();
    assert_eq!(client.ask(&["SET", "key", "value"]), Reply::ok());
    for signal in [Signal::Hangup, Signal::Alarm, Signal::Pipe] {
        node.signal(signal);
    }
    wait_until("the log tells what it ignored", || ["SIGHUP", "SIGALRM"].iter().all(|name| node.log().contains(name)));
    assert_eq!(client.ask(&["GET", "key"]).text(), "value");

    let mut node = cluster.detach(0);
    node.signal(Signal::Terminate);
    assert_eq!(node.wait_for_exit(TIMEOUT).code(), Some(0));
}
