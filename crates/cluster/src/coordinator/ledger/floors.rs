//! Drops the entries of the ledger that no request needs any more: those below the floors of all nodes.
//!
//! A node asks for the floors only while its ledger has entries or a peer wants them passed on, so a cluster without
//! updates sends nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::timeouts::LEDGER_ABSENCE_TIMEOUTS;
use ringkv_base::util::task::BoxedFuture;
use ringkv_base::version::Hlc;
use ringkv_peer::{LedgerRequest, PeerMessage, PeerReply, PeerRequest};
use tokio::time::{Instant, sleep};

use super::peer_floors::PeerFloors;
use super::questions::Questions;
use super::serve::floor;
use crate::coordinator::ConsistentHashingKvStore;
use crate::coordinator::writes::in_flight_writes::BatchId;
use crate::replica::{Patience, Replica};

/// How often the floors are asked for in each `request_timeout`.
const ROUNDS_PER_TIMEOUT: u32 = 10;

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
    /// When it was first asked without an answer or a request of its own so far.
    asked_at: Option<Instant>,
    last_request_at: Option<UnixMs>,
}

/// Runs until it is dropped.
pub fn run(coordinator: Arc<ConsistentHashingKvStore>) -> BoxedFuture<'static> {
    Box::pin(async move {
        tokio::join!(biased; follow_floors(&coordinator), report_answers(&coordinator));
    })
}

/// Tells the peers which long replies they need not keep. If that is lost, the floors drop these.
async fn report_answers(coordinator: &ConsistentHashingKvStore) {
    let replica = &coordinator.replica;
    loop {
        let message = PeerMessage::from(PeerRequest::Ledger(LedgerRequest::Answered(
            replica.store.ledger.answers_to_report().await,
        )));
        for node in coordinator.linked_nodes() {
            drop(coordinator.peers.exchange(node, message.clone()));
        }
    }
}

async fn follow_floors(coordinator: &ConsistentHashingKvStore) {
    let replica = &coordinator.replica;
    let mut known = BTreeMap::<NodeNumber, KnownFloor>::new();
    let mut charge = replica.working_memory.charge(0);
    loop {
        let request_timeout = replica.config.request_timeout();
        sleep(request_timeout / ROUNDS_PER_TIMEOUT).await;
        let own = floor(coordinator);
        replica.store.ledger.set_bytes_max(coordinator.node.memory.ledger_room());
        charge.resize(coordinator.node.memory.ledger_excess());
        let is_wanted = coordinator.peer_floors.take_wanted();
        if replica.store.ledger.bytes() == 0 {
            known.retain(|&node, _| !replica.is_linked(node));
            if is_wanted {
                ask_directly(coordinator, own).await;
            }
            continue;
        }
        known.retain(|&node, _| peers(replica).any(|peer| peer == node));
        let began = Instant::now();
        for node in peers(replica) {
            known.entry(node).or_default().asked_at.get_or_insert(began);
        }
        let (direct, passed_on) = tokio::join!(biased; ask_directly(coordinator, own), ask_for_unlinked(coordinator));
        for (node, floor) in passed_on.into_iter().chain(direct) {
            known.insert(node, KnownFloor { floor, asked_at: None, last_request_at: None });
        }
        // Its link may have been down at each round, and up in between.
        for (&node, peer) in &mut known {
            let last_request_at = replica.last_request_at(node);
            let has_sent = peer.last_request_at.replace(last_request_at).is_some_and(|at| at != last_request_at);
            if has_sent && !is_on(Mutation::SendingNodeIsAbsent) {
                peer.asked_at = None;
            }
        }
        let counts =
            |peer: &&KnownFloor| peer.asked_at.is_none_or(|at| began - at < request_timeout * LEDGER_ABSENCE_TIMEOUTS);
        replica.store.ledger.drop_below(known.values().filter(counts).map(|peer| peer.floor).fold(own, Ord::min));
    }
}

fn peers(replica: &Replica) -> impl Iterator<Item = NodeNumber> {
    replica.topology.numbers().filter(|&node| node != replica.number)
}

/// A distant peer is suspect before each of its answers. If it were left out, the nodes without a link to it would take it for absent.
/// To wait for a peer that hangs delays no dropping, since its last floor holds the entries back for longer.
fn patience(coordinator: &ConsistentHashingKvStore) -> Patience<'_> {
    if is_on(Mutation::FloorOfSuspectIsLeftOut) { coordinator.until_suspect() } else { Patience::UntilDown }
}

/// The floors of the peers that answer, which are also kept to be passed on.
async fn ask_directly(coordinator: &ConsistentHashingKvStore, own: Hlc) -> Vec<(NodeNumber, Hlc)> {
    let replica = &coordinator.replica;
    let mut questions = Questions::ask(coordinator, peers(replica), |_| LedgerRequest::Floor(replica.clock.last()));
    let mut floors = Vec::new();
    while let Some((node, answer)) = questions.next_with(coordinator, patience(coordinator)).await {
        if let PeerReply::Integer(floor) = answer {
            floors.push((node, if is_on(Mutation::FloorsAreIgnored) { own } else { Hlc(floor) }));
        }
    }
    coordinator.peer_floors.replace(floors.clone());
    floors
}

/// What other peers know of the floors of those to which this node has no link. The highest of each comes last.
async fn ask_for_unlinked(coordinator: &ConsistentHashingKvStore) -> Vec<(NodeNumber, Hlc)> {
    let replica = &coordinator.replica;
    let unlinked: Vec<_> = peers(replica).filter(|&node| !replica.is_linked(node)).collect();
    let mut floors = Vec::new();
    if unlinked.is_empty() || is_on(Mutation::FloorIsNotPassedOn) {
        return floors;
    }
    let mut questions = Questions::ask(coordinator, peers(replica), |_| LedgerRequest::Floors);
    while let Some((_, answer)) = questions.next_with(coordinator, patience(coordinator)).await {
        if let PeerReply::Text(reply) = answer
            && let Some(known) = PeerFloors::decode(&reply)
        {
            floors.extend(known.into_iter().filter(|(node, _)| unlinked.contains(node)));
        }
    }
    floors.sort_unstable();
    floors
}
