//! Divides the bytes of a connection into messages, so that faults strike whole requests and replies. Requests are numbered as the
//! link has sent them. So their replies reach it once and in that order, however the requests have arrived.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use ringkv_base::codec::{DecodeLimits, ReplyDecoder, RequestDecoder, Requests};
use tokio_util::codec::Decoder;

use crate::PeerRequest;
use crate::messages::value_request;

/// What travels in one piece: the requests of one write, or replies to these.
#[derive(Clone, Debug)]
pub(super) struct Message {
    /// The number of the first request. Replies have that of the message which they answer.
    pub(super) exchange: u64,
    pub(super) kind: Kind,
    pub(super) content: Content,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// It comes before the first watermark, or is the end of the connection. Tests neither see it nor hold it.
    Connection,
    /// It has chunks of large values, or uses these.
    Values,
    /// Only such a message may arrive twice or be overtaken, since it does not depend on the state of its connection.
    Ordinary,
}

#[derive(Clone, Debug)]
pub(super) enum Content {
    /// So many requests, of whose bytes the first ones may be a watermark.
    Requests { bytes: Bytes, count: u64, watermark_bytes: usize },
    /// Replies with the numbers of their requests.
    Replies(Vec<(u64, Bytes)>),
    /// The session has ended. These bytes are no whole reply.
    End(Bytes),
}

/// The requests that the link has written.
pub(super) struct RequestFraming {
    pub(super) buffer: BytesMut,
    decoder: RequestDecoder,
    next_number: u64,
    has_seen_watermark: bool,
}

impl RequestFraming {
    pub(super) fn new() -> Self {
        let decoder = RequestDecoder::new(DecodeLimits::between_nodes());
        Self { buffer: BytesMut::new(), decoder, next_number: 0, has_seen_watermark: false }
    }

    /// All requests that are complete, as one message.
    pub(super) fn take(&mut self) -> Option<Message> {
        let mut requests = Requests::default();
        self.decoder.decode_up_to(usize::MAX, &mut self.buffer, &mut requests).expect("a link writes valid requests");
        let first = requests.get(0)?;
        let is_watermark = matches!(PeerRequest::parse(&first), Ok(PeerRequest::Watermark(_)));
        self.has_seen_watermark |= is_watermark;
        let kind = if !self.has_seen_watermark {
            Kind::Connection
        } else if requests.iter().any(|request| request.arg(0) == value_request::NAME) {
            Kind::Values
        } else {
            Kind::Ordinary
        };
        let exchange = self.next_number;
        let count = requests.len() as u64;
        self.next_number += count;
        let watermark_bytes = if is_watermark { first.frame_len() } else { 0 };
        let bytes = Bytes::copy_from_slice(requests.buffer());
        Some(Message { exchange, kind, content: Content::Requests { bytes, count, watermark_bytes } })
    }
}

/// The replies that the session has written.
pub(super) struct ReplyFraming {
    /// The bytes that are in no message yet. The decoder consumes a copy of them.
    bytes: BytesMut,
    undecoded: BytesMut,
    decoder: ReplyDecoder,
    /// The messages that the session was given, each with the requests that it has not answered.
    unanswered: VecDeque<(u64, Kind, Range<u64>)>,
}

impl ReplyFraming {
    pub(super) fn new() -> Self {
        let decoder = ReplyDecoder::new(DecodeLimits::between_nodes());
        Self { bytes: BytesMut::new(), undecoded: BytesMut::new(), decoder, unanswered: VecDeque::new() }
    }

    /// The session gets a message with `count` requests.
    pub(super) fn expect(&mut self, exchange: u64, kind: Kind, count: u64) {
        self.unanswered.push_back((exchange, kind, exchange..exchange + count));
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        self.undecoded.extend_from_slice(bytes);
    }

    /// The complete replies to the oldest message, or the end of the connection if the framing is broken.
    pub(super) fn take(&mut self) -> Option<Message> {
        let (exchange, kind, numbers) = self.unanswered.front_mut()?;
        let (exchange, kind) = (*exchange, *kind);
        let mut replies = Vec::new();
        while !numbers.is_empty() && matches!(self.decoder.decode(&mut self.undecoded), Ok(Some(_))) {
            replies.push((numbers.start, self.bytes.split_to(self.bytes.len() - self.undecoded.len()).freeze()));
            numbers.start += 1;
        }
        if numbers.is_empty() {
            self.unanswered.pop_front();
        }
        if replies.is_empty() {
            // After an error the decoder discards its bytes.
            return (self.bytes.len() > self.undecoded.len()).then(|| self.end());
        }
        Some(Message { exchange, kind, content: Content::Replies(replies) })
    }

    pub(super) fn end(&mut self) -> Message {
        self.undecoded.clear();
        Message { exchange: 0, kind: Kind::Connection, content: Content::End(self.bytes.split().freeze()) }
    }
}

/// The replies that have arrived, and wait for earlier ones.
#[derive(Default)]
pub(super) struct ReplyOrder {
    early: BTreeMap<u64, Bytes>,
    next_number: u64,
}

impl ReplyOrder {
    /// Adds replies, of which only the first one to each request counts. Returns the bytes that the link can read now.
    pub(super) fn add(&mut self, replies: Vec<(u64, Bytes)>) -> Vec<u8> {
        for (number, reply) in replies.into_iter().filter(|(number, _)| *number >= self.next_number) {
            self.early.entry(number).or_insert(reply);
        }
        let mut ready = Vec::new();
        while let Some(reply) = self.early.remove(&self.next_number) {
            ready.extend_from_slice(&reply);
            self.next_number += 1;
        }
        ready
    }
}
