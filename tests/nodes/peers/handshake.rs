//! The handshake: only a node of this cluster with the same configuration is taken for a peer.

use std::sync::mpsc::sync_channel;

use super::*;
use crate::harness::hello_of;

/// The commands of nodes, as a client could forge them.
fn forgeries() -> Vec<Vec<&'static str>> {
    let version = "99999999999999-1-1";
    vec![
        vec!["RSET", "key", "forged", version],
        vec!["RDEL", "key", version],
        vec!["RCOPY", "key", version, "-", "forged"],
        vec!["RREVERT", "key", version],
        vec!["RGET", "key"],
        vec!["RMARK", "1", "1", "ready"],
        vec!["RKEYS", "1"],
        vec!["RDIGEST"],
        vec!["RCOUNT", "0"],
        vec!["RCLOCK"],
        vec!["RBEAT"],
        vec!["RFLUSH", version],
    ]
}

fn assert_refuses_forgeries(client: &mut RawClient) {
    for words in forgeries() {
        let reply = client.ask(&words);
        assert!(reply.is_error("NOPERM "), "{words:?}: {reply:?}");
    }
}

/// The [`Hello`] of node-3 to node-1, made from one that another node sends to node-3.
fn hello_of_node_3(cluster: &Cluster) -> Hello {
    let (sender, caught) = sync_channel(16);
    let fake = FakePeer::listen(cluster.ports[2], move |stream, _| {
        let hello = RawClient::from_stream(stream).ok().as_mut().and_then(read_hello);
        // Only the first is needed.
        let _ = sender.try_send(hello);
    });
    let caught = caught.recv_timeout(TIMEOUT).unwrap().expect("a node introduces itself when it dials");
    drop(fake);
    Hello { node: NodeId::from("node-3"), ..caught }
}

/// The same with the secret in it, which no node sends to a listener.
fn configured_hello_of_node_3(cluster: &Cluster) -> Hello {
    let config = ringkv_base::config::ClusterConfig::load(&cluster.config).unwrap().cluster;
    let node = config.node("node-3").unwrap();
    hello_of(&config, node)
}

fn handshake(client: &mut RawClient, hello: &Hello) -> Reply {
    let mut bytes = Vec::new();
    hello.encode(&mut bytes);
    client.send(bytes);
    client.reply()
}

#[test]
fn commands_between_nodes_are_refused_without_a_handshake() {
    let cluster = Cluster::start(&Layout::of(1));
    let mut client = cluster.node(0).client();
    assert_eq!(client.ask(&["SET", "key", "value"]), Reply::ok());
    assert_refuses_forgeries(&mut client);
    assert_eq!(client.ask(&["GET", "key"]), Reply::bulk("value"));
    assert_refuses_forgeries(&mut client);
}

#[test]
fn requests_before_the_handshake_are_served_as_a_clients() {
    let cluster = Cluster::start(&Layout::of(1));
    let mut client = cluster.node(0).client();
    client.send([command(&["SET", "key", "value"]), command(&["RGET", "key"]), command(&["GET", "key"])].concat());
    assert_eq!(client.reply(), Reply::ok());
    assert!(client.reply().is_error("NOPERM "));
    assert_eq!(client.reply(), Reply::bulk("value"));
}

#[test]
fn the_refusal_of_a_hello_names_the_difference() {
    let mut cluster = Cluster::start(&Layout { settings: "secret = \"right\"".to_owned(), ..Layout::of(3) });
    cluster.kill(2);
    let right = configured_hello_of_node_3(&cluster);
    let setting = |name: &str| {
        let other = |(known, value): &(String, String)| match known == name {
            true => (known.clone(), format!("{value}1")),
            false => (known.clone(), value.clone()),
        };
        Hello { settings: right.settings.iter().map(other).collect(), ..right.clone() }
    };
    let mut wrong = vec![
        (Hello { cluster: "another".to_owned(), ..right.clone() }, "cluster"),
        (Hello { release: Release::Unsupported, ..right.clone() }, "runs a release before 0.6.0"),
        (Hello { secret: Some(b"wrong".to_vec()), ..right.clone() }, "secret"),
        (Hello { secret: None, ..right.clone() }, "secret"),
        (Hello { node: NodeId::from("node-9"), ..right.clone() }, "node-9"),
        (Hello { node: NodeId::from("node-1"), ..right.clone() }, "node-1"),
        (Hello { fingerprint: right.fingerprint ^ 1, ..right.clone() }, "fingerprint"),
        (Hello { settings: Vec::new(), ..right.clone() }, "setting"),
    ];
    let names: Vec<&str> = right.settings.iter().map(|(name, _)| name.as_str()).collect();
    assert!(names.contains(&"virtual_nodes") && names.contains(&"replication_factor"), "{names:?}");
    wrong.extend(names.into_iter().map(|name| (setting(name), name)));

    for (hello, named) in wrong {
        let mut client = cluster.node(0).client();
        let reply = handshake(&mut client, &hello);
        assert!(reply.is_error("NOPERM ") && reply.text().contains(named), "{named}: {reply:?}");
        assert!(!reply.text().contains("right"), "the secret is told: {reply:?}");
        assert_refuses_forgeries(&mut client);
        wait_until("it is in the log", || cluster.node(0).log().contains(&reply.text()["NOPERM ".len()..]));
    }
    let mut client = cluster.node(0).client();
    for words in [&["RHELLO", "a"][..], &["RHELLO", "a", "b"], &["RHELLO", "protocol", "x", "cluster", "y"]] {
        assert!(matches!(client.ask(words), Reply::Error(_)));
        assert_refuses_forgeries(&mut client);
    }

    // The right `Hello` makes this a peer's connection, and a wrong one undoes that.
    assert!(matches!(handshake(&mut client, &right), Reply::Array(_)));
    assert_eq!(client.ask(&["RGET", "key"]), Reply::Null);
    assert!(matches!(client.ask(&["RCLOCK"]), Reply::Integer(_)));
    assert!(client.ask(&["RSET", "key"]).is_error("ERR "));
    let other = Hello { cluster: "another".to_owned(), ..right };
    assert!(handshake(&mut client, &other).is_error("NOPERM "));
    assert_refuses_forgeries(&mut client);
}

/// A process that connects without the secret may be anything.
#[test]
fn without_the_secret_a_refusal_reveals_nothing_else() {
    let mut cluster = Cluster::start(&Layout { settings: "secret = \"right\"".to_owned(), ..Layout::of(3) });
    cluster.kill(2);
    let right = configured_hello_of_node_3(&cluster);
    let (other, node) = ("another".to_owned(), NodeId::from("node-9"));
    for secret in [None, Some(b"guessed".to_vec())] {
        for hello in [
            Hello { secret: secret.clone(), ..right.clone() },
            Hello { secret: secret.clone(), release: Release::Unsupported, ..right.clone() },
            Hello { secret: secret.clone(), cluster: other.clone(), node: node.clone(), ..right.clone() },
        ] {
            let reply = handshake(&mut cluster.node(0).client(), &hello);
            assert_eq!(reply, Reply::Error("NOPERM the cluster secret differs".to_owned()));
        }
    }
}

#[test]
fn nodes_that_were_configured_differently_name_the_difference_in_both_logs_and_share_nothing() {
    let base = Layout { nodes: 2, replication_factor: 2, write_quorum: 1, ..Layout::of(2) };
    let more = |line: &str| Layout { settings: format!("{}\n{line}", base.settings), ..base.clone() };
    let others = [
        (more("name = \"another\""), "cluster differs"),
        (more("virtual_nodes = 128"), "'virtual_nodes' differs"),
        (more("secret = \"known to one alone\""), "secret differs"),
        (Layout { request_timeout_ms: 500, ..base.clone() }, "'request_timeout_ms' differs"),
        (Layout { write_quorum: 2, ..base.clone() }, "'write_quorum' differs"),
        (Layout { replication_factor: 1, ..base.clone() }, "'replication_factor' differs"),
    ];
    for (other, difference) in others {
        let mut cluster = Cluster::configure(base.clone());
        cluster.spawn(0);
        // Once the first node answers, it has read its file.
        poll("the first node answers", TIMEOUT, || cluster.node(0).try_info());
        std::fs::write(&cluster.config, other.text(&cluster.ports)).unwrap();
        cluster.spawn(1);
        for index in [0, 1] {
            wait_until(difference, || cluster.node(index).log().contains(difference));
            assert!(!cluster.node(index).log().contains("known to one alone"), "the secret is in the log");
        }
        let written = cluster.node(0).client().ask(&["SET", "key", "value"]);
        assert!(written.text().starts_with("NOQUORUM"), "{difference}: {written:?}");
        assert_ne!(cluster.node(1).client().ask(&["GET", "key"]), Reply::bulk("value"), "{difference}");
        assert_eq!(cluster.node(1).info("keys_held").as_deref(), Some("0"), "{difference}");
    }
}

#[test]
fn a_write_stamped_ahead_is_accepted_unless_its_version_is_absurd() {
    const YEAR_MS: u64 = 31_556_952_000;
    let mut cluster = Cluster::start(&Layout::of(3));
    cluster.kill(2);
    let hello = hello_of_node_3(&cluster);
    let start = hello.incarnation;
    let now = UnixMs(cluster.node(0).info("server_time_usec").unwrap().parse::<u64>().unwrap() / 1000);
    let stamp = |at: u64| Version::new(Hlc::first_of(UnixMs(at)), NodeNumber(2), start).to_string();
    let mut client = cluster.node(0).client();
    assert!(matches!(handshake(&mut client, &hello), Reply::Array(_)));

    for ahead_ms in [5_000 * YEAR_MS, 6_000 * YEAR_MS] {
        let absurd = stamp(now.0 + ahead_ms);
        for words in [
            &["RSET", "key", "future", &absurd][..],
            &["RDEL", "key", &absurd],
            &["RCOPY", "key", &absurd, "-", "future"],
            &["RFLUSH", &absurd],
        ] {
            let reply = client.ask(words);
            assert!(reply.is_error("DRIFT "), "{words:?}: {reply:?}");
            assert!(reply.text().matches(char::is_numeric).count() > 20, "no two clocks in {reply:?}");
        }
    }
    // Nor has this node's clock moved: what it stamps now is older than a version an hour ahead.
    assert_eq!(client.ask(&["SET", "key", "present"]), Reply::ok());
    for ahead_ms in [3_600_000, 4_000 * YEAR_MS] {
        assert_eq!(client.ask(&["RSET", "key", "ahead", &stamp(now.0 + ahead_ms)]), Reply::ok());
        assert_eq!(client.ask(&["GET", "key"]), Reply::bulk("ahead"));
        // Later writes at any node replace the value, since clocks follow the versions that they see.
        for node in [0, 1] {
            let later = format!("later at {node}");
            assert_eq!(cluster.node(node).client().ask(&["SET", "key", &later]), Reply::ok());
            assert_eq!(cluster.node(0).client().ask(&["GET", "key"]), Reply::bulk(&later));
        }
    }
}

/// An expiry is compared with clocks, and times to live are added up.
#[test]
fn the_latest_possible_expiry_is_accepted_and_later_ones_are_refused() {
    let mut cluster = Cluster::start(&Layout::of(3));
    cluster.kill(2);
    let hello = hello_of_node_3(&cluster);
    let now = UnixMs(cluster.node(0).info("server_time_usec").unwrap().parse::<u64>().unwrap() / 1000);
    let version = Version::new(Hlc::first_of(now), NodeNumber(2), hello.incarnation).to_string();
    let mut client = cluster.node(0).client();
    assert!(matches!(handshake(&mut client, &hello), Reply::Array(_)));
    let mut copy = |key: &str, at: u64| client.ask(&["RCOPY", key, &version, &at.to_string(), "v"]);
    for at in [u64::MAX, i64::MAX as u64 + 1] {
        assert!(copy("late", at).is_error("ERR "), "{at}");
    }
    for key in ["a", "b", "c"] {
        assert_eq!(copy(key, i64::MAX as u64), Reply::ok());
    }
    let mut client = cluster.node(0).client();
    assert_eq!(client.ask(&["PEXPIRETIME", "a"]), Reply::Integer(i64::MAX));
    assert!(matches!(client.ask(&["PTTL", "a"]), Reply::Integer(left) if left > 0));
    assert!(cluster.node(0).info("db0").unwrap().contains("keys=3,expires=3"));
}

/// `max_value_bytes` limits the clients of one node. A larger value that another node has accepted must not break the link, which
/// carries everything else as well.
#[test]
fn a_peer_may_send_a_larger_value_than_clients_may() {
    let mut cluster = Cluster::start(&Layout { server: "max_value_bytes = 1024".to_owned(), ..Layout::of(3) });
    cluster.kill(2);
    let hello = hello_of_node_3(&cluster);
    let now = UnixMs(cluster.node(0).info("server_time_usec").unwrap().parse::<u64>().unwrap() / 1000);
    let version = Version::new(Hlc::first_of(now), NodeNumber(2), hello.incarnation).to_string();
    let large = "x".repeat(2000);
    let mut peer = cluster.node(0).client();
    assert!(matches!(handshake(&mut peer, &hello), Reply::Array(_)));

    assert_eq!(peer.ask(&["RSET", "key", &large, &version]), Reply::ok());

    assert_eq!(peer.ask(&["GET", "key"]), Reply::bulk(&large));
    assert!(cluster.node(0).client().ask(&["SET", "key", &large]).is_error("ERR Protocol error"));
}
