//! New passwords for a cluster whose password is also its secret.

use std::fs;
use std::path::PathBuf;

use tempfile::TempDir;

use super::{edit_config, failed_start};
use crate::harness::{Cluster, Layout, RawClient, Reply, TIMEOUT, poll, wait_until};

/// Three nodes with directories.
struct Nodes {
    cluster: Cluster,
    data: TempDir,
    /// The password that the cluster's file has.
    configured: &'static str,
    passwords: [&'static str; 3],
}

impl Nodes {
    /// They begin with the password `first`.
    fn start() -> Self {
        let data = tempfile::tempdir().unwrap();
        let server = format!("dir = '{}'\nrequirepass = 'first'", data.path().display());
        let mut cluster = Cluster::configure(Layout { server, ..Layout::of(3) });
        (0..3).for_each(|index| cluster.spawn(index));
        let nodes = Self { cluster, data, configured: "first", passwords: ["first"; 3] };
        nodes.assert_whole();
        nodes.wait_for_secret("first");
        nodes
    }

    fn restart(&mut self, index: usize, password: &'static str) {
        edit_config(&self.cluster, &format!("'{}'", self.configured), &format!("'{password}'"));
        (self.configured, self.passwords[index]) = (password, password);
        self.cluster.kill(index);
        self.cluster.spawn(index);
    }

    fn ask(&self, index: usize, words: &[&str]) -> Reply {
        let mut client = poll("a connection", TIMEOUT, || RawClient::try_connect(self.cluster.ports[index]).ok());
        assert_eq!(client.ask(&["AUTH", self.passwords[index]]), Reply::ok());
        client.ask(words)
    }

    fn assert_whole(&self) {
        for index in 0..3 {
            wait_until("it is ready", || self.ask(index, &["READY"]).text() == "READY");
        }
        for index in 0..3 {
            wait_until("its links", || self.ask(index, &["INFO", "ring"]).text().contains("peers_up:2"));
            assert_eq!(self.ask(index, &["SET", "k", "v"]), Reply::ok());
        }
    }

    fn file(&self, index: usize) -> PathBuf {
        self.data.path().join(format!("node-{}/secret", index + 1))
    }

    fn wait_for_secret(&self, secret: &str) {
        wait_until(secret, || {
            (0..3).all(|index| fs::read_to_string(self.file(index)).is_ok_and(|text| text.ends_with(secret)))
        });
    }
}

#[test]
fn nodes_stay_linked_while_the_password_changes_and_then_refuse_the_former_one() {
    let mut nodes = Nodes::start();
    // The operator mistypes it once, and goes back once.
    for (index, password) in [(0, "secnod"), (1, "second"), (0, "second"), (1, "first"), (2, "second"), (1, "second")] {
        nodes.restart(index, password);
        nodes.assert_whole();
    }
    nodes.wait_for_secret("second");
    fs::remove_file(nodes.file(2)).unwrap();
    nodes.restart(2, "first");
    wait_until("the refusal", || nodes.cluster.node(2).log().contains("the cluster secret differs"));
    assert!(nodes.ask(2, &["INFO", "ring"]).text().contains("peers_up:0"));
    nodes.restart(2, "second");
    nodes.assert_whole();

    nodes.cluster.kill(0);
    fs::write(nodes.file(0), fs::read_to_string(nodes.file(0)).unwrap().replace("second", "Second")).unwrap();
    assert!(failed_start(&mut nodes.cluster).contains("secret: it is damaged"));
}

#[test]
fn a_secret_of_its_own_replaces_the_password_in_the_same_way_and_is_not_written_down() {
    let mut nodes = Nodes::start();
    edit_config(&nodes.cluster, "[cluster]", "[cluster]\nsecret = 'between-us'");
    for index in 0..3 {
        nodes.restart(index, "first");
        nodes.assert_whole();
    }
    wait_until("the files are gone", || (0..3).all(|index| !nodes.file(index).exists()));
}

#[test]
fn a_password_that_a_command_has_removed_admits_no_node() {
    for commands in [&[&["resetpass", ">second"][..]][..], &[&[">second"], &["<first"]]] {
        let mut nodes = Nodes::start();
        for rules in commands {
            assert_eq!(nodes.ask(0, &[&["ACL", "SETUSER", "default"], *rules].concat()), Reply::ok());
            nodes.passwords = ["second"; 3];
        }
        wait_until("no directory has the former password", || (0..3).all(|index| !nodes.file(index).exists()));

        // A node with its directory has the new secret, whatever it is configured with.
        nodes.cluster.kill(1);
        nodes.cluster.spawn(1);
        nodes.assert_whole();
        nodes.cluster.kill(2);
        fs::remove_dir_all(nodes.data.path().join("node-3")).unwrap();
        nodes.cluster.spawn(2);
        wait_until("it is refused", || nodes.cluster.node(2).log().contains("secret differs"));
        assert!(nodes.ask(0, &["INFO", "ring"]).text().contains("peers_up:1"));
        assert!(!nodes.file(2).exists(), "the refused password would stay in force after the restart");
        if commands.len() == 1 {
            nodes.restart(2, "second");
            nodes.assert_whole();
        }
    }
}
