//! The messages in transit between two nodes, in both directions, in the order of their arrival.

use std::cmp::{Ordering, Reverse};
use std::collections::{BinaryHeap, VecDeque};

use bytes::Bytes;
use tokio::time::Instant;

use super::network::ProcessId;
use super::remote_end::{ExchangeId, RemoteEnd, Replies};

/// A message in transit.
#[derive(Debug)]
pub(super) struct SimMessage {
    pub(super) at: Instant,
    /// Orders messages that arrive at the same time.
    pub(super) sequence: u64,
    pub(super) id: ExchangeId,
    /// The process of the peer that the message belongs to.
    pub(super) process_id: ProcessId,
    pub(super) payload: Payload,
}

/// The content of a message, which also determines its direction.
#[derive(Clone, Debug)]
pub(super) enum Payload {
    /// A watermark and `count` requests, on their way to a session of the peer.
    Requests { to: RemoteEnd, bytes: Bytes, count: usize },
    /// The replies to all of these, on their way back.
    Replies(Replies),
}

/// The messages in transit, in both directions.
#[derive(Default)]
pub(super) struct MessagesInTransit {
    pub(super) in_transit: BinaryHeap<Reverse<SimMessage>>,
    /// Messages that have arrived, but whose sender or receiver hangs, or which the scheduler holds.
    pub(super) held: VecDeque<SimMessage>,
    pub(super) sequence: u64,
    /// For requests and for replies: when the last message arrives that later ones must not overtake.
    latest: [Option<Instant>; 2],
}

impl MessagesInTransit {
    /// When a message arrives: never before earlier ones, unless it is `reorderable`.
    pub(super) fn arrival_time(&mut self, at: Instant, reorderable: bool, payload: &Payload) -> Instant {
        if reorderable {
            return at;
        }
        let latest = &mut self.latest[usize::from(matches!(payload, Payload::Replies(_)))];
        let at = latest.map_or(at, |latest| latest.max(at));
        *latest = Some(at);
        at
    }

    /// Lets the held messages arrive once more, before everything else.
    pub(super) fn release(&mut self) {
        for message in self.held.drain(..) {
            self.in_transit.push(Reverse(message));
        }
    }
}

impl PartialEq for SimMessage {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for SimMessage {}

impl PartialOrd for SimMessage {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for SimMessage {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.at, self.sequence).cmp(&(other.at, other.sequence))
    }
}
