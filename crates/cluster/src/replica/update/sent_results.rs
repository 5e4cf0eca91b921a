//! Which results of forwarded updates may not have reached their coordinators.
//!
//! A result travels on the proposer's link, which may break while the coordinator's own link works. It is not sent again. The
//! coordinator asks for the losses while it waits, and has such an update decided like any other in doubt.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::vec_map::VecMap;
use ringkv_peer::Exchange;

/// The messages with results that this node has sent, by their receivers.
#[derive(Default)]
pub(crate) struct SentResults(Mutex<VecMap<NodeNumber, Sent>>);

#[derive(Default)]
struct Sent {
    /// Oldest first, each with the highest number of its updates.
    in_flight: VecDeque<(Exchange, u64)>,
    last_lost: u64,
}

impl Sent {
    fn take_responses(&mut self) {
        while let Some((exchange, number)) = self.in_flight.front_mut()
            && let Poll::Ready(response) = Pin::new(exchange).poll(&mut Context::from_waker(Waker::noop()))
        {
            if response.fault.is_some() {
                self.last_lost = self.last_lost.max(*number);
            }
            self.in_flight.pop_front();
        }
    }
}

impl SentResults {
    /// Notes a message with the results of updates up to this number.
    pub(crate) fn note(&self, to: NodeNumber, exchange: Exchange, number: u64) {
        let mut by_node = self.0.lock();
        let sent = by_node.get_or_insert_default(to);
        sent.take_responses();
        sent.in_flight.push_back((exchange, number));
    }

    /// Notes that the result of the update with this number is not going to be sent.
    pub(crate) fn note_lost(&self, to: NodeNumber, number: u64) {
        let mut by_node = self.0.lock();
        let sent = by_node.get_or_insert_default(to);
        sent.last_lost = sent.last_lost.max(number);
    }

    /// The highest number of an update of this node whose result may be lost; 0 if there is none.
    pub(crate) fn last_lost(&self, of: NodeNumber) -> u64 {
        let mut by_node = self.0.lock();
        let sent = by_node.get_or_insert_default(of);
        sent.take_responses();
        sent.last_lost
    }
}
