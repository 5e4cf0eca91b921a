//! The link to one peer in memory. It behaves like a TCP link, but transports messages in place of a byte stream.
//!
//! One task runs two loops. One keeps the link connected: handshake, wait until the connection ends, back off. The
//! other is the network: it keeps messages until their arrival time and delivers them, even those of connections that
//! ended long ago.

use std::cmp::Reverse;
use std::future::pending;
use std::sync::Arc;

use bytes::BytesMut;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::trace;

use super::connection::{ExchangeId, OutboundMessage, SimConnection};
use super::messages::{MessagesInTransit, Payload, SimMessage};
use super::network::{Delivery, InMemoryNetwork, ProcessId};
use crate::codec::{DecodeLimits, ProtocolError, ReplyFrame, RequestDecoder, Requests, reply};
use crate::peer::messages::reply_reader::{ReadError, ReplyReader};
use crate::peer::transport::backoff::Backoff;
use crate::peer::transport::clock_probe::{self, ClockRequest, ClockSample};
use crate::peer::transport::link_status::LinkStatusCell;
use crate::peer::transport::links::PeerLink;
use crate::peer::transport::ticker::Ticker;
use crate::peer::{
    Exchange, HandshakeError, Health, HelloReply, LinkFault, LinkOptions, LinkStatus, LocalNode, PeerMessage,
    PeerReply, PeerRequest, PeerResponse, reply_to_hello,
};
use crate::ring::NodeNumber;

/// The link from one node to one peer.
pub struct MemoryLink {
    network: InMemoryNetwork,
    local: NodeNumber,
    /// The process of this node. The link ends with it.
    local_process: ProcessId,
    status_cell: LinkStatusCell,
    options: LinkOptions,
    queue: Mutex<Queue>,
    /// Tells the network loop that there is something to send.
    sender_wakeup: Notify,
    /// Tells the connecting loop that the connection is gone.
    closed: Notify,
}

struct Queue {
    /// The connection; `None` before the handshake is done.
    connection: Option<SimConnection>,
    next_id: ExchangeId,
}

#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error("connection refused")]
    Refused,
    #[error("{0}")]
    Handshake(#[from] HandshakeError),
    #[error("instead of an answer to the handshake, {0}")]
    InvalidReply(#[from] ReadError),
}

impl MemoryLink {
    pub(super) fn new(
        network: InMemoryNetwork,
        local: (NodeNumber, ProcessId),
        status_cell: LinkStatusCell,
        options: LinkOptions,
    ) -> Self {
        let (local, local_process) = local;
        let queue = Mutex::new(Queue { connection: None, next_id: 0 });
        Self {
            network,
            local,
            local_process,
            status_cell,
            options,
            queue,
            sender_wakeup: Notify::new(),
            closed: Notify::new(),
        }
    }

    fn push(
        &self,
        message: PeerMessage,
        sender: Option<oneshot::Sender<PeerResponse>>,
    ) -> Result<(), (LinkFault, PeerMessage)> {
        let queue = &mut *self.queue.lock();
        let Some(connection) = &mut queue.connection else { return Err((LinkFault::Down, message)) };
        if !connection.has_room(self.options.queue_bytes_max) {
            return Err((LinkFault::Overloaded, message));
        }
        queue.next_id += 1;
        connection.push(queue.next_id, message, sender);
        self.sender_wakeup.notify_one();
        Ok(())
    }

    async fn keep_connected(&self) {
        let mut backoff = Backoff::new(self.network.seed());
        loop {
            let timeout = self.options.timeout(&self.status_cell);
            match tokio::time::timeout(timeout, self.dial()).await {
                Err(_) => self.status_cell.connect_failed(&format_args!("no welcome within {timeout:?}")),
                Ok(Err(error)) => self.status_cell.connect_failed(&error),
                Ok(Ok((hello_reply, process_id, clock))) => {
                    let opened = Instant::now();
                    self.open(&hello_reply, process_id, clock);
                    self.run_connection().await;
                    backoff.link_closed(opened.elapsed());
                }
            }
            self.status_cell.wait_to_redial(backoff.next()).await;
        }
    }

    /// Measures the peer's clock until the connection is gone.
    async fn run_connection(&self) {
        tokio::select! {
            biased;
            () = self.closed.notified() => {}
            never = clock_probe::run(&self.status_cell, &self.options.clock, |message| self.exchange(message)) => match never {},
        }
    }

    /// Does the handshake with the peer. Both its messages take their time and may be lost.
    async fn dial(&self) -> Result<(HelloReply, ProcessId, ClockSample), DialError> {
        let peer = self.status_cell.peer();
        let request = ClockRequest::start();
        let (node, process_id) = self.wait_for_delivery(self.local, peer).await?;
        // As over TCP, the `Hello` is encoded when there is a connection to this very process.
        let mut hello = Vec::new();
        self.status_cell.node().hello().encode(&mut hello);
        let reply = hello_reply_from(&*node, &hello, self.options.limits);
        self.wait_for_delivery(peer, self.local).await?;
        let hello_reply = HelloReply::from_frame(read_frame(&reply, self.options.limits)?)
            .inspect_err(|error| self.status_cell.node().handshake_failed(peer, error))?;
        let clock = request.finish(hello_reply.wall_clock, &self.options.clock);
        self.status_cell.node().finish_handshake(peer, &hello_reply)?;
        Ok((hello_reply, process_id, clock))
    }

    /// Waits until a message has arrived; for ever if it is lost.
    async fn wait_for_delivery(
        &self,
        from: NodeNumber,
        to: NodeNumber,
    ) -> Result<(Arc<dyn LocalNode>, ProcessId), DialError> {
        let Some(delay) = self.network.send(from, to).first().copied() else { return pending().await };
        tokio::time::sleep(delay.duration).await;
        loop {
            let changed = self.network.changed();
            match self.network.deliver(from, to) {
                Delivery::Delivered(node, process_id) => return Ok((node, process_id)),
                Delivery::Refused => return Err(DialError::Refused),
                Delivery::Lost => return pending().await,
                Delivery::Held => changed.await,
            }
        }
    }

    fn open(&self, hello_reply: &HelloReply, process_id: ProcessId, clock: ClockSample) {
        self.queue.lock().connection = Some(SimConnection::new(hello_reply.incarnation, process_id));
        self.status_cell.connected(hello_reply, clock);
    }

    fn close(&self, fault: &LinkFault) {
        let Some(connection) = self.queue.lock().connection.take() else { return };
        let last_reply_ticks = u32::try_from(connection.liveness().last_reply_ticks).unwrap_or(u32::MAX);
        self.status_cell.disconnected(fault, self.options.tick(&self.status_cell) * last_reply_ticks);
        connection.close(fault, &self.status_cell);
        self.closed.notify_one();
    }

    /// Transports messages until this node's process ends.
    async fn run_network(&self) {
        let mut transit = MessagesInTransit::default();
        let length = || self.options.tick(&self.status_cell);
        let mut ticker = Ticker::new(length());
        while self.network.process_id(self.local) == Some(self.local_process) {
            let changed = self.network.changed();
            transit.release();
            self.notice_dead_peer();
            transit
                .unsent
                .retain(|(_, reply)| Some(reply.process_id) == self.network.process_id(self.status_cell.peer()));
            self.send_outbound(&mut transit);
            self.deliver_due(&mut transit);
            let next = transit.in_transit.peek().map(|Reverse(message)| message.at);
            tokio::select! {
                biased;
                () = ticker.tick(length) => self.tick(),
                () = changed => {}
                () = self.sender_wakeup.notified() => {}
                reply = transit.next_unsent() => match reply {
                    Some(reply) => self.send(&mut transit, reply.id, reply.process_id, &reply.payload),
                    None => self.close(&LinkFault::Lost("closed by the peer".to_owned())),
                },
                () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {}
            }
        }
    }

    fn notice_dead_peer(&self) {
        let process_id = self.network.process_id(self.status_cell.peer());
        let is_gone = |connection: &SimConnection| Some(connection.process_id) != process_id;
        let gone = self.queue.lock().connection.as_ref().is_some_and(is_gone);
        if gone {
            self.close(&LinkFault::Lost("closed by the peer".to_owned()));
        }
    }

    fn tick(&self) {
        let (health, idle) = match &mut self.queue.lock().connection {
            Some(connection) => (connection.tick(&self.status_cell), connection.is_idle()),
            None => return,
        };
        if health == Health::Down {
            return self.close(&LinkFault::TimedOut);
        }
        if let Some(fault) = self.status_cell.take_reconnect() {
            return self.close(&fault);
        }
        self.status_cell.set_health(health);
        if idle {
            // An empty message: the watermark goes ahead of each. If it is refused, the link is not idle.
            drop(self.push(PeerMessage::new(), None));
        }
    }

    /// Sends everything that is queued, each message after the current watermark.
    fn send_outbound(&self, transit: &mut MessagesInTransit) {
        while let Some((outbound, process_id)) = self.pop_outbound() {
            let watermark = self.status_cell.node().watermark();
            let mut bytes = Vec::new();
            PeerRequest::Watermark(watermark).encode(&mut bytes);
            bytes.extend_from_slice(&outbound.bytes);
            self.send(transit, outbound.id, process_id, &Payload::Requests(bytes));
        }
    }

    fn pop_outbound(&self) -> Option<(OutboundMessage, ProcessId)> {
        let queue = &mut *self.queue.lock();
        let connection = queue.connection.as_mut()?;
        let process_id = connection.process_id;
        connection.pop_outbound().map(|outbound| (outbound, process_id))
    }

    fn send(&self, transit: &mut MessagesInTransit, id: ExchangeId, process_id: ProcessId, payload: &Payload) {
        let (from, to) = self.endpoints(payload);
        for delay in self.network.send(from, to) {
            let at = transit.arrival_time(Instant::now() + delay.duration, delay.reorderable, payload);
            transit.sequence += 1;
            let message = SimMessage { at, sequence: transit.sequence, id, process_id, payload: payload.clone() };
            transit.in_transit.push(Reverse(message));
        }
    }

    fn endpoints(&self, payload: &Payload) -> (NodeNumber, NodeNumber) {
        match payload {
            Payload::Requests(_) => (self.local, self.status_cell.peer()),
            Payload::Replies(_) => (self.status_cell.peer(), self.local),
        }
    }

    fn deliver_due(&self, transit: &mut MessagesInTransit) {
        let now = Instant::now();
        while transit.in_transit.peek().is_some_and(|Reverse(message)| message.at <= now) {
            if let Some(Reverse(message)) = transit.in_transit.pop() {
                self.deliver(transit, message);
            }
        }
    }

    fn deliver(&self, transit: &mut MessagesInTransit, message: SimMessage) {
        let (from, to) = self.endpoints(&message.payload);
        match (self.network.deliver(from, to), &message.payload) {
            (Delivery::Held, _) => transit.held.push_back(message),
            (Delivery::Lost | Delivery::Refused, _) => {}
            (Delivery::Delivered(_, process_id), Payload::Requests(_)) if process_id != message.process_id => {
                trace!(peer = to.0, "requests to an earlier process are lost");
            }
            (Delivery::Delivered(node, process_id), Payload::Requests(bytes)) => {
                let replies = handle_all(&*node, self.local, bytes, self.options.limits);
                match node.reply_hold() {
                    None if transit.unsent.is_empty() => {
                        self.send(transit, message.id, process_id, &Payload::Replies(replies));
                    }
                    hold => {
                        transit.unsent.push_back((hold, SimMessage { payload: Payload::Replies(replies), ..message }));
                    }
                }
            }
            (Delivery::Delivered(..), Payload::Replies(bytes)) => self.handle_replies(message.id, bytes),
        }
    }

    /// Ends the exchange that the replies belong to, if it still waits. If the replies are invalid, closes the
    /// connection.
    fn handle_replies(&self, id: ExchangeId, bytes: &[u8]) {
        let mut queue = self.queue.lock();
        let Some(connection) = &mut queue.connection else { return };
        let Some(expected) = connection.expected_replies(id) else { return };
        let (replies, fault) = read_replies(bytes, expected, self.options.limits);
        connection.finish(id, replies, fault.clone(), &self.status_cell);
        drop(queue);
        if let Some(fault) = fault {
            self.close(&fault);
        }
    }
}

impl PeerLink for MemoryLink {
    fn status_cell(&self) -> &LinkStatusCell {
        &self.status_cell
    }

    fn status(&self) -> LinkStatus {
        let liveness = self.queue.lock().connection.as_ref().map(SimConnection::liveness);
        self.status_cell.status(liveness, self.options.tick(&self.status_cell))
    }

    fn can_piggyback(&self) -> bool {
        self.queue.lock().connection.as_ref().is_some_and(SimConnection::can_piggyback)
    }

    fn exchange(&self, message: PeerMessage) -> Exchange {
        let (sender, receiver) = oneshot::channel();
        match self.push(message, Some(sender)) {
            Ok(()) => Exchange::waiting(receiver),
            Err((fault, message)) => Exchange::unsent(fault, message),
        }
    }

    /// Keeps the link up until `cancel`, or until this node's process has ended.
    async fn run(&self, cancel: CancellationToken) {
        tokio::select! {
            biased;
            () = cancel.cancelled() => {}
            () = self.run_network() => {}
            () = self.keep_connected() => {}
        }
        self.close(&LinkFault::Lost("this node is shutting down".to_owned()));
    }
}

fn decode(bytes: &[u8], limits: DecodeLimits) -> Result<Requests, ProtocolError> {
    let mut requests = Requests::default();
    RequestDecoder::new(limits).decode_up_to(usize::MAX, &mut BytesMut::from(bytes), &mut requests)?;
    Ok(requests)
}

/// The reply of `node` to a `Hello`, as its server would send it.
fn hello_reply_from(node: &dyn LocalNode, hello: &[u8], limits: DecodeLimits) -> Vec<u8> {
    let mut out = Vec::new();
    for request in decode(hello, limits).unwrap_or_default().iter() {
        let args: Vec<&[u8]> = request.args().collect();
        // The reply already has the reason for a refusal.
        drop(reply_to_hello(node, &args, &mut out));
    }
    out
}

/// The replies of `node` to requests, as its server would send them.
fn handle_all(node: &dyn LocalNode, from: NodeNumber, bytes: &[u8], limits: DecodeLimits) -> Vec<u8> {
    let mut out = Vec::new();
    match decode(bytes, limits) {
        Err(error) => reply::error(&mut out, &format!("ERR Protocol error: {error}")),
        Ok(requests) => requests.iter().for_each(|request| match PeerRequest::parse(&request) {
            Ok(request) => node.handle(from, request, &mut out),
            Err(error) => reply::error(&mut out, &format!("ERR {error}")),
        }),
    }
    out
}

fn read_frame(bytes: &[u8], limits: DecodeLimits) -> Result<ReplyFrame, DialError> {
    let mut reader = ReplyReader::new(limits);
    reader.buffer().extend_from_slice(bytes);
    reader.next_frame()?.ok_or(DialError::Refused)
}

/// Reads the reply to a watermark, which is dropped, and `expected` others. Also returns what is wrong with them.
fn read_replies(bytes: &[u8], expected: usize, limits: DecodeLimits) -> (Vec<PeerReply>, Option<LinkFault>) {
    let mut reader = ReplyReader::new(limits);
    reader.buffer().extend_from_slice(bytes);
    let mut replies = Vec::with_capacity(expected + 1);
    let fault = loop {
        match reader.next() {
            Ok(Some(reply)) => replies.push(reply),
            Ok(None) => break None,
            Err(error) => break Some(LinkFault::Lost(error.to_string())),
        }
    };
    let wrong_count = (replies.len() != expected + 1).then(|| {
        let reason = if replies.len() <= expected { "closed by the peer within a reply" } else { "a reply too many" };
        LinkFault::Lost(reason.to_owned())
    });
    replies.truncate(expected + 1);
    replies.drain(..replies.len().min(1));
    (replies, fault.or(wrong_count))
}
