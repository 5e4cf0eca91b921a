//! Runs the transfers of a link, in its one task: a window of chunks is in flight, and their replies come in
//! order.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::transfer::{DeliveredValue, TransferOutcome, Transfers};
use super::{ChunkWindow, RemoteValueGuard, Transfer, ValueOffer, ValueRequest, ValueTransfer};
use crate::peer::transport::link::TcpLink;
use crate::peer::transport::pipeline::{FinishedExchange, Pipeline};
use crate::peer::{Exchange, LinkFault, PeerMessage, PeerResponse};
use crate::version::Incarnation;

/// Transfers that have not started yet.
#[derive(Debug, Default)]
pub(in crate::peer) struct TransferQueue {
    waiting: Mutex<Vec<Transfer>>,
    added: Notify,
    /// Messages that are sent once their values have arrived.
    blocked: Mutex<Vec<BlockedMessage>>,
    /// Whether values are being fetched.
    is_fetching: AtomicBool,
}

/// A message that waits for its values.
#[derive(Debug)]
struct BlockedMessage {
    batch: PeerMessage,
    /// One entry for each value; `None` once the value has arrived.
    values: Vec<Option<oneshot::Receiver<RemoteValueGuard>>>,
    guards: Vec<RemoteValueGuard>,
    sender: oneshot::Sender<PeerResponse>,
}

impl BlockedMessage {
    fn value_bytes(&self) -> usize {
        self.batch.large_values().map(Bytes::len).sum()
    }

    /// Whether all values have arrived, or one never will.
    fn poll_done(&mut self) -> bool {
        for value in &mut self.values {
            match value.as_mut().map(oneshot::Receiver::try_recv) {
                None => {}
                Some(Ok(guard)) => {
                    self.guards.push(guard);
                    *value = None;
                }
                Some(Err(TryRecvError::Empty)) => return false,
                Some(Err(TryRecvError::Closed)) => return true,
            }
        }
        true
    }
}

impl TransferQueue {
    fn add(&self, transfers: impl IntoIterator<Item = Transfer>) {
        self.waiting.lock().extend(transfers);
        self.added.notify_one();
    }

    pub(in crate::peer) fn is_fetching(&self) -> bool {
        self.is_fetching.load(Ordering::Relaxed)
    }

    /// The connection is gone: ends all exchanges that wait.
    pub(in crate::peer) fn close(&self) {
        self.is_fetching.store(false, Ordering::Relaxed);
        let (waiting, blocked) = (std::mem::take(&mut *self.waiting.lock()), std::mem::take(&mut *self.blocked.lock()));
        drop(waiting);
        for BlockedMessage { sender, .. } in blocked {
            fail(sender, LinkFault::Down);
        }
    }
}

/// Reports that a message was not sent. The response may get lost: messages that allow reordering return no requests.
fn fail(sender: oneshot::Sender<PeerResponse>, fault: LinkFault) {
    drop(sender.send(PeerResponse::new(Incarnation::default(), Vec::new(), Some(fault))));
}

impl TcpLink {
    /// Sends a large value before the requests that will use it.
    pub(in crate::peer) fn begin_transfer(&self, value: &Bytes) -> ValueTransfer {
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
    pub(in crate::peer) fn send_after_values(&self, batch: PeerMessage, bytes_max: usize) -> Exchange {
        let (mut transfers, mut values) = (Vec::new(), Vec::new());
        for value in batch.large_values() {
            let (done, arrived) = oneshot::channel();
            transfers.push(Transfer::put(value.clone(), done));
            values.push(Some(arrived));
        }
        // Under the lock, as in `begin_transfer`.
        let pipeline = self.pipeline.lock();
        if pipeline.is_none() {
            return Exchange::unsent(LinkFault::Down, batch);
        }
        let mut blocked = self.transfers.blocked.lock();
        if blocked.iter().map(BlockedMessage::value_bytes).sum::<usize>() >= bytes_max {
            return Exchange::unsent(LinkFault::Overloaded, batch);
        }
        let (sender, receiver) = oneshot::channel();
        blocked.push(BlockedMessage { batch, values, guards: Vec::new(), sender });
        drop(blocked);
        self.transfers.add(transfers);
        drop(pipeline);
        Exchange::waiting(receiver)
    }

    /// Sends the messages whose wait is over. They fail if a value has not arrived.
    fn send_unblocked(&self) {
        let ended: Vec<BlockedMessage> =
            self.transfers.blocked.lock().extract_if(.., BlockedMessage::poll_done).collect();
        for BlockedMessage { mut batch, values, guards, sender } in ended {
            let mut wakes = false;
            self.with_pipeline(|pipeline| {
                let remote_values = pipeline.remote_values();
                let is_complete = batch.refer_to_values(|value| remote_values.number_of(value)).is_some();
                if is_complete && guards.len() == values.len() {
                    let replies = Vec::with_capacity(batch.len());
                    wakes = pipeline.push(batch, (sender, replies));
                } else {
                    fail(sender, LinkFault::Overloaded);
                }
            });
            self.wake_writer(wakes);
        }
    }

    /// Tells the peer to forget values that are no longer used.
    pub(in crate::peer) fn release_values(&self, requests: Vec<ValueRequest<'static>>) {
        self.transfers.add([Transfer::release(requests)]);
    }

    /// Holds back those responses that lack a value of `offers` until it is fetched.
    #[cold]
    pub(in crate::peer) fn fetch_values(&self, offers: &mut Vec<ValueOffer>, finished: &mut Vec<FinishedExchange>) {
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
    pub(in crate::peer) async fn run_transfers(&self) -> Infallible {
        let mut transfers = Transfers::default();
        let mut in_flight = VecDeque::<(u64, Instant, Exchange)>::new();
        let mut window = ChunkWindow::default();
        loop {
            let added = std::mem::take(&mut *self.transfers.waiting.lock());
            for transfer in added {
                self.with_pipeline(|pipeline| transfers.add(transfer, pipeline.remote_values()));
            }
            self.transfers.is_fetching.store(transfers.is_fetching(), Ordering::Relaxed);
            while in_flight.len() < window.chunks()
                && let Some((ticket, message)) = transfers.next_message()
            {
                in_flight.push_back((ticket, Instant::now(), self.queue(message)));
            }
            let Some((ticket, sent_at, exchange)) = in_flight.front_mut() else {
                window.rest();
                self.transfers.added.notified().await;
                continue;
            };
            let (ticket, response) = tokio::select! {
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
            if !self.transfers.blocked.lock().is_empty() {
                self.send_unblocked();
            }
        }
    }
}
