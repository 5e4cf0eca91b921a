//! A single read by a node that is no replica of the key: what a client without a pipeline costs there.
//!
//! The read asks one replica, and the record in the reply is the outcome: nothing has to be built or routed. Without a
//! record, or if the reply takes long, the read continues as a [`Batch`].

use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::topology::Quorum;
use ringkv_base::util::phases;
use ringkv_peer::{Exchange, PeerMessage, PeerReply, PeerRequest, PeerResponse, ReadRecord};
use smallvec::smallvec;

use super::Batch;
use crate::coordinator::batch::in_flight_messages::{InFlightMessage, ReplyMap};
use crate::coordinator::batch::message_builder::{ReplyTarget, RequestKind};
use crate::coordinator::batch::operation_state::{OperationState, Progress};
use crate::coordinator::reads::counted_read::CountedRead;
use crate::coordinator::reads::replica_choice::{asking_order, piggyback_mask};
use crate::coordinator::reads::speculative_retry::SpeculativeRetry;
use crate::coordinator::writes::write_group::Waiters;
use crate::coordinator::{ConsistentHashingKvStore, Operation, OperationKind, Operations, Outcome};

/// The size of a read request without its key.
const REQUEST_BYTES: usize = 40;

/// A read that was sent to one replica.
pub(super) struct SingleRead<'a> {
    coordinator: &'a ConsistentHashingKvStore,
    quorum: Quorum,
    operation: Operation,
    /// The replica that was asked, and its position in the preference list.
    asked: (NodeNumber, usize),
    exchange: Exchange,
    started_at: UnixMs,
}

impl<'a> SingleRead<'a> {
    /// Starts the operation if it is the only one, a read with R = 1, and this node is no replica of its key.
    /// Otherwise, or without a healthy replica, returns `None` and leaves `operations` as they are.
    pub(super) fn try_start(
        coordinator: &'a ConsistentHashingKvStore,
        quorum: Quorum,
        operations: &mut Operations,
        now: UnixMs,
    ) -> Option<Box<Self>> {
        let [Operation { slot, kind: OperationKind::Read, .. }] = operations[..] else { return None };
        if quorum.read > 1
            || coordinator.is_replica(slot)
            || !CountedRead::supports(quorum)
            || coordinator.unconfirmed_slots.replies_needed(&coordinator.replica, slot) > 1
        {
            return None;
        }
        let replicas = coordinator.replica.topology.replicas(slot).as_slice();
        let mut positions =
            asking_order(replicas.len(), piggyback_mask(replicas, |node| coordinator.peers.can_piggyback(node)));
        let (position, operation) =
            (positions.find(|&position| coordinator.is_healthy(replicas[position], slot))?, operations.pop()?);
        coordinator.count_forwarded(slot);
        let mut message = PeerMessage::with_capacity(REQUEST_BYTES + operation.key.len());
        message.push(&PeerRequest::Read { key: &operation.key });
        let exchange = coordinator.peers.exchange(replicas[position], message);
        Some(Box::new(Self {
            coordinator,
            quorum,
            operation,
            asked: (replicas[position], position),
            exchange,
            started_at: now,
        }))
    }

    /// Waits for the outcome.
    pub(super) async fn wait(mut self: Box<Self>, timer: &mut SpeculativeRetry) -> Outcome {
        let (coordinator, (from, _)) = (self.coordinator, self.asked);
        let response = match self.quorum.replicas {
            1 => Some((&mut self.exchange).await),
            _ => loop {
                let request_timeout = coordinator.replica.config.request_timeout();
                match timer.wait_or_retry(request_timeout, &mut self.exchange).await {
                    None if coordinator.peers.is_fetching_value(from) => {}
                    None => {
                        phases::waited_for(from.0);
                        break None;
                    }
                    response => break response,
                }
            },
        };
        let response = match response.map(record_of) {
            Some(Ok(record)) => {
                // A version too far ahead is ignored.
                let _ = coordinator.replica.clock.observe(record.version.hlc(), self.started_at);
                if record.value.as_ref().is_none_or(|value| value.byte_len() < LARGE_BULK_BYTES) {
                    coordinator.sample_for_repair(self.operation.slot, &self.operation.key, self.started_at);
                }
                return Outcome::Read(Some(record));
            }
            Some(Err(response)) => Some(response),
            None => None,
        };
        let now = coordinator.replica.wall.now();
        let (mut batch, message) = self.into_batch();
        match response {
            Some(response) => batch.handle_response(from, message.reply_map, response, now),
            None => {
                batch.in_flight.push(message);
                batch.speculate(now);
            }
        }
        batch.wait(timer, &mut Waiters::none()).await.pop().expect("a read has an outcome")
    }

    /// The same read as a batch, and the message that is in flight.
    fn into_batch(self) -> (Box<Batch<'a>>, InFlightMessage) {
        let Self {
            coordinator, quorum, operation: Operation { slot, key, .. }, asked: (to, position), exchange, ..
        } = self;
        let progress = Progress::CountedRead(CountedRead::awaiting(position));
        let batch = Batch::new(coordinator, quorum, smallvec![OperationState { slot, key, progress }]);
        let targets = vec![ReplyTarget { operation: 0, kind: RequestKind::Read { round: 0 } }];
        (Box::new(batch), InFlightMessage { to, reply_map: ReplyMap { targets, ..ReplyMap::default() }, exchange })
    }
}

/// The record in the reply to the only request. Without one, the response is returned as the error.
fn record_of(mut response: PeerResponse) -> Result<ReadRecord, PeerResponse> {
    match response.replies.pop() {
        Some(PeerReply::Record(record)) => Ok(record),
        other => {
            response.replies.extend(other);
            Err(response)
        }
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::version::Version;
    use ringkv_peer::LinkFault;

    use super::*;

    #[test]
    fn only_a_record_completes_a_single_read() {
        let response = |replies, fault| PeerResponse {
            incarnation: Version::default().incarnation(),
            replies,
            fault,
            unacked: None,
        };
        let record = ReadRecord { version: Version::default(), expires_at: None, value: None };
        assert_eq!(record_of(response(vec![PeerReply::Record(record.clone())], None)), Ok(record));
        for other in [
            response(vec![PeerReply::Missing], None),
            response(vec![PeerReply::Syncing], None),
            response(vec![PeerReply::Refused("ERR value 9 was not fetched".into())], None),
            response(vec![], Some(LinkFault::TimedOut)),
        ] {
            assert_eq!(record_of(other.clone()), Err(other));
        }
    }
}
