//! The link to one peer: connect, do the handshake, transport messages, start over.
//!
//! One task per link does everything that waits: it reads, writes, ticks and reconnects. So whatever ends one of these
//! ends them all, and only the queues outlast a connection (`redial.rs`). Sessions touch the queues under a lock that is held
//! for a few assignments and the copy of their message. `writer.rs` says when they write to the socket themselves.

use std::hash::{BuildHasher, RandomState};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use bytes::BufMut;
use parking_lot::Mutex;
use ringkv_base::codec::DecodeLimits;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::WallClock;
use ringkv_base::timeouts::FOUNDER_DIAL_INTERVAL;
use ringkv_base::tls::Tls;
use ringkv_base::util::threads::Threads;
use ringkv_base::util::wakeups::when_woken;
use ringkv_base::version::Incarnation;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::backoff::Backoff;
use super::clock_probe::{self, ClockSample};
use super::dial::{Connection, dial};
use super::health::TICKS_PER_TIMEOUT;
use super::held_messages::HeldMessages;
use super::link_status::LinkStatusCell;
use super::moving_stream::MovingStream;
use super::pipeline::{FinishedExchange, Pipeline, UnexpectedReply, Wake};
use super::redial::{ConnectionEnd, redial};
use super::ticker::Ticker;
use super::writer::{self, Writer};
use crate::exchange::Recipient;
use crate::messages::reply_reader::{ReadError, ReplyReader};
use crate::values::TransferQueue;
use crate::{
    Endpoint, Exchange, Health, HelloReply, LinkFault, LinkState, LinkStatus, LocalNode, PeerMessage, PeerReply,
    PeerRequest, PeerResponse, UserDirectory,
};

/// Bytes that are read or written at a time. Before the rest, the tasks of the clients get their turn.
pub(super) const IO_BYTES_MAX: usize = 128 << 10;
/// How many exchanges of a broken link end before other tasks get their turn.
const FINISHED_AT_ONCE: usize = 64;

/// What all links of a node have in common.
#[derive(Clone, Debug)]
pub struct LinkOptions {
    /// Every exchange, and every phase of connecting, ends within this time. At least 8 ms.
    pub request_timeout: Duration,
    /// Bytes that may wait for one peer. At this limit a message is refused as overloaded.
    pub queue_bytes_max: usize,
    /// How large a peer's reply may be.
    pub limits: DecodeLimits,
    /// This node's clock, against which those of the peers are measured.
    pub clock: WallClock,
    /// The node's certificates, which links use with `tls-replication`.
    pub tls: Option<Arc<Tls>>,
    /// Takes the users of a peer before the link to it is up.
    pub users: Option<Arc<dyn UserDirectory>>,
    /// Where the links run.
    pub threads: Arc<Threads>,
    /// In a simulation, what they use in place of TCP.
    pub endpoint: Option<Endpoint>,
}

impl LinkOptions {
    /// The default of `queue_bytes_max`.
    pub(crate) const QUEUE_BYTES_MAX: usize = 64 << 20;

    /// Options with the default limits.
    #[must_use]
    pub fn new(request_timeout: Duration, clock: WallClock) -> Self {
        let limits = DecodeLimits::between_nodes();
        Self {
            request_timeout,
            queue_bytes_max: Self::QUEUE_BYTES_MAX,
            limits,
            clock,
            tls: None,
            users: None,
            threads: Arc::default(),
            endpoint: None,
        }
    }

    /// The timeout in force.
    pub(crate) fn timeout(&self, link: &LinkStatusCell) -> Duration {
        link.node().request_timeout().unwrap_or(self.request_timeout)
    }

    /// How often a link checks for timeouts.
    pub(crate) fn tick(&self, link: &LinkStatusCell) -> Duration {
        (self.timeout(link) / TICKS_PER_TIMEOUT).max(Duration::from_millis(1))
    }
}

/// The link to one peer.
pub(crate) struct Link {
    status_cell: LinkStatusCell,
    options: LinkOptions,
    /// The queues of the current connection; `None` before the handshake is done.
    pub(crate) pipeline: Mutex<Option<Pipeline>>,
    /// The messages for subscribers while there is no connection. Whoever needs both locks takes `pipeline` first.
    pub(super) held: Mutex<HeldMessages>,
    /// Large values to be sent or fetched in chunks.
    pub(crate) transfers: TransferQueue,
    /// Tells the writer that something is queued.
    pub(super) writer_wakeup: Notify,
    /// Starts the timer for messages that wait for the next one.
    pub(super) timer_wakeup: Notify,
    /// The writer of the current connection, while the link's task does not use it.
    pub(super) idle_writer: Mutex<Option<Writer>>,
}

impl Link {
    pub(crate) fn new(peer: NodeNumber, address: String, options: LinkOptions, node: Arc<dyn LocalNode>) -> Self {
        let status_cell = LinkStatusCell::new(peer, address, options.tls.is_some(), node);
        Self {
            status_cell,
            options,
            pipeline: Mutex::new(None),
            held: Mutex::default(),
            transfers: TransferQueue::default(),
            writer_wakeup: Notify::new(),
            timer_wakeup: Notify::new(),
            idle_writer: Mutex::new(None),
        }
    }

    /// Returns how long to wait before the next attempt.
    async fn connect_and_serve(&self, backoff: &mut Backoff) -> Duration {
        let mut wait_max = Duration::MAX;
        match dial(&self.status_cell, &self.options).await {
            Err(error) => {
                self.status_cell.connect_failed(&error);
                self.held.lock().expire(Instant::now());
                if error.is_refused() && self.status_cell.node().is_founder(self.status_cell.peer()) {
                    wait_max = FOUNDER_DIAL_INTERVAL;
                }
            }
            Ok((connection, hello_reply, clock)) => {
                self.open(&hello_reply, clock);
                let opened = Instant::now();
                let fault = self.serve_across_resets(connection).await;
                self.close(&fault).await;
                backoff.link_closed(opened.elapsed());
            }
        }
        self.status_cell.forget_dialback_key();
        backoff.next().min(wait_max)
    }

    fn open(&self, hello_reply: &HelloReply, clock: ClockSample) {
        let mut guard = self.pipeline.lock();
        let pipeline = guard.insert(Pipeline::new(hello_reply.incarnation));
        for message in self.held.lock().take_for(hello_reply.incarnation, Instant::now()) {
            self.queue_unawaited(pipeline, message);
        }
        drop(guard);
        self.status_cell.connected(hello_reply, clock);
    }

    fn queue_unawaited(&self, pipeline: &mut Pipeline, message: PeerMessage) {
        let (nobody, _) = oneshot::channel();
        self.wake(pipeline.push(message, (nobody.into(), Vec::new())));
    }

    /// Takes the queues of a connection that has ended, and begins to hold the messages for subscribers. After a
    /// timeout these have waited long enough.
    fn take_pipeline(&self, fault: &LinkFault) -> Option<Pipeline> {
        let mut guard = self.pipeline.lock();
        let mut pipeline = guard.take()?;
        let mut held = HeldMessages::default();
        if *fault != LinkFault::TimedOut && !is_on(Mutation::ShortCutDropsMessages) {
            let now = Instant::now();
            held = HeldMessages::new(self.status_cell.incarnation(), now + self.options.timeout(&self.status_cell));
            for message in pipeline.take_back_for_subscribers() {
                held.add(message, now, self.options.queue_bytes_max);
            }
        }
        *self.held.lock() = held;
        Some(pipeline)
    }

    /// The response to a message for a link that is down. A message for subscribers is held, or queued if the link is
    /// just coming up.
    #[cold]
    fn refuse(&self, message: PeerMessage) -> PeerResponse {
        if !message.outlasts_cut() {
            return PeerResponse::unsent(LinkFault::Down, message);
        }
        match &mut *self.pipeline.lock() {
            Some(pipeline) => self.queue_unawaited(pipeline, message),
            None => self.held.lock().add(message, Instant::now(), self.options.queue_bytes_max),
        }
        PeerResponse::new(Incarnation::default(), Vec::new(), Some(LinkFault::Down))
    }

    /// Closes the connection: first no message is accepted, then the link is reported as down, then all pending
    /// exchanges end. A hundred thousand of them may have no waiting sender, and each of these is stored as hints.
    async fn close(&self, fault: &LinkFault) {
        let Some(pipeline) = self.take_pipeline(fault) else { return };
        let last_reply_ticks = u32::try_from(pipeline.liveness().last_reply_ticks).unwrap_or(u32::MAX);
        self.status_cell.disconnected(fault, self.options.tick(&self.status_cell) * last_reply_ticks);
        self.transfers.close();
        self.finish_in_turns(pipeline.close(fault)).await;
    }

    async fn finish_in_turns(&self, finished: Vec<FinishedExchange>) {
        let mut finished = finished.into_iter();
        while finished.len() > 0 {
            self.finish_exchanges(finished.by_ref().take(FINISHED_AT_ONCE));
            tokio::task::yield_now().await;
        }
    }

    /// Serves this connection and those of its redials. Returns the fault with which the link goes down.
    async fn serve_across_resets(&self, mut connection: Connection) -> LinkFault {
        let Self { status_cell, options, .. } = self;
        let mut ticker = Ticker::new(options.tick(status_cell));
        loop {
            let end = self.serve(connection, &mut ticker).await;
            let fault = end.fault();
            if !status_cell.begin_redial(&end) {
                return fault;
            }
            let unsent = self.pipeline.lock().as_mut().map(Pipeline::interrupt).unwrap_or_default();
            self.transfers.close();
            self.finish_in_turns(unsent).await;
            let redialled = tokio::select! {
                biased;
                _ = self.monitor_liveness(&mut ticker) => None,
                redialled = redial(status_cell, &fault, options.timeout(status_cell), dial(status_cell, options)) => redialled,
            };
            let Some(redialled) = redialled else { return fault };
            connection = redialled;
            let lost = self.pipeline.lock().as_mut().map(|pipeline| pipeline.resume(&fault)).unwrap_or_default();
            self.writer_wakeup.notify_one();
            self.finish_in_turns(lost).await;
        }
    }

    /// Transports messages until something fails. Then it discards what the socket still holds: the kernel would go on
    /// for minutes to send what has already failed here, and nothing may arrive that late.
    async fn serve(&self, Connection { stream, reader, .. }: Connection, ticker: &mut Ticker) -> ConnectionEnd {
        let mut stream = MovingStream::new(stream);
        let for_senders = stream.plain_socket();
        let (read_half, write_half) = tokio::io::split(&mut stream);
        let end = tokio::select! {
            biased;
            end = when_woken(writer::run(self, write_half, for_senders)) => end,
            never = when_woken(writer::send_overdue(self)) => match never {},
            fault = when_woken(self.maintain(ticker)) => ConnectionEnd::GivenUp(fault),
            end = when_woken(self.read_replies(read_half, reader)) => end,
        };
        // This fails only if the connection is gone already.
        let _ = stream.socket().map(|socket| socket.set_zero_linger());
        end
    }

    /// Does all that no ordinary request needs, until the peer is given up.
    async fn maintain(&self, ticker: &mut Ticker) -> LinkFault {
        tokio::select! {
            biased;
            fault = self.monitor_liveness(ticker) => fault,
            never = self.run_transfers() => match never {},
            never = clock_probe::run(&self.status_cell, &self.options.clock, |message| self.exchange(message)) => match never {},
        }
    }

    /// Reads replies, and passes each complete response to its recipient.
    async fn read_replies(&self, mut socket: impl AsyncRead + Unpin, mut reader: ReplyReader) -> ConnectionEnd {
        let mut replies = Vec::new();
        let mut finished = Vec::new();
        let mut count = 0;
        loop {
            let decoded = decode_all(&mut reader, &mut replies);
            let matched = self.route_replies(count, &mut replies, &mut finished);
            if !reader.offers().is_empty() {
                self.fetch_values(reader.offers(), &mut finished);
            }
            self.finish_exchanges(finished.drain(..));
            if let Err(error) = decoded {
                return ConnectionEnd::invalid(error.to_string());
            }
            if matched.is_err() {
                return ConnectionEnd::invalid("a reply that nobody asked for");
            }
            if count >= IO_BYTES_MAX / 2 {
                tokio::task::yield_now().await;
            }
            count = match socket.read_buf(&mut reader.buffer().limit(IO_BYTES_MAX)).await {
                Ok(0) if reader.has_partial_reply() => {
                    return ConnectionEnd::Reset("closed by the peer within a reply".to_owned());
                }
                Ok(0) => return ConnectionEnd::Reset("closed by the peer".to_owned()),
                Ok(count) => count,
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                    return ConnectionEnd::Reset("closed by the peer".to_owned());
                }
                Err(error) => return ConnectionEnd::Reset(error.to_string()),
            };
        }
    }

    fn route_replies(
        &self,
        count: usize,
        replies: &mut Vec<PeerReply>,
        finished: &mut Vec<FinishedExchange>,
    ) -> Result<(), UnexpectedReply> {
        let mut guard = self.pipeline.lock();
        let Some(pipeline) = &mut *guard else { return Ok(()) };
        pipeline.add_flow(count);
        replies.drain(..).try_for_each(|reply| pipeline.handle_reply(reply, finished))
    }

    /// Ends overdue exchanges, and the connection if the peer shows no activity.
    async fn monitor_liveness(&self, ticker: &mut Ticker) -> LinkFault {
        let length = || self.options.tick(&self.status_cell);
        loop {
            ticker.tick(length).await;
            let outcome = self.pipeline.lock().as_mut().map(Pipeline::tick).unwrap_or_default();
            self.finish_exchanges(outcome.finished);
            if !outcome.unused_values.is_empty() {
                self.release_values(outcome.unused_values);
            }
            if outcome.health == Health::Down {
                return LinkFault::TimedOut;
            }
            if let Some(fault) = self.status_cell.take_reconnect() {
                return fault;
            }
            self.status_cell.set_health(outcome.health);
            self.wake(outcome.wake);
            if outcome.needs_heartbeat {
                drop(self.queue(PeerRequest::Heartbeat.into()));
            }
        }
    }

    fn finish_exchanges(&self, finished: impl IntoIterator<Item = FinishedExchange>) {
        for response in finished.into_iter().filter_map(FinishedExchange::send) {
            self.status_cell.node().message_unacked(self.status_cell.peer(), response);
        }
    }

    /// Queues a message. Large values that are still in it are sent inside it.
    pub(crate) fn queue(&self, message: PeerMessage) -> Exchange {
        let (sender, receiver) = oneshot::channel();
        self.queue_for(message, sender.into()).map_or_else(Exchange::done, |()| Exchange::waiting(receiver))
    }

    /// The same for any recipient. Returns the response if the message cannot be queued.
    pub(super) fn queue_for(&self, message: PeerMessage, recipient: Recipient) -> Result<(), PeerResponse> {
        if self.status_cell.state() == LinkState::Down {
            return Err(self.refuse(message));
        }
        let replies = Vec::with_capacity(message.len());
        let mut guard = self.pipeline.lock();
        let Some(pipeline) = &mut *guard else {
            drop(guard);
            return Err(self.refuse(message));
        };
        if !pipeline.has_room(self.options.queue_bytes_max) {
            return Err(PeerResponse::unsent(LinkFault::Overloaded, message));
        }
        let wake = pipeline.push(message, (recipient, replies));
        drop(guard);
        self.wake(wake);
        Ok(())
    }

    pub(crate) fn wake(&self, wake: Wake) {
        match wake {
            Wake::Nobody => {}
            Wake::Writer => self.writer_wakeup.notify_one(),
            Wake::Timer => self.timer_wakeup.notify_one(),
        }
    }

    /// Queues a message with large values, which the peer must already have. If it does not, they are transferred first
    /// if the message allows reordering; otherwise it is refused.
    #[cold]
    fn exchange_large(&self, mut message: PeerMessage) -> Exchange {
        let may_go = match &mut *self.pipeline.lock() {
            Some(pipeline) => {
                let remote_values = pipeline.remote_values();
                message.refer_to_values(|value| remote_values.number_of(value)).is_some()
            }
            None => true,
        };
        match may_go {
            true => self.queue(message),
            false if message.allows_reordering() => self.send_after_values(message, self.options.queue_bytes_max),
            false => Exchange::unsent(LinkFault::Overloaded, message),
        }
    }

    pub(crate) fn with_pipeline(&self, action: impl FnOnce(&mut Pipeline)) {
        if let Some(pipeline) = &mut *self.pipeline.lock() {
            action(pipeline);
        }
    }

    pub(super) fn status_cell(&self) -> &LinkStatusCell {
        &self.status_cell
    }

    pub(super) fn status(&self) -> LinkStatus {
        let liveness = self.pipeline.lock().as_ref().map(Pipeline::liveness);
        self.status_cell.status(liveness, self.options.tick(&self.status_cell))
    }

    /// Whether something small is queued that has not left.
    pub(super) fn can_piggyback(&self) -> bool {
        self.pipeline.lock().as_ref().is_some_and(Pipeline::can_piggyback)
    }

    /// Queues a message, which is not empty, for the next write.
    pub(crate) fn exchange(&self, message: PeerMessage) -> Exchange {
        if message.keeps_publish_order() {
            self.send_in_publish_order(message, self.options.queue_bytes_max)
        } else if message.has_large() {
            self.exchange_large(message)
        } else {
            self.queue(message)
        }
    }

    /// Keeps the link up until `cancel`.
    pub(super) async fn run(&self, cancel: CancellationToken) {
        let random_seed = || RandomState::new().hash_one(self.status_cell.peer());
        let mut backoff = Backoff::new(self.options.endpoint.as_ref().map_or_else(random_seed, Endpoint::seed));
        let keep_connected = async {
            loop {
                let wait = self.connect_and_serve(&mut backoff).await;
                self.status_cell.wait_to_redial(wait).await;
            }
        };
        tokio::select! {
            biased;
            () = when_woken(cancel.cancelled()) => {}
            () = keep_connected => {}
        }
        self.close(&LinkFault::Lost("this node is shutting down".to_owned())).await;
    }
}

/// Decodes what has arrived. The replies before an error count.
fn decode_all(reader: &mut ReplyReader, replies: &mut Vec<PeerReply>) -> Result<(), ReadError> {
    while let Some(reply) = reader.next()? {
        replies.push(reply);
    }
    Ok(())
}
