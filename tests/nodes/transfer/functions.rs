//! Libraries of functions on every way into a cluster and out of it.

use super::files::import;
use super::live::{follow, switch_over};
use super::omissions::expect_incomplete;
use super::setup::{Redis, Transfer, ask, export, run};
use crate::harness::{Cluster, Layout, RawClient, Reply, require};

/// The command that loads a library with one function, without a space in its text.
fn load(library: &str, function: &str, result: i64) -> String {
    format!(
        "FUNCTION LOAD REPLACE #!lua\tname={library}\nredis.register_function('{function}',function()return({result})end)"
    )
}

fn call(port: u16, function: &str) -> Reply {
    RawClient::connect(port).ask(&["FCALL", function, "0"])
}

#[test]
fn libraries_go_into_a_cluster_and_back_by_file() {
    require!(Redis7);
    let (redis, cluster) = (Redis::start(None), Cluster::start(&Layout::of(3)));
    let port = cluster.ports[0];
    run(redis.port, &[load("a", "f", 1), load("b", "g", 2)]);
    ask(port, &load("a", "f", 7));
    let file = redis.save();
    import(&file, "--dry-run", &cluster).expect(0, "and 2 function libraries");
    import(&file, "", &cluster).expect(0, "and 1 function library\nKept 1 function library");
    assert_eq!([call(port, "f"), call(port, "g")], [7, 2].map(Reply::Integer));
    import(&file, "--replace", &cluster).expect(0, "and 2 function libraries");

    ask(port, "ACL SETUSER scanning on >secret ~* +@all -sync");
    for options in ["", "--max-pause 0 --user scanning --password secret"] {
        let back = Redis::start(Some(&export(options, cluster.ports[1])));
        assert_eq!([call(back.port, "f"), call(back.port, "g")], [1, 2].map(Reply::Integer), "{options}");
    }
    Transfer::start("export --rdb-version 9", port).expect(0, "the file lacks 2 function libraries");

    let Reply::Bulk(payload) = ask(port, "FUNCTION DUMP") else { panic!("no payload") };
    let other = Redis::start(None);
    assert_eq!(RawClient::connect(other.port).ask(&[&b"FUNCTION"[..], b"RESTORE", &payload]), Reply::ok());
    assert_eq!(call(other.port, "g"), Reply::Integer(2));
}

#[test]
fn libraries_are_copied_without_replication_or_get_a_warning() {
    require!(Redis7);
    let (redis, cluster) = (Redis::start(None), Cluster::start(&Layout::of(1)));
    run(redis.port, &[&load("a", "f", 1), "ACL SETUSER reader on >secret ~* +@all -function"]);
    let import = format!("import --scan --from redis://reader:secret@127.0.0.1:{}", redis.port);
    let start = |options: &str| Transfer::start(&format!("{import} {options}"), cluster.ports[0]);
    expect_incomplete(start, "function libraries are not copied");
    follow(&redis, "--scan", cluster.ports[0]).expect(0, "and 1 function library");
    assert_eq!(call(cluster.ports[0], "f"), Reply::Integer(1));
}

#[test]
fn changes_of_libraries_are_followed_and_those_of_the_cluster_stay() {
    require!(Redis7);
    let (redis, cluster) = (Redis::start(None), Cluster::start(&Layout::of(1)));
    let port = cluster.ports[0];
    run(redis.port, &[load("a", "moved", 1), load("flushed", "h", 1)]);
    ask(port, &load("own", "own", 5));
    let mut import = follow(&redis, "", port);
    import.wait_for("Following");
    run(redis.port, &["FUNCTION FLUSH", &load("a", "f", 2), &load("b", "moved", 3)]);
    switch_over(import, &redis, port);
    assert_eq!(["f", "moved", "own"].map(|function| call(port, function)), [2, 3, 5].map(Reply::Integer));
    assert!(call(port, "h").is_error("ERR Function not found"));
}

#[test]
fn an_export_for_redis_warns_of_libraries_that_only_valkey_runs() {
    let cluster = Cluster::start(&Layout::of(1));
    let port = cluster.ports[0];
    for source in [
        "#!lua name=at_load\nserver.register_function('a', function() end)",
        "#!lua name=at_call\nredis.register_function('b', function() return server.call('PING') end)",
        "#!lua name=portable\nlocal server = redis server.register_function('c', function() end) -- server.call",
    ] {
        assert!(matches!(RawClient::connect(port).ask(&["FUNCTION", "LOAD", source]), Reply::Bulk(_)));
    }
    for (options, warns) in [("", true), ("--rdb-version 12", true), ("--rdb-version 80", false)] {
        let mut export = Transfer::start(&format!("export {options}"), port);
        export.expect(0, "3 function libraries");
        let are_named = ["at_load", "at_call", "portable"].map(|name| export.text().contains(name));
        assert_eq!(are_named, [warns, warns, false], "{}", export.text());
    }
}
