//! What a listener at the address of a missing node learns of the secret.

use std::sync::{Arc, Mutex};

use super::{SECRET, layout};
use crate::harness::{Cluster, FakePeer, RawClient, Reply, command, wait_until};

/// What a release without the proof replies to its first step.
pub(crate) const EARLIER_REPLY: &[u8] = b"-NOPERM malformed introduction: no protocol\r\n";

fn words(array: Reply) -> Vec<Vec<u8>> {
    let Reply::Array(parts) = array else { panic!("{array:?}") };
    parts.into_iter().map(|part| if let Reply::Bulk(bytes) = part { bytes } else { panic!("{part:?}") }).collect()
}

/// A listener in the place of node-2, and the words that it was sent.
struct Listener {
    _peer: FakePeer,
    received: Arc<Mutex<Vec<Vec<u8>>>>,
}

impl Listener {
    fn new(cluster: &Cluster, reply: fn(&[Vec<u8>]) -> Vec<u8>) -> Self {
        let received = Arc::new(Mutex::new(Vec::new()));
        let kept = Arc::clone(&received);
        let peer = FakePeer::listen(cluster.ports[1], move |stream, _| {
            let mut node = RawClient::from_stream(stream).unwrap();
            while let Ok(request) = node.try_reply().map(words) {
                kept.lock().unwrap().extend(request.clone());
                if node.try_send(&reply(&request)).is_err() {
                    break;
                }
            }
        });
        Self { _peer: peer, received }
    }

    fn count(&self, word: &str) -> usize {
        self.received.lock().unwrap().iter().filter(|received| *received == word.as_bytes()).count()
    }

    fn assert_learns_nothing(&self) {
        wait_until("a second attempt", || self.count("challenge") >= 2);
        assert_eq!((self.count(SECRET), self.count("cluster")), (0, 0));
    }
}

#[test]
fn a_listener_that_returns_the_proof_it_got_learns_nothing() {
    let mut cluster = Cluster::configure(layout(2));
    let listener = Listener::new(&cluster, |request| command(&[request[1].to_ascii_uppercase(), request[2].clone()]));
    cluster.spawn(0);
    listener.assert_learns_nothing();
    wait_until("the reason is logged", || cluster.node(0).log().contains("the cluster secret differs"));
}

#[test]
fn a_proof_is_refused_by_a_node_that_it_was_not_meant_for() {
    let mut cluster = Cluster::configure(layout(3));
    let third = cluster.ports[2];
    let _relay = FakePeer::listen(cluster.ports[1], move |mut from, _| {
        let Ok(mut to) = std::net::TcpStream::connect(("127.0.0.1", third)) else { return };
        let (mut back_from, mut back_to) = (to.try_clone().unwrap(), from.try_clone().unwrap());
        std::thread::spawn(move || std::io::copy(&mut back_from, &mut back_to));
        drop(std::io::copy(&mut from, &mut to));
    });
    cluster.spawn(2);
    cluster.spawn(0);
    wait_until("the refusal", || cluster.node(0).log().contains("differs from that expected at this address"));
}

#[test]
fn an_earlier_release_is_named_and_never_gets_the_secret() {
    let mut cluster = Cluster::configure(layout(2));
    let listener = Listener::new(&cluster, |_| EARLIER_REPLY.to_vec());
    cluster.spawn(0);
    listener.assert_learns_nothing();

    assert!(cluster.node(0).client().ask(&["READY"]).is_error("ERR node-2 runs a release before 0.6.0"));
}
