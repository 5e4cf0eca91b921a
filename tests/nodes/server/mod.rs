//! Raw bytes on a socket of one real node. Whatever a client sends, be it split, broken, endless or huge: it gets the right reply
//! or a clear error, no other client notices, and the memory is freed.

mod abuse;
mod client_memory;
mod long_search;
mod pipelines;
mod requests;
mod shutdown;
mod slow_work;

use std::time::Duration;

use crate::harness::{Cluster, Layout, NodeProcess, RawClient, Reply, Signal, TIMEOUT, command, poll_for, wait_until};

/// How much more memory than before a node may keep after an abuse: what the allocator does not return.
const KEPT_BYTES_MAX: usize = 48 << 20;

/// How much more memory than before one client may cost while it sends small requests for large replies.
const CLIENT_BYTES_MAX: usize = 64 << 20;

const MEGABYTE: usize = 1 << 20;

fn single() -> Cluster {
    Cluster::start(&Layout::of(1))
}

/// One node and the memory that it had when it was idle.
struct MeasuredNode {
    cluster: Cluster,
    idle_bytes: usize,
}

impl MeasuredNode {
    fn new() -> Self {
        let cluster = single();
        assert_serves(cluster.node(0));
        Self { idle_bytes: cluster.node(0).resident_bytes(), cluster }
    }

    fn node(&self) -> &NodeProcess {
        self.cluster.node(0)
    }

    fn client(&self) -> RawClient {
        self.node().client()
    }

    /// Memory above that of the idle node.
    fn extra_bytes(&self) -> usize {
        self.node().resident_bytes().saturating_sub(self.idle_bytes)
    }

    /// After an abuse, others are served and the memory is freed.
    fn assert_recovers(&self) {
        assert_serves(self.node());
        let mut extra_bytes = self.extra_bytes();
        let recovered = poll_for(TIMEOUT, || {
            assert_serves(self.node());
            extra_bytes = self.extra_bytes();
            (extra_bytes <= KEPT_BYTES_MAX).then_some(())
        });
        assert!(recovered.is_some(), "{extra_bytes} bytes more than before are still in use");
    }
}

/// Another client is served. A node that waited for the abuse to end would never reply.
fn assert_serves(node: &NodeProcess) {
    let mut client = node.client();
    assert_eq!(client.ask(&["SET", "other", "value"]), Reply::ok());
    assert_eq!(client.ask(&["GET", "other"]), Reply::bulk("value"));
}

fn random_bytes(seed: u64, count: usize) -> Vec<u8> {
    let mut bytes = vec![0; count];
    fastrand::Rng::with_seed(seed).fill(&mut bytes);
    bytes
}

/// Sends more requests for a large value than the sockets hold, and reads nothing.
fn stall(measured: &MeasuredNode) -> RawClient {
    let value = vec![b'v'; MEGABYTE];
    let mut client = measured.client();
    assert_eq!(client.ask(&[b"SET", &b"large"[..], &value]), Reply::ok());
    client.send(b"GET large\r\n".repeat(2 * MEGABYTE));
    assert!(measured.extra_bytes() < CLIENT_BYTES_MAX);
    client
}
