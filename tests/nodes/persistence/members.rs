//! Real processes of a cluster that has grown from one node, started as an operator would.

use std::fs;

use crate::harness::machine::Machine;
use crate::harness::members::run;
use crate::harness::{Reply, TIMEOUT, poll, wait_until};

#[test]
fn the_first_node_with_a_new_disk_and_writes_is_refused_until_it_joins_again() {
    let machine = Machine::new();
    drop(machine.grow());
    let erase = || fs::remove_dir_all(machine.directory.path().join("d0")).unwrap();
    erase();
    let first = machine.first("");
    assert_eq!(machine.ask(0, &["INCR", "orders"]), Reply::Integer(1));
    let _others = [machine.spawn(1, "--dir d1"), machine.spawn(2, "--dir d2 --node node-3")];
    for node in 0..3 {
        wait_until("the refusal", || machine.log(node).contains("'node-1' has taken writes as a cluster of its own"));
    }
    (1..3).for_each(|node| machine.wait_for(node, &["READY"], "READY"));
    assert_eq!(machine.ask(1, &["INCR", "orders"]), Reply::Integer(1001));

    drop(first);
    erase();
    let first = machine.join(0, 1, "");
    // It passes reads on at once, and saves the members beside that.
    wait_until("its directory names it", || machine.directory.path().join("d0/topology.json").exists());
    machine.wait_for(0, &["GET", "orders"], "1001");
    drop(first);
    let _first = machine.spawn(0, "--dir d0");
    machine.wait_for(0, &["GET", "orders"], "1001");
    assert!(machine.failure(2, machine.spawn(2, "--dir d1 --node other")).contains("that of node-2, not of other"));
}

#[test]
fn the_first_node_with_a_new_disk_is_found_by_the_others_before_it_serves() {
    let machine = Machine::new();
    let [first, _others @ ..] = machine.grow();
    drop(first);
    fs::remove_dir_all(machine.directory.path().join("d0")).unwrap();
    wait_until("it is missed", || machine.ask(1, &["INFO", "ring"]).text().contains("peers_up:1"));

    let _first = machine.first("");
    let increment = || match machine.ask(0, &["INCR", "orders"]) {
        Reply::Integer(count) => Some(count),
        _ => None,
    };
    assert_eq!(poll("an increment", TIMEOUT, increment), 1001);
}

#[test]
fn a_node_that_could_not_serve_is_not_admitted() {
    let machine = Machine::new();
    for (name, text) in [("right", "0123456789abcdef"), ("wrong", "wrong")] {
        fs::write(machine.directory.path().join(name), text).unwrap();
    }
    fs::write(machine.directory.path().join("plain.toml"), "[[nodes]]\nid = 'a'\naddr = 'a:1'").unwrap();
    let taken = format!("--secret-file right --http 127.0.0.1:{}", machine.port(0));
    let no_files =
        format!("--tls-port {} --tls-cert-file no.pem --tls-key-file no.pem --tls-auth-clients no", machine.port(2));
    for (first, joining, reason) in [
        ("--secret-file right", "--secret-file wrong", "the cluster secret differs"),
        ("--secret-file right", "--config plain.toml", "the cluster secret differs"),
        ("--secret-file right", &taken, "cannot listen on"),
        ("", "--secret-file right", "this cluster has no secret"),
        ("", &no_files, "no.pem"),
    ] {
        let _first = machine.first(first);
        let log = machine.failure(1, machine.join(1, 0, joining));
        assert!(log.contains(reason), "{log}");
        assert!(machine.ask(0, &["CLUSTER", "PROGRESS"]).text().starts_with("stable in epoch 0"));
    }
    let _nodes = [machine.first("--secret-file right"), machine.join(1, 0, "--secret-file right")];
    machine.wait_for(1, &["READY"], "READY");
}

#[test]
fn leave_names_the_remedy_and_recover_the_loss_before_anything_changes() {
    let machine = Machine::new();
    let [_first, others @ ..] = machine.grow();
    assert!(run(machine.port(0), "leave node-2").unwrap_err().contains("`ringkv set replication_factor=2`"));
    assert!(run(machine.port(0), "recover --dead node-2 --dry-run").unwrap_err().contains("node-2 is not dead"));
    drop(others);
    wait_until("they are missed", || machine.ask(0, &["INFO", "ring"]).text().contains("peers_up:0"));
    let preview = run(machine.port(0), "recover --dead node-2 --dry-run").unwrap();
    assert!(preview.contains("no acknowledged write is lost") && preview.contains("nothing was changed"), "{preview}");
    let loss = "0 lose all keys and 16384 may lose their latest writes";
    assert!(run(machine.port(0), "recover --dead node-2,node-3 --dry-run").unwrap().contains(loss));
    assert!(machine.ask(0, &["CLUSTER", "PROGRESS"]).text().contains("nodes = 3"));

    let mut recover = machine.spawn(1, &format!("recover --dead node-2,node-3 --addr 127.0.0.1:{}", machine.port(0)));
    assert!(poll("its end", TIMEOUT, || recover.0.try_wait().unwrap()).success());
    let log = machine.log(1);
    assert!(
        log.lines().next().is_some_and(|line| line.starts_with("this cannot be undone") && line.contains(loss)),
        "{log}"
    );
}

#[test]
fn a_node_without_keys_names_the_files_of_redis_that_it_does_not_load() {
    let machine = Machine::new();
    let dir = machine.directory.path().join("d0");
    fs::create_dir_all(dir.join("appendonlydir")).unwrap();
    for name in ["dump.rdb", "appendonlydir/appendonly.aof.1.incr.aof"] {
        fs::write(dir.join(name), "REDIS").unwrap();
    }
    for is_empty in [true, false] {
        let _node = machine.first("");
        assert_eq!(machine.ask(0, &["SET", "k", "v"]), Reply::ok());
        wait_until("its log", || machine.log(0).contains("ringkv started"));
        for part in ["`ringkv import d0/dump.rdb --addr", "d0/appendonlydir, an append-only file"] {
            assert_eq!(machine.log(0).contains(part), is_empty, "{part}");
        }
        assert!(machine.ask(0, &["BGSAVE"]).is_error("ERR"));
    }
}
