//! Batches beside peers that panic, or that reply what they should not. A panic while a batch is stamped and sent ends only that
//! batch: the stamp lock is released.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::config::{ClusterConfig, NodeConfig};
use ringkv_base::ring::{NodeId, NodeNumber, Slot};
use ringkv_base::time::WallClock;
use ringkv_base::version::Incarnation;
use ringkv_peer::{Exchange, LinkState, LinkStatus, NodeCommunicator, PeerMessage, PeerReply, PeerResponse};
use smallvec::smallvec;

use super::Batch;
use super::pending::BatchKind;
use crate::coordinator::batch::in_flight_messages::ReplyMap;
use crate::coordinator::batch::message_builder::{ReplyTarget, RequestKind};
use crate::coordinator::batch::operation_state::OperationState;
use crate::coordinator::{ConsistentHashingKvStore, Operation, OperationKind, Outcome, QuorumError};
use crate::node::Node;
use crate::replica::Replica;

/// Peers that are all reachable and reply OK to every request. Once `panics` is set, the next message to one of them panics.
#[derive(Default)]
struct Peers {
    panics: AtomicBool,
}

impl NodeCommunicator for Peers {
    fn exchange(&self, _: NodeNumber, message: PeerMessage) -> Exchange {
        assert!(!self.panics.swap(false, Ordering::Relaxed), "as the test wants");
        Exchange::done(response(message.len()))
    }

    fn link_state(&self, _: NodeNumber) -> LinkState {
        LinkState::Up
    }

    fn incarnation(&self, _: NodeNumber) -> Incarnation {
        Incarnation::FIRST
    }

    fn status(&self, _: NodeNumber) -> Option<LinkStatus> {
        None
    }
}

/// An OK for each request.
fn response(requests: usize) -> PeerResponse {
    let replies = vec![PeerReply::Ok; requests];
    PeerResponse { incarnation: Incarnation::FIRST, replies, fault: None, unacked: None }
}

/// A coordinator that is a replica of some keys only, and writes of other keys, each with other replicas than the write
/// before.
fn coordinator(peers: Arc<Peers>) -> (ConsistentHashingKvStore, Vec<Operation>) {
    let node = |number| NodeConfig {
        id: NodeId::from(format!("node-{number}").as_str()),
        addr: format!("127.0.0.1:700{number}"),
        announce: None,
    };
    let cluster = ClusterConfig {
        nodes: [1, 2, 3, 4, 5].map(node).into(),
        replication_factor: 2,
        write_quorum: 2,
        ..ClusterConfig::single_node()
    };
    let node = Arc::new(Node::new(Replica::new(cluster, NodeNumber(0), WallClock::System)));
    let coordinator = ConsistentHashingKvStore::new(node, peers);
    let replicas = |slot| coordinator.replica.topology.replicas(slot).as_slice();
    let mut operations = Vec::<Operation>::new();
    for number in 0..100 {
        let key = Bytes::from(format!("key {number}"));
        let slot = Slot::of_key(&key);
        let is_same = operations.last().is_some_and(|last| replicas(last.slot) == replicas(slot));
        if !coordinator.is_replica(slot) && !is_same {
            let kind = OperationKind::Write { value: Some(Bytes::from_static(b"value")), expires_at: None };
            operations.push(Operation { slot, key, kind });
        }
    }
    (coordinator, operations)
}

/// Panics while `count` writes are started, starts them again, and returns whether they went to all peers as one
/// message; `None` if the second start never ends.
fn is_broadcast_after_a_panic(count: usize) -> Option<bool> {
    let (sender, receiver) = mpsc::sync_channel(1);
    thread::spawn(move || {
        let peers = Arc::new(Peers::default());
        let (coordinator, operations) = coordinator(Arc::clone(&peers));
        let start = || coordinator.start(operations[..count].to_vec(), WallClock::System.now());
        peers.panics.store(true, Ordering::Relaxed);
        assert!(catch_unwind(AssertUnwindSafe(|| drop(start()))).is_err());
        let BatchKind::Any(batch) = start().0 else { unreachable!("the values are small") };
        sender.send(batch.in_flight.iter().all(|message| message.reply_map.is_of_all_writes))
    });
    receiver.recv_timeout(Duration::from_secs(20)).ok()
}

#[test]
fn a_panic_while_starting_one_write_releases_the_stamp_lock() {
    assert_eq!(is_broadcast_after_a_panic(1), Some(true));
}

#[test]
fn a_panic_while_starting_writes_for_several_replicas_releases_the_stamp_lock() {
    assert_eq!(is_broadcast_after_a_panic(3), Some(false));
}

#[tokio::test(start_paused = true)]
async fn an_ok_in_reply_to_a_read_counts_for_nothing() {
    let (coordinator, operations) = coordinator(Arc::default());
    let reads = || operations[..3].iter().map(|write| Operation { kind: OperationKind::Read, ..write.clone() });
    for count in [1, 3] {
        let batch = coordinator.start(reads().take(count).collect::<Vec<_>>(), WallClock::System.now());
        for outcome in batch.wait().await {
            assert!(matches!(outcome, Outcome::Failed(QuorumError::TooFewForRead { answers: 0, .. })), "{outcome:?}");
        }
    }
}

#[test]
fn a_reply_to_a_later_attempt_does_not_stand_for_the_first() {
    let (coordinator, operations) = coordinator(Arc::default());
    for (attempt, responded) in [(1, 1), (2, 0)] {
        let write = OperationState::of_client(&coordinator, smallvec![operations[0].clone()]);
        let mut batch = Batch::new(&coordinator, coordinator.quorum(), write);
        let targets = vec![ReplyTarget { operation: 0, kind: RequestKind::Write { attempt } }];
        let reply_map = ReplyMap { targets, ..ReplyMap::default() };
        batch.handle_response(NodeNumber(1), reply_map, response(1), WallClock::System.now());
        assert_eq!(batch.responded.len(), responded, "attempt {attempt}");
    }
}
