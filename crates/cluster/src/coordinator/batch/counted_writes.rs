//! Plain writes, whose acks are only counted: a write is done once W replicas have stored it.
//!
//! Nearly every write needs no more. At the first reply that is not an ack, it gets a state machine ([`WriteProgress`])
//! that knows all that has happened so far, and the others of its batch stay counted. Only if a peer was known to be
//! syncing, its reply that it still is changes nothing: the quorum does not need it.

use ringkv_base::record::Record;
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Hlc, Version};
use ringkv_peer::{BatchedWrite, PeerMessage, PeerReply, PeerRequest, PeerResponse};
use smallvec::SmallVec;

use super::Batch;
use super::counted_reads::SingleReply;
use crate::coordinator::batch::in_flight_messages::{InFlightMessage, ReplyMap};
use crate::coordinator::batch::message_builder::{
    MessageBuilder, ReplyTarget, RequestKind, SHARED_BYTES_MAX, SharedRequests, may_share, message_bytes, push_missed,
};
use crate::coordinator::batch::operation_state::{CountedWrite, OperationState, Progress};
use crate::coordinator::batch::replica_plan::PlannedPeer;
use crate::coordinator::writes::write::{WriteProgress, WriteReply};
use crate::coordinator::{Outcome, QuorumError, ReplacedRecord};
use crate::replica::MissedWrites;

/// The peers that all writes of a batch go to.
pub(super) type CommonPeers = SmallVec<[PlannedPeer; 4]>;

impl Batch<'_> {
    /// The peers to which the whole batch can go as one message that is encoded once. `None` unless it has only plain
    /// writes with the same replicas, of which enough count.
    pub(super) fn common_peers(&mut self) -> Option<CommonPeers> {
        if !self.is_counted || self.has_reads {
            return None;
        }
        let peers = self.plan.common_peers(self.operations.iter().map(|state| state.slot))?;
        let eligible: u16 = peers.iter().map(|peer| u16::from(peer.is_eligible)).sum();
        let here = u16::from(self.coordinator.is_replica(self.operations.first()?.slot));
        (eligible + here >= self.quorum.write).then_some(peers)
    }

    /// Stamps a plain write and adds it to the messages for its replicas. Called under the stamp lock. `None` if too
    /// few replicas are reachable: then it fails, and nothing is written anywhere.
    pub(super) fn start_write(&mut self, operation: usize, builder: &mut MessageBuilder, now: UnixMs) -> Option<Hlc> {
        let (reachable, needed) = (self.plan.eligible_count(self.operations[operation].slot), self.quorum.write);
        if reachable < needed {
            self.complete(operation, Outcome::Failed(QuorumError::TooFewForWrite { reachable, needed }).into());
            return None;
        }
        let stamp = self.stamp_counted(operation, now);
        let OperationState { slot, key, progress } = &self.operations[operation];
        let Progress::CountedWrite(write) = progress else { return None };
        let target = ReplyTarget { operation, kind: RequestKind::Write { attempt: 1 } };
        let record = Record::new(key, write.value.as_ref(), write.expires_at);
        builder.push_write(&mut self.plan, *slot, (record, write.version), false, target);
        stamp
    }

    /// Stamps a counted write and stores it here if this node is a replica. Called under the stamp lock.
    #[inline]
    pub(super) fn stamp_counted(&mut self, operation: usize, now: UnixMs) -> Option<Hlc> {
        let (coordinator, replica) = (self.coordinator, &self.coordinator.replica);
        let OperationState { slot, key, progress } = &mut self.operations[operation];
        let Progress::CountedWrite(write) = progress else { return None };
        if coordinator.is_replica(*slot) {
            // Checked before the write: a slot knows the promises of an earlier incarnation only once it is in sync.
            write.is_acked_here = replica.may_ack(*slot);
            let record = Record::new(key, write.value.as_ref(), write.expires_at);
            let replaced;
            (write.version, replaced) = coordinator.store_bytes_local(*slot, record, write.is_acked_here, now);
            if write.is_acked_here && replica.defers_ack(key, write.version) {
                (write.is_acked_here, write.is_deferred_here, self.is_counted) = (false, true, false);
            } else if write.is_acked_here {
                (write.replaced, write.acks) = (replaced, 1);
            }
        } else {
            write.version = replica.next_id_at(now);
        }
        Some(write.version.hlc())
    }

    /// Sends the stamped writes to these peers, which all get the same bytes.
    pub(super) fn broadcast(&mut self, peers: &CommonPeers) {
        let (mut message, shared) = encode(&self.operations);
        let are_hints_kept = self.coordinator.replica.hints.is_enabled();
        let mut left = peers.iter().filter(|peer| peer.incarnation.is_some()).count();
        for &PlannedPeer { node, incarnation, .. } in peers {
            if incarnation.is_some() {
                left -= 1;
                // The last one gets the message itself.
                let message = if left == 0 { std::mem::take(&mut message) } else { message.clone() };
                let exchange = self.coordinator.peers.exchange(node, message);
                let reply_map = ReplyMap::of_all_writes(shared.clone());
                self.in_flight.push(InFlightMessage { to: node, reply_map, exchange });
            } else if are_hints_kept {
                let mut missed = MissedWrites::default();
                for OperationState { key, progress, .. } in &self.operations {
                    if let Progress::CountedWrite(write) = progress {
                        push_missed(
                            &mut missed,
                            Record::new(key, write.value.as_deref(), write.expires_at),
                            write.version,
                        );
                    }
                }
                self.hints().add(node, missed);
            }
        }
    }

    /// Completes the writes that have enough acks already: with W = 1, this node's own is enough.
    pub(super) fn complete_acked(&mut self) {
        let needed = self.quorum.write;
        if needed == 1 {
            self.pending -=
                self.operations.iter_mut().filter_map(|state| state.complete_if_acked(needed).then_some(())).count();
        }
    }

    /// Counts the acks of a peer that has stored every write of its message. False, and nothing is counted, if the
    /// replies have to be handled one by one.
    pub(super) fn count_acks(&mut self, from: NodeNumber, reply_map: &ReplyMap, response: &PeerResponse) -> bool {
        let is_ok = |reply: &PeerReply| matches!(reply, PeerReply::Ok);
        if !self.is_counted || self.has_reads || response.fault.is_some() || !response.replies.iter().all(is_ok) {
            return false;
        }
        let needed = self.quorum.write;
        self.pending -= match reply_map.is_of_all_writes {
            true => self.operations.iter_mut().map(|state| usize::from(state.ack(needed))).sum::<usize>(),
            false => {
                let acked = reply_map.targets.iter().map(|target| self.operations[target.operation].ack(needed));
                acked.map(usize::from).sum()
            }
        };
        self.responded.push(from);
        true
    }

    /// Counts one more ack of a write.
    fn ack(&mut self, operation: usize) {
        self.pending -= usize::from(self.operations[operation].ack(self.quorum.write));
    }

    /// Counts the reply of `from` to a plain write. Returns it if the write gets a state machine because of it.
    pub(super) fn count_write(&mut self, operation: usize, reply: SingleReply) -> Option<SingleReply> {
        let Progress::CountedWrite(write) = &mut self.operations[operation].progress else { return Some(reply) };
        match reply {
            Some(Ok(PeerReply::Ok)) => self.ack(operation),
            Some(Ok(PeerReply::Prior { version, live })) => {
                write.replaced = write.replaced.max(ReplacedRecord { version, live });
                self.ack(operation);
            }
            other => {
                self.recover_write(operation);
                return Some(other);
            }
        }
        None
    }

    /// Gives a counted write a state machine that knows all that has happened so far.
    pub(super) fn recover_write(&mut self, operation: usize) {
        let (coordinator, plan) = (self.coordinator, &mut self.plan);
        let OperationState { slot, progress: stage, .. } = &mut self.operations[operation];
        let Progress::CountedWrite(write) = stage else { return };
        let mut progress = Box::new(WriteProgress::new(self.quorum, coordinator.quorum()));

        progress.stamp(write.version);
        for (position, &node) in plan.replicas(*slot).iter().enumerate() {
            let (incarnation, reply) = if node == coordinator.replica.number {
                (coordinator.replica.incarnation(), (!write.is_deferred_here).then_some(write.is_acked_here))
            } else {
                let peer = plan.peer(node);
                let Some(incarnation) = peer.incarnation else { continue };
                // A refusal gives a write its state machine at once, so a peer that has replied has stored those still
                // counted.
                (incarnation, self.responded.contains(&node).then_some(true))
            };
            progress.sent(position, incarnation);
            match reply {
                Some(true) => progress.answered(position, 1, WriteReply::Acked(write.replaced)),
                Some(false) => {
                    progress.answered(
                        position,
                        1,
                        WriteReply::Uncounted(format!("{} is syncing", coordinator.name(node))),
                    );
                }
                None => {}
            }
        }
        let (value, expires_at) = (write.value.take(), write.expires_at);
        *stage = Progress::Write { progress, value, expires_at };
        self.is_counted = false;
    }
}

/// Encodes these writes as one message, and names its requests with several.
fn encode(operations: &[OperationState]) -> (PeerMessage, SharedRequests) {
    let mut message = PeerMessage::with_capacity(operations.iter().map(encoded_bytes).sum());
    let (mut shared, mut first) = (SharedRequests::new(), 0);
    while first < operations.len() {
        let request = &operations[first..first + request_len(&operations[first..])];
        if request.len() > 1 {
            shared.push((first, request.len()));
            message.push_writes(request.iter().map(version), |out| {
                for OperationState { key, progress, .. } in request {
                    BatchedWrite::encode_record(key, progress.value().map(AsRef::as_ref).unwrap_or_default(), out);
                }
            });
        } else if let [OperationState { key, progress: Progress::CountedWrite(write), .. }] = request {
            let CountedWrite { value, expires_at, version, .. } = write;
            match value {
                Some(value) => message.push_write(Record::new(key, value, *expires_at), *version),
                None => {
                    message
                        .push(&PeerRequest::Write { record: Record::new(key, None, *expires_at), version: *version });
                }
            }
        }
        first += request.len();
    }
    message.return_unacked();
    (message, shared)
}

/// How many of these writes share the first request.
fn request_len(operations: &[OperationState]) -> usize {
    let (mut count, mut bytes) = (1, encoded_bytes(&operations[0]));
    while may_share_request(&operations[0])
        && bytes < SHARED_BYTES_MAX
        && let Some(next) = operations.get(count)
        && may_share_request(next)
        && BatchedWrite::may_follow(version(next), version(&operations[count - 1]))
    {
        (count, bytes) = (count + 1, bytes + encoded_bytes(next));
    }
    count
}

fn may_share_request(state: &OperationState) -> bool {
    matches!(&state.progress, Progress::CountedWrite(CountedWrite { value: Some(value), expires_at, .. }) if may_share(value, *expires_at))
}

/// Approximate size of a message with this write.
fn encoded_bytes(state: &OperationState) -> usize {
    message_bytes(&state.key, state.progress.value())
}

fn version(state: &OperationState) -> Version {
    match &state.progress {
        Progress::CountedWrite(write) => write.version,
        _ => Version::default(),
    }
}
