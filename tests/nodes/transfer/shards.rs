//! Import from a Redis Cluster.

use super::live::follow;
use super::setup::{Redis, Transfer, ask, run};
use crate::harness::{Cluster, Layout, RawClient, Reply, require, wait_until};

/// The keys of each shard have one of these hash tags, which are in the slots 3300 and 15495.
const TAGS: [&str; 2] = ["{b}", "{a}"];

fn node() -> Redis {
    Redis::start_with(None, "--cluster-enabled yes --cluster-port PORT")
}

fn meet(node: &Redis, other: &Redis) {
    ask(node.port, &format!("CLUSTER MEET 127.0.0.1 {} {}", other.port, other.second_port));
}

fn id(node: &Redis) -> String {
    ask(node.port, "CLUSTER MYID").text()
}

fn wait_until_ok(node: &Redis) {
    wait_until("the cluster is whole", || ask(node.port, "CLUSTER INFO").text().contains("cluster_state:ok"));
}

/// Two masters, with 100 and 200 keys.
pub(super) fn masters() -> [Redis; 2] {
    let masters = [node(), node()];
    ask(masters[0].port, "CLUSTER ADDSLOTSRANGE 0 8191");
    ask(masters[1].port, "CLUSTER ADDSLOTSRANGE 8192 16383");
    meet(&masters[0], &masters[1]);
    for ((master, tag), count) in masters.iter().zip(TAGS).zip([100, 200]) {
        wait_until_ok(master);
        run(master.port, &(0..count).map(|n| format!("SET {tag}{n} {n}")).collect::<Vec<_>>());
    }
    masters
}

/// Checks the number of keys, and removes them.
#[track_caller]
fn assert_keys(port: u16, count: i64) {
    assert_eq!(run(port, &["DBSIZE", "FLUSHALL"])[0], Reply::Integer(count));
}

#[test]
fn all_shards_are_taken_unless_one_is_asked_for() {
    require!(Redis7);
    let (masters, cluster) = (masters(), Cluster::start(&Layout::of(1)));
    let port = cluster.ports[0];
    let warning = format!("other masters (127.0.0.1:{}) are left out", masters[1].port);
    follow(&masters[0], "--scan --all-shards=no", port).expect_warning(&warning);
    assert_keys(port, 100);
    let mut import = follow(&masters[0], "--all-shards=no", port);
    import.wait_for("Following");
    import.interrupt();
    import.expect_warning(&warning);
    import.wait_for("which is only one shard");
    assert_keys(port, 100);

    // This user may not even ask whether there is a cluster.
    ask(masters[0].port, "ACL SETUSER reader on >secret ~* +@all -cluster -info");
    let from = format!("import --scan --from redis://reader:secret@127.0.0.1:{}", masters[0].port);
    Transfer::start(&from, port).expect(1, "add --all-shards=no");
    Transfer::start(&format!("{from} --all-shards=no --allow-incomplete"), port).expect_warning("only one shard");
    assert_keys(port, 100);

    ask(masters[0].port, "ACL DELUSER reader");
    follow(&masters[1], "--dry-run", port).expect(0, "would take 300 keys");
    assert_keys(port, 0);
    follow(&masters[1], "--all-shards --scan", port).expect(0, "Imported 300 keys");
    assert_keys(port, 300);
    let mut import = follow(&masters[0], "", port);
    import.wait_for("Following");
    for (master, tag) in masters.iter().zip(TAGS) {
        run(master.port, &[format!("INCR {tag}1"), format!("RENAME {tag}7 {tag}new")]);
    }
    import.interrupt();
    import.expect(0, "The cluster has every write of the source\n");
    assert!(!import.text().contains("Warning"), "{}", import.text());
    assert_eq!(ask(port, "MGET {a}1 {b}1 {a}new {b}new"), Reply::Array(["2", "2", "7", "7"].map(Reply::bulk).into()));
    assert_keys(port, 300);
}

#[test]
fn a_replica_stands_for_its_shard() {
    require!(Redis7);
    let (masters, replica, cluster) = (masters(), node(), Cluster::start(&Layout::of(1)));
    let (port, master_id) = (cluster.ports[0], id(&masters[0]));
    for master in &masters {
        meet(&replica, master);
    }
    let mut client = RawClient::connect(replica.port);
    wait_until("the master is known", || client.ask(&["CLUSTER", "REPLICATE", &master_id]) == Reply::ok());
    wait_until("the replica has the keys", || client.ask(&["INFO"]).text().contains("master_link_status:up"));
    wait_until_ok(&replica);
    follow(&replica, "--scan --all-shards=no", port)
        .expect_warning(&format!("other masters (127.0.0.1:{})", masters[1].port));
    assert_keys(port, 100);
    follow(&replica, "--scan", port).expect(0, "Imported 300 keys");
    assert_keys(port, 300);
    let mut import = follow(&replica, "--all-shards=no", port);
    import.wait_for("Following");
    ask(masters[0].port, "RENAME {b}7 {b}new");
    wait_until("the key is copied", || ask(port, "GET {b}new") == Reply::bulk("7"));
    import.interrupt();
    import.expect(0, "The cluster has every write");
}

#[test]
fn slots_that_move_fail_the_import() {
    require!(Redis7);
    let (masters, cluster) = (masters(), Cluster::start(&Layout::of(1)));
    let mut import = follow(&masters[0], "--all-shards", cluster.ports[0]);
    import.wait_for("Following");
    ask(masters[1].port, &format!("CLUSTER SETSLOT 3300 IMPORTING {}", id(&masters[0])));
    import.interrupt();
    import.expect(1, "has moved slots during the import");
    follow(&masters[0], "--all-shards --scan", cluster.ports[0]).expect(1, "are being moved");
}
