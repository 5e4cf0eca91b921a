//! The exchanges of one connection: the counterpart of the TCP link's pipeline, with replies in any order.

use std::collections::{BTreeMap, VecDeque};

use ringkv_base::version::Incarnation;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::network::ProcessId;
use super::remote_end::{ExchangeId, RemoteEnd};
use crate::messages::message::WAIT_FOR_NEXT_MAX;
use crate::transport::health::{EXCHANGE_TIMEOUT_TICKS, HEARTBEAT_TICKS, Liveness, LivenessInputs};
use crate::transport::link_status::LinkStatusCell;
use crate::transport::links::COALESCED_BYTES_MAX;
use crate::{Departure, Health, LinkFault, LinkState, PeerMessage, PeerReply, PeerResponse};

/// A message that is to be sent next.
#[derive(Debug)]
pub(super) struct OutboundMessage {
    pub(super) id: ExchangeId,
    pub(super) bytes: Vec<u8>,
    /// The number of its requests.
    pub(super) count: usize,
}

/// The exchanges of one connection.
#[derive(Debug)]
pub(super) struct SimConnection {
    incarnation: Incarnation,
    /// The peer's process; a connection does not outlive it.
    pub(super) process_id: ProcessId,
    /// During a redial, the fault of the reset is in its place.
    pub(super) remote_end: Result<RemoteEnd, LinkFault>,
    /// Exchanges that wait for their replies, in the order of queueing.
    pending: BTreeMap<ExchangeId, PendingExchange>,
    /// Messages that are not sent yet.
    outbound: VecDeque<OutboundMessage>,
    /// If they all wait for the next one: when they leave without it.
    pub(super) due_at: Option<Instant>,
    /// Whether the last message has a notice, so that the peer may be keeping replies.
    ends_with_notice: bool,
    /// The bytes of all pending exchanges.
    bytes: usize,
    /// Ticks since the connection was made.
    now: u64,
    /// When a reply last came.
    last_reply_at: u64,
    /// When a message was last sent.
    sent_at: u64,
}

#[derive(Debug)]
struct PendingExchange {
    /// `None` for a heartbeat.
    sender: Option<oneshot::Sender<PeerResponse>>,
    expected_replies: usize,
    bytes: usize,
    /// The message, if its sender wants it back in case of a fault.
    unacked: Option<Vec<u8>>,
    /// The message, if it is sent again after a reset.
    repeatable: Option<Vec<u8>>,
    queued_at: u64,
}

impl SimConnection {
    pub(super) fn new(incarnation: Incarnation, process_id: ProcessId, remote_end: RemoteEnd) -> Self {
        Self {
            incarnation,
            process_id,
            remote_end: Ok(remote_end),
            pending: BTreeMap::new(),
            outbound: VecDeque::new(),
            due_at: None,
            ends_with_notice: false,
            bytes: 0,
            now: 0,
            last_reply_at: 0,
            sent_at: 0,
        }
    }

    /// The state of the exchanges, for INFO.
    pub(super) fn liveness(&self) -> Liveness {
        let requests = self.pending.values().map(|pending| pending.expected_replies).sum();
        let oldest_request_ticks = self.oldest_request_at().map(|queued_at| self.now - queued_at);
        Liveness { requests, oldest_request_ticks, last_reply_ticks: self.now - self.last_reply_at }
    }

    /// When the oldest exchange was queued.
    fn oldest_request_at(&self) -> Option<u64> {
        self.pending.first_key_value().map(|(_, first)| first.queued_at)
    }

    pub(super) fn has_room(&self, queue_bytes_max: usize) -> bool {
        self.bytes < queue_bytes_max
    }

    /// Whether a message waits to be sent, and little is pending.
    pub(super) fn can_piggyback(&self) -> bool {
        !self.outbound.is_empty() && self.bytes < COALESCED_BYTES_MAX
    }

    /// Queues a message as exchange `id`, which is larger than every earlier one.
    pub(super) fn push(&mut self, id: ExchangeId, message: PeerMessage, sender: Option<oneshot::Sender<PeerResponse>>) {
        let (expected_replies, returns_unacked) = (message.len(), message.returns_unacked());
        self.ends_with_notice = message.has_notices();
        if message.departure() != Departure::WithNext {
            self.due_at = None;
        } else if self.outbound.is_empty() {
            self.due_at = Some(Instant::now() + WAIT_FOR_NEXT_MAX);
        }
        let repeatable = message.is_repeatable().then(|| message.bytes().to_vec());
        let bytes = message.into_bytes();
        let unacked = returns_unacked.then(|| bytes.clone());
        self.bytes += bytes.len();
        self.pending.insert(
            id,
            PendingExchange { sender, expected_replies, bytes: bytes.len(), unacked, repeatable, queued_at: self.now },
        );
        self.outbound.push_back(OutboundMessage { id, bytes, count: expected_replies });
    }

    pub(super) fn pop_outbound(&mut self) -> Option<OutboundMessage> {
        self.due_at = self.due_at.filter(|&due_at| due_at > Instant::now());
        let next = self.outbound.pop_front_if(|_| self.due_at.is_none())?;
        self.sent_at = self.now;
        Some(next)
    }

    /// Whether exchange `id` still waits for its replies.
    pub(super) fn is_pending(&self, id: ExchangeId) -> bool {
        self.pending.contains_key(&id)
    }

    /// Ends exchange `id` with these replies.
    pub(super) fn finish(
        &mut self,
        id: ExchangeId,
        replies: Vec<PeerReply>,
        fault: Option<LinkFault>,
        status_cell: &LinkStatusCell,
    ) {
        self.last_reply_at = self.now;
        if let Some(pending) = self.pending.remove(&id) {
            self.bytes -= pending.bytes;
            pending.finish(PeerResponse::new(self.incarnation, replies, fault), status_cell);
        }
    }

    /// Advances the time by an eighth of the timeout, and returns the peer's health. If it is down, the connection must
    /// be closed.
    pub(super) fn tick(&mut self, status_cell: &LinkStatusCell) -> Health {
        self.now += 1;
        loop {
            let inputs =
                LivenessInputs { oldest_request_at: self.oldest_request_at(), last_activity_at: self.last_reply_at };
            let health = Health::evaluate(LinkState::Up, inputs, self.now);
            match self.pending.first_key_value() {
                Some((&id, first))
                    if health != Health::Down && self.now - first.queued_at >= EXCHANGE_TIMEOUT_TICKS =>
                {
                    self.time_out(id, status_cell);
                }
                _ => return health,
            }
        }
    }

    fn time_out(&mut self, id: ExchangeId, status_cell: &LinkStatusCell) {
        let last_reply_at = self.last_reply_at;
        self.finish(id, Vec::new(), Some(LinkFault::TimedOut), status_cell);
        self.last_reply_at = last_reply_at;
    }

    /// Whether nothing was sent for so long that a heartbeat is due.
    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_empty() && self.now - self.sent_at >= HEARTBEAT_TICKS
    }

    /// Whether the peer has to be asked for the replies that it keeps.
    pub(super) fn needs_heartbeat(&self) -> bool {
        self.ends_with_notice && !self.pending.is_empty()
    }

    /// Goes on after a redial, as the TCP link's pipeline does.
    pub(super) fn resume(&mut self, remote_end: RemoteEnd, fault: &LinkFault, status_cell: &LinkStatusCell) {
        self.remote_end = Ok(remote_end);
        self.due_at = None;
        self.ends_with_notice = true;
        let sent = ..self.outbound.front().map_or(ExchangeId::MAX, |first| first.id);
        for (_, lost) in self.pending.extract_if(sent, |_, pending| pending.repeatable.is_none()) {
            self.bytes -= lost.bytes;
            lost.finish(PeerResponse::new(self.incarnation, Vec::new(), Some(fault.clone())), status_cell);
        }
        for (&id, pending) in self.pending.range(sent).rev() {
            let bytes = pending.repeatable.clone().expect("the others have ended");
            self.outbound.push_front(OutboundMessage { id, bytes, count: pending.expected_replies });
        }
    }

    /// Closes the connection. Exchanges that were sent end with `fault`, the others as not sent.
    pub(super) fn close(mut self, fault: &LinkFault, status_cell: &LinkStatusCell) {
        for outbound in std::mem::take(&mut self.outbound) {
            if let Some(pending) = self.pending.remove(&outbound.id) {
                pending
                    .finish(PeerResponse::new(Incarnation::default(), Vec::new(), Some(LinkFault::Down)), status_cell);
            }
        }
        for pending in self.pending.into_values() {
            pending.finish(PeerResponse::new(self.incarnation, Vec::new(), Some(fault.clone())), status_cell);
        }
    }
}

impl PendingExchange {
    /// Sends the response. If nobody waits for it, the node takes back the requests that were to be returned.
    fn finish(self, response: PeerResponse, status_cell: &LinkStatusCell) {
        let response = response.with_unacked(self.unacked);
        if let Some(Err(response)) = self.sender.map(|sender| sender.send(response))
            && response.unacked.is_some()
        {
            status_cell.node().message_unacked(status_cell.peer(), response);
        }
    }
}
