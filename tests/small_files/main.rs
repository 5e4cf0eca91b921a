//! The files beside the logs and snapshots. `without-checksums/` has them in the form of 0.2.0.
//!
//! These tests need both a real node and the server's own readers of the files, which `tests/nodes` cannot import.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[allow(dead_code, unused_imports, unused_macros, reason = "each test binary uses its own share")]
#[path = "../harness/mod.rs"]
mod harness;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringkv::command::{Libraries, Users};
use ringkv::config::ClusterConfig;
use ringkv::ring::NodeNumber;
use ringkv::topology::{AddressFile, TopologyFile};

use crate::harness::machine::Machine;
use crate::harness::{Reply, wait_until};

const SAMPLES: [&str; 3] = ["users", "topology.json", "addresses.json"];

fn sample(name: &str) -> Vec<u8> {
    fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/small_files/without-checksums").join(name)).unwrap()
}

/// Runs a node on the samples until it has written them again, and returns its directory.
fn upgrade(machine: &Machine) -> PathBuf {
    let dir = machine.directory.path().join("d0");
    fs::create_dir(&dir).unwrap();
    for name in SAMPLES {
        fs::write(dir.join(name), sample(name)).unwrap();
    }
    let _node = machine.first("");
    assert_stored_state(machine);
    let library = "#!lua name=l\nredis.register_function('f', function() end)";
    assert_eq!(machine.ask(0, &["FUNCTION", "LOAD", library]), Reply::bulk("l"));
    for name in SAMPLES {
        wait_until(name, || fs::read(dir.join(name)).unwrap() != sample(name));
    }
    dir
}

fn assert_stored_state(machine: &Machine) {
    assert_eq!(machine.ask(0, &["AUTH", "app", "sesame"]), Reply::ok());
    assert_eq!(machine.ask(0, &["ACL", "USERS"]), Reply::Array(["app", "default"].map(Reply::bulk).into()));
    assert!(machine.ask(0, &["FLUSHALL"]).is_error("NOPERM"));
    let timeout = machine.ask(0, &["CONFIG", "GET", "request-timeout-ms"]);
    assert_eq!(timeout, Reply::Array(["request-timeout-ms", "2000"].map(Reply::bulk).into()));
}

#[test]
fn every_flipped_bit_and_every_lost_end_is_noticed() {
    let machine = Machine::new();
    let dir = upgrade(&machine);
    let readers: [(&str, &dyn Fn() -> bool); 4] = [
        ("users", &|| Users::new(None).load(&ClusterConfig::single_node(), Some(Arc::new(dir.clone())), false).is_ok()),
        ("topology.json", &|| TopologyFile::load(&dir).is_ok()),
        ("addresses.json", &|| AddressFile::load(&dir, NodeNumber(0)).is_ok()),
        ("functions", &|| Libraries::default().load(Arc::new(dir.clone())).is_ok()),
    ];
    for (name, is_accepted) in readers {
        let path = dir.join(name);
        let whole = fs::read(&path).unwrap();
        let accepts = |bytes: &[u8]| {
            // Some file systems sync a file that is truncated and written again.
            fs::remove_file(&path).and_then(|()| fs::write(&path, bytes)).unwrap();
            is_accepted()
        };
        for length in 1..whole.len() {
            assert!(!accepts(&whole[..length]), "{length} bytes of {name}");
        }
        for bit in 0..whole.len() * 8 {
            let mut damaged = whole.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(!accepts(&damaged), "bit {bit} of {name}");
        }
        let log = machine.failure(0, machine.spawn(0, &format!("--port {} --dir d0", machine.port(0))));
        assert!(log.contains(&format!("{name}: it is damaged")), "{log}");
        assert!(accepts(&whole), "{name}");
    }
}

#[test]
fn an_index_outlasts_a_restart_and_a_damaged_file_of_indexes_is_refused() {
    let machine = Machine::new();
    let node = machine.first("--appendfsync always");
    assert_eq!(machine.ask(0, &["FT.CREATE", "items", "SCHEMA", "name", "TEXT"]), Reply::ok());
    assert_eq!(machine.ask(0, &["FT.ALIASADD", "stock", "items"]), Reply::ok());
    assert_eq!(machine.ask(0, &["HSET", "k", "name", "tea"]), Reply::Integer(1));
    drop(node);
    let node = machine.first("");
    let found = machine.ask(0, &["FT.SEARCH", "stock", "tea", "NOCONTENT"]);
    assert_eq!(found, Reply::Array(vec![Reply::Integer(1), Reply::bulk("k")]));
    drop(node);

    let path = machine.directory.path().join("d0/indexes");
    let whole = fs::read(&path).unwrap();
    fs::write(&path, &whole[..whole.len() - 1]).unwrap();
    let log = machine.failure(0, machine.spawn(0, &format!("--port {} --dir d0", machine.port(0))));
    assert!(log.contains("indexes: it is damaged"), "{log}");
}
