//! Without a secret that clients do not know, only members are let in as nodes once the user `default` is restricted.

use ringkv_base::config::{ClusterConfig, Secret};
use ringkv_base::ring::NodeNumber;
use ringkv_base::version::Incarnation;
use ringkv_peer::Hello;

use super::secret::EARLIER_REPLY;
use crate::harness::{Cluster, FakePeer, Layout, RawClient, Reply, TIMEOUT, hello_of, poll, wait_until};

/// A client of the first node that has sent the handshake of the second, and the reply.
fn handshake(cluster: &Cluster, secret: Option<&str>) -> (RawClient, Reply) {
    let secret = secret.map(|secret| Secret::new(secret.to_owned()));
    let config = ClusterConfig { secret, ..ClusterConfig::load(&cluster.config).unwrap().cluster };
    let hello = hello_of(&config, NodeNumber(1));
    let mut bytes = Vec::new();
    Hello { incarnation: Incarnation::FIRST, ..hello }.encode(&mut bytes);
    let mut client = RawClient::connect(cluster.ports[0]);
    client.send(bytes);
    let reply = client.reply();
    (client, reply)
}

fn connect(cluster: &Cluster) -> RawClient {
    poll("a connection", TIMEOUT, || RawClient::try_connect(cluster.ports[0]).ok())
}

#[test]
fn clients_are_refused_as_nodes_while_members_stay_linked_and_return() {
    for restriction in [["ACL", "SETUSER", "default", "-get"], ["CONFIG", "SET", "requirepass", "sesame"]] {
        let mut cluster = Cluster::start(&Layout::of(2));
        let (mut admin, (mut early, welcome)) = (connect(&cluster), handshake(&cluster, None));
        assert!(matches!(welcome, Reply::Array(_)), "{welcome:?}");
        let (mut subscribed, _) = handshake(&cluster, None);
        assert!(matches!(subscribed.ask(&["SUBSCRIBE", "news"]), Reply::Array(_)));
        assert_eq!(admin.ask(&restriction), Reply::ok());
        early.send("GET k\r\n");
        assert!(early.is_closed() && subscribed.is_closed());
        let (mut late, refusal) = handshake(&cluster, None);
        assert!(refusal.text().contains("node-2 has not made this connection"), "{refusal:?}");
        assert!(late.ask(&["GET", "k"]).is_error("NO") && matches!(late.ask(&["RGET", "k"]), Reply::Error(_)));
        let mut at_other_node = cluster.node(1).client();
        assert_eq!(at_other_node.ask(&["AUTH", "default", "sesame"]), Reply::ok());
        assert_eq!(at_other_node.ask(&["SET", "k", "1"]), Reply::ok());

        cluster.kill(1);
        assert!(handshake(&cluster, None).1.is_error("NOPERM the dialback has failed"));
        cluster.spawn(1);
        wait_until("both links", || admin.ask(&["SET", "k", "2"]) == Reply::ok());
    }
}

#[test]
fn the_password_of_a_restricted_user_makes_nobody_a_node() {
    let mut cluster = Cluster::configure(Layout { server: "requirepass = \"sesame\"".to_owned(), ..Layout::of(2) });
    cluster.spawn(0);
    let mut admin = connect(&cluster);
    assert_eq!(admin.ask(&["AUTH", "sesame"]), Reply::ok());
    assert!(matches!(handshake(&cluster, Some("sesame")).1, Reply::Array(_)));
    cluster.spawn(1);
    wait_until("the change", || admin.ask(&["ACL", "SETUSER", "default", "-flushall"]) == Reply::ok());
    assert!(handshake(&cluster, Some("sesame")).1.is_error("NOPERM the dialback has failed"));
}

#[test]
fn a_former_password_makes_nobody_a_node_while_a_member_is_down() {
    for former in ["first", "second"] {
        let mut cluster = Cluster::configure(Layout { server: "requirepass = 'first'".to_owned(), ..Layout::of(3) });
        (0..3).for_each(|index| cluster.spawn(index));
        let mut admin = connect(&cluster);
        assert_eq!(admin.ask(&["AUTH", "first"]), Reply::ok());
        wait_until("all links", || admin.ask(&["INFO", "ring"]).text().contains("peers_up:2"));
        wait_until("the first change", || admin.ask(&["CONFIG", "SET", "requirepass", former]) == Reply::ok());
        cluster.kill(2);
        assert_eq!(admin.ask(&["CONFIG", "SET", "requirepass", "last", "timeout", "900"]), Reply::ok());
        assert_eq!(connect(&cluster).ask(&["AUTH", "last"]), Reply::ok());
        let (_, refusal) = handshake(&cluster, Some(former));
        assert!(refusal.is_error("NOPERM the dialback has failed"), "{former}: {refusal:?}");
        assert_eq!(admin.ask(&["SET", "k", "v"]), Reply::ok());
        // Members that have never agreed on a change do so when all are back.
        if former == "first" {
            cluster.spawn(2);
            wait_until("the next secret", || !handshake(&cluster, Some(former)).1.is_error("NOPERM the dialback"));
            assert!(matches!(handshake(&cluster, Some(former)).1, Reply::Error(_)));
        }
    }
}

#[test]
fn a_member_of_an_earlier_release_confirms_no_connection() {
    let mut cluster = Cluster::start(&Layout::of(2));
    assert_eq!(connect(&cluster).ask(&["CONFIG", "SET", "requirepass", "sesame"]), Reply::ok());
    cluster.kill(1);
    let _earlier = FakePeer::listen(cluster.ports[1], |stream, _| {
        let mut node = RawClient::from_stream(stream).unwrap();
        while node.try_reply().is_ok() && node.try_send(EARLIER_REPLY).is_ok() {}
    });
    assert!(handshake(&cluster, None).1.is_error("NOPERM the dialback has failed"));
}
