//! Connections to real nodes: authentication, limits, timeouts, CLIENT PAUSE, CLIENT REPLY, SHUTDOWN and QUORUM.

use std::io::ErrorKind;
use std::net::{IpAddr, TcpStream};
use std::time::{Duration, Instant};

use crate::harness::{
    Cluster, Layout, NodeProcess, Ports, RawClient, Reply, TIMEOUT, command, outer_address, poll, poll_for, require,
    wait_until,
};

const PASSWORD: &str = "open sesame";
const NOAUTH: &str = "NOAUTH Authentication required.";

/// Nodes whose clients need the password.
fn cluster_with_password(nodes: usize) -> Cluster {
    let mut cluster =
        Cluster::configure(Layout { server: format!("requirepass = \"{PASSWORD}\""), ..Layout::of(nodes) });
    (0..nodes).for_each(|index| cluster.spawn(index));
    for port in cluster.ports.clone() {
        let linked = |client: &mut RawClient| {
            let info = client.ask(&["INFO", "ring"]).text();
            info.contains(&format!("peers_up:{}\r\n", nodes - 1)) && info.contains("slots_syncing:0\r\n")
        };
        poll("a node that is up", TIMEOUT, || {
            authenticated(port).and_then(|mut client| linked(&mut client).then_some(()))
        });
    }
    cluster
}

/// An authenticated connection to `port`.
fn authenticated(port: u16) -> Option<RawClient> {
    let mut client = RawClient::try_connect(port).ok()?;
    (client.ask(&["AUTH", PASSWORD]) == Reply::ok()).then_some(client)
}

fn error(words: &str) -> Reply {
    Reply::Error(words.to_owned())
}

/// Whether the node closes the connection in time, whatever it replies before.
fn is_closed_in_time(client: &mut RawClient) -> bool {
    poll_for(TIMEOUT, || {
        client.replies_until_end().err().is_none_or(|error| error.kind() != ErrorKind::WouldBlock).then_some(())
    })
    .is_some()
}

#[test]
fn nothing_is_served_without_the_password_and_all_with_it() {
    let cluster = cluster_with_password(1);
    let mut client = cluster.node(0).client();
    client.send(b"SET a b\r\nGET a\r\nPING\r\nINFO\r\nCLUSTER SLOTS\r\nRGET a\r\nMONITOR\r\nAUTH wrong\r\nGET a\r\n");
    for _ in 0..6 {
        assert_eq!(client.reply(), error(NOAUTH));
    }
    assert!(client.reply().is_error(""));
    assert!(client.reply().is_error("WRONGPASS "));
    assert_eq!(client.reply(), error(NOAUTH));
    // Commands after AUTH in the same pipeline are served.
    client.send(command(&["AUTH", PASSWORD]));
    client.send(b"GET a\r\nSET a b\r\nGET a\r\nRESET\r\nGET a\r\n");
    let replies: Vec<Reply> = (0..6).map(|_| client.reply()).collect();
    let reset = Reply::Simple("RESET".to_owned());
    assert_eq!(replies, [Reply::ok(), Reply::Null, Reply::ok(), Reply::bulk("b"), reset, error(NOAUTH)]);
    assert!(!cluster.node(0).log().contains(PASSWORD));
}

#[test]
fn only_authenticated_clients_may_send_much() {
    let cluster = cluster_with_password(1);
    let large = vec![b'v'; 1 << 20];
    let mut unauthenticated = cluster.node(0).client();
    unauthenticated.send(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1048576\r\n");
    assert!(unauthenticated.reply().is_error("ERR Protocol error: "));
    // After AUTH in the same pipeline, a request may be large.
    let mut client = cluster.node(0).client();
    client.send([command(&["AUTH", PASSWORD]), command(&[b"SET", &b"k"[..], &large])].concat());
    assert_eq!((client.reply(), client.reply()), (Reply::ok(), Reply::ok()));
}

#[test]
fn nodes_with_a_password_connect_and_no_client_can_pose_as_one() {
    let cluster = cluster_with_password(3);
    let mut writer = authenticated(cluster.ports[0]).unwrap();
    assert_eq!(writer.ask(&["SET", "k", "v"]), Reply::ok());
    let mut reader = authenticated(cluster.ports[2]).unwrap();
    assert_eq!(reader.ask(&["QUORUM", "READ", "2"]), Reply::ok());
    assert_eq!(reader.ask(&["GET", "k"]), Reply::bulk("v"));

    let mut unauthenticated = cluster.node(0).client();
    let zero = "0-0-0";
    let hello = [
        "RHELLO",
        "protocol",
        "2",
        "cluster",
        "ringkv",
        "node",
        "node-2",
        "start",
        "1",
        "fingerprint",
        "1",
        "state",
        "blank",
        "flushed",
        zero,
    ];
    assert!(matches!(unauthenticated.ask(&hello), Reply::Error(_)));
    assert!(matches!(unauthenticated.ask(&["RGET", "k"]), Reply::Error(_)));
    assert_eq!(unauthenticated.ask(&["GET", "k"]), error(NOAUTH));
}

#[test]
fn a_password_set_at_run_time_is_required_of_new_connections() {
    let cluster = Cluster::start(&Layout::of(1));
    let mut inside = cluster.node(0).client();
    assert_eq!(inside.ask(&["CONFIG", "SET", "requirepass", PASSWORD]), Reply::ok());
    let mut outside = cluster.node(0).client();
    assert_eq!(outside.ask(&["PING"]), error(NOAUTH));
    assert_eq!(inside.ask(&["SET", "a", "b"]), Reply::ok());
    for hidden in [&["CONFIG", "GET", "*"][..], &["CLIENT", "LIST"], &["INFO"], &["ACL", "LIST"]] {
        assert!(!format!("{:?}", inside.ask(hidden)).contains(PASSWORD), "{hidden:?}");
    }
    assert_eq!(inside.ask(&["CONFIG", "SET", "requirepass", ""]), Reply::ok());
    assert_eq!(outside.ask(&["GET", "a"]), Reply::bulk("b"));
    assert!(!cluster.node(0).log().contains(PASSWORD));
}

/// Two nodes that listen on all interfaces and reach each other at `address`.
fn exposed(address: IpAddr, cluster: &str, ports: &[u16], directory: &std::path::Path) -> [NodeProcess; 2] {
    let mut text = format!("[cluster]\n{cluster}\n[server]\nworker_threads = 1\nin_memory = true\n");
    for (number, port) in (1..).zip(ports) {
        let node =
            format!("[[nodes]]\nid = \"node-{number}\"\naddr = \"0.0.0.0:{port}\"\nannounce = \"{address}:{port}\"\n");
        text.push_str(&node);
    }
    let config = directory.join("cluster.toml");
    std::fs::write(&config, text).unwrap();
    [0, 1].map(|index| NodeProcess::spawn(&config, &format!("node-{}", index + 1), ports[index]))
}

fn peers_up(node: &NodeProcess) -> Option<String> {
    node.info("peers_up")
}

#[test]
fn a_node_without_a_password_serves_only_local_clients_and_nodes_with_the_secret() {
    require!(Network);
    let address = outer_address().unwrap();
    let (directory, ports) = (tempfile::tempdir().unwrap(), Ports::reserve(2));
    let nodes = exposed(address, "secret = \"between us\"", &ports.numbers, directory.path());
    for node in &nodes {
        wait_until("the nodes to find each other", || peers_up(node).as_deref() == Some("1"));
    }
    let outside = || poll("a connection from outside", TIMEOUT, || TcpStream::connect((address, nodes[0].port)).ok());
    let mut outsider = RawClient::from_stream(outside()).unwrap();
    let denied = outsider.ask(&["PING"]);
    assert!(denied.is_error("DENIED ") && denied.text().contains("protected mode"), "{denied:?}");
    assert!(is_closed_in_time(&mut outsider));
    // A client that sends nothing gets the error as well.
    let mut silent = RawClient::from_stream(outside()).unwrap();
    assert!(silent.reply().is_error("DENIED "));

    // When a local client switches protected mode off
    let mut inside = nodes[0].client();
    assert_eq!(inside.ask(&["CONFIG", "SET", "protected-mode", "no"]), Reply::ok());
    // Then remote clients are served.
    let mut outsider = RawClient::from_stream(outside()).unwrap();
    assert_eq!(outsider.ask(&["SET", "a", "b"]), Reply::ok());
    // With a password, they have to authenticate.
    let both = ["CONFIG", "SET", "protected-mode", "yes", "requirepass", PASSWORD];
    assert_eq!(inside.ask(&both), Reply::ok());
    let mut outsider = RawClient::from_stream(outside()).unwrap();
    assert_eq!(outsider.ask(&["GET", "a"]), error(NOAUTH));
    assert_eq!(outsider.ask(&["AUTH", PASSWORD]), Reply::ok());
    assert_eq!(outsider.ask(&["GET", "a"]), Reply::bulk("b"));
}

#[test]
fn a_protected_node_without_a_secret_refuses_remote_nodes() {
    require!(Network);
    let address = outer_address().unwrap();
    let (directory, ports) = (tempfile::tempdir().unwrap(), Ports::reserve(2));
    let nodes = exposed(address, "", &ports.numbers, directory.path());
    wait_until("the node to be up", || peers_up(&nodes[0]).is_some());
    let outside = || TcpStream::connect((address, nodes[0].port)).unwrap();
    let mut remote = RawClient::from_stream(outside()).unwrap();
    assert!(remote.reply().is_error("DENIED "));
    wait_until("the log to say why", || nodes[1].log().contains("DENIED") || nodes[1].log().contains("protected mode"));
    assert_eq!(peers_up(&nodes[0]).as_deref(), Some("0"));
}

#[test]
fn a_silent_client_is_closed_after_the_timeout_and_a_node_is_not() {
    let cluster = Cluster::start(&Layout::of(3));
    let (mut silent, mut speaking) = (cluster.node(0).client(), cluster.node(0).client());
    assert_eq!(silent.ask(&["PING"]), Reply::Simple("PONG".to_owned()));
    // Longer than the other client may pause on a busy machine.
    assert_eq!(speaking.ask(&["CONFIG", "SET", "timeout", "5"]), Reply::ok());
    let id = |client: &mut RawClient| client.ask(&["CLIENT", "ID"]);
    let own = id(&mut speaking);
    let peers = speaking.ask(&["CLIENT", "LIST", "TYPE", "replica"]).text().lines().count();
    assert_eq!(peers, 2);
    wait_until("it is gone from CLIENT LIST", || {
        let list = speaking.ask(&["CLIENT", "LIST", "TYPE", "normal"]).text();
        list.lines().count() == 1
    });
    assert!(silent.is_closed());
    assert_eq!(id(&mut speaking), own);
    assert_eq!(speaking.ask(&["CLIENT", "LIST", "TYPE", "replica"]).text().lines().count(), peers);
}

/// Requests far more reply bytes than the socket buffers hold, and reads none of them.
fn stall(client: &mut RawClient) {
    assert_eq!(client.ask(&[b"SET", &b"large"[..], &vec![b'v'; 32 << 20]]), Reply::ok());
    client.send(b"GET large\r\n".repeat(8));
}

#[test]
fn a_client_that_does_not_take_its_replies_is_closed_when_it_exceeds_its_limit() {
    for limit in ["normal 64kb 0 0", "normal 0 64kb 1"] {
        let cluster = Cluster::start(&Layout::of(1));
        let (mut stalled, mut other) = (cluster.node(0).client(), cluster.node(0).client());
        assert_eq!(other.ask(&["CONFIG", "SET", "client-output-buffer-limit", limit]), Reply::ok());
        stall(&mut stalled);
        wait_until("it is closed", || other.ask(&["CLIENT", "LIST"]).text().lines().count() == 1);
        wait_until("the log says so", || cluster.node(0).log().contains("did not take its replies in time"));
    }
}

#[test]
fn the_number_of_clients_can_change_at_run_time() {
    let cluster = Cluster::start(&Layout::of(1));
    let mut first = cluster.node(0).client();
    wait_until("it is alone", || first.ask(&["CLIENT", "LIST"]).text().lines().count() == 1);
    assert_eq!(first.ask(&["CONFIG", "SET", "maxclients", "2"]), Reply::ok());
    let mut second = cluster.node(0).client();
    assert_eq!(second.ask(&["PING"]), Reply::Simple("PONG".to_owned()));
    assert_eq!(cluster.node(0).client().reply(), error("ERR max number of clients reached"));
    assert_eq!(first.ask(&["CONFIG", "SET", "maxclients", "3"]), Reply::ok());
    assert_eq!(cluster.node(0).client().ask(&["PING"]), Reply::Simple("PONG".to_owned()));
}

#[test]
fn a_pause_of_writes_holds_only_transactions_and_scripts_that_may_write() {
    const LIBRARY: &str = "#!lua name=l\nlocal function one() return 1 end redis.register_function('writes', one) \
                           redis.register_function{function_name = 'reads', callback = one, flags = {'no-writes'}}";
    const READS: &str = "#!lua flags=no-writes\nreturn 1";
    let cluster = Cluster::start(&Layout::of(3));
    let mut admin = cluster.node(0).client();
    admin.ask(&["FUNCTION", "LOAD", LIBRARY]);
    let [reads, writes] = [READS, "return 1"].map(|source| admin.ask(&["SCRIPT", "LOAD", source]).text());
    for (request, waits) in [
        (["EXISTS", "a", "b"], false),
        (["EVAL", READS, "0"], false),
        (["EVALSHA", &reads, "0"], false),
        (["EVAL_RO", "return 1", "0"], false),
        (["FCALL", "reads", "0"], false),
        (["INCRBY", "a", "1"], true),
        (["PUBLISH", "c", "m"], true),
        (["EVAL", "return 1", "0"], true),
        (["EVALSHA", &writes, "0"], true),
        (["FCALL", "writes", "0"], true),
    ] {
        let [mut alone, mut queued] = [(); 2].map(|()| cluster.node(0).client());
        queued.ask(&["MULTI"]);
        queued.ask(&request);
        admin.ask(&["CLIENT", "PAUSE", "600000", "WRITE"]);
        alone.send(command(&request));
        queued.send(command(&["EXEC"]));
        if waits {
            for client in [&mut alone, &mut queued] {
                client.stream().set_read_timeout(Some(Duration::from_millis(50))).unwrap();
                assert!(client.try_reply().is_err(), "{request:?} waits");
                client.stream().set_read_timeout(Some(TIMEOUT)).unwrap();
            }
            admin.ask(&["CLIENT", "UNPAUSE"]);
        }
        assert!(matches!((alone.reply(), queued.reply()), (Reply::Integer(_), Reply::Array(_))), "{request:?}");
        admin.ask(&["CLIENT", "UNPAUSE"]);
    }
}

#[test]
fn a_blocked_reader_is_served_during_a_pause_of_writes() {
    let cluster = Cluster::start(&Layout { has_proxies: true, ..Layout::of(3) });
    let mut reader = cluster.node(0).client();
    reader.ask(&["CLIENT", "PAUSE", "600000", "WRITE"]);
    reader.send(command(&["XREAD", "BLOCK", "0", "STREAMS", "s", "0"]));
    wait_until("it waits", || cluster.node(0).info("blocked_clients").as_deref() == Some("1"));
    // A node without a majority ends only its own pause.
    let links = cluster.links.as_ref().unwrap();
    links.cut(1, 0);
    links.cut(1, 2);
    assert!(cluster.node(1).client().ask(&["CLIENT", "UNPAUSE"]).is_error("NOQUORUM"));
    links.heal();
    cluster.wait_all_ready();
    cluster.node(1).client().ask(&["XADD", "s", "*", "f", "v"]);
    assert!(matches!(reader.reply(), Reply::Array(_)));
}

#[test]
fn a_pause_and_its_end_hold_at_all_nodes() {
    let cluster = Cluster::start(&Layout::of(3));
    let mut clients = [0, 1, 2].map(|node| cluster.node(node).client());
    for (scope, request) in [("WRITE", ["DEL", "a"]), ("ALL", ["EXISTS", "a"])] {
        assert_eq!(cluster.node(0).client().ask(&["CLIENT", "PAUSE", "600000", scope]), Reply::ok());
        for client in &mut clients {
            client.send(command(&request));
            client.stream().set_read_timeout(Some(Duration::from_millis(100))).unwrap();
            assert!(client.try_reply().is_err(), "{request:?} waits");
            client.stream().set_read_timeout(Some(TIMEOUT)).unwrap();
        }
        // A program may send the pause to each node.
        assert_eq!(cluster.node(1).client().ask(&["CLIENT", "PAUSE", "600000", scope]), Reply::ok());
        assert_eq!(cluster.node(2).client().ask(&["CLIENT", "UNPAUSE"]), Reply::ok());
        assert_eq!(clients.each_mut().map(RawClient::reply), [0; 3].map(Reply::Integer));
    }
}

#[test]
fn paused_clients_wait_and_then_continue() {
    let cluster = Cluster::start(&Layout::of(3));
    let (mut admin, mut client) = (cluster.node(0).client(), cluster.node(0).client());

    // Only writes are paused.
    assert_eq!(admin.ask(&["CLIENT", "PAUSE", "60000", "WRITE"]), Reply::ok());
    client.send(b"GET a\r\nSET a 1\r\nGET a\r\n");
    assert_eq!(client.reply(), Reply::Null);
    client.stream().set_read_timeout(Some(Duration::from_millis(200))).unwrap();
    assert!(client.try_reply().is_err(), "it waits");
    client.stream().set_read_timeout(Some(TIMEOUT)).unwrap();
    assert_eq!(admin.ask(&["CLIENT", "UNPAUSE"]), Reply::ok());
    assert_eq!((client.reply(), client.reply()), (Reply::ok(), Reply::bulk("1")));

    // All commands are paused, for a while.
    let began = Instant::now();
    assert_eq!(admin.ask(&["CLIENT", "PAUSE", "500"]), Reply::ok());
    assert_eq!(client.ask(&["GET", "a"]), Reply::bulk("1"));
    assert!(began.elapsed() >= Duration::from_millis(490), "{:?}", began.elapsed());
    // A paused client can be killed.
    let id = client.ask(&["CLIENT", "ID"]);
    let Reply::Integer(id) = id else { panic!("{id:?}") };
    assert_eq!(admin.ask(&["CLIENT", "PAUSE", "60000", "WRITE"]), Reply::ok());
    client.send(command(&["SET", "a", "2"]));
    wait_until("it is killed", || admin.ask(&["CLIENT", "KILL", "ID", &id.to_string()]) == Reply::Integer(1));
    assert!(client.is_closed());
}

// Replies of redis-server 7.0.15.
#[test]
fn client_reply_suppresses_replies() {
    let cluster = Cluster::start(&Layout::of(3));
    let mut client = cluster.node(0).client();
    client.send(
        b"PING\r\nCLIENT REPLY OFF\r\nPING\r\nFOO\r\nSET k v\r\nCLIENT REPLY FOO\r\nCLIENT REPLY SKIP\r\nCLIENT REPLY ON\r\n\
          ECHO a\r\nCLIENT REPLY SKIP\r\nECHO b\r\nECHO c\r\nCLIENT REPLY SKIP\r\nCLIENT REPLY SKIP\r\nECHO d\r\nECHO e\r\n\
          CLIENT REPLY SKIP\r\nCLIENT REPLY OFF\r\nRESET\r\nECHO f\r\nCLIENT REPLY SKIP\r\nRESET\r\nECHO g\r\nGET k\r\nQUIT\r\n"
            .as_slice(),
    );
    let replies: Vec<String> = client.replies_until_end().unwrap().iter().map(Reply::text).collect();
    assert_eq!(replies, ["PONG", "OK", "a", "c", "e", "RESET", "f", "g", "v", "OK"]);
}

#[test]
fn shutdown_stops_a_node_cleanly_without_a_reply() {
    let mut cluster = Cluster::start(&Layout::of(3));
    let mut client = cluster.node(0).client();
    assert_eq!(client.ask(&["SHUTDOWN", "ABORT"]), error("ERR No shutdown in progress."));
    assert_eq!(client.ask(&["SET", "a", "b"]), Reply::ok());
    client.send(command(&["SHUTDOWN", "NOSAVE"]));
    assert!(client.is_closed());
    let mut node = cluster.detach(0);
    assert_eq!(node.wait_for_exit(TIMEOUT).code(), Some(0));
    assert!(node.log().contains("stopped"));
    assert_eq!(cluster.node(1).client().ask(&["GET", "a"]), Reply::bulk("b"));
}

#[test]
fn one_connection_chooses_its_quorum_and_the_others_keep_theirs() {
    let mut cluster = Cluster::start(&Layout { read_quorum: 1, ..Layout::of(3) });
    cluster.kill(1);
    cluster.kill(2);
    let mut client = cluster.node(0).client();
    wait_until("the others are known to be down", || client.ask(&["SET", "a", "1"]).is_error("NOQUORUM 1 of 2"));
    // In one pipeline each write has the quorum that was chosen before it.
    client.send(b"SET a 1\r\nQUORUM WRITE 1\r\nSET a 2\r\nGET a\r\nQUORUM READ 2\r\nGET a\r\nRESET\r\nSET a 3\r\n");
    let replies: Vec<Reply> = (0..8).map(|_| client.reply()).collect();
    assert!(replies[0].is_error("NOQUORUM"), "{replies:?}");
    assert_eq!(replies[1..5], [Reply::ok(), Reply::ok(), Reply::bulk("2"), Reply::ok()]);
    assert!(replies[5].is_error("NOQUORUM") && replies[7].is_error("NOQUORUM"), "{replies:?}");
    assert!(cluster.node(0).client().ask(&["SET", "a", "4"]).is_error("NOQUORUM"));
}
