//! What one client of the Sentinel port is subscribed to, and its messages.

use std::collections::BTreeSet;

use ringkv_base::codec::{Protocol, reply};
use ringkv_base::util::glob::{Case, matches};
use ringkv_command::errors::CommandError;

use super::view::Event;

/// How many channels, and how many patterns, a connection may have. Redis Sentinel has about 50 channels.
const NAMES_MAX: usize = 128;
/// The longest channel or pattern. That of an event has less than 50 bytes.
const NAME_BYTES_MAX: usize = 128;

/// What a client can subscribe to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Channel,
    Pattern,
}

/// The channels and patterns of a connection.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    channels: BTreeSet<Vec<u8>>,
    patterns: BTreeSet<Vec<u8>>,
}

impl Subscriptions {
    pub(super) fn count(&self) -> usize {
        self.channels.len() + self.patterns.len()
    }

    /// SUBSCRIBE and PSUBSCRIBE.
    pub(super) fn add(
        &mut self,
        kind: Kind,
        names: &[&[u8]],
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Result<(), CommandError> {
        let known = self.names(kind);
        let new: BTreeSet<&[u8]> = names.iter().copied().filter(|&name| !known.contains(name)).collect();
        if known.len() + new.len() > NAMES_MAX || new.iter().any(|name| name.len() > NAME_BYTES_MAX) {
            return Err(CommandError::text(format!(
                "ERR the Sentinel port takes {NAMES_MAX} channels and {NAMES_MAX} patterns of up to {NAME_BYTES_MAX} bytes; \
                 use the data port for your own messages"
            )));
        }
        for &name in names {
            self.names(kind).insert(name.to_vec());
            self.confirm(if kind == Kind::Channel { "subscribe" } else { "psubscribe" }, Some(name), protocol, out);
        }
        Ok(())
    }

    /// UNSUBSCRIBE and PUNSUBSCRIBE, from all if `names` is empty.
    pub(super) fn remove(&mut self, kind: Kind, names: &[&[u8]], protocol: Protocol, out: &mut Vec<u8>) {
        let word = if kind == Kind::Channel { "unsubscribe" } else { "punsubscribe" };
        let names: Vec<Vec<u8>> = match names {
            [] => self.names(kind).iter().cloned().collect(),
            _ => names.iter().map(|name| name.to_vec()).collect(),
        };
        if names.is_empty() {
            self.confirm(word, None, protocol, out);
        }
        for name in names {
            self.names(kind).remove(&name);
            self.confirm(word, Some(&name), protocol, out);
        }
    }

    /// Appends the event once for its channel, and once for each pattern that matches it.
    pub(super) fn deliver(&self, (channel, message): &Event, protocol: Protocol, out: &mut Vec<u8>) {
        let (channel, message) = (channel.as_bytes(), message.as_bytes());
        let mut push = |words: &[&[u8]]| {
            reply::push(out, protocol, words.len());
            for word in words {
                reply::bulk(out, word);
            }
        };
        if self.channels.contains(channel) {
            push(&[b"message", channel, message]);
        }
        for pattern in self.patterns.iter().filter(|pattern| matches(pattern, channel, Case::Sensitive)) {
            push(&[b"pmessage", pattern, channel, message]);
        }
    }

    fn confirm(&self, word: &str, name: Option<&[u8]>, protocol: Protocol, out: &mut Vec<u8>) {
        reply::push(out, protocol, 3);
        reply::bulk(out, word.as_bytes());
        match name {
            Some(name) => reply::bulk(out, name),
            None => reply::null(out, protocol),
        }
        reply::count(out, self.count());
    }

    fn names(&mut self, kind: Kind) -> &mut BTreeSet<Vec<u8>> {
        match kind {
            Kind::Channel => &mut self.channels,
            Kind::Pattern => &mut self.patterns,
        }
    }
}
