//! TLS, users and the proof of the secret, on real nodes. Certificates are made by the `openssl` program.

mod dialback;
mod password_change;
mod secret;
mod tls;
mod users;

use crate::harness::{Cluster, Layout, TIMEOUT};

const SECRET: &str = "between-us";

/// So many nodes with a secret.
fn layout(nodes: usize) -> Layout {
    Layout { settings: format!("secret = \"{SECRET}\""), ..Layout::of(nodes) }
}

/// Replaces `old` by `new` in the cluster's file.
fn edit_config(cluster: &Cluster, old: &str, new: &str) {
    let text = std::fs::read_to_string(&cluster.config).unwrap();
    assert!(text.contains(old), "{text}");
    std::fs::write(&cluster.config, text.replace(old, new)).unwrap();
}

/// Starts the first node, which has to fail, and returns its log.
fn failed_start(cluster: &mut Cluster) -> String {
    cluster.spawn(0);
    let mut node = cluster.detach(0);
    assert!(!node.wait_for_exit(TIMEOUT).success());
    node.log()
}
