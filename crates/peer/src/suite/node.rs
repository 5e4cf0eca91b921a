//! A node that is only the end of a link: it logs what happens to it, and misbehaves on demand.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::flush::FlushMarkers;
use ringkv_base::record::Record;
use ringkv_base::ring::{NodeId, NodeNumber};
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Hlc, Incarnation, Version};

use crate::testing::hello;
use crate::{
    HandshakeError, Hello, HelloReply, LinkState, LocalNode, PeerReply, PeerRequest, PeerResponse, ReadRecord,
    SyncState, Watermark, check_compatible, encode_offer,
};

/// The node that dials.
pub(super) const A: NodeNumber = NodeNumber(0);
/// The node that is dialled.
pub(super) const B: NodeNumber = NodeNumber(1);
/// When this key is read, a node sends an invalid reply.
pub(super) const INVALID_REPLY: &[u8] = b"rubbish";
/// When this key is read, a node sends only a part of the reply.
pub(super) const PARTIAL_REPLY: &[u8] = b"torn";
/// When this key is read, a node offers a large value.
pub(super) const OFFERED: &[u8] = b"offered";
/// What every node's wall clock shows: an hour after the clock in the links' options.
const WALL_CLOCK: UnixMs = UnixMs(4_600_000);

/// A node that logs.
pub(super) struct TestNode {
    hello: Hello,
    watermark: AtomicU64,
    log: Mutex<Vec<String>>,
    clocks_measured: AtomicU64,
}

impl TestNode {
    /// A node with this name and incarnation.
    pub(super) fn new(name: &str, incarnation: u64) -> std::sync::Arc<Self> {
        Self::new_in_cluster("test", name, incarnation)
    }

    /// A node with this name and incarnation, in `cluster`.
    pub(super) fn new_in_cluster(cluster: &str, name: &str, incarnation: u64) -> std::sync::Arc<Self> {
        let incarnation = Incarnation::new(incarnation);
        let hello = Hello { cluster: cluster.into(), incarnation, ..hello(name) };
        std::sync::Arc::new(Self {
            hello,
            watermark: AtomicU64::new(1),
            log: Mutex::default(),
            clocks_measured: AtomicU64::new(0),
        })
    }

    pub(super) fn set_watermark(&self, lowest_uncommitted: u64) {
        self.watermark.store(lowest_uncommitted, Ordering::Relaxed);
    }

    /// How often the peer's clock was measured.
    pub(super) fn clocks_measured(&self) -> u64 {
        self.clocks_measured.load(Ordering::Relaxed)
    }

    /// What happened, in order.
    pub(super) fn log(&self) -> Vec<String> {
        self.log.lock().clone()
    }

    /// The keys written to this node, in order.
    pub(super) fn written(&self) -> Vec<String> {
        self.log.lock().iter().filter_map(|entry| entry.strip_prefix("write ").map(str::to_owned)).collect()
    }

    /// Appends the reply to a request.
    pub(super) fn handle(&self, from: NodeNumber, request: &PeerRequest<'_>, out: &mut Vec<u8>) {
        assert_eq!(from, A);
        match *request {
            PeerRequest::Read { key: INVALID_REPLY } => out.extend_from_slice(b"?what\r\n"),
            PeerRequest::Read { key: PARTIAL_REPLY } => out.extend_from_slice(b"*1\r\n$1000\r\nhalf"),
            PeerRequest::Read { key: OFFERED } => {
                encode_offer(9, 2 << 20, (Version::default(), None), crate::Format::String, out);
            }
            PeerRequest::Read { key } => PeerReply::Record(record(key)).encode(out),
            PeerRequest::Write { record: Record { key, .. }, .. } => {
                self.push_log(format!("write {}", String::from_utf8_lossy(key)));
                PeerReply::Ok.encode(out);
            }
            PeerRequest::Heartbeat => PeerReply::Integer(WALL_CLOCK.0).encode(out),
            PeerRequest::Watermark(Watermark { lowest_uncommitted, .. }) => {
                self.push_log(format!("mark {}", lowest_uncommitted.0));
                PeerReply::Ok.encode(out);
            }
            _ => PeerReply::Refused("ERR not tested".into()).encode(out),
        }
    }

    fn push_log(&self, entry: String) {
        self.log.lock().push(entry);
    }
}

impl LocalNode for TestNode {
    fn hello(&self) -> Hello {
        self.hello.clone()
    }

    fn handshake(&self, theirs: &Hello) -> Result<(NodeNumber, HelloReply), HandshakeError> {
        check_compatible(&self.hello, theirs)?;
        let hello_reply = HelloReply {
            cluster_id: None,
            horizons: crate::Horizons::default(),
            topology: None,
            node: self.hello.node.clone(),
            incarnation: self.hello.incarnation,
            known_incarnation: Incarnation::default(),
            clock: Hlc(5),
            wall_clock: WALL_CLOCK,
            sync_state: SyncState::InSync,
            flush_markers: FlushMarkers::default(),
            release: self.hello.release,
        };
        Ok((index_of(&theirs.node)?, hello_reply))
    }

    fn finish_handshake(&self, peer: NodeNumber, hello_reply: &HelloReply) -> Result<(), HandshakeError> {
        assert_eq!(index_of(&hello_reply.node), Ok(peer));
        self.push_log(format!("welcomed by {}", hello_reply.node));
        Ok(())
    }

    fn watermark(&self) -> Watermark {
        Watermark {
            incarnation: self.hello.incarnation,
            lowest_uncommitted: Hlc(self.watermark.load(Ordering::Relaxed)),
            sync_state: SyncState::InSync,
        }
    }

    fn message_unacked(&self, peer: NodeNumber, response: PeerResponse) {
        assert_eq!(peer, B);
        let bytes = response.unacked.map_or(0, |unacked| unacked.len());
        self.push_log(format!("missed {bytes} bytes after {} replies", response.replies.len()));
    }

    fn link_changed(&self, peer: NodeNumber, state: LinkState) {
        assert_eq!(peer, B);
        self.push_log(format!("{state:?}"));
    }

    fn clock_measured(&self, peer: NodeNumber, _: i64) {
        assert_eq!(peer, B);
        self.clocks_measured.fetch_add(1, Ordering::Relaxed);
    }

    fn name_of(&self, _: NodeNumber) -> NodeId {
        NodeId::from("b")
    }
}

fn index_of(node: &NodeId) -> Result<NodeNumber, HandshakeError> {
    match node.as_str() {
        "a" => Ok(A),
        "b" => Ok(B),
        _ => Err(HandshakeError::UnknownNode(node.clone())),
    }
}

/// A request whose reply has `key` as its value.
pub(super) fn echo(key: &[u8]) -> PeerRequest<'_> {
    PeerRequest::Read { key }
}

/// The replies to [`echo`] of each key.
pub(super) fn echoes(keys: &[Vec<u8>]) -> Vec<PeerReply> {
    keys.iter().map(|key| PeerReply::Record(record(key))).collect()
}

fn record(key: &[u8]) -> ReadRecord {
    ReadRecord { version: Version::default(), expires_at: None, value: Some(Bytes::copy_from_slice(key).into()) }
}

/// A write, which the node logs.
pub(super) fn write<'a>(key: &'a [u8], value: &'a [u8]) -> PeerRequest<'a> {
    PeerRequest::Write { record: Record::new(key, Some(value), None), version: Version::default() }
}
