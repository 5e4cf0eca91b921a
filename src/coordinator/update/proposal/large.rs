//! Large transactions: those with more keys than one message can carry within `request_timeout`.
//!
//! Their keys are noted and prepared in *parts*, each of which is sent when all replicas have answered the one before. So other
//! requests pass between the parts. These rules keep a large transaction atomic:
//!
//! * Only the nodes that could be reached at first take part, and each has to confirm every part. So every promise that counts is
//!   from a replica that knows all keys (`store/updates/large_intents.rs`).
//! * It always has a commit record (`../distributed.rs`), so its keys can be written one by one.
//! * Whoever settles it writes only the keys that the record changes or that too few replicas show, and these one by one, too. But
//!   a small transaction may have no record. So the keys of each small one that a replica has met are settled together, as always.

use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::{KeyState, Proposal, ProposalKey};
use crate::coordinator::batch::Batch;
use crate::coordinator::writes::watermark_guard::WatermarkGuard;
use crate::coordinator::{ConsistentHashingKvStore, UpdateEngine};
use crate::mutation::{Mutation, is_on};
use crate::peer::{Exchange, PeerMessage, PeerReply, PeerRequest, TransactionRequest};
use crate::ring::NodeNumber;
use crate::store::IntentPart;
use crate::task;
use crate::version::Version;

/// How often a large transaction is renewed in each `request_timeout`.
const RENEWALS_PER_TIMEOUT: u32 = 8;

/// Keeps the watermark below the ballot of a large transaction, and renews its intents, until it is dropped.
pub(in crate::coordinator::update) struct LargeAttempt<'a> {
    _guard: WatermarkGuard<'a>,
    _renewals: AbortOnDropHandle<()>,
}

/// Sends the parts of one attempt.
struct PartSender<'a> {
    proposal: &'a mut Proposal,
    engine: &'a UpdateEngine,
    participants: &'a [NodeNumber],
    ballot: Version,
}

/// A part that this node has noted, and that is on its way to the others.
struct SentPart {
    own_reply: PeerReply,
    exchanges: SmallVec<[Exchange; 4]>,
}

impl<'a> LargeAttempt<'a> {
    /// Draws the ballot, and prepares all keys of a proposal. If a part is not confirmed, the attempt ends with a conflict.
    pub(in crate::coordinator::update) async fn prepare(proposal: &mut Proposal, engine: &'a UpdateEngine) -> Self {
        let transaction = proposal.transaction.clone().expect("a large proposal is a transaction");
        let (ballot, guard) = draw_ballot(&engine.coordinator);
        let ballot = *transaction.ballot.get_or_init(|| ballot);
        let renewals =
            AbortOnDropHandle::new(tokio::spawn(task::boxed(renew(Arc::clone(&engine.coordinator), ballot))));
        let mut sender = PartSender { proposal, engine, participants: &transaction.participants, ballot };
        let sent = match transaction.settles {
            true => sender.send_settling_parts().await,
            false => sender.send_parts().await,
        };
        if let Err(in_the_way) = sent {
            proposal.keys[0].state = KeyState::Conflict(in_the_way);
        }
        // Otherwise each attempt might find further keys that need force.
        if proposal.keys.iter().any(|key| key.options.force) {
            proposal.keys.iter_mut().for_each(|key| key.options.force = true);
        }
        proposal.awaited = 0;
        Self { _guard: guard, _renewals: renewals }
    }
}

impl PartSender<'_> {
    /// Has the keys noted and prepared. The error is the ballot in the way: that of another transaction, or its own if a replica
    /// is lost.
    async fn send_parts(&mut self) -> Result<(), Version> {
        let (ballot, total) = (self.ballot, self.proposal.keys.len());
        let mut part = IntentPart { ballot, settles: false, before: 0, total };
        // The keys that others write come first, before the ballot has grown old.
        let (urgent, others) = self.partition_keys(|key| key.is_contended || key.is_commit_record());
        for positions in self.parts_of([urgent, others].concat()) {
            let sent = self.send_part(part, &positions);
            let may_succeed = self.prepare_part(&positions).await;
            if let Err(in_the_way) = sent.confirm(ballot).await {
                for position in positions {
                    self.proposal.keys[position].is_contended = true;
                }
                return Err(in_the_way);
            } else if !may_succeed {
                break;
            }
            part.before += positions.len();
        }
        Ok(())
    }

    /// The same for a transaction that settles others. It gets promises beside their intents only once it has all their keys.
    async fn send_settling_parts(&mut self) -> Result<(), Version> {
        let (ballot, total, mut together) = (self.ballot, self.proposal.keys.len(), Vec::new());
        let mut part = IntentPart { ballot, settles: true, before: 0, total };
        let (records, others) = self.partition_keys(ProposalKey::is_commit_record);
        for positions in self.parts_of([records, others].concat()) {
            together.extend(self.send_part(part, &positions).confirm(ballot).await?);
            part.before += positions.len();
        }
        together.sort_unstable();
        for key in &mut self.proposal.keys {
            let is_together = together.binary_search(&key.name).is_ok() && !is_on(Mutation::SmallIsSettledInParts);
            key.is_settled_alone = !is_together && !key.is_commit_record();
        }
        // What is written together needs the promises of the same replicas, so it is prepared in one message.
        let (alone, at_once) = self.partition_keys(|key| key.is_settled_alone);
        let (urgent, others): (Vec<_>, Vec<_>) =
            alone.into_iter().partition(|&position| self.proposal.keys[position].is_contended);
        for positions in std::iter::once(at_once).chain(self.parts_of([urgent, others].concat())) {
            if !self.prepare_part(&positions).await {
                break;
            }
        }
        Ok(())
    }

    /// The positions of the keys for which `is_first` holds, and those of the others.
    fn partition_keys(&self, is_first: impl Fn(&ProposalKey) -> bool) -> (Vec<usize>, Vec<usize>) {
        (0..self.proposal.keys.len()).partition(|&position| is_first(&self.proposal.keys[position]))
    }

    /// Divides the positions of keys into parts.
    fn parts_of(&self, positions: Vec<usize>) -> Vec<Vec<usize>> {
        let (mut parts, mut left) = (Vec::new(), positions.into_iter());
        while left.len() > 0 {
            let len = self
                .engine
                .coordinator
                .part_len(left.as_slice().iter().map(|&position| self.proposal.keys[position].name.len()));
            parts.push(left.by_ref().take(len).collect());
        }
        parts
    }

    /// Prepares the keys at these positions. False if one of them has no quorum.
    async fn prepare_part(&mut self, positions: &[usize]) -> bool {
        let prepares = self.proposal.prepares(self.engine, positions.iter().copied()).collect();
        for (&position, completion) in
            positions.iter().zip(Batch::run_step(&self.engine.coordinator, prepares, true).await)
        {
            self.proposal.complete(Some(position), completion);
            let key = &mut self.proposal.keys[position];
            key.is_contended |= !matches!(&key.state, KeyState::Seen { prepared, .. } if prepared.base() < self.ballot);
        }
        !positions.iter().any(|&position| matches!(self.proposal.keys[position].state, KeyState::Failed(_)))
    }

    /// Has the participants note the keys at these positions.
    fn send_part(&self, part: IntentPart, positions: &[usize]) -> SentPart {
        let (replica, IntentPart { ballot, settles, before, total }) = (&self.engine.replica, part);
        let names = || positions.iter().map(|&position| &self.proposal.keys[position].name);
        let keys = names().map(|name| &name[..]).collect();
        let request = PeerRequest::Transaction(TransactionRequest::Part { ballot, settles, before, total, keys });
        let send = |&node: &NodeNumber| {
            let mut message = PeerMessage::new();
            message.push(&request);
            self.engine.coordinator.peers.exchange(node, message)
        };
        let exchanges = self.participants.iter().filter(|&&node| node != replica.number).map(send).collect();
        SentPart { own_reply: replica.note_part(part, names().cloned(), replica.wall.now()), exchanges }
    }
}

impl SentPart {
    /// Waits until all have noted it, and returns the keys of the small transactions that they have met.
    async fn confirm(self, ballot: Version) -> Result<Vec<Bytes>, Version> {
        let keys_of = |reply: Option<PeerReply>| match reply {
            Some(PeerReply::Intents(intents)) => Ok(intents.into_iter().flat_map(|intent| intent.keys).collect()),
            _ if is_on(Mutation::PartIsNotConfirmed) => Ok(Vec::new()),
            Some(PeerReply::Promised(other)) => Err(other),
            _ => Err(ballot),
        };
        let mut keys: Vec<Bytes> = keys_of(Some(self.own_reply))?;
        for exchange in self.exchanges {
            keys.extend(keys_of(exchange.await.replies.pop())?);
        }
        Ok(keys)
    }
}

/// A new ballot, and the guard that keeps the watermark below it.
fn draw_ballot(coordinator: &ConsistentHashingKvStore) -> (Version, WatermarkGuard<'_>) {
    let (replica, now) = (&coordinator.replica, coordinator.replica.wall.now());
    let mut in_flight = coordinator.stamp_lock.lock();
    let time = replica.clock.tick(now);
    let batch = in_flight.begin(time, time);
    (Version::new(time, replica.number, replica.incarnation()), WatermarkGuard::new(coordinator, batch, now))
}

/// Tells all nodes again and again that the transaction under `ballot` goes on: its replicas, and those whose clients wait for it.
async fn renew(coordinator: Arc<ConsistentHashingKvStore>, ballot: Version) {
    let replica = &coordinator.replica;
    loop {
        sleep(replica.config.request_timeout() / RENEWALS_PER_TIMEOUT).await;
        replica.renew_transaction(ballot, replica.wall.now());
        let nodes: Vec<NodeNumber> = replica.topology.numbers().collect();
        coordinator.tell_participants(&nodes, TransactionRequest::Renew { ballot });
    }
}
