//! Signals that must not stop a node, because its data is only in memory.

use std::process::Command;

use crate::harness::{Cluster, Layout, Reply, Signal, TIMEOUT, wait_until};

#[test]
fn signals_that_redis_ignores_stop_no_node() {
    let mut cluster = Cluster::start(&Layout::of(1));
    let node = cluster.node(0);
    let mut client = node.client();
    assert_eq!(client.ask(&["SET", "key", "value"]), Reply::ok());
    let pid = node.info("process_id").expect("INFO tells it");
    for signal in ["HUP", "ALRM", "PIPE"] {
        assert!(Command::new("kill").args(["-s", signal, &pid]).status().is_ok_and(|status| status.success()));
    }
    wait_until("the log tells what it ignored", || ["SIGHUP", "SIGALRM"].iter().all(|name| node.log().contains(name)));
    assert_eq!(client.ask(&["GET", "key"]).text(), "value");

    let mut node = cluster.detach(0);
    node.signal(Signal::Terminate);
    assert_eq!(node.wait_for_exit(TIMEOUT).code(), Some(0));
}
