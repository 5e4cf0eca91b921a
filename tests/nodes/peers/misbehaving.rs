//! A peer that is silent, slow, broken or at the wrong address costs clients of the other nodes one short stall at most.

use std::net::TcpStream;
use std::sync::Mutex;
use std::thread;

use ringkv_base::flush::FlushMarkers;
use ringkv_base::time::WallClock;
use ringkv_peer::SyncState;

use super::*;
use crate::harness::members::run;

/// The reply of a node called `name` to the `Hello` of `caller`, if both had the same clock.
pub(super) fn hello_reply(name: &str, caller: &Hello) -> HelloReply {
    HelloReply {
        cluster_id: None,
        horizons: ringkv_peer::Horizons::default(),
        topology: None,
        node: NodeId::from(name),
        incarnation: caller.incarnation.next(),
        known_incarnation: Incarnation::default(),
        clock: Hlc(0),
        wall_clock: UnixMs(caller.incarnation.get()),
        sync_state: SyncState::InSync,
        flush_markers: FlushMarkers::default(),
        release: caller.release,
    }
}

/// Accepts a node that connects: reads its `Hello` and sends the reply that the function makes from it.
pub(super) fn accept_with(stream: TcpStream, make_reply: impl FnOnce(&Hello) -> HelloReply) -> Option<RawClient> {
    let mut connection = RawClient::from_stream(stream).ok()?;
    let caller = read_hello(&mut connection)?;
    send_hello_reply(connection, &make_reply(&caller))
}

fn send_hello_reply(mut connection: RawClient, reply: &HelloReply) -> Option<RawClient> {
    let mut bytes = Vec::new();
    reply.encode(&mut bytes);
    connection.try_send(&bytes).ok()?;
    Some(connection)
}

/// Accepts each node once and then stays silent, as a process that hangs. A node that it accepted again would have to detect the
/// hang again.
#[derive(Default)]
struct AcceptOnce(Mutex<Vec<NodeId>>);

impl AcceptOnce {
    fn accept_with(&self, stream: TcpStream, make_reply: impl FnOnce(&Hello) -> HelloReply) -> Option<RawClient> {
        let mut connection = RawClient::from_stream(stream).ok()?;
        let caller = read_hello(&mut connection)?;
        if self.mark_accepted(&caller.node) {
            stay_silent(&connection);
            return None;
        }
        send_hello_reply(connection, &make_reply(&caller))
    }

    /// The same with the reply of node-3.
    fn accept(&self, stream: TcpStream) -> Option<RawClient> {
        self.accept_with(stream, |caller| hello_reply("node-3", caller))
    }

    /// Marks a node as accepted. Whether it was so before.
    fn mark_accepted(&self, node: &NodeId) -> bool {
        let mut accepted = self.0.lock().expect("nobody panics with it");
        let is_known = accepted.contains(node);
        if !is_known {
            accepted.push(node.clone());
        }
        is_known
    }
}

/// Accepts a node that connects, as node-3 would.
fn accept(stream: TcpStream) -> Option<RawClient> {
    accept_with(stream, |caller| hello_reply("node-3", caller))
}

/// Two nodes of three whose request timeout is longer than a test waits for a reply. So no request may wait for that timeout.
fn two_with_endless_timeout() -> Cluster {
    // With such a timeout from the start, the nodes would learn only late that the others are in sync.
    let mut cluster = Cluster::start(&Layout::of(3));
    run(cluster.ports[0], "set request_timeout_ms=120000").unwrap();
    cluster.kill(2);
    cluster
}

/// Waits until both nodes have closed their links to a fake that accepts no second one. No request waits for it from then on.
fn wait_until_given_up(cluster: &Cluster) {
    let is_unlinked = |index: usize| cluster.node(index).info("peers_up").as_deref() == Some("1");
    wait_until("both nodes have given up the fake", || is_unlinked(0) && is_unlinked(1));
}

/// Puts a fake in the place of node-3, and asserts that clients are served beside it.
fn serve_beside(
    cluster: &Cluster,
    name: &str,
    sees_link: bool,
    behave: impl Fn(TcpStream, usize) + Send + Sync + 'static,
) -> FakePeer {
    let fake = FakePeer::listen(cluster.ports[2], behave);
    wait_until("both nodes have dialled", || fake.connections() >= 2);
    if sees_link {
        let up = |index: usize| cluster.node(index).info("peers_up").as_deref() == Some("2");
        wait_until("a node takes the fake for node-3", || up(0) || up(1));
    }
    assert_served(cluster, name);
    fake
}

fn assert_costs_no_timeout(
    name: &str,
    sees_link: bool,
    behave: impl Fn(TcpStream, usize) + Clone + Send + Sync + 'static,
) {
    drop(serve_beside(&two_with_endless_timeout(), name, sees_link, behave.clone()));
    let cluster = two_of_three();
    drop(serve_beside(&cluster, name, sees_link, behave));
    assert_real_node_returns(cluster, name);
}

fn assert_costs_one_timeout(name: &str, behave: impl Fn(TcpStream, usize) + Send + Sync + 'static) {
    let cluster = two_of_three();
    let fake = serve_beside(&cluster, name, true, behave);
    wait_until_given_up(&cluster);
    drop(fake);
    assert_real_node_returns(cluster, name);
}

/// The real node-3 comes back, and serves everything.
fn assert_real_node_returns(mut cluster: Cluster, name: &str) {
    cluster.spawn(2);
    cluster.wait_all_ready();
    let mut client = cluster.node(2).client();
    for (index, round) in (0..2).flat_map(|index| (0..ROUNDS).map(move |round| (index, round))) {
        assert_eq!(client.ask(&["GET", &format!("{name} {index} {round}")]), Reply::bulk("value"));
    }
}

#[test]
fn a_peer_that_refuses_connections_costs_nothing() {
    assert_served(&two_with_endless_timeout(), "refusing");
    let cluster = two_of_three();
    assert_served(&cluster, "refusing");
    assert_real_node_returns(cluster, "refusing");
}

#[test]
fn a_peer_that_never_answers_the_hello_costs_nothing() {
    assert_costs_no_timeout("mute", false, |stream, _| {
        if let Ok(connection) = RawClient::from_stream(stream) {
            stay_silent(&connection);
        }
    });
}

#[test]
fn a_peer_that_falls_silent_costs_one_request_timeout_in_all() {
    let once = AcceptOnce::default();
    assert_costs_one_timeout("silent", move |stream, _| once.accept(stream).iter().for_each(stay_silent));
}

#[test]
fn a_peer_that_dies_within_a_reply_costs_no_timeout() {
    assert_costs_no_timeout("dying", true, |stream, _| {
        let Some(mut connection) = accept(stream) else { return };
        if connection.try_reply().is_ok() {
            // The other side may be gone already.
            let _ = connection.try_send(b"*3\r\n$10\r\nabc");
        }
    });
}

#[test]
fn a_peer_that_trickles_a_huge_reply_costs_one_request_timeout_in_all() {
    let once = AcceptOnce::default();
    assert_costs_one_timeout("trickling", move |stream, _| {
        let Some(mut connection) = once.accept(stream) else { return };
        if connection.try_reply().is_err() || connection.try_send(b"$500000000\r\n").is_err() {
            return;
        }
        while connection.try_send(b"x").is_ok() {
            thread::park_timeout(Duration::from_millis(10));
        }
    });
}

#[test]
fn a_peer_that_promises_an_endless_reply_costs_one_request_timeout_in_all() {
    let once = AcceptOnce::default();
    assert_costs_one_timeout("endless", move |stream, _| {
        let Some(mut connection) = once.accept(stream) else { return };
        if connection.try_reply().is_ok() && connection.try_send(b"*1000000000\r\n").is_ok() {
            stay_silent(&connection);
        }
    });
}

#[test]
fn rubbish_instead_of_a_hello_reply_costs_nothing() {
    for rubbish in ["*1\r\n".repeat(10_000), "\0\u{1}rubbish\r\n".repeat(1000), "$999999999999\r\n".to_owned()] {
        let name = format!("rubbish {}", rubbish.len());
        assert_costs_no_timeout(&name, false, move |stream, _| {
            if let Ok(mut connection) = RawClient::from_stream(stream) {
                // The other side may be gone already.
                let _ = connection.try_send(rubbish.as_bytes());
                stay_silent(&connection);
            }
        });
    }
}

#[test]
fn rubbish_instead_of_replies_costs_no_timeout() {
    for rubbish in ["*1\r\n".repeat(10_000), "+OK\r\n".repeat(1000), "\0\0\0".to_owned()] {
        let name = format!("nonsense {}", rubbish.len());
        assert_costs_no_timeout(&name, false, move |stream, _| {
            let Some(mut connection) = accept(stream) else { return };
            if connection.try_reply().is_ok() {
                // The other side may be gone already.
                let _ = connection.try_send(rubbish.as_bytes());
                stay_silent(&connection);
            }
        });
    }
}

#[test]
fn a_peer_whose_clock_is_an_hour_ahead_does_not_move_the_time_of_the_others() {
    let (cluster, once) = (two_of_three(), AcceptOnce::default());
    let fake = FakePeer::listen(cluster.ports[2], move |stream, _| {
        let connection = once.accept_with(stream, |caller| {
            let ahead = UnixMs(caller.incarnation.get() + 3_600_000);
            HelloReply { clock: Hlc::first_of(ahead), wall_clock: ahead, ..hello_reply("node-3", caller) }
        });
        connection.iter().for_each(stay_silent);
    });
    wait_until("both logs tell", || {
        [0, 1].iter().all(|&index| cluster.node(index).log().contains("the peer's clock is off"))
    });
    // Its clock is ignored, and it falls silent besides.
    assert_served(&cluster, "ahead");
    wait_until_given_up(&cluster);
    for index in [0, 1] {
        let micros: u64 = cluster.node(index).info("server_time_usec").unwrap().parse().unwrap();
        assert!(micros.abs_diff(WallClock::System.now_micros()) < 60_000_000, "the time was carried to {micros}");
    }
    drop(fake);
}

#[test]
fn a_node_that_answers_at_the_address_of_another_gets_no_data() {
    let cluster = two_with_endless_timeout();
    let _fake = FakePeer::listen(cluster.ports[2], |stream, _| {
        let misplaced =
            |caller: &Hello| HelloReply { incarnation: caller.incarnation, ..hello_reply("node-2", caller) };
        if let Some(mut connection) = accept_with(stream, misplaced) {
            assert!(connection.is_closed(), "a node goes on talking to another than it meant");
        }
    });
    wait_until("both logs tell", || {
        [0, 1].iter().all(|&index| cluster.node(index).log().contains("'node-3' was expected at this address"))
    });
    assert_served(&cluster, "misplaced");
}
