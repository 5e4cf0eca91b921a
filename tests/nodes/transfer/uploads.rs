//! What other clients see while an import writes a large value part by part, and what its user needs for that.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Barrier};
use std::thread;

use ringkv_base::rdb::{Item, Reader};
use tempfile::NamedTempFile;

use super::files::calls;
use super::setup::{Transfer, ask, export, run};
use crate::harness::{Cluster, Layout, RawClient, Reply, wait_until};

/// The hash has so many fields of 100 kB, which makes several parts.
const FIELDS: i64 = 120;

/// A file with the large hash `doc:large`.
fn file_with_large_hash() -> NamedTempFile {
    let source = Cluster::start(&Layout::of(1));
    let value = "x".repeat(100_000);
    let fields: Vec<_> = (0..FIELDS).map(|field| format!("HSET doc:large {field} {value} tag large")).collect();
    run(source.ports[0], &fields);
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, export("", source.ports[0])).unwrap();
    file
}

/// Three nodes with the key `doc:small`, so that an import takes no lock.
fn cluster_in_use() -> Cluster {
    let cluster = Cluster::start(&Layout { request_timeout_ms: 5000, ..Layout::of(3) });
    ask(cluster.ports[0], "HSET doc:small tag small");
    cluster
}

fn import(file: &NamedTempFile, options: &str, port: u16) -> Transfer {
    Transfer::start(&format!("import {} {options}", file.path().display()), port)
}

/// What a relay does with each bunch of bytes before it passes that on. It also gets the number of earlier bytes.
type Inspect = Arc<dyn Fn(usize, &mut [u8]) + Send + Sync>;

/// Starts a relay to the node at `port`, and returns the relay's port.
fn relay(port: u16, requests: Inspect, replies: Inspect) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let relay_port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for client in listener.incoming().map(Result::unwrap) {
            let node = TcpStream::connect(("127.0.0.1", port)).unwrap();
            for (from, to, inspect) in [(&client, &node, &requests), (&node, &client, &replies)] {
                let ends = [from, to].map(|end| end.try_clone().unwrap());
                let inspect = Arc::clone(inspect);
                thread::spawn(move || pass_on(ends, &inspect));
            }
        }
    });
    relay_port
}

fn pass_on([mut from, mut to]: [TcpStream; 2], inspect: &Inspect) -> io::Result<()> {
    let mut buffer = vec![0; 1 << 16];
    let mut passed = 0;
    while let length @ 1.. = from.read(&mut buffer)? {
        inspect(passed, &mut buffer[..length]);
        to.write_all(&buffer[..length])?;
        passed += length;
    }
    to.shutdown(Shutdown::Write)
}

/// The names of the keys in an RDB file.
fn keys_in(file: &[u8]) -> Vec<String> {
    let mut reader = Reader::new(file).unwrap();
    let mut names = Vec::new();
    while let Some(item) = reader.next_item().unwrap() {
        if let Item::Entry(entry) = item {
            names.push(String::from_utf8(entry.key).unwrap());
        }
    }
    names
}

#[test]
fn no_client_and_no_backup_sees_a_value_before_its_last_part() {
    const HELD_AT_BYTE: usize = 8 << 20;
    let file = file_with_large_hash();
    let cluster = cluster_in_use();
    let port = cluster.ports[1];
    run(port, &["FT.CREATE docs PREFIX 1 doc: SCHEMA tag TAG", "CONFIG SET notify-keyspace-events AK"]);
    let mut subscriber = RawClient::connect(port);
    subscriber.ask(&["PSUBSCRIBE", "*"]);

    // The relay meets the test twice in the middle of the value: when it stops, and when it may go on.
    let meeting = Arc::new(Barrier::new(2));
    let relay_meeting = Arc::clone(&meeting);
    let hold = move |passed: usize, bytes: &mut [u8]| {
        if (passed..passed + bytes.len()).contains(&HELD_AT_BYTE) {
            relay_meeting.wait();
            relay_meeting.wait();
        }
    };
    let mut import = import(&file, "", relay(cluster.ports[0], Arc::new(hold), Arc::new(|_, _| {})));
    wait_until("a part has arrived", || cluster.node(1).info("keys_held").as_deref() == Some("2"));
    meeting.wait();

    let only_small = Reply::Array(vec![Reply::bulk("doc:small")]);
    assert_eq!(ask(port, "KEYS *"), only_small);
    assert_eq!(ask(port, "SCAN 0 COUNT 1000"), Reply::Array(vec![Reply::bulk("0"), only_small]));
    assert_eq!(ask(port, "DBSIZE"), Reply::Integer(1));
    assert_eq!(run(port, &["RANDOMKEY"; 20]), vec![Reply::bulk("doc:small"); 20]);
    assert_eq!(ask(port, "FT.SEARCH docs * LIMIT 0 0"), Reply::Array(vec![Reply::Integer(1)]));
    let keyspace = ask(port, "INFO keyspace").text();
    assert!(keyspace.contains("db0:keys=1,") && keyspace.matches("keys=").count() == 1, "{keyspace}");
    for options in ["--max-pause 2000", "--max-pause 0"] {
        assert_eq!(keys_in(&export(options, port)), ["doc:small"], "{options}");
    }
    let directory = tempfile::tempdir().unwrap();
    let last_resort = format!("backup --without-quorum --to {}", directory.path().display());
    Transfer::start(&last_resort, port).expect(0, "with 1 key");

    meeting.wait();
    import.expect(0, "Imported 1 key");
    let after = run(port, &["DBSIZE", "HLEN doc:large", "PTTL doc:large"]);
    assert_eq!(after, [2, FIELDS + 1, -1].map(Reply::Integer));
    let first_event = ["pmessage", "*", "__keyspace@0__:doc:large", "rename_to"];
    assert_eq!(subscriber.reply(), Reply::Array(first_event.map(Reply::bulk).into()));
}

#[test]
fn an_upload_needs_the_permission_for_its_key_and_no_other() {
    let file = file_with_large_hash();
    let cluster = cluster_in_use();
    let port = cluster.ports[0];
    ask(port, "ACL SETUSER loader on >secret ~doc:large +@all -rename -renamenx -del -multi");
    import(&file, "--user loader --password secret", port).expect(0, "Imported 1 key");
    assert!(calls(port, "restore") > 3, "the value was sent whole");
    assert_eq!(ask(port, "HLEN doc:large"), Reply::Integer(FIELDS + 1));

    let mut loader = RawClient::connect(port);
    assert_eq!(loader.ask(&["AUTH", "loader", "secret"]), Reply::ok());
    assert!(loader.ask(&["RESTORE", "doc:small", "0", "", "UPLOAD", "1", "COMMIT", "REPLACE"]).is_error("NOPERM"));
}

#[test]
fn a_node_whose_memory_is_full_ends_uploads() {
    let cluster = Cluster::start(&Layout::of(1));
    let mut client = cluster.node(0).client();
    client.ask(&["SETRANGE", "part", "3000000", "x"]);
    let Reply::Bulk(part) = client.ask(&["DUMP", "part"]) else { panic!("the key is missing") };
    for id in [b"1", b"2"] {
        assert_eq!(
            client.ask(&[&b"RESTORE"[..], b"key", b"60000", &part, b"UPLOAD", id, b"APPEND", b"0"]),
            Reply::ok()
        );
    }
    assert_eq!(client.ask(&["CONFIG", "SET", "maxmemory", "1mb"]), Reply::ok());
    wait_until("the memory is full", || client.ask(&["SET", "part", "x", "NX"]).is_error("OOM"));

    assert_eq!(client.ask(&["RESTORE", "key", "0", "", "UPLOAD", "1", "ABORT"]), Reply::Integer(1));
    client.ask(&["RESTORE", "key", "0", "", "UPLOAD", "2", "COMMIT"]);
    assert_eq!(client.ask(&["STRLEN", "key"]), Reply::Integer(3_000_001));
    assert_eq!(cluster.node(0).info("keys_held").as_deref(), Some("2"));
}

#[test]
fn a_cluster_of_the_previous_release_gets_the_parts_under_a_temporary_name() {
    const FIELD: &[u8] = b"ringkv_cluster_release:";
    let file = file_with_large_hash();
    let cluster = cluster_in_use();
    let port = cluster.ports[0];
    let claim_previous_release = |_, bytes: &mut [u8]| {
        if let Some(start) = memchr::memmem::find(bytes, FIELD) {
            bytes[start + FIELD.len()..][..3].copy_from_slice(b"0.6");
        }
    };
    import(&file, "", relay(port, Arc::new(|_, _| {}), Arc::new(claim_previous_release))).expect(0, "Imported 1 key");
    // One EXEC tries the user's permissions, and one renames the temporary key.
    assert_eq!(calls(port, "exec"), 2);
    let after = run(port, &["DBSIZE", "HLEN doc:large", "PTTL doc:large"]);
    assert_eq!(after, [2, FIELDS + 1, -1].map(Reply::Integer));
}
