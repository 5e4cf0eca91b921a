//! `ringkv import --dry-run` names what an application would miss in the cluster, each with its remedy.

use std::process::Command;

use super::live::follow;
use super::setup::{Redis, Transfer, ask, run};
use crate::harness::{Cluster, Layout, Reply, require};

/// The words of each command that a dry run has printed for copying, as a shell takes them.
fn remedies(dry_run: &Transfer, program: &str) -> Vec<String> {
    let words = |line: &str| {
        let output = Command::new("sh").args(["-c", &format!("printf '%s ' {line}")]).output().unwrap();
        String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
    };
    dry_run.text().lines().filter_map(|line| line.strip_prefix("  ")?.strip_prefix(program)).map(words).collect()
}

#[test]
fn the_remedies_of_a_dry_run_make_the_cluster_ready() {
    require!(Redis7);
    let redis = Redis::start_with(None, "--maxmemory 100mb --maxmemory-policy allkeys-lru --notify-keyspace-events Ex");
    let cluster = Cluster::start(&Layout { server: "databases = 2".to_owned(), ..Layout::of(1) });
    let port = cluster.ports[0];
    run(
        redis.port,
        &["ACL SETUSER shop on >word ~it's:* +@all", "SWAPDB 0 1", "DEBUG SLEEP 0", "SELECT 5", "SET key value"],
    );
    let mut dry_run = follow(&redis, "--dry-run", port);
    dry_run.expect(1, "call swapdb, which ringkv lacks");
    assert!(!dry_run.text().contains("debug"), "{}", dry_run.text());

    let settings = remedies(&dry_run, "ringkv ");
    assert_eq!(settings.len(), 3, "{}", dry_run.text());
    for arguments in settings {
        Transfer::start_in(&[], &arguments).expect(0, "changed for the whole cluster");
    }
    for command in remedies(&dry_run, &format!("redis-cli -u redis://127.0.0.1:{port} ")) {
        ask(port, &command);
    }
    assert_eq!(run(port, &["AUTH shop word", "GET it's:absent"])[0], Reply::ok());
    ask(redis.port, "CONFIG RESETSTAT");
    follow(&redis, "--dry-run", port).expect(0, "would take 1 key");
}

#[test]
fn a_dry_run_says_what_the_source_does_not_show_and_whether_the_keys_fit() {
    require!(Redis7);
    let redis = Redis::start_with(None, "--rename-command PSYNC hidden --rename-command CONFIG secret");
    let cluster = Cluster::start(&Layout { server: "maxmemory = '8mb'".to_owned(), ..Layout::of(1) });
    ask(redis.port, "SET key value");
    follow(&redis, "--dry-run", cluster.ports[0]).expect(0, "Not checked: keyspace events");
    ask(redis.port, "DEBUG POPULATE 2000 large 10000");
    follow(&redis, "--dry-run", cluster.ports[0]).expect(1, "The keys do not fit: node-1 needs");
}
