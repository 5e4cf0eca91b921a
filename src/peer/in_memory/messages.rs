//! The messages in transit between two nodes, in both directions, in the order of their arrival.

use std::cmp::{Ordering, Reverse};
use std::collections::{BinaryHeap, VecDeque};

use tokio::time::Instant;

use super::connection::ExchangeId;
use super::network::ProcessId;
use crate::peer::ReplyHold;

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
    /// A watermark and requests, on their way to the peer.
    Requests(Vec<u8>),
    /// The replies to all of these, on their way back.
    Replies(Vec<u8>),
}

/// The messages in transit, in both directions.
#[derive(Default)]
pub(super) struct MessagesInTransit {
    pub(super) in_transit: BinaryHeap<Reverse<SimMessage>>,
    /// Messages that have arrived, but whose sender or receiver hangs.
    pub(super) held: VecDeque<SimMessage>,
    /// Replies that the peer has not sent yet, because they or earlier ones wait for its disk.
    pub(super) unsent: VecDeque<(Option<ReplyHold>, SimMessage)>,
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

    /// Waits for the first unsent reply, for ever if there is none. `None` if it must not be sent.
    pub(super) async fn next_unsent(&mut self) -> Option<SimMessage> {
        let may_send = match self.unsent.front_mut() {
            Some((Some(hold), _)) => hold.await,
            Some((None, _)) => true,
            None => std::future::pending().await,
        };
        self.unsent.pop_front().map(|(_, message)| message).filter(|_| may_send)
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
