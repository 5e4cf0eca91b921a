//! The subcommands that change a cluster.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use super::{Cluster, NodeProcess, ringkv_command, wait_until};

/// Runs a subcommand against the node at `port`, and returns what it prints.
pub(crate) fn run(port: u16, line: &str) -> Result<String, String> {
    let output =
        ringkv_command(None).args(line.split(' ')).args(["--addr", &format!("127.0.0.1:{port}")]).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

pub(crate) fn spawn(cluster: &Cluster, subcommand: &str, id: &str, port: u16) -> NodeProcess {
    let mut ringkv = ringkv_command(None);
    ringkv.args(format!("{subcommand} --seed 127.0.0.1:{} --port {port}", cluster.ports[0]).split(' '));
    NodeProcess::spawn_with(ringkv, &cluster.config, id, port)
}

pub(crate) fn wait_until_stable(new: &NodeProcess, expected: &str) {
    wait_until("the node listens", || new.try_info().is_some());
    let line = run(new.port, "status --wait stable 60").unwrap();
    assert!(line.contains(expected), "{line}");
}
