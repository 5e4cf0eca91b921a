//! Runs the transfers of a link, in its one task: a window of chunks is in flight, and their replies come in
//! order.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::blocked_message::BlockedMessage;
use super::publish_queue::PublishQueue;
use super::transfer::{DeliveredValue, TransferOutcome, Transfers};
use super::{Transfer, ValueOffer, ValueRequest, ValueTransfer, chunk_window};
use crate::transport::link::Link;
use crate::transport::pipeline::{FinishedExchange, Pipeline};
use crate::{Exchange, LinkFault, PeerMessage};

/// Transfers that have not started yet.
#[derive(Debug, Default)]
pub(crate) struct TransferQueue {
    waiting: Mutex<Vec<Transfer>>,
    added: Notify,
    /// Messages that are sent once their values have arrived.
    blocked: Mutex<Vec<BlockedMessage>>,
    /// Those that also keep their order.
    published: Mutex<PublishQueue>,
    /// Whether values are being fetched.
    is_fetching: AtomicBool,
}

impl TransferQueue {
    fn add(&self, transfers: impl IntoIterator<Item = Transfer>) {
        self.waiting.lock().extend(transfers);
        self.added.notify_one();
    }

    pub(crate) fn is_fetching(&self) -> bool {
        self.is_fetching.load(Ordering::Relaxed)
    }

    pub(crate) fn has_publish_backlog(&self) -> bool {
        !self.published.lock().is_empty()
    }

    /// The connection is gone: ends all exchanges that wait.
    pub(crate) fn close(&self) {
        self.is_fetching.store(false, Ordering::Relaxed);
        let (waiting, blocked) = (std::mem::take(&mut *self.waiting.lock()), std::mem::take(&mut *self.blocked.lock()));
        drop(waiting);
        let published = self.published.lock().take_all();
        for message in blocked.into_iter().chain(published) {
            message.fail(LinkFault::Down);
        }
    }
}

impl Link {
    /// Sends a large value before the requests that will use it.
    pub(crate) fn begin_transfer(&self, value: &Bytes) -> ValueTransfer {
        // Added under the lock, because `close` first takes the pipeline and then ends all transfers in the queue.
        let pipeline = self.pipeline.lock();
        if pipeline.is_none() {
            return ValueTransfer::unsent();
        }
        let (done, arrived) = oneshot::channel();
        self.transfers.add([Transfer::put(value.clone(), done)]);
        ValueTransfer::sent(arrived)
    }

    /// Sends a message once its large values have arrived. It fails as unsent if one of them does not, or if values of
    /// `bytes_max` or more are in transit for other such messages, since each takes memory of the peer. Its own size
    /// does not matter, so that the largest value passes.
    pub(crate) fn send_after_values(&self, batch: PeerMessage, bytes_max: usize) -> Exchange {
        // Under the lock, as in `begin_transfer`.
        let pipeline = self.pipeline.lock();
        if pipeline.is_none() {
            return Exchange::unsent(LinkFault::Down, batch);
        }
        let mut blocked = self.transfers.blocked.lock();
        if blocked.iter().map(BlockedMessage::value_bytes).sum::<usize>() >= bytes_max {
            return Exchange::unsent(LinkFault::Overloaded, batch);
        }
        let (message, transfers, exchange) = BlockedMessage::new(batch);
        blocked.push(message);
        drop(blocked);
        self.transfers.add(transfers);
        drop(pipeline);
        exchange
    }

    /// The same for a message that also waits for those that were published before it.
    #[inline(never)]
    pub(crate) fn send_in_publish_order(&self, message: PeerMessage, bytes_max: usize) -> Exchange {
        if !message.has_large() && !self.transfers.has_publish_backlog() {
            return self.queue(message);
        }
        // Under the lock, as in `begin_transfer`.
        let pipeline = self.pipeline.lock();
        if pipeline.is_none() {
            return Exchange::unsent(LinkFault::Down, message);
        }
        let mut published = self.transfers.published.lock();
        if !published.has_room(&message, bytes_max) {
            return Exchange::unsent(LinkFault::Overloaded, message);
        }
        let (message, transfers, exchange) = BlockedMessage::new(message);
        published.push(message);
        drop(published);
        self.transfers.add(transfers);
        drop(pipeline);
        // The messages before it may have left since the first check.
        self.send_unblocked();
        exchange
    }

    /// Sends the messages whose wait is over. They move under the pipeline's lock, so that no new one gets between them.
    fn send_unblocked(&self) {
        self.with_pipeline(|pipeline| {
            for message in self.transfers.blocked.lock().extract_if(.., BlockedMessage::poll_done) {
                self.wake(message.send(pipeline));
            }
            let mut published = self.transfers.published.lock();
            while let Some(message) = published.pop_unblocked() {
                self.wake(message.send(pipeline));
            }
        });
    }

    /// Tells the peer to forget values that are no longer used.
    pub(crate) fn release_values(&self, requests: Vec<ValueRequest<'static>>) {
        self.transfers.add([Transfer::release(requests)]);
    }

    /// Holds back those responses that lack a value of `offers` until it is fetched.
    #[cold]
    pub(crate) fn fetch_values(&self, offers: &mut Vec<ValueOffer>, finished: &mut Vec<FinishedExchange>) {
        let mut transfers = Vec::new();
        for exchange in std::mem::take(finished) {
            match Transfer::get(exchange, offers) {
                Ok(transfer) => transfers.push(transfer),
                Err(exchange) => finished.push(exchange),
            }
        }
        // Nobody waits for the other offers, unless the first exchange still lacks some replies.
        if !self.pipeline.lock().as_ref().is_some_and(Pipeline::has_partial_response) && !offers.is_empty() {
            let declined = offers.drain(..).map(|offer| ValueRequest::Decline { number: offer.number });
            transfers.push(Transfer::release(declined.collect()));
        }
        self.transfers.is_fetching.store(true, Ordering::Relaxed);
        self.transfers.add(transfers);
    }

    /// Runs transfers for as long as the connection lasts.
    pub(crate) async fn run_transfers(&self) -> Infallible {
        let mut transfers = Transfers::default();
        let mut in_flight = VecDeque::<(u64, Instant, Exchange)>::new();
        let mut window = chunk_window();
        loop {
            let added = std::mem::take(&mut *self.transfers.waiting.lock());
            for transfer in added {
                self.with_pipeline(|pipeline| transfers.add(transfer, pipeline.remote_values()));
            }
            self.transfers.is_fetching.store(transfers.is_fetching(), Ordering::Relaxed);
            while in_flight.len() < window.size()
                && let Some((ticket, message)) = transfers.next_message()
            {
                in_flight.push_back((ticket, Instant::now(), self.queue(message)));
            }
            let Some((ticket, sent_at, exchange)) = in_flight.front_mut() else {
                window.note_idle();
                self.transfers.added.notified().await;
                continue;
            };
            let (ticket, response) = tokio::select! {
                biased;
                response = exchange => (*ticket, response),
                () = self.transfers.added.notified() => continue,
            };
            // An overloaded link refuses at once.
            if response.fault.is_none() {
                window.note_reply(sent_at.elapsed());
            }
            in_flight.pop_front();
            match transfers.handle_response(ticket, response) {
                Some(TransferOutcome::Delivered(DeliveredValue { number, guard, done })) => {
                    self.with_pipeline(|pipeline| pipeline.remote_values().complete(number));
                    // If nobody waits any more, this drops the guard, and the peer may forget the value.
                    drop(done.send(guard));
                }
                // With the next tick, not at once: an overloaded link refuses immediately.
                Some(TransferOutcome::Unsent(requests)) => {
                    self.with_pipeline(|pipeline| pipeline.remote_values().send_later(requests));
                }
                None => {}
            }
            self.send_unblocked();
        }
    }
}
