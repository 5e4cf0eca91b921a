//! One connection between a link and a session of its peer: keeps each message until its arrival time, and applies the faults.
//!
//! A link reads a stream, which cannot have a gap. So a connection that has lost a message is reset as soon as its nodes reach each
//! other. Requests that are in transit still arrive after the link has left a connection, as from the buffers of a real machine.
//! The session may also get requests twice or out of order, which over TCP takes a reset.

use std::collections::BTreeMap;

use bytes::BytesMut;
use ringkv_base::ring::NodeNumber;
use tokio::time::{Instant, sleep_until};
use tracing::trace;

use super::framing::{Content, Kind, Message, ReplyFraming, ReplyOrder, RequestFraming};
use super::network::{ConnectionId, Delivery, InMemoryNetwork};
use super::scheduler::{Arrival, Channel};
use super::socket::MemorySocket;

pub(super) struct Wire {
    network: InMemoryNetwork,
    id: ConnectionId,
    /// `None` once the link has left the connection, or was told that it is closed.
    link: Option<MemorySocket>,
    /// `None` once the session has ended.
    session: Option<MemorySocket>,
    requests: RequestFraming,
    replies: ReplyFraming,
    reply_order: ReplyOrder,
    /// By the time of their arrival, and then in the order in which they were sent.
    in_transit: BTreeMap<(Instant, u64), Message>,
    sent: u64,
    /// For requests and for replies: when the last message arrives that later ones must not overtake.
    latest: [Instant; 2],
    has_lost_message: bool,
}

/// Appends the next write to a socket that may be closed. Returns whether it is still open.
async fn read(socket: &mut Option<MemorySocket>, buffer: &mut BytesMut) -> bool {
    let Some(socket) = socket else { return std::future::pending().await };
    socket.next_write().await.map(|bytes| buffer.unsplit(bytes)).is_some()
}

impl Wire {
    pub(super) fn new(network: InMemoryNetwork, id: ConnectionId, link: MemorySocket, session: MemorySocket) -> Self {
        Self {
            network,
            id,
            link: Some(link),
            session: Some(session),
            requests: RequestFraming::new(),
            replies: ReplyFraming::new(),
            reply_order: ReplyOrder::default(),
            in_transit: BTreeMap::new(),
            sent: 0,
            latest: [Instant::now(); 2],
            has_lost_message: false,
        }
    }

    /// Transports messages until both ends are closed, one of the processes has ended, or the network resets the connection.
    pub(super) async fn run(mut self) {
        let network = self.network.clone();
        let mut read_replies = BytesMut::new();
        while network.is_current(&self.id) && (self.link.is_some() || self.session.is_some()) {
            let changed = network.changed();
            let next_arrival = self.deliver_due();
            self.close_what_is_over();
            tokio::select! {
                biased;
                () = changed => {}
                is_open = read(&mut self.session, &mut read_replies) => self.send_replies(&read_replies.split(), is_open),
                is_open = read(&mut self.link, &mut self.requests.buffer) => self.send_requests(is_open),
                () = async { sleep_until(next_arrival.unwrap_or_else(Instant::now)).await }, if next_arrival.is_some() => {}
            }
        }
    }

    fn close_what_is_over(&mut self) {
        if self.has_lost_message && self.network.is_open(self.id.dialler, self.id.peer) {
            self.link = None;
        }
        if self.link.is_none() {
            self.in_transit.retain(|_, message| matches!(message.content, Content::Requests { .. }));
            if let Some(session) = self.session.as_mut().filter(|_| self.in_transit.is_empty()) {
                session.shut_down();
            }
        }
    }

    fn send_requests(&mut self, is_open: bool) {
        if let Some(message) = self.requests.take() {
            let requests = requests_of(&message);
            if message.kind != Kind::Connection {
                self.network.show(requests);
                trace!(from = self.id.dialler.0, to = self.id.peer.0, requests = %requests.escape_ascii());
            }
            self.send(&message);
        }
        self.link.take_if(|_| !is_open);
    }

    fn send_replies(&mut self, bytes: &[u8], is_open: bool) {
        self.replies.push(bytes);
        while let Some(message) = self.replies.take() {
            self.send(&message);
        }
        if !is_open {
            self.session = None;
            let end = self.replies.end();
            self.send(&end);
        }
    }

    fn send(&mut self, message: &Message) {
        let channel = self.channel(message);
        let (from, to) = ends(channel);
        let delays = self.network.send(from, to, message.kind == Kind::Ordinary);
        self.has_lost_message |= delays.is_empty();
        for delay in delays {
            let mut at = Instant::now() + delay.duration;
            if !delay.reorderable {
                let latest = &mut self.latest[usize::from(channel.has_replies)];
                at = at.max(*latest);
                *latest = at;
            }
            self.sent += 1;
            self.in_transit.insert((at, self.sent), message.clone());
        }
    }

    /// Delivers the messages that are due. Those that are held stay where they are. Returns when the next one is due.
    fn deliver_due(&mut self) -> Option<Instant> {
        let now = Instant::now();
        let due: Vec<_> = self.in_transit.range(..=(now, u64::MAX)).map(|(key, _)| *key).collect();
        let mut is_held = [false; 2];
        for key in due {
            let message = &self.in_transit[&key];
            let direction = usize::from(self.channel(message).has_replies);
            match self.delivery(message, is_held[direction]) {
                Delivery::Held => is_held[direction] = true,
                Delivery::Lost => {
                    self.in_transit.remove(&key);
                    self.has_lost_message = true;
                }
                Delivery::Delivered => {
                    let message = self.in_transit.remove(&key).expect("it is due");
                    self.deliver(message);
                }
            }
        }
        self.in_transit.range((now, u64::MAX)..).next().map(|((at, _), _)| *at)
    }

    fn delivery(&self, message: &Message, is_behind_held: bool) -> Delivery {
        let channel = self.channel(message);
        let (from, to) = ends(channel);
        let arrival = Arrival { channel, exchange: message.exchange, requests: requests_of(message) };
        match self.network.delivery(from, to) {
            _ if self.network.is_blocked(self.id.dialler, self.id.peer) => Delivery::Lost,
            Delivery::Delivered if is_behind_held => Delivery::Held,
            Delivery::Delivered if message.kind != Kind::Connection && !self.network.admits(arrival) => Delivery::Held,
            delivery => delivery,
        }
    }

    /// If a write fails, the next read finds that end closed.
    fn deliver(&mut self, Message { exchange, kind, content }: Message) {
        match (content, &self.session, &self.link) {
            (Content::Requests { bytes, count, .. }, Some(session), _) => {
                self.replies.expect(exchange, kind, count);
                drop(session.send(&bytes));
            }
            (Content::Replies(replies), _, Some(link)) => {
                trace!(from = self.id.peer.0, to = self.id.dialler.0, ?replies);
                drop(link.send(&self.reply_order.add(replies)));
            }
            (Content::End(rest), _, Some(link)) => {
                drop(link.send(&rest));
                self.link = None;
            }
            _ => {}
        }
    }

    fn channel(&self, message: &Message) -> Channel {
        let has_replies = !matches!(message.content, Content::Requests { .. });
        Channel { dialler: self.id.dialler, peer: self.id.peer, has_replies }
    }
}

/// The sender and the receiver.
fn ends(Channel { dialler, peer, has_replies }: Channel) -> (NodeNumber, NodeNumber) {
    if has_replies { (peer, dialler) } else { (dialler, peer) }
}

/// The encoded requests of a message, without the watermark.
fn requests_of(message: &Message) -> &[u8] {
    match &message.content {
        Content::Requests { bytes, watermark_bytes, .. } => &bytes[*watermark_bytes..],
        Content::Replies(_) | Content::End(_) => &[],
    }
}
