//! Changes a shared table (`node/shared_table`) by quorum, so that all changes have one order.
//!
//! A node takes a turn (`turns.rs`) from the nodes that it reaches. It learns their changes, has them promise the
//! version of its own, makes that, and publishes it. Then they confirm that the turn has not lapsed. The nodes that have
//! done all of this are its *witnesses*, and have to be a majority. So any two turns share a witness, at which one has
//! ended before the other began: the later one has learned the earlier change, or else outranks it by its version.
//!
//! Nodes are asked in the order of their numbers, so no two turns wait for each other.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::{Quorum, Role};
use ringkv_base::util::task::{BoxedFuture, boxed, join_all};
use ringkv_base::version::{Hlc, Version};
use ringkv_peer::{
    Exchange, Health, LinkReport, PeerMessage, PeerReply, Release, ServerRequest, TurnRequest, TurnStep,
};
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep, timeout};

use super::all_nodes::AllNodes;
use crate::coordinator::{ConsistentHashingKvStore, Deadline, QuorumError};
use crate::node::shared_table::{OFFER_INTERVAL, Published, SharedTable, Sharing, Unconfirmed};

/// How soon a node that waits for a turn asks again.
const RETRY_DELAY: Duration = Duration::from_millis(2);

/// A turn of this node in which a table may be edited. The turn ends when this is dropped.
pub struct TableChange<'a> {
    turn: Turn<'a>,
    sharing: Sharing<'a>,
    prepared: Prepared,
}

struct Turn<'a> {
    coordinator: &'a ConsistentHashingKvStore,
    id: Version,
    /// This node and the linked ones, in the order of their numbers.
    nodes: Vec<NodeNumber>,
    /// Keeps this node from asking for another turn meanwhile.
    _exclusion: MutexGuard<'a, ()>,
}

/// What a turn has reached before the edit.
struct Prepared {
    version: Version,
    /// The generation of the table before the edit.
    generation: u64,
    witnesses: Vec<NodeNumber>,
}

impl<'a> TableChange<'a> {
    /// Waits for a turn, and gives `table` all changes that were acknowledged before it.
    ///
    /// # Errors
    /// Too few nodes take part before the deadline of a request.
    pub fn begin(
        coordinator: &'a ConsistentHashingKvStore,
        table: Arc<dyn SharedTable>,
    ) -> BoxedFuture<'a, Result<Self, QuorumError>> {
        boxed(async move {
            let sharing = Sharing { table, replica: &coordinator.replica, peers: &*coordinator.peers };
            let mut deadline = Deadline::default();
            loop {
                let turn = Turn::new(coordinator).await;
                match turn.kept_during(turn.prepare(&sharing)).await {
                    Ok(prepared) => return Ok(Self { turn, sharing, prepared }),
                    Err(error) if deadline.has_passed(coordinator, []) => return Err(error),
                    Err(_) => drop(turn),
                }
                sleep(coordinator.silence().check_interval()).await;
            }
        })
    }

    /// The version that the edit has to have.
    #[must_use]
    pub fn version(&self) -> Version {
        self.prepared.version
    }

    /// Whether the table has changed since [`Self::begin`].
    #[must_use]
    pub fn has_edit(&self) -> bool {
        *self.sharing.table.generations().borrow() != self.prepared.generation
    }

    /// Gives the edit to all nodes that can be reached. Returns the error for the client if one has not taken it.
    ///
    /// # Errors
    /// Too few witnesses have saved the edit during the turn. It may stay, unless a later change overrules it.
    #[must_use]
    pub fn finish(self) -> BoxedFuture<'a, Result<Option<String>, QuorumError>> {
        boxed(async move {
            let Self { turn, sharing, prepared } = self;
            let coordinator = turn.coordinator;
            let mut published = turn.kept_during(turn.publish(&sharing, prepared)).await?;
            drop(turn);
            reach_remaining_nodes(coordinator, &sharing, &mut published).await;
            Ok(sharing.error_of(published.without_failed_saves()))
        })
    }
}

/// Brings a change to the nodes that run and have not replied: those that have just started, and those behind a broken
/// link. It waits until the first can have been dialled, and the others have had an offer of a third node.
async fn reach_remaining_nodes(
    coordinator: &ConsistentHashingKvStore,
    sharing: &Sharing<'_>,
    published: &mut Published,
) {
    let ConsistentHashingKvStore { replica, peers, .. } = coordinator;
    published.peers.retain(|(_, result)| !matches!(result, Err(Unconfirmed::NoReply(_))));
    let nodes = AllNodes(coordinator);
    let is_heard =
        |node| Duration::from_millis(replica.silence_ms(node, replica.wall.now())) < replica.config.request_timeout();
    let has_replied = |node| published.peers.iter().any(|(peer, _)| *peer == node);
    let mut remaining: Vec<_> = nodes.others().filter(|&node| !has_replied(node)).collect();
    let is_known_to_run = |node| nodes.runs(node) || is_heard(node);
    if !remaining.iter().copied().all(is_known_to_run) {
        // A node that has just been cut off has no recent report of whom the others reach.
        let reports = link_reports(coordinator, published).await;
        let is_reached = |node| reports.iter().any(|report| !report.0.contains(&(node, Health::Down)));
        remaining.retain(|&node| is_known_to_run(node) || is_reached(node));
    }
    if remaining.is_empty() {
        return;
    }
    for &node in &remaining {
        peers.dial_now(node);
    }
    sleep(2 * OFFER_INTERVAL).await;
    let offers = sharing.linked().filter(|node| remaining.contains(node)).map(|node| (node, 0)).collect();
    published.peers.extend(sharing.offer(offers).await);
}

/// Asks the peers that have replied to a change which nodes they do not reach.
async fn link_reports(coordinator: &ConsistentHashingKvStore, published: &Published) -> Vec<LinkReport> {
    let ask = |(peer, _): &(NodeNumber, _)| boxed(coordinator.peers.exchange(*peer, ServerRequest::Links.into()));
    let responses = join_all(published.peers.iter().map(ask).collect()).await;
    responses.iter().filter_map(|response| LinkReport::from_reply(response.replies.first()?)).collect()
}

impl<'a> Turn<'a> {
    /// Waits until this node has no other turn.
    async fn new(coordinator: &'a ConsistentHashingKvStore) -> Self {
        let exclusion = coordinator.turns.own.lock().await;
        let mut nodes: Vec<_> = coordinator.linked_nodes().chain([coordinator.replica.number]).collect();
        nodes.sort_unstable();
        Self { coordinator, id: coordinator.replica.next_id(), nodes, _exclusion: exclusion }
    }

    /// Takes the turn, learns the earlier changes, and finds a version above them.
    async fn prepare(&self, sharing: &Sharing<'_>) -> Result<Prepared, QuorumError> {
        let replica = &self.coordinator.replica;
        let mut witnesses = self.take().await;
        if !sharing.table.counts_syncing_nodes() {
            let in_sync = self.coordinator.in_sync_nodes(&[]);
            witnesses.retain(|node| in_sync.contains(node));
        }
        if !is_on(Mutation::TurnLearnsNothing) {
            let heard = sharing.learn(witnesses.iter().copied().filter(|&node| node != replica.number)).await;
            witnesses.retain(|node| *node == replica.number || heard.contains(node));
        }
        let time = self.promise(&mut witnesses, sharing.table.newest()).await;
        if let Some((reachable, needed)) = self.shortfall(&witnesses) {
            return Err(QuorumError::TooFewForWrite { reachable, needed });
        }
        let version = Version::new(time, replica.number, replica.incarnation());
        Ok(Prepared { version, generation: *sharing.table.generations().borrow(), witnesses })
    }

    /// Waits at each node until it grants the turn or fails to answer. Returns those that have granted it. Once these are
    /// enough, the others are waited for only briefly: they may have missed the end of an earlier turn.
    async fn take(&self) -> Vec<NodeNumber> {
        let mut granting = Vec::new();
        for &node in &self.nodes {
            let mut reply = self.tell(node, TurnStep::Ask).await;
            let patient_until = Instant::now() + self.coordinator.silence().check_interval();
            let is_needed = self.shortfall(&granting).is_some();
            while reply == Some(PeerReply::Missing) && (is_needed || Instant::now() < patient_until) {
                sleep(RETRY_DELAY).await;
                reply = self.tell(node, TurnStep::Ask).await;
            }
            granting.extend((reply == Some(PeerReply::Ok)).then_some(node));
        }
        granting
    }

    /// Finds a time above `floor` that all `witnesses` promise, and removes those that no longer grant the turn.
    async fn promise(&self, witnesses: &mut Vec<NodeNumber>, mut floor: Hlc) -> Hlc {
        loop {
            let time = self.coordinator.replica.next_id().hlc().max(floor.next());
            for (node, reply) in self.tell_all(witnesses, TurnStep::Promise(time)).await {
                match reply {
                    Some(PeerReply::Ok) => {}
                    Some(PeerReply::Integer(promised)) => floor = floor.max(Hlc(promised)),
                    _ => witnesses.retain(|&witness| witness != node),
                }
            }
            if floor < time {
                return time;
            }
        }
    }

    /// Publishes the edit, and has the witnesses that have saved it confirm the turn.
    async fn publish(&self, sharing: &Sharing<'_>, prepared: Prepared) -> Result<Published, QuorumError> {
        let Prepared { generation, mut witnesses, .. } = prepared;
        let published = sharing.publish(generation).await;
        witnesses.retain(|&node| sharing.is_saved_at(&published, node));
        if !is_on(Mutation::LapsedTurnSucceeds) {
            let replies = self.tell_all(&witnesses, TurnStep::Keep).await;
            witnesses.retain(|&node| replies.contains(&(node, Some(PeerReply::Ok))));
        }
        let Some((acks, needed)) = self.shortfall(&witnesses) else { return Ok(published) };
        let rival = || format!("another node may have changed the {} at the same time", sharing.table.name());
        Err(QuorumError::Indeterminate {
            acks,
            needed,
            reason: Some(sharing.failure(&published).unwrap_or_else(rival)),
        })
    }

    /// The number of the witnesses that count and the number that is needed, if they are too few. A node that joins or
    /// has left keeps no keys, so the cluster must not depend on it.
    fn shortfall(&self, witnesses: &[NodeNumber]) -> Option<(u16, u16)> {
        let state = self.coordinator.node.membership.state();
        let voters = || state.with_role(|role| matches!(role, Role::Active | Role::Leaving));
        let count = |nodes: usize| u16::try_from(nodes).unwrap_or(u16::MAX);
        let Quorum { replicas, write, .. } = self.coordinator.quorum();
        // With a W that is no majority, the user has chosen to go on in a minority.
        let needs_majority = 2 * write > replicas && !is_on(Mutation::MinorityChangesTable);
        let needed = if needs_majority { count(voters().count() / 2 + 1) } else { write };
        let counted = count(voters().filter(|voter| witnesses.contains(&voter.number())).count());
        (counted < needed).then_some((counted, needed))
    }

    async fn kept_during<T>(&self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            result = work => result,
            never = self.keep() => match never {},
        }
    }

    /// Keeps the turn from lapsing, until the future is dropped.
    async fn keep(&self) -> Infallible {
        let interval = self.coordinator.replica.config.request_timeout() / 2;
        loop {
            sleep(interval).await;
            // A node that does not answer must not keep the next message from the others.
            _ = timeout(interval, self.tell_all(&self.nodes, TurnStep::Keep)).await;
        }
    }

    async fn tell_all(&self, nodes: &[NodeNumber], step: TurnStep) -> Vec<(NodeNumber, Option<PeerReply>)> {
        join_all(nodes.iter().map(|&node| boxed(async move { (node, self.tell(node, step).await) })).collect()).await
    }

    /// The reply of a node to a step; `None` if it does not answer.
    async fn tell(&self, node: NodeNumber, step: TurnStep) -> Option<PeerReply> {
        match self.send(node, step) {
            Sent::Served(reply) => Some(reply),
            Sent::Awaited(exchange) => self.coordinator.silence().wait_for(node, exchange).await?.replies.pop(),
        }
    }

    fn send(&self, node: NodeNumber, step: TurnStep) -> Sent {
        let ConsistentHashingKvStore { replica, peers, turns, .. } = self.coordinator;
        let request = TurnRequest { id: self.id, step };
        if node == replica.number {
            Sent::Served(turns.serve(request, replica))
        } else if replica.peer_has(node, Release::V0_7) {
            Sent::Awaited(peers.exchange(node, PeerMessage::from(ServerRequest::Turn(request)).repeatable()))
        } else {
            Sent::Served(PeerReply::Ok)
        }
    }
}

/// A step on its way to a node.
enum Sent {
    Served(PeerReply),
    Awaited(Exchange),
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        for &node in &self.nodes {
            drop(self.send(node, TurnStep::End));
        }
    }
}
