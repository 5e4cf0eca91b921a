//! Gives the changes of definitions one order: a node takes a *turn*, learns all earlier changes, makes its own, and passes that on.
//!
//! The replicas of the first shard grant turns, in the order of asking. A node asks them in one fixed order, so no two wait for each other.
//! A turn lapses when its node falls silent. So a change is acknowledged only if enough of them confirm afterwards that it has not.

use std::convert::Infallible;
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::task::{boxed, join_all};
use ringkv_base::version::Version;
use ringkv_cluster::coordinator::{ConsistentHashingKvStore, Deadline, QuorumError};
use ringkv_cluster::replica::Replica;
use ringkv_peer::PeerReply;
use tokio::time::{Instant, sleep, timeout};

use super::messages::{Request, TurnStep};
use crate::request::batch::quorum_errors::EncodedReply;

/// How soon a node that waits asks again.
const RETRY_DELAY: Duration = Duration::from_millis(5);
/// A turn lapses after so many `request_timeout`s without a message. Its node sends two in each.
const LEASE_TIMEOUTS: u32 = 3;

#[derive(Default)]
pub(super) struct Turns {
    /// The turns that this node was asked for, each with the time of its last message. The first is granted.
    asked: Mutex<Vec<(Version, Instant)>>,
    /// The changes of this node's clients wait here, so it asks for one turn at a time.
    own: tokio::sync::Mutex<()>,
}

/// A turn of this node.
#[derive(Clone, Copy)]
struct Turn<'a> {
    turns: &'a Turns,
    coordinator: &'a ConsistentHashingKvStore,
    id: Version,
}

impl Turns {
    /// Takes a step of a turn, and returns whether that turn is granted.
    pub(super) fn serve(&self, replica: &Replica, id: Version, step: TurnStep) -> bool {
        let (mut asked, now) = (self.asked.lock(), Instant::now());
        let lease = replica.config.request_timeout() * LEASE_TIMEOUTS;
        asked.retain(|&(other, heard_at)| if other == id { step != TurnStep::End } else { now - heard_at < lease });
        match asked.iter_mut().find(|(other, _)| *other == id) {
            Some((_, heard_at)) => *heard_at = now,
            None if step == TurnStep::Ask => asked.push((id, now)),
            None => {}
        }
        asked.first().is_some_and(|&(first, _)| first == id)
    }

    /// Carries out a change while no other node does.
    pub(super) async fn run(
        &self,
        coordinator: &ConsistentHashingKvStore,
        change: impl Future<Output = Result<(), EncodedReply>>,
    ) -> Result<(), EncodedReply> {
        let (_own, replica) = (self.own.lock().await, &coordinator.replica);
        if is_on(Mutation::DefinitionsChangeAtOnce) {
            return change.await;
        }
        let (mut change, mut deadline) = (std::pin::pin!(change), Deadline::default());
        loop {
            let (topology, turn) = (&*replica.topology, Turn { turns: self, coordinator, id: replica.next_id() });
            let mut nodes = coordinator.in_sync_nodes(&[]);
            nodes.retain(|node| topology.shards().replicas(0).contains(node));
            nodes.sort_unstable();
            let needed = topology.quorum.stale_limit();
            let outcome = tokio::select! {
                biased;
                outcome = turn.carry_out(&nodes, needed, &mut change) => outcome,
                never = turn.keep(&nodes) => match never {},
            };
            turn.tell_all(&nodes, TurnStep::End).await;
            match outcome {
                Ok(result) => return result,
                Err(reachable) if deadline.has_passed(coordinator, []) => {
                    return Err(QuorumError::TooFewForWrite { reachable, needed }.into());
                }
                Err(_) => sleep(coordinator.silence().check_interval()).await,
            }
        }
    }
}

impl Turn<'_> {
    /// The result of the change. If too few nodes grant the turn, the change has not begun, and the error is their number.
    async fn carry_out(
        self,
        nodes: &[NodeNumber],
        needed: u16,
        change: impl Future<Output = Result<(), EncodedReply>>,
    ) -> Result<Result<(), EncodedReply>, u16> {
        let mut granting = Vec::new();
        for &node in nodes {
            while let Some(is_granted) = self.tell(node, TurnStep::Ask).await {
                if is_granted {
                    granting.push(node);
                    break;
                }
                sleep(RETRY_DELAY).await;
            }
        }
        if let Ok(count) = u16::try_from(granting.len())
            && count < needed
        {
            return Err(count);
        }
        let result = change.await;
        let acks = if result.is_ok() { self.tell_all(&granting, TurnStep::Keep).await } else { needed };
        let reason = || Some("another node may have changed the indexes at the same time".to_owned());
        Ok(if acks < needed {
            Err(QuorumError::Indeterminate { acks, needed, reason: reason() }.into())
        } else {
            result
        })
    }

    /// Keeps it from lapsing, until the future is dropped.
    async fn keep(self, nodes: &[NodeNumber]) -> Infallible {
        let interval = self.coordinator.replica.config.request_timeout() / 2;
        loop {
            sleep(interval).await;
            // A node that does not answer must not keep the next message from the others.
            _ = timeout(interval, self.tell_all(nodes, TurnStep::Keep)).await;
        }
    }

    /// Returns how many of these nodes grant it.
    async fn tell_all(self, nodes: &[NodeNumber], step: TurnStep) -> u16 {
        let answers = join_all(nodes.iter().map(|&node| boxed(self.tell(node, step))).collect()).await;
        answers.into_iter().flatten().map(u16::from).sum()
    }

    /// Whether a node grants it; `None` if that node does not answer.
    async fn tell(self, node: NodeNumber, step: TurnStep) -> Option<bool> {
        let Self { turns, coordinator, id } = self;
        if node == coordinator.replica.number {
            return Some(turns.serve(&coordinator.replica, id, step));
        }
        let exchange = coordinator.peers.exchange(node, Request::Turn(id, step).to_message().repeatable());
        match coordinator.silence().wait_for(node, exchange).await?.replies.pop()? {
            PeerReply::Refused(_) => None,
            reply => Some(reply == PeerReply::Ok),
        }
    }
}
