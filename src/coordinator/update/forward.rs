//! Forwards updates to their proposers, and waits for the replies.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use smallvec::SmallVec;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::UpdateCommand;
use super::queue::{QueuedUpdate, ReplyTo};
use super::result::UpdateResult;
use crate::codec::{LARGE_BULK_BYTES, reply};
use crate::coordinator::{ConsistentHashingKvStore, QuorumError};
use crate::peer::{Exchange, LinkFault, LinkState, PeerMessage, PeerReply, PeerRequest, Retry, UpdateRequest};
use crate::replica::{ForwardResult, PendingForward};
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

/// An update that waits for its proposer's reply.
struct Forwarded<'a> {
    /// The proposer, and the entry that waits for its reply; `None`: it is carried out here.
    to: Option<(NodeNumber, PendingForward<'a>)>,
    reply: oneshot::Receiver<ForwardResult>,
}

/// How long to wait for the next reply of one proposer. One that stops replying costs that time once, for all its
/// updates.
struct ReplyDeadline {
    proposer: NodeNumber,
    /// The incarnation that has accepted the updates.
    incarnation: Incarnation,
    ends_at: Instant,
    /// Since when that incarnation has been unreachable, if it is.
    unreachable_since: Option<Instant>,
}

impl ReplyDeadline {
    /// Starts the time, once the proposer has accepted the updates.
    fn start(&mut self, request_timeout: Duration) {
        self.ends_at = Instant::now() + request_timeout * REPLY_TIMEOUTS;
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

/// The updates that are forwarded to one node together.
struct ForwardedBatch {
    to: NodeNumber,
    requests: PeerMessage,
    ids: Vec<u64>,
}

impl ConsistentHashingKvStore {
    /// As [`Self::update`], at the keys' preferred proposers.
    pub(super) async fn forward_updates(&self, commands: &[UpdateCommand]) -> Vec<Bytes> {
        let mut replies: Vec<Option<UpdateResult>> = vec![None; commands.len()];
        for (command, reply) in commands.iter().zip(&mut replies) {
            *reply = self.check_transaction(&command.slots()).err().map(|error| final_error(&error));
        }
        let mut left: Vec<usize> = (0..commands.len()).filter(|&position| replies[position].is_none()).collect();
        let mut refused_by = SmallVec::<[NodeNumber; 4]>::new();
        let deadline = Instant::now() + self.replica.config.request_timeout() * RETRY_TIMEOUTS;
        while !left.is_empty() {
            left = self.forward_all(commands, &left, &mut refused_by, &mut replies).await;
            if Instant::now() >= deadline {
                left.retain(|&position| replies[position].is_none());
            }
        }
        replies.into_iter().map(|result| result.map(|result| result.reply).unwrap_or_default()).collect()
    }

    /// Sends the commands at the positions `left` to their proposers and waits for the replies. Returns those that have
    /// had no effect and that another proposer may carry out. One that was accepted has a reply nevertheless, in case
    /// there is no other proposer.
    async fn forward_all(
        &self,
        commands: &[UpdateCommand],
        left: &[usize],
        refused_by: &mut SmallVec<[NodeNumber; 4]>,
        replies: &mut [Option<UpdateResult>],
    ) -> Vec<usize> {
        let (mut own, mut batches, mut forwarded) = (Vec::new(), Vec::<ForwardedBatch>::new(), Vec::new());
        // Looked up once, so that all updates of a slot get the same proposer.
        let (store, now) = (&self.replica.store, self.replica.wall.now());
        let in_transactions = ascending_slots(
            commands.iter().map(|command| command.slot).filter(|&slot| store.was_in_transaction(slot, now)),
        );
        let named = |&position: &usize| match replies[position].as_ref()?.retry {
            Retry::At(other) => Some((commands[position].slot, other)),
            Retry::Never | Retry::Elsewhere => None,
        };
        let others: Vec<(Slot, NodeNumber)> = left.iter().filter_map(named).collect();
        for &position in left {
            let command = &commands[position];
            let slots = command.slots();
            let is_shared = slots.len() > 1 || in_transactions.binary_search(&command.slot).is_ok();
            let other = others.iter().find(|(slot, _)| *slot == command.slot).map(|(_, other)| *other);
            if let Some(other) = other.filter(|&other| self.is_linked(other) && !refused_by.contains(&other)) {
                forwarded.push((position, self.forward(command, other, &mut own, &mut batches)));
                continue;
            }
            let proposer = match is_shared {
                true => slots.iter().filter_map(|&slot| self.preferred_proposer(slot, true, refused_by)).min(),
                false => self.preferred_proposer(command.slot, false, refused_by),
            };
            if proposer != Some(self.replica.number) && self.proposes_locally(command.slot, commands, refused_by) {
                let (sender, reply) = oneshot::channel();
                let update = QueuedUpdate::new(command.clone(), ReplyTo::Session(sender));
                own.push(QueuedUpdate { may_forward: proposer.is_some(), ..update });
                forwarded.push((position, Forwarded { to: None, reply }));
                continue;
            }
            let Some(proposer) = proposer else {
                let error = QuorumError::TooFewForWrite { reachable: 0, needed: self.quorum().write };
                replies[position].get_or_insert_with(|| final_error(&error));
                continue;
            };
            forwarded.push((position, self.forward(command, proposer, &mut own, &mut batches)));
        }
        self.enqueue_updates(own);
        let mut deadlines: Vec<ReplyDeadline> = batches.iter().map(|batch| self.reply_deadline(batch.to)).collect();
        let exchanges: Vec<(NodeNumber, Vec<u64>, Exchange)> = batches
            .into_iter()
            .map(|ForwardedBatch { to, requests, ids }| (to, ids, self.peers.exchange(to, requests)))
            .collect();
        let mut rejected = Vec::new();
        for (to, ids, exchange) in exchanges {
            rejected.extend(self.rejected_updates(to, ids, exchange, refused_by).await);
        }
        for deadline in &mut deadlines {
            deadline.start(self.replica.config.request_timeout());
        }
        let (mut left, mut refused) = (Vec::new(), Vec::new());
        for (position, Forwarded { to, reply }) in forwarded {
            let rejected = to.as_ref().and_then(|(_, pending)| rejected.iter().find(|(known, _)| *known == pending.id));
            match rejected {
                Some((_, None)) => left.push(position),
                Some((_, Some(error))) => replies[position] = Some(final_error(error)),
                None => {
                    let proposer = to.as_ref().map(|(proposer, _)| *proposer);
                    let reply = self.await_reply(proposer, reply, &mut deadlines).await;
                    if reply.retry != Retry::Never {
                        refused.push(position);
                        let proposer = proposer.unwrap_or(self.replica.number);
                        if !refused_by.contains(&proposer) && reply.retry == Retry::Elsewhere {
                            refused_by.push(proposer);
                        }
                    }
                    replies[position] = Some(reply);
                }
            }
        }
        if !refused.is_empty() {
            requeue_refused(&refused, commands, replies, &mut left);
        }
        left
    }

    /// The first replica of a slot that is reachable and in sync and has not refused. If the slot `is_shared` with others
    /// in transactions, it is the one with the lowest number, so that updates with some keys in common meet at one node.
    fn preferred_proposer(&self, slot: Slot, is_shared: bool, refused_by: &[NodeNumber]) -> Option<NodeNumber> {
        let replicas = self.replica.topology.replicas(slot).as_slice().iter().copied();
        let mut eligible = replicas.filter(|node| self.is_eligible(*node, slot) && !refused_by.contains(node));
        if is_shared { eligible.min() } else { eligible.next() }
    }

    /// The first replica of a slot that is reachable and in sync.
    #[must_use]
    pub fn first_eligible(&self, slot: Slot) -> Option<NodeNumber> {
        self.preferred_proposer(slot, false, &[])
    }

    /// Whether other nodes forward the updates of a slot to this one.
    pub(super) fn is_preferred_proposer(&self, slot: Slot, now: UnixMs) -> bool {
        self.preferred_proposer(slot, self.replica.store.was_in_transaction(slot, now), &[])
            == Some(self.replica.number)
    }

    /// Whether `node` is this one, or a member with a link.
    pub(super) fn is_linked(&self, node: NodeNumber) -> bool {
        node == self.replica.number
            || self.replica.topology.member(node).is_some() && self.peers.link_state(node) == LinkState::Up
    }

    /// Whether this node proposes the updates of `slot` although it is not their preferred proposer.
    fn proposes_locally(&self, slot: Slot, commands: &[UpdateCommand], refused_by: &[NodeNumber]) -> bool {
        self.quorum().replicas > 1
            && !refused_by.contains(&self.replica.number)
            && (!self.is_replica(slot) || self.replica.may_serve_reads(slot))
            && all_propose_locally(slot, commands)
    }

    /// Queues an update if this node is its proposer, else adds it to the message for the proposer.
    fn forward(
        &self,
        command: &UpdateCommand,
        proposer: NodeNumber,
        queued: &mut Vec<QueuedUpdate>,
        batches: &mut Vec<ForwardedBatch>,
    ) -> Forwarded<'_> {
        if proposer == self.replica.number {
            let (sender, reply) = oneshot::channel();
            let mut command = command.clone();
            super::query::take_version(&mut command.args);
            queued.push(QueuedUpdate::new(command, ReplyTo::Session(sender)));
            return Forwarded { to: None, reply };
        }
        self.count_forwarded(command.slot);
        let (pending, reply) = self.replica.forwarded.begin();
        let id = pending.id;
        let position = batches.iter().position(|batch| batch.to == proposer).unwrap_or_else(|| {
            batches.push(ForwardedBatch { to: proposer, requests: PeerMessage::new(), ids: Vec::new() });
            batches.len() - 1
        });
        let ForwardedBatch { requests, ids, .. } = &mut batches[position];
        let is_large = command.args.iter().any(|word| word.len() >= LARGE_BULK_BYTES);
        let words = command.args.iter().map(|word| if is_large { b"" } else { &**word }).collect();
        let request = PeerRequest::Update(UpdateRequest::Forward { id, protocol: command.protocol, command: words });
        if is_large {
            requests.push_with_args(&request, &command.args);
            requests.allow_reordering();
        } else {
            requests.push(&request);
        }
        ids.push(id);
        Forwarded { to: Some((proposer, pending)), reply }
    }

    /// The updates that were not accepted: with `None` if that is certain, so that another proposer may be asked, else
    /// with the error for the client.
    async fn rejected_updates(
        &self,
        to: NodeNumber,
        ids: Vec<u64>,
        exchange: Exchange,
        refused_by: &mut SmallVec<[NodeNumber; 4]>,
    ) -> Vec<(u64, Option<QuorumError>)> {
        let response = exchange.await;
        let (mut replies, mut rejected) = (response.replies.into_iter(), Vec::new());
        for id in ids {
            let reply = replies.next();
            if reply == Some(PeerReply::Ok) {
                continue;
            }
            let is_unknown = reply.is_none() && response.fault.as_ref().is_some_and(LinkFault::was_sent);
            let error = is_unknown.then(|| self.unknown_outcome(to));
            if error.is_none() && !refused_by.contains(&to) {
                refused_by.push(to);
            }
            rejected.push((id, error));
        }
        rejected
    }

    /// The deadline for updates that are being sent to `proposer`. It starts when they are accepted.
    fn reply_deadline(&self, proposer: NodeNumber) -> ReplyDeadline {
        ReplyDeadline {
            proposer,
            incarnation: self.peers.incarnation(proposer),
            ends_at: Instant::now(),
            unreachable_since: None,
        }
    }

    /// Waits for the reply of an update that its proposer has accepted.
    async fn await_reply(
        &self,
        proposer: Option<NodeNumber>,
        mut reply: oneshot::Receiver<ForwardResult>,
        deadlines: &mut [ReplyDeadline],
    ) -> UpdateResult {
        let Some(proposer) = proposer else {
            return reply.await.map_or_else(|_| final_error(&self.unknown_outcome(self.replica.number)), Into::into);
        };
        let request_timeout = self.replica.config.request_timeout();
        if let Some(deadline) = deadlines.iter_mut().find(|deadline| deadline.proposer == proposer) {
            while let Some(next_check) = deadline.next_check(request_timeout) {
                let result = timeout_at(next_check, &mut reply).await;
                match result {
                    Ok(Ok(reply)) => {
                        deadline.extend(request_timeout);
                        return reply.into();
                    }
                    Ok(Err(_)) => break,
                    Err(_) => {
                        let is_reachable = self.peers.link_state(proposer) == LinkState::Up
                            && self.peers.incarnation(proposer) == deadline.incarnation;
                        deadline.set_reachable(is_reachable);
                    }
                }
            }
        }
        // The reply may have come during the wait for another proposer.
        reply.try_recv().map_or_else(|_| final_error(&self.unknown_outcome(proposer)), Into::into)
    }

    /// The error for an update whose proposer does not reply any more.
    pub(super) fn unknown_outcome(&self, proposer: NodeNumber) -> QuorumError {
        let reason = Some(format!("{}, which carries it out, does not answer", self.name(proposer)));
        QuorumError::Indeterminate { acks: 0, needed: self.quorum().write, reason }
    }
}

/// An error of this node as the result of an update.
fn final_error(error: &impl std::error::Error) -> UpdateResult {
    UpdateResult::reply(error_reply(error))
}

/// Adds the commands `refused` to those `left` for another proposer, except where a later one of their keys has been
/// carried out: they would take effect after it. For deletions the order makes no difference.
fn requeue_refused(
    refused: &[usize],
    commands: &[UpdateCommand],
    replies: &[Option<UpdateResult>],
    left: &mut Vec<usize>,
) {
    let mut done = BTreeSet::<&Bytes>::new();
    for (position, UpdateCommand { slot, keys, .. }) in commands.iter().enumerate().rev() {
        let is_in_order = || !keys.iter().any(|key| done.contains(key)) || all_propose_locally(*slot, commands);
        if refused.binary_search(&position).is_ok() && is_in_order() {
            left.push(position);
        } else if replies[position].is_some() && !left.contains(&position) {
            done.extend(keys);
        }
    }
    left.sort_unstable();
}

/// Whether the coordinator may propose the updates of `slot`: all or none, since they have to keep their order.
fn all_propose_locally(slot: Slot, commands: &[UpdateCommand]) -> bool {
    commands.iter().filter(|command| command.slot == slot).all(|command| command.propose_locally)
}

/// An error as a reply.
pub(super) fn error_reply(error: &impl std::error::Error) -> Bytes {
    reply::encoded_error(error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Protocol;

    #[test]
    fn a_refused_update_is_repeated_unless_a_later_one_of_its_key_is_done() {
        let commands = ["{t}a", "{t}b", "{t}a", "{t}c"].map(|key| UpdateCommand {
            slot: Slot::of_key(key.as_bytes()),
            keys: [key.into()].into(),
            args: Vec::new(),
            protocol: Protocol::Resp2,
            update_fn: |_, _| {},
            propose_locally: false,
        });
        let mut left = Vec::new();
        requeue_refused(&[0, 1], &commands, &vec![Some(UpdateResult::reply(Bytes::new())); 4], &mut left);
        assert_eq!(left, [1]);
    }
}
