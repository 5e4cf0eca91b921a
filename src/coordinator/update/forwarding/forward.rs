//! Shows `update/forwarding/mod.rs` the proposers as this node sees them, and makes the attempts that it asks for.

use std::collections::BTreeMap;

use bytes::Bytes;
use smallvec::SmallVec;
use tokio::time::Instant;

use super::assigner::Assigner;
use super::attempt;
use super::{Forwarding, Proposers};
use crate::coordinator::QuorumError;
use crate::coordinator::deadline::Deadline;
use crate::coordinator::update::cluster_view::ClusterView;
use crate::coordinator::update::request::result::{failed, refused};
use crate::coordinator::update::{Update, UpdateEngine};
use crate::peer::{Exchange, LinkFault, LinkState, PeerMessage, Reason, UpdateResult};
use crate::ring::{NodeNumber, Slot};
use crate::store::ascending_slots;
use crate::version::Version;

/// A message waits for no update that is older than this fraction of `request_timeout`.
const RECENT_DIVISOR: u32 = 10;

/// The proposers as this node sees them during one attempt.
struct View<'a> {
    engine: &'a UpdateEngine,
    /// `None` if each key has a fixed proposer.
    assigner: Option<Assigner<'a>>,
    /// The slots that were in transactions lately. Looked up once, so that all updates of a slot get the same proposer.
    in_transactions: SmallVec<[Slot; 4]>,
    /// The same for the keys that a proposer has announced.
    announced: BTreeMap<&'a Bytes, NodeNumber>,
    /// The same for the slow nodes.
    slow: SmallVec<[NodeNumber; 4]>,
    /// The same for the replicas that are behind on a large value.
    behind: Vec<(Slot, NodeNumber)>,
}

impl Proposers for View<'_> {
    fn own(&self) -> NodeNumber {
        self.engine.replica.number
    }

    fn preferred(&self, update: &Update, refused_by: &[NodeNumber]) -> Option<NodeNumber> {
        // Forwarding it would take one message, behind which the link would stand still.
        if ClusterView::of(&self.engine.replica).has_large_arguments(update)
            && !refused_by.contains(&self.own())
            && self.may_stand_in(update.slot)
        {
            return Some(self.own());
        }
        if let Some(assigner) = &self.assigner {
            let is_behind = |node| self.behind.contains(&(update.slot, node));
            let by_ring = || self.engine.preferred_proposer(update.slot, false, refused_by, &self.slow, is_behind);
            return assigner.proposer_of(update).filter(|node| !refused_by.contains(node)).or_else(by_ring);
        }
        let slots = update.slots();
        let is_shared = slots.len() > 1 || self.in_transactions.binary_search(&update.slot).is_ok();
        let is_behind = |node| self.behind.iter().any(|(slot, behind)| *behind == node && slots.contains(slot));
        let replica = slots
            .iter()
            .filter_map(|&slot| self.engine.preferred_proposer(slot, is_shared, refused_by, &self.slow, is_behind))
            .min()?;
        let announced = update.keys.iter().filter_map(|key| self.announced.get(key)).copied();
        Some(announced.filter(|&node| !refused_by.contains(&node) && !is_behind(node)).fold(replica, Ord::min))
    }

    fn is_linked(&self, node: NodeNumber) -> bool {
        self.engine.can_forward_to(node)
    }

    fn may_stand_in(&self, slot: Slot) -> bool {
        self.engine.may_stand_in(slot)
    }

    fn none_left(&self) -> UpdateResult {
        let needed = self.engine.coordinator.quorum().write;
        failed(&QuorumError::TooFewForWrite { reachable: 0, needed }, Reason::Unavailable)
    }
}

impl UpdateEngine {
    /// As [`Self::update`], at the keys' preferred proposers.
    pub(in crate::coordinator::update) async fn forward(
        &self,
        updates: &[Update],
        deadline: &mut Deadline,
    ) -> Vec<UpdateResult> {
        self.make_attempts(updates, self.begin_forwarding(updates), deadline).await
    }

    /// Refuses the updates whose keys cannot be updated at once, and leaves the others to the first attempt.
    pub(in crate::coordinator::update) fn begin_forwarding<'a>(&self, updates: &'a [Update]) -> Forwarding<'a> {
        let refusal = |update: &Update| {
            Some(refused(&self.coordinator.check_transaction(&update.slots()).err()?, &update.action))
        };
        Forwarding::new(updates, updates.iter().map(refusal).collect())
    }

    /// The replica of a slot that is asked first for its values.
    pub(super) fn best_replica(&self, slot: Slot) -> Option<NodeNumber> {
        let (slow, behind) = (self.replica.slow_nodes.all(), self.replica.behind.all());
        self.preferred_proposer(slot, false, &[], &slow, |node| behind.contains(&(slot, node)))
    }

    /// Makes the attempts that are left for these updates.
    pub(in crate::coordinator::update) async fn make_attempts(
        &self,
        updates: &[Update],
        mut forwarding: Forwarding<'_>,
        deadline: &mut Deadline,
    ) -> Vec<UpdateResult> {
        while !forwarding.has_ended() {
            let targets = forwarding.next_attempt(&self.view(updates));
            attempt::run(self, updates, targets, &mut forwarding, deadline).await;
            forwarding
                .end_attempt(|| deadline.has_passed(&self.coordinator, updates.iter().flat_map(|update| &update.keys)));
        }
        forwarding.into_results()
    }

    /// The proposer for a wave of pops of a key whose wait queue this node keeps.
    pub(crate) fn proposer_of_wave(&self, key: &Bytes) -> NodeNumber {
        let assigned = Assigner::new(&self.coordinator, Instant::now())
            .and_then(|assigner| assigner.assigned(std::slice::from_ref(key)));
        assigned.map_or(self.replica.number, Version::node)
    }

    /// The nodes whose writes to these slots a message could overtake. It is published by the update `carrier`, if there is one.
    pub(crate) fn proposers_to_await(&self, updated: &[Slot], carrier: Option<&Update>) -> Vec<NodeNumber> {
        let own = self.replica.number;
        let now = Instant::now();
        // A replica may have refused a write that has met others, but the updates of assigned keys meet in one queue.
        let sender =
            carrier.and_then(|update| Some(Assigner::new(&self.coordinator, now)?.assigned(&update.keys)?.node()));
        let mut proposers =
            self.recent_proposers.of(updated, own, self.replica.config.request_timeout() / RECENT_DIVISOR, now);
        proposers.retain(|&node| Some(node) != sender);
        proposers
    }

    fn view<'a>(&'a self, updates: &'a [Update]) -> View<'a> {
        let replica = &*self.replica;
        let assigner = Assigner::new(&self.coordinator, Instant::now());
        let with_fixed_proposers = if assigner.is_some() { &[] } else { updates };
        let is_shared = |&slot: &Slot| replica.store.was_in_transaction(slot, replica.wall.now());
        let keys = with_fixed_proposers.iter().flat_map(|update| &update.keys);
        View {
            engine: self,
            assigner,
            in_transactions: ascending_slots(with_fixed_proposers.iter().map(|update| update.slot).filter(is_shared)),
            announced: keys.filter_map(|key| Some((key, self.announced_proposer(key)?))).collect(),
            slow: replica.slow_nodes.all(),
            behind: replica.behind.all(),
        }
    }

    /// Sends forwarded updates. A proposer that has announced its stop counts as down, so they go to the next one.
    pub(in crate::coordinator::update) fn send_to_proposer(
        &self,
        proposer: NodeNumber,
        message: PeerMessage,
    ) -> Exchange {
        let peers = &self.coordinator.peers;
        match self.replica.forwarded.is_stopping(proposer, peers.incarnation(proposer)) {
            true => Exchange::unsent(LinkFault::Down, message),
            false => peers.exchange(proposer, message),
        }
    }

    /// The first replica of a slot that is reachable and in sync and has not refused. If the slot `is_shared` with others
    /// in transactions, it is the one with the lowest number, so that updates with some keys in common meet at one node.
    /// Nodes that are silent, behind or `slow`, or have broken links, come last. If none can return a result, this node stands in.
    fn preferred_proposer(
        &self,
        slot: Slot,
        is_shared: bool,
        refused_by: &[NodeNumber],
        slow: &[NodeNumber],
        is_behind: impl Fn(NodeNumber) -> bool,
    ) -> Option<NodeNumber> {
        let replicas = self.replica.topology.replicas(slot).as_slice().iter().copied();
        let eligible = replicas.filter(|node| self.coordinator.is_eligible(*node, slot) && !refused_by.contains(node));
        let best = eligible.min_by_key(|node| {
            (
                self.coordinator.silence().may_give_up(*node),
                self.coordinator.link_rank(*node),
                is_behind(*node),
                slow.contains(node),
                is_shared.then_some(*node),
            )
        })?;
        let own = self.replica.number;
        let stands_in = !self.coordinator.is_reached_by(best) && !refused_by.contains(&own) && self.may_stand_in(slot);
        Some(if stands_in { own } else { best })
    }

    fn may_stand_in(&self, slot: Slot) -> bool {
        let Self { coordinator, replica, .. } = self;
        coordinator.quorum().replicas > 1 && (!coordinator.is_replica(slot) || replica.may_serve_reads(slot))
    }

    /// The node that has announced that it proposes the transactions of a key, if it can be reached and is not slow.
    fn announced_proposer(&self, key: &Bytes) -> Option<NodeNumber> {
        self.replica.key_proposer(key).filter(|&node| {
            self.is_linked(node)
                && !self.replica.slow_nodes.contains(node)
                && self.coordinator.is_well_linked(node, std::slice::from_ref(key))
        })
    }

    /// Whether `node` is this one, or a member with a link that is not silent.
    pub(in crate::coordinator::update) fn is_linked(&self, node: NodeNumber) -> bool {
        node == self.replica.number
            || self.replica.topology.member(node).is_some()
                && self.coordinator.peers.link_state(node) == LinkState::Up
                && !self.coordinator.silence().may_give_up(node)
    }

    /// Whether `node` is linked, and can also return the result of an update.
    pub(in crate::coordinator::update) fn can_forward_to(&self, node: NodeNumber) -> bool {
        self.is_linked(node) && self.coordinator.is_reached_by(node)
    }

    /// The result of an update whose proposer does not reply any more.
    pub(in crate::coordinator::update) fn unknown_outcome(&self, proposer: NodeNumber) -> UpdateResult {
        let reason = Some(format!("{}, which carries it out, does not answer", self.coordinator.name(proposer)));
        let error = QuorumError::Indeterminate { acks: 0, needed: self.coordinator.quorum().write, reason };
        UpdateResult::Unknown { message: error.to_string().into() }
    }
}
