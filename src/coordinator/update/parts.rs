//! Sends the parts of a large transaction, and renews its intents. `proposal/large.rs` decides what the parts are.

use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;
use tokio_util::task::AbortOnDropHandle;

use super::cluster_view::ClusterView;
use super::proposal::{Parts, Proposal};
use super::renewals::keep_renewing;
use super::{UpdateEngine, driver};
use crate::coordinator::ConsistentHashingKvStore;
use crate::coordinator::batch::Batch;
use crate::coordinator::writes::watermark_guard::WatermarkGuard;
use crate::mutation::{Mutation, is_on};
use crate::peer::{Exchange, PeerMessage, PeerReply, PeerRequest, TransactionRequest};
use crate::ring::NodeNumber;
use crate::store::IntentPart;
use crate::task;
use crate::version::Version;

/// Keeps the watermark below the ballot of a large transaction, and renews its intents, until it is dropped.
pub(super) struct LargeAttempt<'a> {
    _guard: WatermarkGuard<'a>,
    _renewals: AbortOnDropHandle<()>,
}

/// A part that this node has noted, and that is on its way to the others.
struct SentPart {
    own_reply: PeerReply,
    exchanges: SmallVec<[Exchange; 4]>,
}

impl<'a> LargeAttempt<'a> {
    /// Draws the ballot, and prepares all keys of a proposal. If a part is not confirmed, the attempt ends with a conflict.
    pub(super) async fn prepare(proposal: &mut Proposal, engine: &'a UpdateEngine) -> Self {
        let coordinator = &engine.coordinator;
        let transaction = Arc::clone(proposal.transaction().expect("a large proposal is a transaction"));
        let (ballot, guard) = draw_ballot(coordinator);
        let ballot = *transaction.ballot.get_or_init(|| ballot);
        let renewals =
            AbortOnDropHandle::new(tokio::spawn(task::boxed(keep_renewing(Arc::clone(coordinator), ballot))));
        let cluster = ClusterView::of(&coordinator.replica);
        let mut parts = Parts::new(proposal, ballot, &cluster);
        while let Some(part) = parts.next_part(proposal, &cluster) {
            let sent = part.intent.map(|intent| {
                let names = part.positions.iter().map(|&position| proposal.key_at(position).1);
                SentPart::send(coordinator, &transaction.participants, intent, names)
            });
            if part.is_prepared {
                let prepares = driver::prepares(coordinator, proposal, part.positions.iter().copied()).collect();
                let completions = Batch::run_step(coordinator, prepares, true).await;
                driver::step(engine, |context| parts.prepared(proposal, &part, completions, context));
            }
            if let Some(sent) = sent {
                let confirmation = sent.confirm(ballot).await;
                parts.noted(proposal, &part, confirmation);
            }
        }
        Self { _guard: guard, _renewals: renewals }
    }
}

impl SentPart {
    /// Has the participants note these keys.
    fn send<'k>(
        coordinator: &ConsistentHashingKvStore,
        participants: &[NodeNumber],
        part: IntentPart,
        names: impl Iterator<Item = &'k Bytes> + Clone,
    ) -> Self {
        let replica = &coordinator.replica;
        let IntentPart { ballot, settles, before, total } = part;
        let keys = names.clone().map(|name| &name[..]).collect();
        let request = PeerRequest::Transaction(TransactionRequest::Part { ballot, settles, before, total, keys });
        let send = |&node: &NodeNumber| {
            let mut message = PeerMessage::new();
            message.push(&request);
            coordinator.peers.exchange(node, message)
        };
        let exchanges = participants.iter().filter(|&&node| node != replica.number).map(send).collect();
        Self { own_reply: replica.note_part(part, names.map(|name| &name[..]), replica.wall.now()), exchanges }
    }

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
    let replica = &coordinator.replica;
    let now = replica.wall.now();
    let mut in_flight = coordinator.stamp_lock.lock();
    let time = replica.clock.tick(now);
    let batch = in_flight.begin(time, time);
    (Version::new(time, replica.number, replica.incarnation()), WatermarkGuard::new(coordinator, batch, now))
}
