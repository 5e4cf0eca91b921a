//! Members of an unsupported release: a node that starts beside them says which step is missing, and a cluster that
//! serves goes on.

use super::misbehaving::{accept_with, hello_reply};
use super::*;
use crate::harness::ringkv_command;

const MISSING_STEP: &str = "runs a release before 0.6.0 (upgrade all nodes to 0.6.0 first";

/// Replies to handshakes as a node of an unsupported release, in the place of the node with this index.
fn old_node(cluster: &Cluster, index: usize) -> FakePeer {
    let name = format!("node-{}", index + 1);
    FakePeer::listen(cluster.ports[index], move |stream, _| {
        let reply = |caller: &Hello| HelloReply { release: Release::Unsupported, ..hello_reply(&name, caller) };
        if let Some(connection) = accept_with(stream, reply) {
            stay_silent(&connection);
        }
    })
}

fn wait_until_refused(cluster: &Cluster, index: usize, names: &str) {
    wait_until("the refusal", || cluster.node(index).info("unsupported_nodes").as_deref() == Some(names));
}

fn is_ready(cluster: &Cluster, index: usize) -> bool {
    cluster.node(index).client().ask(&["READY"]) == Reply::Simple("READY".into())
}

#[test]
fn a_node_beside_old_members_is_not_ready_until_they_are_upgraded() {
    let mut cluster = Cluster::configure(Layout::of(3));
    let old = [old_node(&cluster, 1), old_node(&cluster, 2)];
    cluster.spawn(0);
    wait_until_refused(&cluster, 0, "node-2 node-3");
    std::thread::sleep(Duration::from_millis(cluster.layout.request_timeout_ms + 500));

    let node = cluster.node(0);
    assert_eq!(node.info("slots_syncing").as_deref(), Some("16384"), "the wait for the others has no timeout");
    assert!(node.client().ask(&["READY"]).is_error(&format!("ERR node-2 {MISSING_STEP}")));
    assert!(node.log().contains(MISSING_STEP), "{}", node.log());
    let status = ringkv_command(None).args(["status", "--config"]).arg(&cluster.config).output().unwrap();
    assert!(String::from_utf8_lossy(&status.stdout).contains(MISSING_STEP), "{status:?}");

    drop(old);
    cluster.spawn(1);
    cluster.spawn(2);
    wait_until("it is ready", || is_ready(&cluster, 0));
}

#[test]
fn a_cluster_that_serves_goes_on_beside_an_old_member_also_after_a_restart() {
    let data = tempfile::tempdir().unwrap();
    let server = format!("dir = \"{}\"", data.path().display());
    let mut cluster = Cluster::start(&Layout { server, ..Layout::of(3) });
    cluster.kill(2);
    let _old = old_node(&cluster, 2);
    for index in [0, 1] {
        wait_until_refused(&cluster, index, "node-3");
        assert!(is_ready(&cluster, index));
    }
    assert_eq!(cluster.node(0).client().ask(&["SET", "key", "value"]), Reply::ok());

    cluster.kill(0);
    cluster.spawn(0);
    wait_until_refused(&cluster, 0, "node-3");
    wait_until("it is ready", || is_ready(&cluster, 0));
    assert_eq!(cluster.node(0).client().ask(&["GET", "key"]), Reply::bulk("value"));
}
