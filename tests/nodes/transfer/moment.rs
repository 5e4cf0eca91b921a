//! Backups and exports of one moment.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Stdio;
use std::time::Duration;
use std::{fs, io, thread};

use super::bank::Bank;
use super::setup::{Redis, Transfer, ask, run};
use crate::harness::{Cluster, Layout, RawClient, Reply, members, require, ringkv_command, wait_until};

fn assert_backup_is_of_one_moment(bank: &Bank, port: u16) {
    let transfers = bank.work();
    let directory = tempfile::tempdir().unwrap();
    // The result must not depend on how busy the machine is.
    let mut backup = Transfer::start(&format!("backup --max-pause 5000 --to {}", directory.path().display()), port);
    backup.expect(0, "Wrote");
    assert!(!backup.text().contains("Warning"), "{}", backup.text());
    let restored = Redis::start(Some(&fs::read(directory.path().join("dump.rdb")).unwrap()));
    bank.audit(restored.port, transfers);
}

#[test]
fn a_backup_under_transfers_has_the_right_total_also_with_a_node_down() {
    require!(Redis7);
    for nodes in [3, 5] {
        let mut cluster = Cluster::start(&Layout::of(nodes));
        let bank = Bank::open(&cluster.ports[1..]);
        assert_backup_is_of_one_moment(&bank, cluster.ports[0]);
        cluster.kill(0);
        assert_backup_is_of_one_moment(&bank, cluster.ports[1]);
        bank.close();
    }
}

#[test]
fn a_backup_of_keys_with_one_copy_has_the_right_total() {
    require!(Redis7);
    let cluster = Cluster::start(&Layout::of(1));
    let bank = Bank::open(&[cluster.ports[0]; 2]);
    assert_backup_is_of_one_moment(&bank, cluster.ports[0]);
    bank.close();
}

#[test]
fn a_backup_finds_its_moment_while_a_script_runs() {
    let cluster = Cluster::start(&Layout::of(3));
    let port = cluster.ports[0];
    assert_eq!(ask(port, "CONFIG SET script-time-limit-ms 60000"), Reply::ok());
    let script = "#!lua name=slow\nredis.register_function('slow', function(keys) redis.call('INCR', keys[1]) while true do end end)";
    assert_eq!(RawClient::connect(port).ask(&["FUNCTION", "LOAD", script]), Reply::bulk("slow"));
    let caller = thread::spawn(move || RawClient::connect(port).ask(&["FCALL", "slow", "1", "report"]));
    wait_until("the script runs", || {
        format!("{:?}", ask(port, "FUNCTION STATS")).contains(&format!("{:?}", Reply::bulk("duration_ms")))
    });
    let directory = tempfile::tempdir().unwrap();
    let line = format!("backup --max-pause 5000 --retry-for 20 --to {}", directory.path().display());
    Transfer::start(&line, cluster.ports[1]).expect(0, "Wrote");
    assert_eq!(ask(port, "FUNCTION KILL"), Reply::ok());
    assert!(matches!(caller.join().unwrap(), Reply::Error(_)));
}

/// Makes a backup that has to warn and to hold `key`. Returns what it has said.
fn back_up_without_a_moment(options: &str, exit_code: i32, port: u16) -> String {
    let directory = tempfile::tempdir().unwrap();
    let mut backup = Transfer::start(&format!("backup {options} --to {}", directory.path().display()), port);
    backup.expect(exit_code, "the file is not of one moment");
    let restored = Redis::start(Some(&fs::read(directory.path().join("dump.rdb")).unwrap()));
    assert_eq!(ask(restored.port, "GET key"), Reply::bulk("value"));
    backup.text()
}

#[test]
fn a_backup_whose_pause_is_never_long_enough_keeps_its_file_and_fails() {
    require!(Redis7);
    let cluster = Cluster::start(&Layout { has_proxies: true, ..Layout::of(2) });
    ask(cluster.ports[0], "SET key value");
    cluster.links.as_ref().unwrap().delay_one_way(0, 1, Duration::from_millis(30));
    let text = back_up_without_a_moment("--max-pause 1 --retry-for 1", 1, cluster.ports[0]);
    assert!(text.contains("trying again") && text.contains("raise --max-pause"), "{text}");
    assert!(text.contains("add --allow-inconsistent"), "{text}");
    ask(cluster.ports[1], "SET key later");
}

#[test]
fn a_backup_without_a_quorum_fails_and_does_not_blame_its_pause() {
    let mut cluster = Cluster::start(&Layout::of(3));
    cluster.kill(1);
    cluster.kill(2);
    wait_until("the nodes are missed", || cluster.node(0).info("peers_up").as_deref() == Some("0"));
    let directory = tempfile::tempdir().unwrap();
    let line = format!("backup --retry-for 0 --to {}", directory.path().display());
    let mut backup = Transfer::start(&line, cluster.ports[0]);
    backup.expect(1, "NOQUORUM");
    assert!(!backup.text().contains("Warning"), "{}", backup.text());
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
}

/// Passes a connection on to the node at `port`, but answers each request for a page as if the snapshot were lost.
fn relay_without_pages(mut client: TcpStream, port: u16) -> io::Result<()> {
    let mut node = TcpStream::connect(("127.0.0.1", port))?;
    let mut replies = node.try_clone()?;
    let mut to_client = client.try_clone()?;
    thread::spawn(move || io::copy(&mut replies, &mut to_client));
    let mut request = [0; 4096];
    while let length @ 1.. = client.read(&mut request)? {
        if request[..length].windows(4).any(|word| word == b"PAGE") {
            client.write_all(b"-NOCAPTURE lost\r\n")?;
        } else {
            node.write_all(&request[..length])?;
        }
    }
    node.shutdown(Shutdown::Both)
}

#[test]
fn a_backup_that_keeps_losing_its_snapshot_begins_again_twice_and_then_warns() {
    require!(Redis7);
    let cluster = Cluster::start(&Layout::of(1));
    let port = cluster.ports[0];
    ask(port, "SET key value");
    let relay = TcpListener::bind("127.0.0.1:0").unwrap();
    let relay_port = relay.local_addr().unwrap().port();
    thread::spawn(move || {
        for client in relay.incoming() {
            thread::spawn(move || relay_without_pages(client?, port));
        }
    });
    let text = back_up_without_a_moment("--allow-inconsistent", 0, relay_port);
    assert_eq!(text.matches("beginning again").count(), 2, "{text}");
}

/// Exports more than a pipe holds, and calls `meanwhile` when the export has begun. The file has to hold the keys from before that.
/// Returns what the export has said.
fn export_around(layout: &Layout, meanwhile: impl FnOnce(&mut Cluster)) -> String {
    let redis = Redis::with_all_types();
    let mut cluster = Cluster::start(layout);
    ask(redis.port, "DEBUG POPULATE 100 key 100000");
    Transfer::start(&format!("import {}", redis.save().display()), cluster.ports[0]).expect(0, "Imported");
    let mut command = ringkv_command(None);
    command
        .args(["export", "--stream-format=old"])
        .args(cluster.ports.iter().map(|port| format!("--addr=127.0.0.1:{port}")));
    let mut export = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut file = vec![0; 1000];
    export.stdout.as_mut().unwrap().read_exact(&mut file).unwrap();
    meanwhile(&mut cluster);
    let output = export.wait_with_output().unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.success(), !text.contains("not of one moment"), "{text}");
    file.extend(output.stdout);
    assert_eq!(ask(Redis::start(Some(&file)).port, "DEBUG DIGEST"), ask(redis.port, "DEBUG DIGEST"));
    text
}

fn change_and_flush(port: u16) {
    run(port, &["RPUSH list:large new", "HSET hash:large new 1", "SADD set:large new", "ZADD zset:large 1 new"]);
    run(port, &["FLUSHALL", "MSET a 1 b 2 c 3 d 4"]);
}

#[test]
fn a_snapshot_outlasts_a_flush_and_the_node_that_began_it() {
    require!(Redis7);
    let text = export_around(&Layout::of(4), |cluster| {
        change_and_flush(cluster.ports[1]);
        cluster.kill(0);
    });
    assert!(!text.contains("Warning"), "{text}");
}

#[test]
fn a_snapshot_keeps_values_that_their_only_replica_would_change_in_place() {
    require!(Redis7);
    let layout = Layout { replication_factor: 1, write_quorum: 1, read_quorum: 1, ..Layout::of(2) };
    let text = export_around(&layout, |cluster| change_and_flush(cluster.ports[1]));
    assert!(!text.contains("Warning"), "{text}");
}

#[test]
fn an_export_that_loses_its_snapshot_reads_the_rest_and_fails() {
    require!(Redis7);
    let text = export_around(&Layout::of(3), |cluster| {
        members::run(cluster.ports[0], "set write_quorum=3").unwrap();
    });
    assert!(text.contains("not of one moment") && text.contains("NOCAPTURE"), "{text}");
}

#[test]
fn a_snapshot_that_outgrows_maxmemory_is_dropped_and_no_writer_is_refused() {
    let cluster = Cluster::start(&Layout { server: "maxmemory = '100mb'".to_owned(), ..Layout::of(1) });
    let mut client = cluster.node(0).client();
    let write = |keys: u32| {
        let value = "v".repeat(500_000);
        let mut writer = cluster.node(0).client();
        for key in 0..keys {
            assert_eq!(writer.ask(&["SET", &key.to_string(), &value]), Reply::ok());
        }
    };
    write(140);
    let Reply::Array(begun) = client.ask(&["CAPTURE", "SNAPSHOT", "5000"]) else { panic!("no array") };
    let mut is_lost = || client.ask(&["CAPTURE", "READ", &begun[0].text(), "0"]).is_error("NOCAPTURE");
    write(40);
    assert!(!is_lost());
    write(140);
    wait_until("the snapshot is lost", is_lost);
}

#[test]
fn captures_are_limited_and_malformed_requests_are_refused() {
    let cluster = Cluster::start(&Layout::of(1));
    let mut client = cluster.node(0).client();
    let Reply::Array(first) = run(cluster.ports[0], &["CAPTURE FOLLOW"; 16]).remove(0) else { panic!("no array") };
    let id = first[0].text();
    assert!(client.ask(&["CAPTURE", "SNAPSHOT", "150"]).is_error("TRYAGAIN a node has 16"));
    for line in ["NOSUCH", "PAGE x 0", "PAGE ID -1", "CHANGES ID x", "READ ID", "SNAPSHOT ID"] {
        let line = format!("CAPTURE {}", line.replace("ID", &id));
        assert!(client.ask(&line.split(' ').collect::<Vec<_>>()).is_error("ERR syntax"), "{line}");
    }
    assert!(client.ask(&["CAPTURE", "CHANGES", &id, "0:1:true,999:1:true,"]).is_error("NOCAPTURE"));
    assert_eq!(client.ask(&["CAPTURE", "CLOSE", &id]), Reply::ok());
    assert!(client.ask(&["CAPTURE", "PAGE", &id, "0"]).is_error("NOCAPTURE"));
    ask(cluster.ports[0], "CAPTURE FOLLOW");
}
