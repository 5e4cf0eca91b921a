//! Large values beside ordinary load: no other request fails, and a node that hangs during the transfer is noticed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use parking_lot::Mutex;
use ringkv_base::config::ClusterConfig;
use ringkv_base::ring::{NodeNumber, Slot};

use super::*;

/// Takes longer than `request_timeout_ms` if other requests have to wait for it.
const LARGE_BYTES: usize = 100 << 20;

/// Held by each test with such a value. Its nodes have `request_timeout_ms` to copy it, and keep two cores busy with that.
static MACHINE: Mutex<()> = Mutex::new(());

/// Clients that write small values, one at each node, one request at a time.
struct SmallWriters {
    stop: Arc<AtomicBool>,
    clients: Vec<JoinHandle<(usize, Vec<String>, Duration)>>,
}

impl SmallWriters {
    fn start(cluster: &Cluster, nodes: &[usize]) -> Self {
        let stop = Arc::<AtomicBool>::default();
        let start_client = |&node: &usize| {
            let (mut client, stop) = (cluster.node(node).client(), Arc::clone(&stop));
            thread::spawn(move || {
                let (mut served, mut failures, mut longest) = (0, Vec::new(), Duration::ZERO);
                while !stop.load(Ordering::Acquire) {
                    let (reply, took) = client.time(&["SET", &format!("small:{node}:{}", served % 1000), "x"]);
                    served += 1;
                    longest = longest.max(took);
                    if reply != Reply::ok() {
                        failures.push(reply.text());
                    }
                    thread::sleep(Duration::from_millis(1));
                }
                (served, failures, longest)
            })
        };
        Self { clients: nodes.iter().map(start_client).collect(), stop }
    }

    /// No request may have failed.
    fn end(self, beside: &str) {
        self.stop.store(true, Ordering::Release);
        for client in self.clients {
            let (served, failures, longest) = client.join().unwrap();
            report(&format!("beside {beside}: {served} small writes, the longest took {longest:?}"));
            assert!(failures.is_empty(), "{failures:?}");
        }
    }
}

fn large(byte: u8) -> Vec<u8> {
    vec![byte; LARGE_BYTES]
}

/// Compares without printing a hundred megabytes.
fn assert_bulk(reply: &Reply, expected: &[u8]) {
    let Reply::Bulk(value) = reply else { panic!("no value: {reply:?}") };
    assert!(value[..] == *expected, "another value, of {} bytes, that begins with {:?}", value.len(), value.first());
}

/// Reads `large` at each of the first `nodes` nodes. With R = 1, a replica that is still receiving it may show the value before.
fn assert_value_everywhere(cluster: &Cluster, nodes: usize, expected: &[u8]) {
    let mut clients: Vec<_> = (0..nodes).map(|node| cluster.node(node).client()).collect();
    for client in &mut clients {
        wait_until("the value has arrived", || {
            client.ask(&["GETRANGE", "large", "0", "0"]).text().as_bytes() == &expected[..1]
        });
    }
    for client in &mut clients {
        assert_bulk(&client.ask(&["GET", "large"]), expected);
    }
}

#[test]
fn no_client_fails_beside_a_large_value() {
    let _turn = MACHINE.lock();
    let cluster = Cluster::start(&Layout::of(3));
    let neighbours = SmallWriters::start(&cluster, &[0, 1, 2]);
    let mut client = cluster.node(0).client();
    for byte in [b'a', b'b'] {
        let value = large(byte);
        assert_eq!(client.ask(&[b"SET".as_slice(), b"large", &value]), Reply::ok());
        assert_value_everywhere(&cluster, 3, &value);
    }
    neighbours.end("a large value");
}

/// A node of five that keeps no copy of `large`.
fn non_replica(cluster: &Cluster) -> usize {
    let ring = ClusterConfig::load(&cluster.config).unwrap().cluster.ring();
    let holders = ring.preference_list(Slot::of_key(b"large"));
    (0..5).find(|&node| !holders.contains(NodeNumber(node))).map(usize::from).unwrap()
}

#[test]
fn no_client_fails_beside_updates_of_a_large_value() {
    let _turn = MACHINE.lock();
    let cluster = Cluster::start(&Layout::of(5));
    let neighbours = SmallWriters::start(&cluster, &[0, 1, 2, 3, 4]);
    let (mut client, mut value) = (cluster.node(non_replica(&cluster)).client(), large(b'v'));
    assert_eq!(client.ask(&[b"SET".as_slice(), b"large", &value, b"NX"]), Reply::ok());
    assert_eq!(client.ask(&["APPEND", "large", "x"]), Reply::Integer(i64::try_from(LARGE_BYTES + 1).unwrap()));
    value.push(b'x');
    assert_bulk(&client.ask(&[b"GETSET".as_slice(), b"large", &large(b'w')]), &value);
    assert_eq!(client.ask(&["PERSIST", "large"]), Reply::Integer(0));
    assert_eq!(client.ask(&["EXPIRE", "large", "1000"]), Reply::Integer(1));
    assert_value_everywhere(&cluster, 5, &large(b'w'));
    assert_eq!(client.ask(&["DEL", "large"]), Reply::Integer(1));
    assert_eq!(client.ask(&["DEL", "large"]), Reply::Integer(0));
    neighbours.end("updates of a large value");
}

/// The message that an update is done is short, and must not overtake the value.
#[test]
fn a_client_reads_its_own_update_of_a_large_value_from_the_local_copy() {
    let cluster = Cluster::start(&Layout::of(3));
    let ring = ClusterConfig::load(&cluster.config).unwrap().cluster.ring();
    for replica in &ring.preference_list(Slot::of_key(b"large")).as_slice()[1..] {
        let mut client = cluster.node(usize::from(replica.0)).client();
        assert_eq!(client.ask(&[b"SET".as_slice(), b"large", &vec![b'v'; 10 << 20]]), Reply::ok());
        for _ in 0..20 {
            let length = client.ask(&["APPEND", "large", "x"]);
            assert_eq!(client.ask(&["STRLEN", "large"]), length);
        }
    }
}

#[test]
fn no_client_fails_beside_a_large_value_that_passes_through_a_node_without_a_copy() {
    let _turn = MACHINE.lock();
    let cluster = Cluster::start(&Layout::of(5));
    let neighbours = SmallWriters::start(&cluster, &[0, 1, 2, 3, 4]);
    let (mut client, value) = (cluster.node(non_replica(&cluster)).client(), large(b'v'));
    assert_eq!(client.ask(&[b"SET".as_slice(), b"large", &value]), Reply::ok());
    assert_bulk(&client.ask(&["GET", "large"]), &value);
    neighbours.end("a large value that passes through");
}

#[test]
fn a_node_that_hangs_amid_a_large_value_does_not_keep_it_from_its_quorum() {
    let _turn = MACHINE.lock();
    let cluster = Cluster::start(&Layout::of(3));
    let (mut client, value) = (cluster.node(0).client(), large(b'v'));
    let hanging = thread::scope(|scope| {
        let write = scope.spawn(|| client.time(&[b"SET".as_slice(), b"large", &value]));
        thread::sleep(Duration::from_millis(100));
        cluster.node(2).signal(Signal::Stop);
        write.join().unwrap()
    });
    assert_eq!(hanging.0, Reply::ok());
    report(&format!("with a node that hung meanwhile a large write took {:?}", hanging.1));
    cluster.node(2).signal(Signal::Continue);
    wait_until(
        "the node that hung has it",
        || matches!(cluster.node(2).client().ask(&["STRLEN", "large"]), Reply::Integer(bytes) if usize::try_from(bytes) == Ok(LARGE_BYTES)),
    );
}
