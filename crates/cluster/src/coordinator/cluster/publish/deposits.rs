//! Lets a node learn of the messages that it has missed even if their sender dies.
//!
//! A publisher waits for no node that is down, silent or slow. So before it gets its reply, the number of its message
//! is
//! *deposited* with third nodes, the *depositaries*, until as many nodes know of it as would keep a write. A depositary tells the
//! receiver that number once the message has had its time to arrive.

use std::sync::atomic::Ordering;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::pubsub::{Deposit, Lane};
use ringkv_base::ring::NodeNumber;
use ringkv_peer::{Exchange, Health, PeerMessage, PeerReply, PeerRequest, Release};

use super::numbering::{Numbering, is_confirmed};
use crate::replica::FanOut;

/// A depositary tells a number after so many `request_timeout`s. A link holds or carries a message for one at most.
const DELAY_TIMEOUTS: u32 = 2;

/// The deposits that this node has last told their receivers.
#[derive(Default)]
pub(super) struct Depositary {
    told: Vec<(Deposit, Exchange)>,
}

impl Depositary {
    /// Drops the deposits that their receivers have checked, and tells those that are due.
    pub(super) fn pass_on_deposits(&mut self, numbering: Numbering<'_>) {
        let replica = &numbering.0.replica;
        let deposits = &numbering.0.node.subscriptions.deposits;
        for (deposit, exchange) in self.told.drain(..) {
            if is_confirmed(exchange) {
                deposits.remove(deposit);
            }
        }
        let delay = replica.config.request_timeout() * DELAY_TIMEOUTS;
        for deposit in deposits.due(|made_at| made_at.elapsed() >= delay) {
            if replica.topology.member(deposit.receiver).is_none() {
                deposits.remove(deposit);
            } else if let Some(exchange) = numbering.tell_number(deposit.receiver, deposit.number) {
                self.told.push((deposit, exchange));
            }
        }
    }
}

impl Numbering<'_> {
    /// Sends the number of the last message for `receiver` to its depositaries. Returns these with their exchanges.
    #[cold]
    pub(in crate::coordinator) fn deposit(self, receiver: NodeNumber, lane: Lane) -> Vec<(NodeNumber, Exchange)> {
        let position = *self.0.sent_numbers.lock(receiver, lane);
        if position == 0 || !self.0.replica.all_have(Release::V0_7) || is_on(Mutation::NumberIsNotDeposited) {
            return Vec::new();
        }
        let deposit = Deposit { receiver, number: self.number(lane, position) };
        let message = PeerMessage::from(PeerRequest::Deposit(deposit)).repeatable();
        let send = |depositary| (depositary, self.send(depositary, lane, message.clone()));
        self.depositaries_for(receiver).into_iter().map(send).collect()
    }

    /// Deposits the number of the message at `position`, whose arrival `receiver` has failed to confirm. The other
    /// messages of a pipeline then find theirs covered.
    pub(super) async fn deposit_after_failure(self, receiver: NodeNumber, lane: Lane, position: u64) {
        let deposited = self.0.sent_numbers.deposited(receiver, lane);
        if position <= deposited.load(Ordering::Acquire) {
            return;
        }
        let covered = *self.0.sent_numbers.lock(receiver, lane);
        let replies = self.deposit_for([receiver], lane).replies(self.0.until_suspect()).await;
        if replies.values().any(|reply| *reply == Some(PeerReply::Ok)) {
            deposited.fetch_max(covered, Ordering::AcqRel);
        }
    }

    /// Deposits the last numbers of these receivers. This node may be among them, and needs none.
    pub(in crate::coordinator) fn deposit_for(
        self,
        receivers: impl IntoIterator<Item = NodeNumber>,
        lane: Lane,
    ) -> FanOut {
        let mut depositaries = FanOut::default();
        for receiver in receivers.into_iter().filter(|&receiver| receiver != self.0.replica.number) {
            for (depositary, exchange) in self.deposit(receiver, lane) {
                depositaries.add(depositary, exchange);
            }
        }
        depositaries
    }

    /// The linked nodes that are most likely to answer soon, and to reach `receiver`.
    fn depositaries_for(self, receiver: NodeNumber) -> Vec<NodeNumber> {
        let replica = &self.0.replica;
        let mut nodes: Vec<_> = self.0.linked_nodes().filter(|&node| node != receiver).collect();
        nodes.sort_by_key(|&node| {
            let is_silent = self.0.peers.health(node) != Health::Alive;
            (is_silent, replica.broken_links.contains(node, receiver), replica.slow_nodes.contains(node))
        });
        nodes.truncate(usize::from(self.0.quorum().write - 1).max(1));
        nodes
    }
}
