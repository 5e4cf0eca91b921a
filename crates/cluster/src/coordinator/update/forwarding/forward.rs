//! Shows `update/forwarding/mod.rs` the proposers as this node sees them, and makes the attempts that it asks for.

use bytes::Bytes;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::version::Version;
use ringkv_peer::{Exchange, LinkFault, LinkState, PeerMessage, Reason, UpdateResult};
use smallvec::{SmallVec, smallvec};
use tokio::time::Instant;

use super::assigner::Assigner;
use super::attempt;
use super::{Forwarding, Proposers, Target};
use crate::coordinator::QuorumError;
use crate::coordinator::Traits;
use crate::coordinator::deadline::Deadline;
use crate::coordinator::update::cluster_view::ClusterView;
use crate::coordinator::update::request::result::{failed, refused};
use crate::coordinator::update::{Update, UpdateEngine};

/// A message waits for no update that is older than this fraction of `request_timeout`.
const RECENT_DIVISOR: u32 = 10;

/// The proposers as this node sees them during one attempt.
struct View<'a> {
    engine: &'a UpdateEngine,
    assigner: Assigner<'a>,
    /// The slow nodes. They are looked up once, so that all updates of a slot get the same proposer.
    slow: SmallVec<[NodeNumber; 4]>,
    /// The same for the replicas that are behind on a large value.
    behind: Vec<(Slot, NodeNumber)>,
}

impl Proposers for View<'_> {
    fn own(&self) -> NodeNumber {
        self.engine.replica.number
    }

    fn preferred(&self, update: &Update, refused_by: &[NodeNumber]) -> Option<NodeNumber> {
        let stand_in = || Some(self.own()).filter(|own| !refused_by.contains(own) && self.may_stand_in(update.slot));
        // Forwarding it would take one message, behind which the link would stand still.
        let large = ClusterView::of(&self.engine.replica).has_large_arguments(update).then(stand_in).flatten();
        let chosen = large.or_else(|| self.assigner.proposer_of(update).filter(|node| !refused_by.contains(node)));
        chosen.or_else(|| update.traits.contains(Traits::PROPOSE_LOCALLY).then(stand_in)?).or_else(|| {
            let slots = if self.assigner.prefers_own { smallvec![update.slot] } else { update.slots() };
            let is_behind = |node| self.behind.iter().any(|(slot, behind)| *behind == node && slots.contains(slot));
            let first =
                |&slot| self.engine.preferred_proposer(slot, slots.len() > 1, refused_by, &self.slow, is_behind);
            slots.iter().filter_map(first).min()
        })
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
    /// Sends updates to their proposers, unless their keys cannot be updated at once. Their first attempts may have these `targets`.
    pub(in crate::coordinator::update) async fn forward(
        &self,
        updates: &[Update],
        targets: Vec<Option<Target>>,
        deadline: &mut Deadline,
    ) -> Vec<UpdateResult> {
        let refusal = |update: &Update| {
            Some(refused(&self.coordinator.check_transaction(&update.slots()).err()?, &update.action))
        };
        let mut forwarding = Forwarding::new(updates, updates.iter().map(refusal).collect());
        forwarding.first_targets = targets;
        self.make_attempts(updates, forwarding, deadline).await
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
            let targets = forwarding.next_attempt(&self.view());
            attempt::run(self, updates, targets, &mut forwarding, deadline).await;
            forwarding
                .end_attempt(|| deadline.has_passed(&self.coordinator, updates.iter().flat_map(|update| &update.keys)));
        }
        forwarding.into_results()
    }

    /// The proposer for a wave of pops of a key whose wait queue this node keeps.
    pub fn proposer_of_wave(&self, key: &Bytes) -> NodeNumber {
        let assigned = Assigner::new(&self.coordinator, Instant::now()).assigned(std::slice::from_ref(key));
        assigned.map_or(self.replica.number, Version::node)
    }

    /// The nodes whose writes to these slots a message could overtake. It is published by the update `carrier`, if there is one.
    pub fn proposers_to_await(&self, updated: &[Slot], carrier: Option<&Update>) -> Vec<NodeNumber> {
        let own = self.replica.number;
        let now = Instant::now();
        // A replica may have refused a write that has met others, but the updates of assigned keys meet in one queue.
        let sender = carrier.and_then(|update| Some(Assigner::new(&self.coordinator, now).assigned_to(update)?.node()));
        let mut proposers =
            self.recent_proposers.of(updated, own, self.replica.config.request_timeout() / RECENT_DIVISOR, now);
        proposers.retain(|&node| Some(node) != sender);
        proposers
    }

    fn view(&self) -> View<'_> {
        let assigner = Assigner::new(&self.coordinator, Instant::now());
        View { engine: self, assigner, slow: self.replica.slow_nodes.all(), behind: self.replica.behind.all() }
    }

    /// Sends forwarded updates. A proposer that has announced its stop counts as down, so they go to the next one.
    pub(super) fn send_to_proposer(&self, proposer: NodeNumber, message: PeerMessage) -> Exchange {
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
