//! Holds the messages for subscribers while a link is down for a moment: a plain state machine.
//!
//! A peer that refuses connections may be dead, so its link is down at once and no request waits for it. But a proxy
//! may only be restarting. So for one timeout the link holds these messages, which is as long as they can wait in a
//! connection that stalls. Their exchanges end at once all the same.

use ringkv_base::version::Incarnation;
use tokio::time::Instant;

use crate::PeerMessage;

/// The messages that wait for the next connection.
#[derive(Debug, Default)]
pub(super) struct HeldMessages {
    /// The process that the link had. Another one has none of the subscribers that the messages are for.
    incarnation: Incarnation,
    until: Option<Instant>,
    messages: Vec<PeerMessage>,
    bytes: usize,
    /// How many of them were copied for another way.
    copied: usize,
}

impl HeldMessages {
    /// Begins to hold messages for the process with this `incarnation`.
    pub(super) fn new(incarnation: Incarnation, until: Instant) -> Self {
        Self { incarnation, until: Some(until), ..Self::default() }
    }

    pub(super) fn is_holding(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| now < until)
    }

    /// Adds a message, unless the time is over or `bytes_max` are held. The peer then finds a gap.
    pub(super) fn add(&mut self, message: PeerMessage, now: Instant, bytes_max: usize) {
        if self.is_holding(now) && self.bytes < bytes_max {
            self.bytes += size_of::<PeerMessage>() + message.bytes().len();
            self.messages.push(message);
        }
    }

    /// Frees the messages if their time is over.
    pub(super) fn expire(&mut self, now: Instant) {
        if !self.is_holding(now) {
            *self = Self::default();
        }
    }

    /// Copies the messages that were added since the last call.
    pub(super) fn copy_new(&mut self) -> Vec<PeerMessage> {
        let copied = std::mem::replace(&mut self.copied, self.messages.len());
        self.messages[copied..].to_vec()
    }

    /// Takes the messages that a new connection to the process with this `incarnation` has to bring first.
    pub(super) fn take_for(&mut self, incarnation: Incarnation, now: Instant) -> Vec<PeerMessage> {
        self.expire(now);
        let messages = std::mem::take(&mut self.messages);
        self.bytes = 0;
        self.copied = 0;
        if incarnation == self.incarnation { messages } else { Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn holding(start: Instant, bytes_max: usize) -> HeldMessages {
        let mut held = HeldMessages::new(Incarnation::FIRST, start + SECOND);
        for byte in [b'a', b'b', b'c'] {
            held.add(PeerMessage::taken_back(vec![byte; 1000], 1), start, bytes_max);
        }
        held
    }

    #[test]
    fn messages_are_held_up_to_a_size_for_a_time_and_for_one_process() {
        let start = Instant::now();
        let taken = holding(start, 2000).take_for(Incarnation::FIRST, start + SECOND / 2);
        assert_eq!(taken.iter().map(|message| message.bytes()[0]).collect::<Vec<_>>(), b"ab");
        assert_eq!(holding(start, usize::MAX).take_for(Incarnation::FIRST, start + SECOND), []);
        assert_eq!(holding(start, usize::MAX).take_for(Incarnation::new(9), start), []);
    }
}
