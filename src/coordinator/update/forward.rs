//! Sends updates to the proposers that `forwarding.rs` chooses, and waits for their results.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use smallvec::SmallVec;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::forwarding::{Forwarding, Proposers, Target};
use super::queued_update::{QueuedUpdate, ReplyTo};
use super::result::{failed, refused};
use super::{Traits, Update, UpdateEngine, words};
use crate::codec::{LARGE_BULK_BYTES, Protocol};
use crate::coordinator::QuorumError;
use crate::peer::{
    Exchange, LinkFault, LinkState, PeerMessage, PeerReply, PeerRequest, Reason, UpdateRequest, UpdateResult,
};
use crate::replica::PendingForward;
use crate::ring::{NodeNumber, Slot};
use crate::store::ascending_slots;
use crate::time::UnixMs;
use crate::version::Incarnation;

/// How long an update may take at its proposer, in `request_timeout`s: to wait for others, to be tried, and to be
/// reverted.
pub(super) const REPLY_TIMEOUTS: u32 = 4;
/// How often to check whether the proposer is still reachable, as a fraction of `request_timeout`.
const CHECK_DIVISOR: u32 = 4;
/// How long to wait for an unreachable proposer, as a fraction of `request_timeout`: its reply may still come on its
/// own link.
const UNREACHABLE_DIVISOR: u32 = 2;
/// An update without effect goes to another proposer if it began less than so many `request_timeout`s ago. A proposer
/// that is cut off needs one to notice.
const RETRY_TIMEOUTS: u32 = 2;

/// An update that waits for its result.
struct Sent<'a> {
    position: usize,
    /// Its proposer if that is another node: the message among [`Messages`], its place there, and the entry for its result.
    peer: Option<(usize, usize, PendingForward<'a>)>,
    result: oneshot::Receiver<UpdateResult>,
}

/// The message for each other proposer, and how many updates it has.
type Messages = Vec<(NodeNumber, PeerMessage, usize)>;

/// How long to wait for the next reply of one proposer. One that stops replying costs that time once, for all its
/// updates.
struct ReplyDeadline {
    proposer: NodeNumber,
    /// The incarnation that has accepted the updates.
    incarnation: Incarnation,
    ends_at: Instant,
    /// How much longer its updates may take because they run scripts.
    script_time: Duration,
    /// Since when that incarnation has been unreachable, if it is.
    unreachable_since: Option<Instant>,
}

impl ReplyDeadline {
    /// Starts the time, once the proposer has accepted the updates.
    fn start(&mut self, request_timeout: Duration) {
        self.start_at(Instant::now(), request_timeout);
    }

    /// Starts it again from a moment at which the proposer was at work.
    fn start_at(&mut self, moment: Instant, request_timeout: Duration) {
        self.ends_at = self.ends_at.max(moment + request_timeout * REPLY_TIMEOUTS + self.script_time);
    }

    /// When to check next whether the proposer is reachable; `None` if the time is over.
    fn next_check(&self, request_timeout: Duration) -> Option<Instant> {
        let unreachable_until = self.unreachable_since.map(|gone_at| gone_at + request_timeout / UNREACHABLE_DIVISOR);
        let ends_at = unreachable_until.map_or(self.ends_at, |until| until.min(self.ends_at));
        let now = Instant::now();
        (now < ends_at).then(|| ends_at.min(now + request_timeout / CHECK_DIVISOR))
    }

    /// Starts the time again after a reply, for the other updates there, unless it is over.
    fn extend(&mut self, request_timeout: Duration) {
        if Instant::now() < self.ends_at {
            self.start(request_timeout);
        }
    }

    /// Notes whether the incarnation that has the updates is reachable.
    fn set_reachable(&mut self, is_reachable: bool) {
        self.unreachable_since =
            if is_reachable { None } else { self.unreachable_since.or_else(|| Some(Instant::now())) };
    }
}

/// The proposers as this node sees them during one attempt.
struct View<'a> {
    engine: &'a UpdateEngine,
    /// The slots that were in transactions lately. Looked up once, so that all updates of a slot get the same proposer.
    in_transactions: SmallVec<[Slot; 4]>,
    /// The same for the keys that a proposer has announced.
    announced: BTreeMap<&'a Bytes, NodeNumber>,
    /// The same for the slow nodes.
    slow: SmallVec<[NodeNumber; 4]>,
}

impl Proposers for View<'_> {
    fn own(&self) -> NodeNumber {
        self.engine.replica.number
    }

    fn preferred(&self, update: &Update, refused_by: &[NodeNumber]) -> Option<NodeNumber> {
        let slots = update.slots();
        let is_shared = slots.len() > 1 || self.in_transactions.binary_search(&update.slot).is_ok();
        let replica = slots
            .iter()
            .filter_map(|&slot| self.engine.preferred_proposer(slot, is_shared, refused_by, &self.slow))
            .min()?;
        let announced = update.keys.iter().filter_map(|key| self.announced.get(key)).copied();
        Some(announced.filter(|node| !refused_by.contains(node)).fold(replica, Ord::min))
    }

    fn is_linked(&self, node: NodeNumber) -> bool {
        self.engine.is_linked(node)
    }

    fn may_stand_in(&self, slot: Slot) -> bool {
        let UpdateEngine { coordinator, replica, .. } = self.engine;
        coordinator.quorum().replicas > 1 && (!coordinator.is_replica(slot) || replica.may_serve_reads(slot))
    }

    fn none_left(&self) -> UpdateResult {
        let needed = self.engine.coordinator.quorum().write;
        failed(&QuorumError::TooFewForWrite { reachable: 0, needed }, Reason::Unavailable)
    }
}

impl UpdateEngine {
    /// As [`Self::update`], at the keys' preferred proposers.
    pub(super) async fn forward(&self, updates: &[Update]) -> Vec<UpdateResult> {
        let refusal = |update: &Update| {
            Some(refused(&self.coordinator.check_transaction(&update.slots()).err()?, &update.action))
        };
        let mut forwarding = Forwarding::new(updates, updates.iter().map(refusal).collect());
        let deadline = Instant::now() + self.replica.config.request_timeout() * RETRY_TIMEOUTS;
        while !forwarding.has_ended() {
            let (store, now) = (&self.replica.store, self.replica.wall.now());
            let slots = updates.iter().map(|update| update.slot).filter(|&slot| store.was_in_transaction(slot, now));
            let keys = updates.iter().flat_map(|update| &update.keys);
            let announced = keys.filter_map(|key| Some((key, self.announced_proposer(key)?))).collect();
            let slow = self.replica.slow_nodes.all();
            let targets = forwarding.next_attempt(&View {
                engine: self,
                in_transactions: ascending_slots(slots),
                announced,
                slow,
            });
            self.attempt(updates, targets, &mut forwarding).await;
            forwarding.end_attempt(Instant::now() >= deadline);
        }
        forwarding.into_results()
    }

    /// Sends the updates at these positions to their targets, and tells `forwarding` what has become of each.
    async fn attempt(&self, updates: &[Update], targets: Vec<(usize, Target)>, forwarding: &mut Forwarding<'_>) {
        let (mut own, mut messages, mut sent) = (Vec::new(), Messages::new(), Vec::with_capacity(targets.len()));
        for (position, target) in targets {
            sent.push(match target {
                Target::Proposer(node) if node != self.replica.number => {
                    self.add_to_message(position, &updates[position], node, &mut messages)
                }
                _ => {
                    let (sender, result) = oneshot::channel();
                    let mut update = QueuedUpdate::new(updates[position].clone(), ReplyTo::Session(sender));
                    update.may_forward = target == Target::StandIn { may_forward: true };
                    own.push(update);
                    Sent { position, peer: None, result }
                }
            });
        }
        self.enqueue_updates(own);
        let send = |(to, message, _)| (self.reply_deadline(to), self.send_to_proposer(to, message));
        let (mut deadlines, exchanges): (Vec<_>, Vec<_>) = messages.into_iter().map(send).unzip();
        let mut responses = Vec::with_capacity(exchanges.len());
        for exchange in exchanges {
            responses.push(exchange.await);
        }
        for Sent { position, peer, .. } in &sent {
            if let Some((message, ..)) = peer
                && updates[*position].members().iter().any(Update::has_script)
            {
                deadlines[*message].script_time = self.replica.limits.script_time();
            }
        }
        for deadline in &mut deadlines {
            deadline.start(self.replica.config.request_timeout());
        }
        for Sent { position, peer, result } in sent {
            let (proposer, result) = match peer {
                None => (self.replica.number, result.await.ok()),
                Some((message, place, _pending)) => {
                    let (response, deadline) = (&responses[message], &mut deadlines[message]);
                    match response.replies.get(place) {
                        Some(PeerReply::Ok) => (deadline.proposer, self.await_result(result, deadline).await),
                        None if response.fault.as_ref().is_some_and(LinkFault::was_sent) => (deadline.proposer, None),
                        _ => {
                            forwarding.rejected(position, deadline.proposer);
                            continue;
                        }
                    }
                }
            };
            let result = result.unwrap_or_else(|| self.unknown_outcome(proposer));
            if let UpdateResult::Unknown { .. } = result {
                updates[position].keys.iter().for_each(|key| self.coordinator.indeterminate_keys.insert(key));
            }
            forwarding.answered(position, proposer, result);
        }
    }

    /// Adds an update to the message for its proposer.
    fn add_to_message(
        &self,
        position: usize,
        update: &Update,
        proposer: NodeNumber,
        messages: &mut Messages,
    ) -> Sent<'_> {
        self.coordinator.count_forwarded(update.slot);
        let (pending, result) = self.replica.forwarded.begin(proposer);
        let message = messages.iter().position(|(to, ..)| *to == proposer).unwrap_or_else(|| {
            messages.push((proposer, PeerMessage::new(), 0));
            messages.len() - 1
        });
        let (_, requests, count) = &mut messages[message];
        let mut words = update.to_words();
        if update.traits.contains(Traits::REWRITE) {
            words::mark_rewrite(words.to_mut(), self.replica.clock.last());
        }
        push_update(requests, pending.id, update.protocol, &words);
        *count += 1;
        Sent { position, peer: Some((message, *count - 1, pending)), result }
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
    /// The `slow` nodes come last.
    fn preferred_proposer(
        &self,
        slot: Slot,
        is_shared: bool,
        refused_by: &[NodeNumber],
        slow: &[NodeNumber],
    ) -> Option<NodeNumber> {
        let replicas = self.replica.topology.replicas(slot).as_slice().iter().copied();
        let eligible = replicas.filter(|node| self.coordinator.is_eligible(*node, slot) && !refused_by.contains(node));
        eligible.min_by_key(|node| (slow.contains(node), is_shared.then_some(*node)))
    }

    /// The node that has announced that it proposes the transactions of a key, if it can be reached and is not slow.
    fn announced_proposer(&self, key: &[u8]) -> Option<NodeNumber> {
        self.replica
            .key_proposers
            .get(key)
            .filter(|&node| self.is_linked(node) && !self.replica.slow_nodes.contains(node))
    }

    /// Whether other nodes forward the updates of a key to this replica.
    pub(super) fn is_preferred_proposer(&self, slot: Slot, key: &[u8], now: UnixMs) -> bool {
        let own = self.replica.number;
        let slow = self.replica.slow_nodes.all();
        self.preferred_proposer(slot, self.replica.store.was_in_transaction(slot, now), &[], &slow) == Some(own)
            && self.announced_proposer(key).is_none_or(|node| node >= own)
    }

    /// Whether `node` is this one, or a member with a link.
    pub(super) fn is_linked(&self, node: NodeNumber) -> bool {
        node == self.replica.number
            || self.replica.topology.member(node).is_some() && self.coordinator.peers.link_state(node) == LinkState::Up
    }

    /// The deadline for updates that are being sent to `proposer`. It starts when they are accepted.
    fn reply_deadline(&self, proposer: NodeNumber) -> ReplyDeadline {
        ReplyDeadline {
            proposer,
            incarnation: self.coordinator.peers.incarnation(proposer),
            ends_at: Instant::now(),
            script_time: Duration::ZERO,
            unreachable_since: None,
        }
    }

    /// Waits for the result of an update that its proposer has accepted. `None` if none comes.
    async fn await_result(
        &self,
        mut result: oneshot::Receiver<UpdateResult>,
        deadline: &mut ReplyDeadline,
    ) -> Option<UpdateResult> {
        let (peers, request_timeout) = (&self.coordinator.peers, self.replica.config.request_timeout());
        while let Some(next_check) = deadline.next_check(request_timeout) {
            if let Ok(result) = timeout_at(next_check, &mut result).await {
                deadline.extend(request_timeout);
                return result.ok();
            }
            let ReplyDeadline { proposer, incarnation, .. } = *deadline;
            if let Some(renewed_at) = self.replica.forwarded.last_renewal(proposer) {
                deadline.start_at(renewed_at, request_timeout);
            }
            deadline.set_reachable(
                peers.link_state(proposer) == LinkState::Up && peers.incarnation(proposer) == incarnation,
            );
        }
        // It may have come during the wait for another proposer.
        result.try_recv().ok()
    }

    /// The result of an update whose proposer does not reply any more.
    pub(super) fn unknown_outcome(&self, proposer: NodeNumber) -> UpdateResult {
        let reason = Some(format!("{}, which carries it out, does not answer", self.coordinator.name(proposer)));
        let error = QuorumError::Indeterminate { acks: 0, needed: self.coordinator.quorum().write, reason };
        UpdateResult::Unknown { message: error.to_string().into() }
    }
}

/// Appends the request that forwards the words of an update under this id.
pub(super) fn push_update(message: &mut PeerMessage, id: u64, protocol: Protocol, words: &[Bytes]) {
    let is_large = words.iter().any(|word: &Bytes| word.len() >= LARGE_BULK_BYTES);
    let command = words.iter().map(|word| if is_large { b"" } else { &**word }).collect();
    let request = PeerRequest::Update(UpdateRequest::Forward { id, protocol, command });
    if is_large {
        message.push_with_args(&request, words);
        message.allow_reordering();
    } else {
        message.push(&request);
    }
}
