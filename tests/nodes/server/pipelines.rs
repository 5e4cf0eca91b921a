//! Pipelines that are sent before their replies are read, and the limits of what waits meanwhile.

use std::os::unix::net::UnixStream;

use super::*;
use crate::harness::{assert_long_pipelines, assert_pipeline};

fn with_settings(server: &str) -> Cluster {
    Cluster::start(&Layout { server: server.to_owned(), ..Layout::of(1) })
}

fn echoes(megabytes: usize) -> Vec<u8> {
    command(&["ECHO", &"e".repeat(1000)]).repeat(megabytes * MEGABYTE / 1000)
}

#[test]
fn long_pipelines_end_over_tcp() {
    for nodes in [1, 3] {
        let cluster = Cluster::start(&Layout::of(nodes));
        assert_long_pipelines(&mut cluster.node(0).client().stream());
    }
}

#[test]
fn long_pipelines_end_over_a_unix_socket_also_in_a_transaction() {
    const COMMANDS: usize = 200_000;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("socket");
    let cluster = Cluster::configure(Layout::of(1));
    let mut ringkv = crate::harness::ringkv_command(None);
    ringkv.arg("--unixsocket").arg(&path);
    let _node = NodeProcess::spawn_with(ringkv, &cluster.config, "node-1", cluster.ports[0]);
    let mut stream = poll_for(TIMEOUT, || UnixStream::connect(&path).ok()).expect("the socket is there");
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.set_write_timeout(Some(TIMEOUT)).unwrap();
    assert_long_pipelines(&mut stream);
    let requests = format!("MULTI\r\n{}EXEC\r\n", "SET k v\r\n".repeat(COMMANDS));
    let expected = format!("+OK\r\n{}*{COMMANDS}\r\n{}", "+QUEUED\r\n".repeat(COMMANDS), "+OK\r\n".repeat(COMMANDS));
    assert_pipeline(&mut stream, requests.as_bytes(), expected.as_bytes());
}

#[test]
fn a_transaction_takes_500_megabytes() {
    let cluster = single();
    let (mut client, set) = (cluster.node(0).client(), command(&["SET", "k", &"v".repeat(MEGABYTE)]));
    assert_eq!(client.ask(&["MULTI"]), Reply::ok());
    (0..500).for_each(|_| client.send(&set));
    assert!((0..500).all(|_| client.reply().text() == "QUEUED"));
    assert_eq!(client.ask(&["EXEC"]), Reply::Array(vec![Reply::ok(); 500]));
}

#[test]
fn a_pipeline_is_read_while_its_first_command_blocks() {
    let cluster = single();
    let mut client = cluster.node(0).client();
    client.send([b"BLPOP list 0\r\n", &echoes(40)[..], b"QUIT\r\n"].concat());
    assert_eq!(cluster.node(0).client().ask(&["RPUSH", "list", "x"]), Reply::Integer(1));
    assert_eq!(client.replies_until_end().unwrap().len(), 40 * MEGABYTE / 1000 + 2);
}

#[test]
fn a_client_that_has_closed_its_side_gets_all_replies() {
    let cluster = single();
    let mut client = cluster.node(0).client();
    client.send(echoes(40));
    client.end_sending();
    assert_eq!(client.replies_until_end().unwrap().len(), 40 * MEGABYTE / 1000);
}

#[test]
fn what_a_client_has_sent_is_carried_out_after_it_has_left() {
    const PUSHES: u8 = 20;
    for nodes in [1, 3] {
        let cluster = Cluster::start(&Layout { request_timeout_ms: 5000, ..Layout::of(nodes) });
        let mut other = cluster.node(0).client();
        assert_eq!(other.ask(&["SET", "large", &"v".repeat(MEGABYTE)]), Reply::ok());
        let between_pushes = [
            "PUBLISH news x",
            "DBSIZE",
            "GET large",
            "WATCH k\r\nMULTI\r\nINCR k\r\nEXEC",
            "RPUSH jobs x\r\nBLPOP jobs 0",
            "HELLO 3\r\nSUBSCRIBE news\r\nPUBLISH news x",
            &format!("WAIT {} 0", nodes - 1),
            &format!("PUBLISH news {}", "x".repeat(2000)),
        ];
        for (list, between) in between_pushes.iter().enumerate() {
            // The client has left before the node reads its first byte.
            cluster.node(0).signal(Signal::Stop);
            cluster.node(0).client().send(format!("{between}\r\nRPUSH {list} x\r\n").repeat(PUSHES.into()));
            cluster.node(0).signal(Signal::Continue);
            wait_until(between, || other.ask(&["LLEN", &list.to_string()]) == Reply::Integer(PUSHES.into()));
        }
    }
}

#[test]
fn the_requests_behind_a_command_that_blocks_end_with_their_client() {
    let cluster = single();
    for blocking in ["BLPOP empty 0", "WAIT 5 0"] {
        let mut client = cluster.node(0).client();
        client.send(format!("{blocking}\r\nSET behind x\r\n"));
        client.end_sending();
        assert!(client.is_closed(), "{blocking}");
        assert_eq!(cluster.node(0).client().ask(&["EXISTS", "behind"]), Reply::Integer(0));
    }
}

#[test]
fn a_pipeline_that_has_arrived_is_served_before_the_node_stops() {
    const READS: usize = 8;
    let mut cluster = single();
    let mut client = cluster.node(0).client();
    let mut idle = cluster.node(0).client();
    assert_eq!(idle.ask(&["SET", "large", &"v".repeat(MEGABYTE)]), Reply::ok());
    // The replies do not fit into the socket, so the pipeline is still being served when the clients are closed.
    client.send("GET large\r\nCLIENT REPLY ON\r\n".repeat(READS));
    assert_eq!(client.stream().peek(&mut [0]).unwrap(), 1);
    let mut node = cluster.detach(0);
    node.signal(Signal::Terminate);
    assert!(idle.is_closed());
    assert_eq!(client.replies_until_end().unwrap().len(), 2 * READS);
    assert_eq!(node.wait_for_exit(TIMEOUT).code(), Some(0));
}

#[test]
fn a_client_beyond_its_limit_is_closed_wherever_its_requests_wait() {
    let cluster = with_settings("client_query_buffer_limit = \"2mb\"");
    for (first, closed) in ["", "MULTI\r\n", "BLPOP list 0\r\n", "*1\r\n$100000000\r\n"].into_iter().zip(1..) {
        let mut client = cluster.node(0).client();
        assert!(client.try_send(&[first.as_bytes(), &echoes(64)].concat()).is_err() || client.is_closed(), "{first}");
        assert_eq!(cluster.node(0).info("client_query_buffer_limit_disconnections"), Some(closed.to_string()));
        wait_until("the log says why", || cluster.node(0).log().matches("client-query-buffer-limit").count() == closed);
    }
}

#[test]
fn a_client_without_a_password_gets_little_room() {
    let cluster = single();
    assert_eq!(cluster.node(0).client().ask(&["CONFIG", "SET", "requirepass", "sesame"]), Reply::ok());
    assert!(cluster.node(0).client().try_send(&b"PING\r\n".repeat(10 * MEGABYTE)).is_err());
    wait_until("the log says why", || cluster.node(0).log().contains("the limit before AUTH"));
}

#[test]
fn the_largest_client_is_closed_when_all_together_exceed_their_limit() {
    let cluster = with_settings("maxmemory_clients = \"10mb\"");
    let queue = |no_evict: &str, megabytes: usize| {
        let mut client = cluster.node(0).client();
        assert_eq!(client.ask(&["CLIENT", "NO-EVICT", no_evict]), Reply::ok());
        assert_eq!(client.ask(&["MULTI"]), Reply::ok());
        assert_eq!(client.ask(&["SET", "k", &"v".repeat(megabytes * MEGABYTE)]).text(), "QUEUED");
        client
    };
    let (exempt, mut large, small) = (queue("ON", 12), queue("OFF", 8), queue("OFF", 3));
    assert!(large.is_closed());
    for mut client in [exempt, small] {
        assert_eq!(client.ask(&["EXEC"]), Reply::Array(vec![Reply::ok()]));
    }
    assert_eq!(queue("OFF", 9).ask(&["DISCARD"]), Reply::ok(), "their room is free again");
    assert_eq!(cluster.node(0).info("evicted_clients").as_deref(), Some("1"));
    wait_until("the log says why", || cluster.node(0).log().contains("maxmemory-clients"));
}
