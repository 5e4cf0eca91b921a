//! Limits of open files: nodes raise them where they may, and clients never use up the files that peers need.

use crate::harness::{Cluster, Layout, RawClient, Reply, ringkv_command, wait_until};

/// So few that clients get half of them at most.
const FILES: usize = 64;
/// What is left of them for clients beside two other nodes and a second thread.
const CLIENTS: usize = 19;

/// The present `maxclients` of a node.
fn clients_max(client: &mut RawClient) -> Reply {
    match client.ask(&["CONFIG", "GET", "maxclients"]) {
        Reply::Array(mut pair) => pair.remove(1),
        other => other,
    }
}

#[test]
fn idle_clients_leave_files_for_peers_and_for_refusals() {
    let mut cluster = Cluster::start(&Layout { open_files: Some(FILES), ..Layout::of(3) });
    let mut first = cluster.node(0).client();
    assert_eq!(clients_max(&mut first), Reply::bulk(&CLIENTS.to_string()));
    let log = cluster.node(0).log();
    assert_eq!(log.matches("fewer clients than configured").count(), 1, "{log}");
    assert!(log.contains("open_files=64") && log.contains("ulimit -n"), "{log}");

    // Given a node with far more idle clients than it has files
    let mut idle: Vec<RawClient> = (0..2 * FILES).map(|_| cluster.node(0).client()).collect();
    let refused = idle.last_mut().unwrap().reply();
    assert_eq!(refused, Reply::Error("ERR max number of clients reached".to_owned()));

    // When a peer dies and comes back, then it is let in, although clients keep connecting.
    cluster.kill(2);
    cluster.spawn(2);
    let linked = |line: &str| line.contains("id=node-1,") && line.contains("state=up,");
    wait_until("the link to the full node", || {
        idle.push(cluster.node(0).client());
        cluster.node(2).try_info().is_some_and(|info| info.lines().any(linked))
    });
    assert_eq!(first.ask(&["SET", "key", "value"]), Reply::ok());
    assert!(!cluster.node(0).log().contains("cannot accept"), "{}", cluster.node(0).log());
}

#[test]
fn a_soft_limit_is_raised_and_a_hard_one_limits_maxclients() {
    let cluster = Cluster::start(&Layout { open_files: Some(200), ..Layout::of(1) });
    let mut client = cluster.node(0).client();
    assert_eq!(clients_max(&mut client), Reply::bulk("163"));
    // The text is that of redis-server 7.0.15.
    let refused = "ERR CONFIG SET failed (possibly related to argument 'maxclients') - The operating system is not able to \
                   handle the specified number of clients, try with 163";
    assert_eq!(client.ask(&["CONFIG", "SET", "maxclients", "1000"]), Reply::Error(refused.to_owned()));
    assert_eq!(client.ask(&["CONFIG", "SET", "maxclients", "100"]), Reply::ok());
    assert_eq!(client.ask(&["CONFIG", "SET", "maxclients", "163"]), Reply::ok());

    // A limit that may be raised: all clients are served.
    let config = Cluster::configure(Layout::of(1));
    let mut command = std::process::Command::new("sh");
    command.args(["-c", "ulimit -S -n 64 && exec \"$0\" \"$@\""]).arg(ringkv_command(None).get_program());
    let node = crate::harness::NodeProcess::spawn_with(command, &config.config, "node-1", config.ports[0]);
    wait_until("a node that serves", || node.try_info().is_some());
    let mut clients: Vec<RawClient> = (0..200).map(|_| node.client()).collect();
    assert!(clients.iter_mut().all(|client| client.ask(&["PING"]) == Reply::Simple("PONG".to_owned())));
}

#[test]
fn cold_values_get_their_files_at_the_start_and_at_run_time() {
    for (at_start, later) in [("cold_bytes_max = '1gb'", None), ("", Some(["CLUSTER", "SET", "cold_bytes_max", "1gb"]))]
    {
        let data = tempfile::tempdir().unwrap();
        let server = format!("dir = '{}'\n{at_start}", data.path().display());
        let cluster = Cluster::start(&Layout { open_files: Some(600), server, ..Layout::of(1) });
        let mut client = cluster.node(0).client();
        if let Some(command) = later {
            assert_eq!(clients_max(&mut client), Reply::bulk("563"));
            assert!(!client.ask(&command).is_error(""));
        }
        wait_until("256 files are reserved", || clients_max(&mut client) == Reply::bulk("307"));
    }
}
