//! Import from running servers.

use std::ops::Range;

use super::setup::{DATABASES, Redis, Transfer, ask, run};
use crate::harness::{Cluster, Layout, LinkProxies, RawClient, Reply, require, wait_until};

pub(crate) fn follow(redis: &Redis, options: &str, port: u16) -> Transfer {
    Transfer::start(&format!("import --from redis://127.0.0.1:{} {options}", redis.port), port)
}

pub(crate) fn switch_over(mut import: Transfer, redis: &Redis, port: u16) {
    ask(redis.port, "CLIENT PAUSE 600000 WRITE");
    import.interrupt();
    import.expect(0, "The cluster has every write");
    redis.assert_equals(port);
}

/// Writes whose result shows if one of them is lost, repeated or reordered.
fn write(redis: &Redis, rounds: Range<usize>) {
    for n in rounds {
        let (database, other) = (DATABASES[n % 2], DATABASES[(n + 1) % 2]);
        let script = format!(
            "SELECT {database};INCR counter:{};APPEND log {n};RPUSH queue {n} -{n};LMOVE queue done LEFT RIGHT;\
             MULTI;HINCRBY hash:large n 1;ZINCRBY zset:large 0.1 n;EXEC;SPOP set:large;XADD events MAXLEN ~ 20 * n {n};\
             MSET a {n} b {n} c{n} {n};RENAME a a{n};DEL b a{};MOVE c{n} {other};COPY log copy DB {other} REPLACE;\
             SET session {n} EX 1000;PFADD visitors {n};PUBLISH news {n};EVAL redis.call('INCR','scripted') 0",
            n % 7,
            n / 2
        );
        run(redis.port, &script.split(';').collect::<Vec<_>>());
    }
}

#[test]
fn writes_are_followed_while_the_link_breaks_and_a_node_dies() {
    require!(Redis7);
    let (redis, mut cluster) = (Redis::with_all_types(), Cluster::start(&Layout::of(4)));
    let mut import = follow(&redis, &format!("--addr 127.0.0.1:{}", cluster.ports[0]), cluster.ports[1]);
    import.wait_for("for a snapshot");
    write(&redis, 0..50);
    import.wait_for("Following");
    assert_eq!(run(redis.port, &["INCR counter:0", "WAIT 1 50000"])[1], Reply::Integer(1));
    write(&redis, 50..100);
    assert_eq!(ask(redis.port, "CLIENT KILL TYPE replica"), Reply::Integer(1));
    write(&redis, 100..150);
    assert_eq!(run(redis.port, &["INCR counter:0", "WAIT 1 50000"])[1], Reply::Integer(1));
    write(&redis, 150..200);
    cluster.kill(0);
    write(&redis, 200..250);
    switch_over(import, &redis, cluster.ports[2]);
}

#[test]
fn a_consumer_group_has_its_lag_after_the_switch_over() {
    require!(Redis7);
    let (redis, cluster) = (Redis::start(None), Cluster::start(&Layout::of(1)));
    run(
        redis.port,
        &["XADD s 1-1 a 1", "XADD s 2-1 a 2", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c COUNT 1 STREAMS s >"],
    );
    let mut import = follow(&redis, "", cluster.ports[0]);
    import.wait_for("Following");
    ask(redis.port, "XREADGROUP GROUP g c STREAMS s >");
    switch_over(import, &redis, cluster.ports[0]);
    assert_eq!(ask(cluster.ports[0], "XINFO GROUPS s"), ask(redis.port, "XINFO GROUPS s"));
}

#[test]
fn an_increment_whose_reply_is_lost_counts_once() {
    require!(Redis7);
    let (redis, cluster) = (Redis::start(None), Cluster::start(&Layout::of(1)));
    let port = cluster.ports[0];
    // The import stands in for node 0.
    let links = LinkProxies::between(&[port, port]);
    run(redis.port, &["CONFIG SET repl-diskless-sync no", "SET counter 1"]);
    let mut import = follow(&redis, "", links.ports_for(0)[1]);
    import.wait_for("Following");
    links.freeze_one_way(1, 0);
    ask(redis.port, "INCR counter");
    wait_until("the increment is replayed", || ask(port, "GET counter") == Reply::bulk("2"));
    ask(redis.port, "INCR counter");
    links.cut(0, 1);
    import.wait_for("trying again");
    links.heal();
    wait_until("the key is copied", || ask(port, "GET counter") == Reply::bulk("3"));
    // A node that hung would carry out the increment only now.
    ask(port, "INCR counter");
    switch_over(import, &redis, port);
}

#[test]
fn a_key_that_expires_in_the_cluster_before_it_is_prolonged_comes_back_whole() {
    require!(Redis7);
    let (redis, cluster) = (Redis::start(None), Cluster::start(&Layout::of(1)));
    run(redis.port, &["HSET session user ann", "EXPIRE session 1000"]);
    let mut import = follow(&redis, "", cluster.ports[0]);
    import.wait_for("Following");
    assert_eq!(ask(cluster.ports[0], "PEXPIREAT session 1"), Reply::Integer(1));
    run(redis.port, &["HSET session seen now", "EXPIRE session 2000"]);
    switch_over(import, &redis, cluster.ports[0]);
}

#[test]
fn the_keys_of_a_cluster_are_neither_overwritten_unasked_nor_flushed() {
    require!(Redis7);
    let (redis, cluster) = (Redis::start(None), Cluster::start(&Layout::of(1)));
    ask(cluster.ports[0], "SET own key");
    follow(&redis, "", cluster.ports[0]).expect(1, "the cluster holds 1 key");
    let mut import = follow(&redis, "--replace", cluster.ports[0]);
    import.wait_for("Following");
    ask(redis.port, "FLUSHALL");
    import.expect(1, "the source has run FLUSHALL");
    assert_eq!(ask(cluster.ports[0], "GET own"), Reply::bulk("key"));
}

#[test]
fn servers_that_refuse_replication_are_scanned() {
    require!(Redis7);
    let redis = Redis::with_all_types();
    let first = Cluster::start(&Layout::of(1));
    ask(first.ports[0], "CONFIG SET requirepass secret");
    let second = Cluster::start(&Layout::of(1));
    ask(redis.port, "ACL SETUSER reader on >p@ss ~* +@all -psync");
    let import = format!("import --from redis://reader:p%40ss@127.0.0.1:{}", redis.port);
    Transfer::start(&import, first.ports[0]).expect(1, "NOAUTH");
    Transfer::start(&format!("{import} --password secret"), first.ports[0]).expect(0, "copied once with SCAN");
    let import = format!("import --from redis://:secret@127.0.0.1:{}", first.ports[0]);
    Transfer::start(&import, second.ports[0]).expect(1, "Stop its writers, and add --scan");
    Transfer::start(&format!("{import} --scan --replace"), second.ports[0]).expect(0, "Imported");
    redis.assert_equals(second.ports[0]);
}

#[test]
fn a_source_at_its_maxmemory_is_followed() {
    require!(Redis7);
    let (redis, cluster) = (Redis::start(None), Cluster::start(&Layout::of(1)));
    run(
        redis.port,
        &["RPUSH old 1", "PEXPIREAT old 9999999999999", "SETRANGE large 3000000 x", "CONFIG SET maxmemory 2mb"],
    );
    let mut import = follow(&redis, "", cluster.ports[0]);
    import.wait_for("Following");
    ask(redis.port, "RENAME old new");
    switch_over(import, &redis, cluster.ports[0]);
}

#[test]
fn a_source_that_cannot_save_is_followed_or_else_scanned() {
    require!(Redis7);
    let (redis, cluster) = (Redis::start(None), Cluster::start(&Layout::of(1)));
    run(redis.port, &["SET key value"]);
    // A file cannot be renamed to a directory.
    std::fs::create_dir(redis.directory.path().join("dump.rdb")).unwrap();
    let mut client = RawClient::connect(redis.port);
    assert_eq!(client.ask(&["CONFIG", "SET", "save", "3600 1"]), Reply::ok());
    ask(redis.port, "BGSAVE");
    wait_until("the save has failed", || client.ask(&["PING"]).is_error("MISCONF"));
    let mut import = follow(&redis, "", cluster.ports[0]);
    import.wait_for("Following");
    import.interrupt();
    import.expect(0, "The cluster has every write");
    assert_eq!(ask(cluster.ports[0], "GETDEL key"), Reply::bulk("value"));
    ask(redis.port, "CONFIG SET repl-diskless-sync no");
    follow(&redis, "", cluster.ports[0]).expect_warning("copied once with SCAN");
    assert_eq!(ask(cluster.ports[0], "GET key"), Reply::bulk("value"));
}
