//! `ringkv export --follow`.

use super::bank::Bank;
use super::setup::{Redis, Transfer, ask, run};
use crate::harness::{Cluster, Layout, RawClient, Reply, members, require, wait_until};

pub(crate) fn follow(target: u16, options: &str, cluster: &Cluster) -> Transfer {
    let addresses: Vec<_> = cluster.ports.iter().map(|port| format!("--addr 127.0.0.1:{port}")).collect();
    Transfer::start_in(&[], &format!("export --follow redis://127.0.0.1:{target} {options} {}", addresses.join(" ")))
}

pub(crate) fn switch_over(mut export: Transfer) {
    export.wait_for("Following the cluster");
    export.interrupt();
    export.expect(0, "The target has every write of the cluster");
}

fn load_library(port: u16, name: &str) {
    let source = format!("#!lua name={name}\nredis.register_function('{name}', function() return 1 end)");
    assert_eq!(RawClient::connect(port).ask(&["FUNCTION", "LOAD", &source]), Reply::bulk(name));
}

/// Writes a key, and waits until the target has it.
fn pass_through(port: u16, target: &Redis, key: &str) {
    ask(port, &format!("SET {key} v"));
    wait_until("the target has the key", || ask(target.port, &format!("EXISTS {key}")) == Reply::Integer(1));
}

#[test]
fn the_target_gets_deletions_expiries_databases_and_functions() {
    require!(Redis7);
    for nodes in [1, 4] {
        let (model, target, cluster) =
            (Redis::with_all_types(), Redis::start(None), Cluster::start(&Layout::of(nodes)));
        load_library(model.port, "old");
        Transfer::start(&format!("import {}", model.save().display()), cluster.ports[0]).expect(0, "Imported");
        let mut export = follow(target.port, "", &cluster);
        export.wait_for("The target has caught up");
        assert_eq!(ask(target.port, "DEBUG DIGEST"), ask(model.port, "DEBUG DIGEST"));
        for port in [model.port, cluster.ports[nodes - 1]] {
            run(port, &["DEL set:small", "RENAME list:small moved", "MOVE zset:small 3", "LPOP list:large 5"]);
            run(port, &["PERSIST hash:small", "PEXPIREAT hash:large 9999999999997", "PEXPIRE set:large 1"]);
            run(port, &["SETRANGE long 2000000 x", "SELECT 15", "FLUSHDB", "SET after flush", "FUNCTION DELETE old"]);
            load_library(port, "new");
            ask(port, &format!("SET {} v", "k".repeat(300_000)));
        }
        switch_over(export);
        let questions = ["EXISTS set:large", "DEBUG DIGEST", "PEXPIRETIME hash:large", "FUNCTION LIST WITHCODE"];
        assert_eq!(run(target.port, &questions), run(model.port, &questions));
    }
}

#[test]
fn following_outlives_nodes_that_die_in_turn_and_lost_connections() {
    require!(Redis7);
    let (target, mut cluster) = (Redis::start(None), Cluster::start(&Layout::of(3)));
    let port = cluster.ports[2];
    let bank = Bank::open(&[port]);
    let mut export = follow(target.port, "", &cluster);
    export.wait_for("Following the cluster");
    cluster.kill(0);
    bank.work();
    ask(target.port, "CLIENT KILL TYPE normal");
    cluster.spawn(0);
    cluster.wait_all_ready();
    // The node counts again after a pass that has found it, and one more.
    for key in ["a", "b", "c"] {
        pass_through(port, &target, key);
    }
    cluster.kill(1);
    bank.work();
    bank.close();
    switch_over(export);
    target.assert_equals(port);
}

#[test]
fn a_second_signal_aborts_with_a_warning() {
    require!(Redis7);
    let (target, cluster) = (Redis::start(None), Cluster::start(&Layout::of(1)));
    let mut export = follow(target.port, "", &cluster);
    export.wait_for("Following the cluster");
    ask(target.port, "CLIENT PAUSE 60000 WRITE");
    ask(cluster.ports[0], "SET key value");
    export.interrupt();
    export.wait_for("press Ctrl-C again");
    export.interrupt();
    export.expect(1, "may lack the last writes");
}

#[test]
fn a_target_is_emptied_only_on_request_and_never_if_it_is_ringkv() {
    require!(Redis7);
    let (target, cluster) = (Redis::start(None), Cluster::start(&Layout::of(1)));
    ask(cluster.ports[0], "SET key value");
    run(target.port, &["SELECT 5", "SET foreign v"]);
    follow(target.port, "", &cluster).expect(1, "is not empty");
    ask(target.port, "FLUSHALL");
    load_library(target.port, "foreign");
    follow(target.port, "", &cluster).expect(1, "is not empty");
    follow(cluster.ports[0], "--flush-target", &cluster).expect(1, "is a node of ringkv");
    ask(target.port, "SET foreign v");
    switch_over(follow(target.port, "--flush-target", &cluster));
    assert_eq!(ask(target.port, "KEYS *"), Reply::Array(vec![Reply::bulk("key")]));
    assert_eq!(ask(target.port, "FUNCTION LIST"), Reply::Array(Vec::new()));
}

#[test]
fn after_lost_changes_the_copy_begins_anew_only_on_request() {
    require!(Redis7);
    let (kept, flushed, cluster) = (Redis::start(None), Redis::start(None), Cluster::start(&Layout::of(3)));
    let mut stopping = follow(kept.port, "", &cluster);
    let mut going_on = follow(flushed.port, "--flush-target", &cluster);
    pass_through(cluster.ports[0], &kept, "a");
    pass_through(cluster.ports[0], &flushed, "b");
    members::run(cluster.ports[0], "set write_quorum=3").unwrap();
    stopping.expect(1, "The target is out of date");
    going_on.wait_for("copying all keys again");
    ask(cluster.ports[0], "DEL a");
    switch_over(going_on);
    flushed.assert_equals(cluster.ports[0]);
    assert_eq!(ask(kept.port, "EXISTS a"), Reply::Integer(1));
}

#[test]
fn what_the_target_cannot_keep_ends_the_export() {
    require!(Redis7);
    let (target, cluster) = (Redis::start_with(None, "--databases 2"), Cluster::start(&Layout::of(1)));
    run(cluster.ports[0], &["HSET session token t", "HEXPIRE session 1000 FIELDS 1 token"]);
    follow(target.port, "", &cluster).expect(1, "add --rdb-version 10");
    let mut export = follow(target.port, "--rdb-version 10", &cluster);
    export.wait_for("Following the cluster");
    assert_eq!(ask(target.port, "HGET session token"), Reply::bulk("t"));
    run(cluster.ports[0], &["SELECT 2", "SET key value"]);
    export.expect(1, "has no database 2");
    ask(target.port, "CONFIG SET maxmemory 1");
    follow(target.port, "--rdb-version 10 --flush-target", &cluster).expect(1, "OOM");
}

#[test]
fn a_url_in_the_wrong_place_is_shown_without_its_password() {
    for command in ["export", "import --dry-run", "status --addr"] {
        let mut tool = Transfer::start_in(&[], &format!("{command} redis://ann:se@cret@127.0.0.1:1"));
        assert_ne!(tool.exit_code(), Some(0));
        assert!(!tool.text().contains("cret"), "{}", tool.text());
    }
}

#[test]
fn a_target_that_has_lost_keys_or_is_a_replica_is_not_said_to_have_every_write() {
    require!(Redis7);
    let (target, cluster) = (Redis::start(None), Cluster::start(&Layout::of(1)));
    run(cluster.ports[0], &["SET a v", "SET b v EX 9000"]);
    for (command, error) in
        [("FLUSHALL", "has 0 of 2"), ("DEL b", "has 1 of 2"), ("REPLICAOF 127.0.0.1 1", "has become a replica")]
    {
        ask(target.port, "FLUSHALL");
        let mut export = follow(target.port, "", &cluster);
        export.wait_for("Following the cluster");
        ask(target.port, command);
        export.interrupt();
        export.expect(1, error);
    }
}

#[test]
fn a_target_that_refuses_writes_for_a_moment_is_waited_for() {
    require!(Redis7);
    let cluster = Cluster::start(&Layout::of(1));
    for (begin, end) in [
        ("REPLICAOF 127.0.0.1 1", "REPLICAOF NO ONE"),
        ("CONFIG SET min-replicas-to-write 1", "CONFIG SET min-replicas-to-write 0"),
    ] {
        let target = Redis::start(None);
        let mut export = follow(target.port, "", &cluster);
        export.wait_for("Following the cluster");
        ask(target.port, begin);
        ask(cluster.ports[0], "INCR counter");
        export.wait_for("trying again");
        ask(target.port, end);
        switch_over(export);
        target.assert_equals(cluster.ports[0]);
    }
}

#[test]
fn a_key_that_is_too_large_for_the_target_is_named_and_so_is_a_library_that_it_cannot_run() {
    require!(Redis7);
    let (target, cluster) =
        (Redis::start_with(None, "--client-query-buffer-limit 1mb"), Cluster::start(&Layout::of(1)));
    let source = "#!lua name=modern\nredis.register_function('f', function() return server.call('PING') end)";
    let value: String = std::iter::repeat_with(fastrand::alphanumeric).take(4 << 20).collect();
    let mut client = RawClient::connect(cluster.ports[0]);
    assert_eq!(client.ask(&["FUNCTION", "LOAD", source]), Reply::bulk("modern"));
    assert_eq!(client.ask(&["SET", "large", &value]), Reply::ok());
    let mut export = follow(target.port, "--retry-for 1", &cluster);
    export.expect(1, "key 'large' of database 0");
    assert!(export.text().contains("the function library modern uses `server`"), "{}", export.text());
}
