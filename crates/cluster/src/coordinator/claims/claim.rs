//! The claim of one request of this node, and the messages by which all nodes learn of it.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::timeouts::{CLAIM_RENEWALS, RENEWALS_PER_TIMEOUT};
use ringkv_base::util::task;
use ringkv_base::version::{Hlc, Version};
use ringkv_peer::{ClaimRequest, ClaimedKeys, Health, PeerReply, ServerRequest};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::table::ClaimId;
use crate::coordinator::ConsistentHashingKvStore;
use crate::replica::FanOut;

/// An update that was under way at another node ends within so many round trips.
const UNDER_WAY_ROUND_TRIPS: usize = 4;

/// Makes later requests for some keys wait at all nodes, until it is dropped. It expires unless it is announced again and again.
pub(in crate::coordinator) struct Claim<C: Deref<Target = ConsistentHashingKvStore>> {
    coordinator: C,
    id: ClaimId,
    /// Its keys, and how many parts have been sent since it has got them.
    keys: Mutex<(ClaimedKeys, usize)>,
}

/// A claim that a task renews, for a request that is too busy to do so.
pub(in crate::coordinator) struct RenewedClaim {
    pub(in crate::coordinator) claim: Arc<Claim<Arc<ConsistentHashingKvStore>>>,
    _renewals: AbortOnDropHandle<()>,
}

impl RenewedClaim {
    /// As [`Claim::new`].
    pub(in crate::coordinator) fn new(coordinator: &Arc<ConsistentHashingKvStore>, age: Version) -> Self {
        let claim = Arc::new(Claim::new(Arc::clone(coordinator), age));
        let (renewed, interval) = (Arc::downgrade(&claim), renewal_interval(coordinator));
        let renewals = tokio::spawn(task::boxed(async move {
            loop {
                sleep(interval).await;
                let Some(claim) = renewed.upgrade() else { return };
                claim.announce();
            }
        }));
        Self { claim, _renewals: AbortOnDropHandle::new(renewals) }
    }
}

impl<C: Deref<Target = ConsistentHashingKvStore>> Claim<C> {
    /// A claim without keys, for a request of this `age`.
    pub(in crate::coordinator) fn new(coordinator: C, age: Version) -> Self {
        let id = ClaimId { age, serial: coordinator.replica.next_id().hlc().0 };
        Self { coordinator, id, keys: Mutex::default() }
    }

    /// Gives it these keys. [`Self::announce`] or [`Self::confirm`] has to follow.
    pub(in crate::coordinator) fn set_keys(&self, keys: &mut dyn Iterator<Item = &[u8]>) {
        *self.keys.lock() = (ClaimedKeys::of(keys), 0);
    }

    /// Returns when the nodes that answer in time have it, and this node's clock is above all that they have stamped before.
    /// If it `awaits_writes`, these also get some time to arrive.
    pub(in crate::coordinator) async fn confirm(&self, awaits_writes: bool) {
        let coordinator = &*self.coordinator;
        let replica = &coordinator.replica;
        for _ in 0..UNDER_WAY_ROUND_TRIPS {
            let mut has_writes = false;
            for (_, reply) in self.announce().replies(coordinator.until_suspect()).await {
                let clock = match reply {
                    Some(PeerReply::Integer(clock)) => Hlc(clock),
                    Some(PeerReply::Unstable(version)) => {
                        has_writes = true;
                        version.hlc()
                    }
                    _ => continue,
                };
                // If that clock is too far ahead, replicas refuse its writes anyway.
                let _ = replica.clock.observe(clock, replica.wall.now());
            }
            if !(has_writes && awaits_writes) {
                return;
            }
        }
    }

    /// Renews it until `work` has ended.
    pub(in crate::coordinator) async fn renew_during<T>(&self, mut work: impl Future<Output = T> + Unpin) -> T {
        loop {
            match timeout(renewal_interval(&self.coordinator), &mut work).await {
                Ok(result) => return result,
                Err(_) => drop(self.announce()),
            }
        }
    }

    /// Tells all nodes of it: of all its keys at first, and then of one part after the other.
    /// Returns the messages whose responses are worth waiting for.
    pub(in crate::coordinator) fn announce(&self) -> FanOut {
        let (keys, sent) = &mut *self.keys.lock();
        loop {
            let part = keys.parts().get(*sent % keys.parts().len().max(1)).map_or(&[][..], |part| part);
            let messages = announce(&self.coordinator, self.id, part);
            *sent += 1;
            if *sent >= keys.parts().len() {
                return messages;
            }
        }
    }
}

impl<C: Deref<Target = ConsistentHashingKvStore>> Drop for Claim<C> {
    fn drop(&mut self) {
        announce(&self.coordinator, self.id, &[]);
    }
}

/// Tells all nodes of a part of a claim. Returns the messages whose responses are worth waiting for.
fn announce(coordinator: &ConsistentHashingKvStore, id: ClaimId, keys: &[u8]) -> FanOut {
    let ConsistentHashingKvStore { replica, peers, .. } = coordinator;
    note(coordinator, id, keys, false);
    let is_unreached = |&node: &NodeNumber| node != replica.number && peers.health(node) != Health::Alive;
    let unreached = replica.topology.numbers().filter(is_unreached).collect();
    let message = ServerRequest::Claim(ClaimRequest { age: id.age, serial: id.serial, keys, unreached }).into();
    let is_awaited = |node: &NodeNumber| !is_unreached(node) && !replica.slow_nodes.contains(*node);
    let (awaited, others): (Vec<_>, Vec<_>) = coordinator.linked_nodes().partition(is_awaited);
    drop(FanOut::to_all(&**peers, others, &message));
    FanOut::to_all(&**peers, awaited, &message)
}

fn renewal_interval(coordinator: &ConsistentHashingKvStore) -> Duration {
    coordinator.replica.config.request_timeout() / RENEWALS_PER_TIMEOUT
}

/// Serves `RCLAIM` of the peer `from`.
pub fn serve(coordinator: &ConsistentHashingKvStore, from: NodeNumber, request: &ClaimRequest<'_>) -> PeerReply {
    let (replica, &ClaimRequest { age, serial, keys, ref unreached }) = (&coordinator.replica, request);
    if !unreached.is_empty() && !is_on(Mutation::ClaimIsNotPassedOn) {
        let message = ServerRequest::Claim(ClaimRequest { age, serial, keys, unreached: Vec::new() }).into();
        let nodes = coordinator.linked_nodes().filter(|node| unreached.contains(node));
        // If it is lost, the next renewal brings it, or the claim expires.
        drop(FanOut::to_all(&*coordinator.peers, nodes, &message));
    }
    // If its age is too far ahead, the requests of this node count as older.
    let _ = replica.clock.observe(age.hlc(), replica.wall.now());
    let noted = note(coordinator, ClaimId { age, serial }, keys, from != age.node());
    let has_earlier_writes = coordinator.stamp_lock.lock().oldest().is_some_and(|oldest| oldest <= noted);
    let clock = replica.next_id();
    if has_earlier_writes { PeerReply::Unstable(clock) } else { PeerReply::Integer(clock.hlc().0) }
}

/// Notes a claim here, or its end if it has no keys. Returns this node's clock at the time when it first arrived.
fn note(coordinator: &ConsistentHashingKvStore, id: ClaimId, part: &[u8], is_passed_on: bool) -> Hlc {
    let ConsistentHashingKvStore { replica, claims, .. } = coordinator;
    let expires_at = Instant::now() + renewal_interval(coordinator) * CLAIM_RENEWALS;
    if part.is_empty() {
        claims.end(|table| table.end(id, is_passed_on.then_some(expires_at)));
        return Hlc::default();
    }
    claims.change(|table| table.note(id, part, expires_at, replica.clock.last()))
}
