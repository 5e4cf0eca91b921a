//! What a cluster of 0.6.0 has stored: the directories of its three nodes, a backup, and a continuous backup.
//!
//! That cluster got the rule `bull=bull:` by `ringkv tags add`, and then the commands of the sample of format 1. The
//! continuous backup began next, and saw `release-0.6/commands.txt`. Then the backup was taken, and the nodes were
//! killed. The sample never changes.

use super::processes::{SAMPLE_COMMANDS, ask, contents, copy_sample, run, sample_path, with_directory};
use crate::harness::{Cluster, Reply, members, ringkv_command, wait_until};

const LATER_COMMANDS: &str = include_str!("release-0.6/commands.txt");

/// Checks that a cluster holds all that the one of the sample was sent.
fn assert_filled(cluster: &Cluster) {
    let (_directory, layout) = with_directory(1, "");
    let twin = Cluster::start(&layout);
    run(&mut twin.node(0).client(), SAMPLE_COMMANDS);
    // The sample has stored this setting, which no longer exists.
    run(&mut twin.node(0).client(), &LATER_COMMANDS.replace("CLUSTER SET ordered_pipelines yes\n", ""));
    assert!(contents(cluster.node(0).client()) == contents(twin.node(0).client()));

    let mut client = cluster.node(0).client();
    let found = Reply::Array(vec![Reply::Integer(1), Reply::bulk("product:2")]);
    wait_until("the index is built", || ask(&mut client, "FT.SEARCH products \"@price:[100 300]\" NOCONTENT") == found);
    let rules = members::run(cluster.ports[0], "tags").unwrap();
    assert!(rules.contains("bull:"), "{rules}");
    for (line, reply) in [
        ("FCALL one 0", Reply::Integer(1)),
        ("CONFIG GET timeout", Reply::Array(vec![Reply::bulk("timeout"), Reply::bulk("900")])),
        ("SELECT 20", Reply::ok()),
        ("JSON.GET document", Reply::bulk(r#"{"a":[1,2.5,"é"]}"#)),
        ("HPEXPIRETIME session FIELDS 1 token", Reply::Array(vec![Reply::Integer(9_000_000_000_001)])),
        ("AUTH app sesame", Reply::ok()),
        ("GET last", Reply::bulk("v")),
    ] {
        assert_eq!(ask(&mut client, line), reply, "{line}");
    }
}

#[test]
fn the_directories_of_a_cluster_are_loaded_whole() {
    let (directory, layout) = with_directory(3, "");
    for node in 1..=3 {
        copy_sample(&format!("release-0.6/node-{node}"), directory.path());
    }
    let cluster = Cluster::start(&layout);
    for node in 0..3 {
        assert_eq!(cluster.node(node).info("disk_damage_found").unwrap(), "0");
    }
    assert_filled(&cluster);
}

#[test]
fn a_backup_and_a_continuous_backup_are_restored_whole() {
    for sample in ["release-0.6/backup", "release-0.6/continuous"] {
        // A single node without a directory takes no rules.
        let (_directory, layout) = with_directory(1, "");
        let cluster = Cluster::start(&layout);
        let mut restore = ringkv_command(None);
        restore.args(["restore", "--addr", &format!("127.0.0.1:{}", cluster.ports[0]), "--from"]);
        let restored = restore.arg(sample_path(sample)).output().unwrap();
        assert!(restored.status.success(), "{restored:?}");
        // The backups have "everysec", which was the default of their release.
        let shown = cluster.node(0).client().ask(&["CONFIG", "GET", "appendfsync"]);
        assert_eq!(shown, Reply::Array(["appendfsync", "always"].map(Reply::bulk).into()));
        assert_filled(&cluster);
    }
}
