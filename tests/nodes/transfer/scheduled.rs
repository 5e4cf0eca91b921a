//! Scheduled backups, their restore, and the backup of a cluster that has lost its quorum.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;

use super::setup::{Transfer, ask, run};
use crate::harness::{Cluster, Layout, Reply, TIMEOUT, poll, require, wait_until};

fn filled(nodes: usize, keys: usize) -> Cluster {
    let cluster = Cluster::start(&Layout::of(nodes));
    run(cluster.ports[0], &(0..keys).map(|key| format!("SET {key} {key}")).collect::<Vec<_>>());
    cluster
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = entries.collect();
    names.sort();
    names
}

/// `to` and `from` name the same store, which lies in `directory`.
fn keeps_the_newest_and_restores_once(directory: &Path, to: &str, from: &str) {
    let (cluster, backup) = (filled(3, 20), format!("backup {to} --keep 2"));
    let port = cluster.ports[0];
    fs::write(directory.join("notes"), "of an operator").unwrap();
    for round in 0..3 {
        ask(port, &format!("SET round {round}"));
        Transfer::start(&backup, port).expect(0, "with 21 keys");
    }
    let good = names(directory);
    assert_eq!(good.len(), 3, "{good:?}");
    Transfer::start("status", cluster.ports[1]).wait_for("last good backup: ");
    Transfer::start(&format!("restore {from}"), port).expect(1, "has keys");

    // Neither a file that is not of one moment nor an empty one displaces a good one.
    ask(port, "ACL SETUSER reader on >sesame ~* +@all -capture");
    Transfer::start(&format!("{backup} --user reader --password sesame"), port).expect(1, "does not count");
    ask(port, "FLUSHALL");
    for _ in 0..2 {
        Transfer::start(&backup, port).expect(0, "with 0 keys");
    }
    let all = names(directory);
    assert!(all.len() == 5 && good.iter().all(|name| all.contains(name)), "{all:?}");

    Transfer::start(&format!("restore {from} --name other"), port).expect(1, &good[0]);
    Transfer::start(&format!("restore {from} --if-new"), port).expect(0, "21 keys");
    assert_eq!(ask(port, "GET round").text(), "2");
    ask(port, "FLUSHALL");
    Transfer::start(&format!("restore {from} --if-new"), cluster.ports[2]).expect(0, "Nothing is restored");
    fs::write(directory.join(&good[1]).join("dump.rdb"), "REDIS0011").unwrap();
    Transfer::start(&format!("restore {from}"), port).expect(1, "Choose another backup");
    Transfer::start(&format!("restore {from} --name {}", good[0]), port).expect(0, "21 keys");
    assert_eq!(ask(port, "GET round").text(), "1");
}

#[test]
fn a_directory_keeps_the_newest_good_backups() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().display();
    keeps_the_newest_and_restores_once(directory.path(), &format!("--to {path}"), &format!("--from {path}"));
}

#[test]
fn a_remote_keeps_the_newest_good_backups() {
    require!(Rclone);
    let directory = tempfile::tempdir().unwrap();
    let remote = format!("--remote :local:{}", directory.path().display());
    keeps_the_newest_and_restores_once(directory.path(), &remote, &remote);
}

fn holds_the_last_backup_before_a_drop(directory: &Path, to: &str, from: &str) {
    const WARNING: &str = "Warning: the data has dropped sharply";
    let (cluster, backup) = (filled(1, 20), format!("backup {to} --keep 1"));
    let port = cluster.ports[0];
    Transfer::start(&backup, port).expect(0, "with 20 keys");
    let held = names(directory).remove(0);
    // The later files are larger.
    run(port, &["FLUSHALL", &format!("SET heartbeat {}", "x".repeat(1000))]);
    for _ in 0..2 {
        Transfer::start(&backup, port).expect(0, WARNING);
        assert!(matches!(&names(directory)[..], [first, _] if *first == held));
    }
    Transfer::start("status", port).wait_for(&format!("dropped sharply since the backup {held}"));
    assert_eq!(cluster.node(0).info("last_backup_shrunk").as_deref(), Some("1"));
    ask(port, "FLUSHALL");
    Transfer::start(&format!("restore {from}"), port).expect_warning(&format!("--name {held}"));
    let other = filled(1, 0);
    let mut import = Transfer::start(&format!("import {}", directory.join(&held).display()), other.ports[0]);
    import.expect(0, "20 keys");
    assert!(!import.text().contains("Warning"), "{}", import.text());

    fs::remove_file(directory.join(&held).join("held.txt")).unwrap();
    fs::write(directory.join(&held).join("notes"), "of an operator").unwrap();
    Transfer::start(&backup, port).expect(0, &format!("Deleted {held}"));
    assert_eq!(names(&directory.join(&held)), ["notes"]);
    assert_eq!(cluster.node(0).info("last_backup_shrunk").as_deref(), Some("0"));
}

#[test]
fn a_directory_holds_the_last_backup_before_a_drop() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().display();
    holds_the_last_backup_before_a_drop(directory.path(), &format!("--to {path}"), &format!("--from {path}"));
}

#[test]
fn a_remote_holds_the_last_backup_before_a_drop() {
    require!(Rclone);
    let directory = tempfile::tempdir().unwrap();
    let remote = format!("--remote :local:{}", directory.path().display());
    holds_the_last_backup_before_a_drop(directory.path(), &remote, &remote);
}

/// Answers as an empty bucket of S3 does, and returns the first line of the first request that writes.
fn first_write_to_bucket(listener: &TcpListener) -> String {
    listener.set_nonblocking(true).unwrap();
    loop {
        let (mut socket, _) = poll("rclone connects", TIMEOUT, || listener.accept().ok());
        socket.set_nonblocking(false).and_then(|()| socket.set_read_timeout(Some(TIMEOUT))).unwrap();
        let head: Vec<String> =
            BufReader::new(&socket).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
        let (status, body) = match head[0].split(' ').next() {
            Some("HEAD") => ("404 Not Found", ""),
            Some("GET") => ("200 OK", "<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>"),
            _ => return head[0].clone(),
        };
        write!(socket, "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len())
            .unwrap();
    }
}

#[test]
fn a_backup_does_not_try_to_create_its_bucket() {
    require!(Rclone);
    let (cluster, listener) = (filled(1, 1), TcpListener::bind("127.0.0.1:0").unwrap());
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let variables = [
        ("RCLONE_CONFIG", "/dev/null"),
        ("RCLONE_S3_PROVIDER", "Other"),
        ("RCLONE_S3_ENDPOINT", &endpoint),
        ("RCLONE_S3_ACCESS_KEY_ID", "test"),
        ("RCLONE_S3_SECRET_ACCESS_KEY", "test"),
        ("RCLONE_RETRIES", "1"),
        ("RCLONE_LOW_LEVEL_RETRIES", "1"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_CA_BUNDLE", ""),
    ];
    let arguments = format!("backup --remote :s3:bucket/path --keep 1 --addr 127.0.0.1:{}", cluster.ports[0]);
    let mut backup = Transfer::start_in(&variables, &arguments);
    let request = first_write_to_bucket(&listener);
    drop(listener);
    backup.expect(1, "check the remote");
    assert!(request.starts_with("PUT /bucket/path/"), "{request}");
}

#[test]
fn a_failed_backup_shows_until_a_good_one_follows() {
    require!(Rclone);
    let (cluster, directory) = (filled(3, 1), tempfile::tempdir().unwrap());
    let (port, path) = (cluster.ports[0], directory.path().display());
    let status = || cluster.node(2).info("last_backup_status");
    Transfer::start(&format!("backup --remote :local:{path}/typo --keep 1"), port).expect(1, "does not exist");
    let without_rclone = format!("backup --remote own: --keep 1 --addr 127.0.0.1:{port}");
    Transfer::start_in(&[("PATH", &path.to_string())], &without_rclone).expect(1, "cannot run rclone");
    assert_eq!((status().as_deref(), cluster.node(2).info("last_backup_age_seconds")), (Some("err"), None));
    Transfer::start("status", port).wait_for("the last scheduled backup has failed");
    ask(port, "CAPTURE REPORT RESTORING monday");
    Transfer::start(&format!("backup --to {path} --keep 1"), port).expect(1, "only a part of monday");
    Transfer::start(&format!("backup --to {path}/single"), port).expect(0, "the restore of monday is unfinished");
    ask(port, "CAPTURE REPORT RESTORED");
    Transfer::start(&format!("backup --to {path} --keep 1"), port).expect(0, "with 1 key");
    assert_eq!(status().as_deref(), Some("ok"));
    ask(port, "CAPTURE REPORT NONE");
    assert_eq!(status(), None);
}

#[test]
fn the_survivors_can_be_backed_up_without_a_quorum() {
    for (nodes, survivors) in [(3, 1), (5, 2)] {
        let (mut cluster, directory) = (filled(nodes, 200), tempfile::tempdir().unwrap());
        let held = |cluster: &Cluster, node| cluster.node(node).info("keys_held").unwrap().parse::<i64>().unwrap();
        wait_until("all copies are there", || (0..nodes).map(|node| held(&cluster, node)).sum::<i64>() == 600);
        (survivors..nodes).for_each(|node| cluster.kill(node));
        let (port, path) = (cluster.ports[0], directory.path().display());
        wait_until("status names the commands", || {
            let mut status = Transfer::start("status", port);
            status.exit_code() == Some(2)
                && status.text().contains("--without-quorum")
                && status.text().contains("recover --dead node-")
        });
        Transfer::start(&format!("backup --without-quorum --to {path}"), port)
            .expect_warning("may lack acknowledged writes");

        let restored = filled(1, 0);
        Transfer::start(&format!("import {path}"), restored.ports[0]).expect(0, "keys");
        let Reply::Integer(keys) = ask(restored.ports[0], "DBSIZE") else { panic!("no number") };
        assert!(keys == 200 || survivors > 1 && keys > held(&cluster, 0).max(held(&cluster, 1)), "{keys}");
    }
}
