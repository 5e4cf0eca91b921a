//! A message to a channel, in the form in which subscribers get it.
//!
//! Subscribers of one protocol get the same bytes, so a message is encoded once for all of them and then shared.

use bytes::Bytes;

use super::meter::Meter;
use crate::codec::{Protocol, reply};

/// A message that is published to a channel.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Message<'a> {
    /// Whether it is for the subscribers of a shard channel (SPUBLISH). These are apart from all others.
    pub is_sharded: bool,
    /// The channel, of any bytes.
    pub channel: &'a [u8],
    /// What the subscribers get, of any bytes.
    pub payload: &'a [u8],
}

/// A [`Message`] that waits for its update to take effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OwnedMessage {
    is_sharded: bool,
    channel: Vec<u8>,
    payload: Vec<u8>,
}

impl OwnedMessage {
    /// The message to publish.
    #[must_use]
    pub fn as_message(&self) -> Message<'_> {
        Message { is_sharded: self.is_sharded, channel: &self.channel, payload: &self.payload }
    }
}

impl From<Message<'_>> for OwnedMessage {
    fn from(Message { is_sharded, channel, payload }: Message<'_>) -> Self {
        Self { is_sharded, channel: channel.to_vec(), payload: payload.to_vec() }
    }
}

/// A message for the subscribers of a channel, or for those of a pattern. It is encoded for a protocol when the first
/// subscriber that uses it needs it.
pub(super) struct EncodedMessage<'a> {
    message: Message<'a>,
    pattern: Option<&'a [u8]>,
    resp2: Option<Bytes>,
    resp3: Option<Bytes>,
}

impl<'a> EncodedMessage<'a> {
    pub(super) fn new(message: Message<'a>, pattern: Option<&'a [u8]>) -> Self {
        Self { message, pattern, resp2: None, resp3: None }
    }

    pub(super) fn bytes(&mut self, protocol: Protocol, meter: &dyn Meter) -> Bytes {
        let Self { message, pattern, resp2, resp3 } = self;
        let encoded = match protocol {
            Protocol::Resp2 => resp2,
            Protocol::Resp3 => resp3,
        };
        encoded.get_or_insert_with(|| meter.share(encode(*message, *pattern, protocol))).clone()
    }
}

fn encode(Message { is_sharded, channel, payload }: Message<'_>, pattern: Option<&[u8]>, protocol: Protocol) -> Bytes {
    // Room for the headers, so that a large message is copied once.
    const HEADERS_BYTES: usize = 96;
    let parts = [channel, payload].into_iter().chain(pattern);
    let mut out = Vec::with_capacity(HEADERS_BYTES + parts.map(<[u8]>::len).sum::<usize>());
    match pattern {
        Some(pattern) => {
            reply::push(&mut out, protocol, 4);
            reply::bulk(&mut out, b"pmessage");
            reply::bulk(&mut out, pattern);
        }
        None => {
            reply::push(&mut out, protocol, 3);
            reply::bulk(&mut out, if is_sharded { b"smessage" } else { b"message" });
        }
    }
    reply::bulk(&mut out, channel);
    reply::bulk(&mut out, payload);
    out.into()
}
