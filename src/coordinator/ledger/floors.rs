//! Drops the entries of the ledger that no request needs any more: those below the floors of all nodes.
//!
//! A node asks for the floors only while its ledger has entries, so a cluster without updates sends nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::time::{Instant, sleep};

use super::questions::{Answer, Questions};
use super::serve::floor;
use crate::coordinator::ConsistentHashingKvStore;
use crate::coordinator::writes::in_flight_writes::BatchId;
use crate::mutation::{Mutation, is_on};
use crate::peer::{LedgerRequest, PeerReply};
use crate::ring::NodeNumber;
use crate::version::Hlc;

/// How often the floors are asked for in each `request_timeout`.
const ROUNDS_PER_TIMEOUT: u32 = 10;
/// Entries are kept for a node that does not answer for so many `request_timeout`s.
const ABSENCE_TIMEOUTS: u32 = 4;

/// Keeps this node's floor below the ids that are drawn from now on, until it is dropped.
pub(in crate::coordinator) struct FloorGuard<'a> {
    coordinator: &'a ConsistentHashingKvStore,
    batch: BatchId,
}

impl<'a> FloorGuard<'a> {
    pub(in crate::coordinator) fn new(coordinator: &'a ConsistentHashingKvStore) -> Self {
        let mut open = coordinator.open_updates.lock();
        let time = coordinator.replica.next_id().hlc();
        Self { coordinator, batch: open.begin(time, time) }
    }
}

impl Drop for FloorGuard<'_> {
    fn drop(&mut self) {
        self.coordinator.open_updates.lock().finish(&self.batch);
    }
}

/// What is known of one node.
#[derive(Default)]
struct KnownFloor {
    floor: Hlc,
    /// When it was first asked without an answer so far.
    asked_at: Option<Instant>,
}

/// Runs until it is dropped.
pub(crate) async fn run(coordinator: Arc<ConsistentHashingKvStore>) {
    let replica = &coordinator.replica;
    let mut known = BTreeMap::<NodeNumber, KnownFloor>::new();
    let mut last_room = usize::MAX;
    loop {
        let request_timeout = replica.config.request_timeout();
        sleep(request_timeout / ROUNDS_PER_TIMEOUT).await;
        let own = floor(&coordinator);
        let room = coordinator.node.memory.ledger_room();
        if std::mem::replace(&mut last_room, room) != room {
            replica.store.ledger.set_bytes_max(room);
        }
        if replica.store.ledger.bytes() == 0 {
            known.retain(|&node, _| !replica.is_linked(node));
            continue;
        }
        let peers: Vec<_> = replica.topology.numbers().filter(|&node| node != replica.number).collect();
        known.retain(|node, _| peers.contains(node));
        let began = Instant::now();
        for &node in &peers {
            known.entry(node).or_default().asked_at.get_or_insert(began);
        }
        let mut questions = Questions::ask(&coordinator, peers, |_| LedgerRequest::Floor(replica.clock.last()));
        while let Some((node, answer)) = questions.next().await {
            let floor = match answer {
                Answer::Reply(PeerReply::Integer(floor)) if !is_on(Mutation::FloorsAreIgnored) => Hlc(floor),
                Answer::Reply(PeerReply::Integer(_)) | Answer::NoLedger => own,
                Answer::Reply(_) => continue,
            };
            known.insert(node, KnownFloor { floor, asked_at: None });
        }
        let counts =
            |peer: &&KnownFloor| peer.asked_at.is_none_or(|at| began - at < request_timeout * ABSENCE_TIMEOUTS);
        replica.store.ledger.drop_below(known.values().filter(counts).map(|peer| peer.floor).fold(own, Ord::min));
    }
}
