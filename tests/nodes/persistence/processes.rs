//! Real processes with real directories: killed under load, out of room, and started from the files of format 1.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicI64, Ordering};
use std::thread;

use tempfile::TempDir;

use crate::harness::{Cluster, Layout, NodeProcess, RawClient, Reply, TIMEOUT, command, ringkv_binary, wait_until};

/// What was sent to the first of two nodes to make `format-1/node-1`. Neither ever changes.
pub(super) const SAMPLE_COMMANDS: &str = include_str!("format-1/commands.txt");

pub(super) fn with_directory(nodes: usize, settings: &str) -> (TempDir, Layout) {
    let directory = tempfile::tempdir().unwrap();
    let server = format!("dir = \"{}\"\n{settings}", directory.path().display());
    (directory, Layout { server, read_quorum: nodes / 2 + 1, ..Layout::of(nodes) })
}

pub(super) fn ask(client: &mut RawClient, line: &str) -> Reply {
    client.send(format!("{line}\r\n"));
    client.reply()
}

pub(super) fn restart(cluster: &mut Cluster) {
    (0..cluster.layout.nodes).for_each(|node| cluster.spawn(node));
    cluster.wait_all_ready();
}

/// Starts the first node with a limit of about 100 KB for each file.
fn spawn_with_small_files(cluster: &Cluster) -> NodeProcess {
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -f 200 && exec \"$@\"", "sh", ringkv_binary()]);
    NodeProcess::spawn_with(limited, &cluster.config, "node-1", cluster.ports[0])
}

pub(super) fn shut_down(cluster: &mut Cluster, line: &str) {
    let mut node = cluster.detach(0);
    node.client().send(format!("{line}\r\n"));
    assert!(node.wait_for_exit(TIMEOUT).success());
}

/// Everything in the first two databases, in a fixed order.
pub(super) fn contents(mut client: RawClient) -> Vec<String> {
    let mut lines = vec![format!("{:?}", ask(&mut client, "XPENDING large-stream group"))];
    for database in 0..2 {
        ask(&mut client, &format!("SELECT {database}"));
        let Reply::Array(keys) = ask(&mut client, "KEYS *") else { panic!("no keys") };
        for key in keys.iter().map(Reply::text) {
            let (read, unordered_by) = match ask(&mut client, &format!("TYPE {key}")).text().as_str() {
                "string" => (format!("MGET {key}"), usize::MAX),
                "hash" => (format!("HGETALL {key}"), 2),
                "set" => (format!("SMEMBERS {key}"), 1),
                "list" => (format!("LRANGE {key} 0 -1"), usize::MAX),
                "zset" => (format!("ZRANGE {key} 0 -1 WITHSCORES"), usize::MAX),
                _ => (format!("XRANGE {key} - +"), usize::MAX),
            };
            let details = ["PEXPIRETIME", "OBJECT ENCODING"].map(|name| ask(&mut client, &format!("{name} {key}")));
            let Reply::Array(elements) = ask(&mut client, &read) else { panic!("{read}") };
            lines.extend(elements.chunks(unordered_by).map(|part| format!("{database} {key} {details:?} {part:?}")));
        }
    }
    lines.sort();
    lines
}

pub(super) fn files(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect()
}

pub(super) fn sample_path(sample: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("nodes/persistence").join(sample)
}

/// Copies a sample of a node's directory into `parent`, under the same name.
pub(super) fn copy_sample(sample: &str, parent: &Path) {
    let sample = sample_path(sample);
    let copy = parent.join(sample.file_name().unwrap());
    fs::create_dir(&copy).unwrap();
    for file in files(&sample) {
        fs::copy(&file, copy.join(file.file_name().unwrap())).unwrap();
    }
}

/// Sends each line as a command, which must not fail.
pub(super) fn run(client: &mut RawClient, lines: &str) {
    for line in lines.lines() {
        let reply = ask(client, line);
        assert!(!reply.is_error(""), "{line}: {reply:?}");
    }
}

#[test]
fn all_types_survive_a_restart_and_the_sample_of_format_1_holds_the_same() {
    let (_directory, layout) = with_directory(1, "");
    let mut cluster = Cluster::start(&layout);
    let mut client = cluster.node(0).client();
    run(&mut client, SAMPLE_COMMANDS);
    let expected = contents(client);
    shut_down(&mut cluster, "SHUTDOWN");
    restart(&mut cluster);
    assert!(expected.len() > 1_200 && contents(cluster.node(0).client()) == expected);

    // Without anti-entropy the tombstones of the files stay to be counted.
    let (directory, layout) = with_directory(2, "anti_entropy_interval_ms = 0");
    copy_sample("format-1/node-1", directory.path());
    let cluster = Cluster::start(&layout);
    assert_eq!(cluster.node(0).info("disk_damage_found").unwrap(), "0");
    assert_eq!(cluster.node(0).info("tombstones").unwrap(), "2");
    assert!(contents(cluster.node(1).client()) == expected);
}

#[test]
fn with_always_no_acknowledged_transaction_is_lost_when_all_nodes_are_killed_under_load() {
    for nodes in [1, 3] {
        let (_directory, layout) = with_directory(nodes, "appendfsync = \"always\"");
        let mut cluster = Cluster::start(&layout);
        let acknowledged = [const { AtomicI64::new(0) }; 6];
        thread::scope(|scope| {
            for (number, count) in acknowledged.iter().enumerate() {
                let mut client = cluster.node(number % nodes).client();
                let script = "redis.call('incr', KEYS[1]) return redis.call('incr', KEYS[2])";
                let request = command(&["EVAL", script, "2", &format!("a{number}"), &format!("b{number}")]);
                scope.spawn(move || {
                    while let Ok(reply) = client.try_send(&request).and_then(|()| client.try_reply()) {
                        if let Reply::Integer(reached) = reply {
                            count.store(reached, Ordering::Relaxed);
                        }
                    }
                });
            }
            let processes: Vec<NodeProcess> = (0..nodes).map(|node| cluster.detach(node)).collect();
            wait_until("all clients have written", || {
                ask(&mut processes[0].client(), "BGSAVE");
                acknowledged.iter().all(|count| count.load(Ordering::Relaxed) >= 30)
            });
        });
        restart(&mut cluster);
        let mut client = cluster.node(0).client();
        for (number, count) in acknowledged.into_iter().enumerate() {
            let read = format!("EVAL \"return redis.call('mget', KEYS[1], KEYS[2])\" 2 a{number} b{number}");
            let Reply::Array(both) = ask(&mut client, &read) else { panic!("{read}") };
            assert!(both[0] == both[1] && both[0].text().parse::<i64>().unwrap() >= count.into_inner(), "{both:?}");
        }
    }
}

#[test]
fn waitaof_counts_the_nodes_that_have_synced() {
    let (_directory, layout) = with_directory(3, "appendfsync = \"no\"");
    let mut cluster = Cluster::start(&layout);
    let (mut client, counts) =
        (cluster.node(0).client(), |others| Reply::Array(vec![Reply::Integer(1), Reply::Integer(others)]));
    assert_eq!(ask(&mut client, "SET k v"), Reply::ok());
    assert_eq!(ask(&mut client, "WAITAOF 1 2 0"), counts(2));
    cluster.kill(2);
    let large = "v".repeat(3 << 20);
    assert_eq!(client.ask(&["SET", "k", &large]), Reply::ok());
    assert_eq!(ask(&mut client, "WAITAOF 1 1 0"), counts(1));
    (0..2).for_each(|node| cluster.kill(node));
    restart(&mut cluster);
    assert!(ask(&mut cluster.node(2).client(), "GET k").text() == large);
}

#[test]
fn a_single_node_refuses_writes_while_its_disk_is_full_and_then_recovers() {
    let (_directory, layout) = with_directory(1, "");
    let mut cluster = Cluster::configure(layout);
    let node = spawn_with_small_files(&cluster);
    let until_disk_is = |state| wait_until(state, || node.info("disk_state").as_deref() == Some(state));
    until_disk_is("ok");
    let mut client = node.client();
    assert_eq!(ask(&mut client, "SET kept v"), Reply::ok());
    client.send(command(&["SET", "large", &"v".repeat(500_000), "EX", "5"]));
    assert!(client.is_closed(), "a write that the log has not taken is not acknowledged");
    until_disk_is("failed");
    let mut client = node.client();
    assert!(ask(&mut client, "SET k v").is_error("MISCONF") && ask(&mut client, "INCR n").is_error("MISCONF"));
    assert!(ask(&mut client, "SAVE").is_error("ERR") && ask(&mut client, "SHUTDOWN").is_error("ERR"));
    assert_eq!(ask(&mut client, "GET kept"), Reply::bulk("v"));
    until_disk_is("ok");
    assert_eq!(ask(&mut client, "SET k v"), Reply::ok());
    ask(&mut client, "WAITAOF 1 0 0");
    drop(node);
    restart(&mut cluster);
    assert_eq!(ask(&mut cluster.node(0).client(), "EXISTS kept k large n"), Reply::Integer(2));
}

#[test]
fn a_node_without_a_log_refuses_writes_while_its_snapshots_fail() {
    let (_directory, layout) = with_directory(1, "appendonly = false");
    let cluster = Cluster::configure(layout);
    let node = spawn_with_small_files(&cluster);
    let until_disk_is = |state| wait_until(state, || node.info("disk_state").as_deref() == Some(state));
    until_disk_is("ok");
    let mut client = node.client();
    assert_eq!(client.ask(&["SET", "large", &"v".repeat(500_000), "EX", "5"]), Reply::ok());
    assert!(ask(&mut client, "SAVE").is_error("ERR"));
    until_disk_is("failed");
    assert!(ask(&mut client, "SET k v").is_error("MISCONF"));
    until_disk_is("ok");
    assert_eq!(ask(&mut client, "SET k v"), Reply::ok());
}

#[test]
fn a_node_whose_log_is_turned_off_saves_when_it_stops() {
    let (_directory, layout) = with_directory(1, "");
    let mut cluster = Cluster::start(&layout);
    let mut client = cluster.node(0).client();
    assert_eq!(ask(&mut client, "CONFIG SET appendonly no"), Reply::ok());
    // The reply comes after the log is closed.
    assert_eq!(ask(&mut client, "SAVE"), Reply::ok());
    assert_eq!(ask(&mut client, "SET k v"), Reply::ok());
    shut_down(&mut cluster, "SHUTDOWN");
    restart(&mut cluster);
    assert_eq!(ask(&mut cluster.node(0).client(), "GET k"), Reply::bulk("v"));
}

#[test]
fn an_old_copy_whose_keys_have_no_other_replica_is_used_with_a_warning() {
    let (directory, layout) = with_directory(2, "anti_entropy_interval_ms = 500");
    let mut cluster = Cluster::start(&Layout { replication_factor: 1, write_quorum: 1, read_quorum: 1, ..layout });
    let [own, copy] = ["node-1", "copy"].map(|name| directory.path().join(name));
    let has_warned = |cluster: &Cluster| cluster.node(0).log().contains("older than a peer remembers");
    shut_down(&mut cluster, "SHUTDOWN");
    fs::create_dir(&copy).unwrap();
    for file in files(&own) {
        fs::copy(&file, copy.join(file.file_name().unwrap())).unwrap();
    }
    // The peer logs the position of each new run, and nothing else happens.
    let changes = |cluster: &Cluster| cluster.node(1).info("rdb_changes_since_last_save");
    wait_until("the peer has noticed the stop", || cluster.node(1).info("peers_up").as_deref() == Some("0"));
    let before = changes(&cluster);
    cluster.spawn(0);
    wait_until("the peer knows of the second run", || changes(&cluster) != before);
    assert!(!has_warned(&cluster));
    shut_down(&mut cluster, "SHUTDOWN");
    fs::remove_dir_all(&own).and_then(|()| fs::rename(&copy, &own)).unwrap();
    cluster.spawn(0);
    wait_until("the warning", || has_warned(&cluster));
}

#[test]
fn without_a_log_a_node_saves_by_its_rules_and_when_it_stops() {
    let (_directory, layout) = with_directory(1, "appendonly = false\nsave = \"1 3\"");
    let mut cluster = Cluster::start(&layout);
    let mut second = Cluster::configure(layout);
    second.spawn(0);
    let mut second = second.detach(0);
    assert!(!second.wait_for_exit(TIMEOUT).success() && second.log().contains("another process uses it"));

    ask(&mut cluster.node(0).client(), "MSET a 1 b 1 c 1");
    wait_until("a snapshot", || cluster.node(0).info("rdb_changes_since_last_save").unwrap() == "0");
    for (shutdown, expected) in [("SHUTDOWN NOSAVE", "1"), ("SHUTDOWN", "2"), ("SHUTDOWN SAVE", "3")] {
        ask(&mut cluster.node(0).client(), "INCR a");
        shut_down(&mut cluster, shutdown);
        restart(&mut cluster);
        assert_eq!(ask(&mut cluster.node(0).client(), "GET a"), Reply::bulk(expected));
    }
    let mut client = cluster.node(0).client();
    assert!(ask(&mut client, "WAITAOF 1 0 0").is_error("ERR"));
    for line in ["INCR a", "CONFIG SET appendonly yes", "WAITAOF 1 0 0", "INCR a", "WAITAOF 1 0 0"] {
        assert!(!ask(&mut client, line).is_error(""), "{line}");
    }
    cluster.kill(0);
    restart(&mut cluster);
    assert_eq!(ask(&mut cluster.node(0).client(), "GET a"), Reply::bulk("5"));
}

#[test]
fn a_full_node_refuses_what_may_add_data_and_nothing_else() {
    let cluster = Cluster::start(&Layout { server: "maxmemory = \"100kb\"".to_owned(), ..Layout::of(1) });
    let mut client = cluster.node(0).client();
    assert_eq!(client.ask(&["MSET", "lock", "v", "large", &"v".repeat(200_000)]), Reply::ok());
    for line in ["SET k v", "RPUSH list e", "EVAL \"return redis.call('set', 'k', 'v')\" 0"] {
        assert!(ask(&mut client, line).is_error("OOM command not allowed"), "{line}");
    }
    assert_eq!(ask(&mut client, "MULTI"), Reply::ok());
    assert!(ask(&mut client, "INCR n").is_error("OOM") && ask(&mut client, "EXEC").is_error("EXECABORT"));
    for line in ["EXISTS lock", "EXPIRE lock 99", "EVAL \"return redis.call('del', 'lock')\" 0", "DEL large", "INCR n"]
    {
        assert_eq!(ask(&mut client, line), Reply::Integer(1), "{line}");
    }
}

#[test]
fn a_transaction_that_does_not_fit_has_no_effect() {
    let grow = "for i = 1, ARGV[1] do redis.call('SETRANGE', '{k}' .. i, 1000000, 'v') end return 1";
    for nodes in [1, 3] {
        let cluster = Cluster::start(&Layout { server: "maxmemory = \"10mb\"".to_owned(), ..Layout::of(nodes) });
        let mut client = cluster.node(0).client();
        assert!(client.ask(&["EVAL", grow, "1", "k", "100000"]).is_error("OOM command not allowed"));
        for line in ["MULTI", "SET a 1", "SETRANGE b 50000000 v"] {
            ask(&mut client, line);
        }
        assert!(ask(&mut client, "EXEC").is_error("OOM command not allowed"));
        assert_eq!(ask(&mut client, "EXISTS a b {k}1"), Reply::Integer(0));
        assert_eq!(client.ask(&["EVAL", grow, "1", "k", "2"]), Reply::Integer(1));
    }
}

#[test]
fn a_node_without_any_room_runs_a_script_that_deletes_more_than_it_adds() {
    let cluster = Cluster::start(&Layout::of(1));
    let mut client = cluster.node(0).client();
    let fill = "for i = 1, 4000 do redis.call('SETRANGE', i, 10000, 'v') end return 1";
    let drain = "for i = 1, 4000 do redis.call('DEL', i) end return redis.call('INCR', 'drained')";
    assert_eq!(client.ask(&["EVAL", fill, "0"]), Reply::Integer(1));
    assert_eq!(ask(&mut client, "CONFIG SET maxmemory 1mb"), Reply::ok());
    assert_eq!(client.ask(&["EVAL", drain, "0"]), Reply::Integer(1));
}

#[test]
fn queued_commands_count_toward_the_limit_until_they_are_dropped() {
    let cluster = Cluster::start(&Layout { server: "maxmemory = \"10mb\"".to_owned(), ..Layout::of(1) });
    let mut client = cluster.node(0).client();
    let value = "v".repeat(1 << 20);
    assert_eq!(ask(&mut client, "MULTI"), Reply::ok());
    let queued = (0..90).take_while(|_| !client.ask(&["SET", "k", &value]).is_error("OOM")).count();
    assert!((72..=74).contains(&queued), "{queued}");
    assert!(ask(&mut client, "EXEC").is_error("EXECABORT"));
    assert_eq!(ask(&mut client, "SET k v"), Reply::ok());
}

#[test]
fn killed_processes_keep_every_acknowledged_write_without_a_sync() {
    for (nodes, appendfsync) in [(1, "everysec"), (1, "no"), (3, "everysec")] {
        let (_directory, layout) = with_directory(nodes, &format!("appendfsync = \"{appendfsync}\""));
        let mut cluster = Cluster::start(&layout);
        for (turn, first) in ["BGSAVE", "PING", "HSETEX h EX 1000 FIELDS 1 f v"].into_iter().enumerate() {
            let mut client = cluster.node(0).client();
            assert!(!ask(&mut client, first).is_error(""));
            for number in 1..=100 {
                assert_eq!(ask(&mut client, &format!("RPUSH jobs{turn} job")), Reply::Integer(number));
                assert_eq!(ask(&mut client, &format!("SET last {turn}-{number}")), Reply::ok());
            }
            (0..nodes).for_each(|node| cluster.kill(node));
            restart(&mut cluster);
            let mut client = cluster.node(0).client();
            assert_eq!(ask(&mut client, &format!("LLEN jobs{turn}")), Reply::Integer(100));
            assert_eq!(ask(&mut client, "GET last").text(), format!("{turn}-100"));
        }
    }
}
