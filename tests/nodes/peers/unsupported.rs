//! Members of a release before 0.5.0: a node that starts beside them says which step is missing, and a cluster that serves goes on.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::*;
use crate::harness::ringkv_command;

const MISSING_STEP: &str = "runs a release before 0.5.0 (upgrade all nodes to 0.5.0 first";

/// What the replies of 58a3128 and 6f0afff to a `Hello` say of their capabilities, the latter in part.
const FIRST: &[&str] = &[];
const SECOND: &[&str] = &["6", "values-in-parts,any-stamp,transactions,collections,disk"];
/// The same for 0.4.0.
const LATEST: &[&str] = &[
    "6",
    "values-in-parts,any-stamp,known-record,transactions,publish,collections,databases,distributed-transactions,disk,\
     eviction,users,secret-proof,membership,member-settings,version-reads,write-questions,update-results,partial-settling,\
     one-round-updates,settling,database-flushes,series,keyed-digests,removals,cluster-id,transaction-messages,field-expiry,\
     release-0.3,release-0.4",
];

/// Replies to greetings as an old node does, in the place of the node with this index.
fn old_node(cluster: &Cluster, index: usize, capabilities: &'static [&str]) -> FakePeer {
    let name = format!("node-{}", index + 1);
    FakePeer::listen(cluster.ports[index], move |stream, _| {
        let mut connection = RawClient::from_stream(stream).unwrap();
        let marker = Version::default().to_string();
        let welcome = ["WELCOME", &name, "1", "0", "0", "0", "caught-up", &marker, &marker];
        let reply = match read_hello(&mut connection) {
            Some(_) => command(&[&welcome, capabilities].concat()),
            None => b"-NOPERM malformed introduction: no protocol\r\n".to_vec(),
        };
        if connection.try_send(&reply).is_ok() {
            stay_silent(&connection);
        }
    })
}

/// Three nodes that soon stop waiting for a replica that is down.
fn impatient() -> Layout {
    Layout { settings: "sync_timeout_ms = 100".to_owned(), ..Layout::of(3) }
}

fn wait_until_refused(cluster: &Cluster, index: usize, names: &str) {
    wait_until("the refusal", || cluster.node(index).info("unsupported_nodes").as_deref() == Some(names));
}

fn is_ready(cluster: &Cluster, index: usize) -> bool {
    cluster.node(index).client().ask(&["READY"]) == Reply::Simple("READY".into())
}

fn files_in(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

#[test]
fn a_node_beside_old_members_is_not_ready_until_they_are_upgraded() {
    let mut cluster = Cluster::configure(impatient());
    let old = [old_node(&cluster, 1, FIRST), old_node(&cluster, 2, LATEST)];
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
fn a_node_beside_an_old_member_leaves_an_old_directory_unchanged() {
    let mut cluster = Cluster::configure(Layout::of(3));
    let parent = cluster.config.with_file_name("data");
    cluster.layout.server = format!("dir = '{}'", parent.display());
    fs::write(&cluster.config, cluster.layout.text(&cluster.ports)).unwrap();
    // Releases before 0.2.0 write the same log, and no addresses.
    let directory = parent.join("node-1");
    let addresses = directory.join("addresses.json");
    cluster.spawn(0);
    wait_until("the files", || addresses.exists());
    cluster.kill(0);
    fs::remove_file(addresses).unwrap();
    let before = files_in(&directory);

    let _old = old_node(&cluster, 1, SECOND);
    cluster.spawn(0);
    let mut node = cluster.detach(0);

    assert!(!node.wait_for_exit(TIMEOUT).success());
    assert!(node.log().contains(MISSING_STEP), "{}", node.log());
    assert_eq!(files_in(&directory), before);
}

#[test]
fn a_cluster_that_serves_goes_on_beside_an_old_member_also_after_a_restart() {
    let mut cluster = Cluster::start(&impatient());
    cluster.kill(2);
    let _old = old_node(&cluster, 2, LATEST);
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
