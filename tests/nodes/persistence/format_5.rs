//! The databases above 15, in real processes: what format 5 adds. A directory has that format only once one of them is used.

use std::fs;
use std::path::Path;

use super::processes::{ask, files, restart, shut_down, with_directory};
use crate::harness::{Cluster, RawClient, Reply, ringkv_command};

/// The file by which release 0.2.0 refuses the directory.
const MARKER: &str = "node-1/snapshot-00000000";
const SETTING: &str = "databases = 256";
/// What was sent to a single node to make `format-5/node-1`. Neither ever changes.
const SAMPLE_COMMANDS: &str = include_str!("format-5/commands.txt");

fn run(client: &mut RawClient, lines: &str) {
    for line in lines.lines() {
        let reply = ask(client, line);
        assert!(!reply.is_error(""), "{line}: {reply:?}");
    }
}

fn assert_filled(mut client: RawClient) {
    let values = [(0, "zero"), (16, "sixteen"), (17, "sixteen"), (123, "moved"), (200, "script"), (255, "last")];
    for (database, value) in values {
        run(&mut client, &format!("SELECT {database}"));
        assert_eq!(ask(&mut client, "GET k").text(), value, "{database}");
    }
    for database in [20, 70, 71] {
        run(&mut client, &format!("SELECT {database}"));
        assert_eq!(ask(&mut client, "EXISTS k"), Reply::Integer(0), "{database}");
    }
}

#[test]
fn all_databases_are_kept_apart_across_nodes_a_restart_and_a_backup() {
    let (directory, layout) = with_directory(3, SETTING);
    let mut cluster = Cluster::start(&layout);
    run(&mut cluster.node(0).client(), SAMPLE_COMMANDS);
    assert_filled(cluster.node(1).client());
    (0..3).for_each(|node| cluster.kill(node));
    restart(&mut cluster);
    assert_filled(cluster.node(2).client());

    let address = format!("127.0.0.1:{}", cluster.ports[0]);
    let exported = ringkv_command(None).args(["export", "--addr", &address]).output().unwrap();
    let file = directory.path().join("all.rdb");
    fs::write(&file, exported.stdout).unwrap();
    run(&mut cluster.node(0).client(), "FLUSHALL");
    let imported = ringkv_command(None).args(["import", "--addr", &address]).arg(file).output().unwrap();
    assert!(imported.status.success(), "{imported:?}");
    assert_filled(cluster.node(1).client());
}

#[test]
fn a_directory_gets_format_5_with_the_first_key_or_flush_of_such_a_database() {
    for first_use in ["SET k v", "FLUSHDB"] {
        let (directory, layout) = with_directory(1, &format!("{SETTING}\nappendfsync = 'always'"));
        let marker = directory.path().join(MARKER);
        let mut cluster = Cluster::start(&layout);
        let mut client = cluster.node(0).client();
        run(&mut client, "SELECT 15\nSET k v\nFLUSHDB\nSELECT 16\nGET k\nSAVE");
        assert!(!marker.exists());
        run(&mut client, first_use);
        assert!(String::from_utf8_lossy(&fs::read(&marker).unwrap()).contains("\nformat 5\n"));

        shut_down(&mut cluster, "SHUTDOWN");
        fs::remove_file(&marker).unwrap();
        restart(&mut cluster);
        run(&mut cluster.node(0).client(), "FLUSHALL\nSAVE");
        assert!(marker.exists(), "it is written again, and never removed");
    }
}

#[test]
fn the_sample_of_format_5_is_loaded_whole() {
    let (directory, layout) = with_directory(1, SETTING);
    let copy = directory.path().join("node-1");
    fs::create_dir(&copy).unwrap();
    for file in files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("nodes/persistence/format-5/node-1")) {
        fs::copy(&file, copy.join(file.file_name().unwrap())).unwrap();
    }
    let cluster = Cluster::start(&layout);
    assert_filled(cluster.node(0).client());
    assert_eq!(cluster.node(0).info("db16").unwrap(), "keys=1,expires=0,avg_ttl=0");
}
