//! The link to one peer in memory. It behaves like a TCP link, but transports messages in place of a byte stream.
//!
//! One task runs two loops. One keeps the link connected: handshake, wait until the connection ends, back off. The
//! other is the network: it keeps messages until their arrival time and delivers them, even those of connections that
//! ended long ago.

use std::cmp::Reverse;
use std::future::pending;
use std::io::ErrorKind;
use std::sync::Arc;

use parking_lot::Mutex;
use ringkv_base::log::trace;
use ringkv_base::ring::NodeNumber;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::connection::{OutboundMessage, SimConnection};
use super::messages::{MessagesInTransit, Payload, SimMessage};
use super::network::{Delivery, InMemoryNetwork, ProcessId};
use super::remote_end::{ExchangeId, RemoteEnd, Replies};
use super::scheduler::{Arrival, Channel};
use crate::transport::backoff::Backoff;
use crate::transport::clock_probe::{self, ClockRequest, ClockSample};
use crate::transport::dial::{ConnectError, Connection, accept_welcome, greet};
use crate::transport::link_status::LinkStatusCell;
use crate::transport::links::PeerLink;
use crate::transport::redial::{ConnectionEnd, redial};
use crate::transport::ticker::Ticker;
use crate::{Exchange, Health, HelloReply, LinkFault, LinkOptions, LinkStatus, PeerMessage, PeerRequest, PeerResponse};

/// The link from one node to one peer.
pub struct MemoryLink {
    network: InMemoryNetwork,
    local: NodeNumber,
    /// The process of this node. The link ends with it.
    local_process: ProcessId,
    status_cell: LinkStatusCell,
    options: LinkOptions,
    queue: Mutex<Queue>,
    unsent: Arc<Unsent>,
    /// Tells the connecting loop that the connection is gone, or was reset.
    closed: Notify,
}

struct Queue {
    /// The connection; `None` before the handshake is done.
    connection: Option<SimConnection>,
    next_id: ExchangeId,
}

/// What the sessions of the peer share with the network loop.
#[derive(Default)]
struct Unsent {
    /// Replies, each with the process that has made them.
    replies: Mutex<Vec<(ExchangeId, ProcessId, Replies)>>,
    /// Tells the network loop that there is something to send, in either direction.
    wakeup: Notify,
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
            unsent: Arc::default(),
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
        self.unsent.wakeup.notify_one();
        Ok(())
    }

    async fn keep_connected(&self) {
        let mut backoff = Backoff::new(self.network.seed());
        loop {
            let timeout = self.options.timeout(&self.status_cell);
            match tokio::time::timeout(timeout, self.dial()).await {
                Err(_) => self.status_cell.connect_failed(&format_args!("no welcome within {timeout:?}")),
                Ok(Err(error)) => self.status_cell.connect_failed(&error),
                Ok(Ok(((process_id, remote_end), hello_reply, clock))) => {
                    self.queue.lock().connection =
                        Some(SimConnection::new(hello_reply.incarnation, process_id, remote_end));
                    self.status_cell.connected(&hello_reply, clock);
                    let opened = Instant::now();
                    self.run_connection().await;
                    backoff.link_closed(opened.elapsed());
                }
            }
            self.status_cell.wait_to_redial(backoff.next()).await;
        }
    }

    /// Measures the peer's clock and redials after resets, until the link is down.
    async fn run_connection(&self) {
        loop {
            let reset = self.queue.lock().connection.as_ref().map(|connection| connection.remote_end.clone().err());
            match reset {
                None => return,
                Some(Some(fault)) => self.redial(&fault).await,
                Some(None) => tokio::select! {
                    biased;
                    () = self.closed.notified() => {}
                    never = clock_probe::run(&self.status_cell, &self.options.clock, |message| self.exchange(message)) => match never {},
                },
            }
        }
    }

    async fn redial(&self, fault: &LinkFault) {
        let redialled = tokio::select! {
            biased;
            () = self.closed.notified() => return,
            redialled = redial(&self.status_cell, fault, self.options.timeout(&self.status_cell), self.dial()) => redialled,
        };
        let Some((process_id, remote_end)) = redialled else { return self.close(fault) };
        if let Some(connection) = &mut self.queue.lock().connection {
            connection.process_id = process_id;
            connection.resume(remote_end, fault, &self.status_cell);
        }
        self.unsent.wakeup.notify_one();
    }

    /// Does the handshake with the peer. All its steps together take one round trip, which may be lost.
    async fn dial(&self) -> Result<((ProcessId, RemoteEnd), HelloReply, ClockSample), ConnectError> {
        let peer = self.status_cell.peer();
        let request = ClockRequest::start();
        let process_id = self.wait_for_delivery(self.local, peer).await?;
        let open = || async {
            let socket = self.network.connect(peer).ok_or_else(refused)?;
            Ok(Connection::new(socket, &self.options))
        };
        let greeted = greet(&self.status_cell, &self.options, open).await;
        self.wait_for_delivery(peer, self.local).await?;
        let (connection, welcome, _) = greeted?;
        let (hello_reply, clock) = accept_welcome(&self.status_cell, &self.options, welcome, request)?;

        let unsent = Arc::clone(&self.unsent);
        let remote_end = RemoteEnd::new(connection, move |id, replies| {
            unsent.replies.lock().push((id, process_id, replies));
            unsent.wakeup.notify_one();
        });
        Ok(((process_id, remote_end), hello_reply, clock))
    }

    /// Waits until a message has arrived; for ever if it is lost.
    async fn wait_for_delivery(&self, from: NodeNumber, to: NodeNumber) -> Result<ProcessId, ConnectError> {
        let Some(delay) = self.network.send(from, to).first().copied() else { return pending().await };
        tokio::time::sleep(delay.duration).await;
        loop {
            let changed = self.network.changed();
            match self.delivery(from, to) {
                Delivery::Delivered(process_id) => return Ok(process_id),
                Delivery::Refused => return Err(refused()),
                Delivery::Lost => return pending().await,
                Delivery::Held => changed.await,
            }
        }
    }

    /// What happens to a message of this link at its arrival time.
    fn delivery(&self, from: NodeNumber, to: NodeNumber) -> Delivery {
        match self.network.is_blocked(self.local, self.status_cell.peer()) {
            true => Delivery::Lost,
            false => self.network.deliver(from, to),
        }
    }

    /// Ends the connection, if there is one. The link is down then, or redials.
    fn end_connection(&self, end: &ConnectionEnd) {
        let mut queue = self.queue.lock();
        let Some(connection) = queue.connection.as_mut().filter(|connection| connection.remote_end.is_ok()) else {
            return;
        };
        if self.status_cell.begin_redial(end) {
            connection.remote_end = Err(end.fault());
            self.closed.notify_one();
        } else {
            drop(queue);
            self.close(&end.fault());
        }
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
            if self.network.take_reset(self.local, self.status_cell.peer()) {
                transit = MessagesInTransit::default();
                self.end_connection(&ConnectionEnd::Reset("reset by the network".to_owned()));
            }
            transit.release();
            self.notice_dead_peer();
            self.send_replies(&mut transit);
            self.send_outbound(&mut transit);
            self.deliver_due(&mut transit);
            let arrival = transit.in_transit.peek().map(|Reverse(message)| message.at);
            let next = arrival.into_iter().chain(self.next_departure()).min();
            tokio::select! {
                biased;
                () = ticker.tick(length) => self.tick(),
                () = changed => {}
                () = self.unsent.wakeup.notified() => {}
                () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {}
            }
        }
    }

    /// When the messages leave that wait for the next one, unless a redial is under way.
    fn next_departure(&self) -> Option<Instant> {
        self.queue.lock().connection.as_ref().filter(|connection| connection.remote_end.is_ok())?.due_at
    }

    fn notice_dead_peer(&self) {
        let process_id = self.network.process_id(self.status_cell.peer());
        let is_gone = |connection: &SimConnection| Some(connection.process_id) != process_id;
        let gone = self.queue.lock().connection.as_ref().is_some_and(is_gone);
        if gone {
            self.end_connection(&ConnectionEnd::Reset("closed by the peer".to_owned()));
        }
    }

    fn tick(&self) {
        let (health, idle, needs_heartbeat) = match &mut self.queue.lock().connection {
            Some(connection) => {
                (connection.tick(&self.status_cell), connection.is_idle(), connection.needs_heartbeat())
            }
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
        if needs_heartbeat {
            drop(self.push(PeerRequest::Heartbeat.into(), None));
        }
    }

    /// Sends everything that is queued, each message after the current watermark.
    fn send_outbound(&self, transit: &mut MessagesInTransit) {
        while let Some((outbound, process_id, to)) = self.pop_outbound() {
            let watermark = self.status_cell.node().watermark();
            let mut bytes = Vec::new();
            PeerRequest::Watermark(watermark).encode(&mut bytes);
            bytes.extend_from_slice(&outbound.bytes);
            self.network.show(&outbound.bytes);
            trace!(from = self.local.0, to = self.status_cell.peer().0, requests = %outbound.bytes.escape_ascii());
            let requests = Payload::Requests { to, bytes: bytes.into(), count: outbound.count };
            self.send(transit, outbound.id, process_id, &requests);
        }
    }

    fn pop_outbound(&self) -> Option<(OutboundMessage, ProcessId, RemoteEnd)> {
        let queue = &mut *self.queue.lock();
        let connection = queue.connection.as_mut()?;
        let remote_end = connection.remote_end.clone().ok()?;
        Some((connection.pop_outbound()?, connection.process_id, remote_end))
    }

    /// Sends the replies of the peer, unless their process has ended.
    fn send_replies(&self, transit: &mut MessagesInTransit) {
        let unsent = std::mem::take(&mut *self.unsent.replies.lock());
        for (id, process_id, replies) in unsent {
            if self.network.process_id(self.status_cell.peer()) == Some(process_id) {
                self.send(transit, id, process_id, &Payload::Replies(replies));
            }
        }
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
            Payload::Requests { .. } => (self.local, self.status_cell.peer()),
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
        let delivery = match self.delivery(from, to) {
            Delivery::Delivered(_) if !self.network.admits(self.arrival_of(&message)) => Delivery::Held,
            delivery => delivery,
        };
        match (delivery, message.payload) {
            (Delivery::Held, payload) => transit.held.push_back(SimMessage { payload, ..message }),
            (Delivery::Lost | Delivery::Refused, _) => {}
            (Delivery::Delivered(process_id), Payload::Requests { .. }) if process_id != message.process_id => {
                trace!(peer = to.0, "requests to an earlier process are lost");
            }
            (Delivery::Delivered(_), Payload::Requests { to, bytes, count }) => to.deliver(message.id, bytes, count),
            (Delivery::Delivered(_), Payload::Replies(replies)) => self.handle_replies(message.id, replies),
        }
    }

    fn arrival_of<'m>(&self, message: &'m SimMessage) -> Arrival<'m> {
        let (has_replies, requests) = match &message.payload {
            Payload::Requests { bytes, .. } => (false, &bytes[..]),
            Payload::Replies(_) => (true, &[][..]),
        };
        let channel = Channel { dialler: self.local, peer: self.status_cell.peer(), has_replies };
        Arrival { channel, exchange: message.id, requests }
    }

    /// Ends the exchange that the replies belong to, if it still waits. If the replies are invalid, closes the
    /// connection.
    fn handle_replies(&self, id: ExchangeId, Replies { replies, end }: Replies) {
        trace!(from = self.status_cell.peer().0, to = self.local.0, ?replies);
        let mut queue = self.queue.lock();
        let awaits = |connection: &&mut SimConnection| connection.remote_end.is_ok() && connection.is_pending(id);
        let Some(connection) = queue.connection.as_mut().filter(awaits) else { return };
        connection.finish(id, replies, end.as_ref().map(ConnectionEnd::fault), &self.status_cell);
        drop(queue);
        if let Some(end) = end {
            self.end_connection(&end);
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

fn refused() -> ConnectError {
    ConnectError::Unreachable(ErrorKind::ConnectionRefused.into())
}
