//! Keeps the messages for subscribers in order while a large one is sent in chunks.
//!
//! They wait here and not in the link's own queue, where reads and writes would wait with them.

use std::collections::VecDeque;

use super::blocked_message::BlockedMessage;
use crate::PeerMessage;

/// A message whose values are in transit, and those that were published after it.
#[derive(Debug, Default)]
pub(super) struct PublishQueue {
    messages: VecDeque<BlockedMessage>,
    value_bytes: usize,
    other_bytes: usize,
}

impl PublishQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Large and small messages have `bytes_max` each, so that a small one can follow the largest.
    pub(super) fn has_room(&self, message: &PeerMessage, bytes_max: usize) -> bool {
        self.other_bytes < bytes_max && (!message.has_large() || self.value_bytes < bytes_max)
    }

    pub(super) fn push(&mut self, message: BlockedMessage) {
        self.value_bytes += message.value_bytes();
        self.other_bytes += message.other_bytes();
        self.messages.push_back(message);
    }

    /// Takes the first message if its wait is over.
    pub(super) fn pop_unblocked(&mut self) -> Option<BlockedMessage> {
        let message = self.messages.pop_front_if(BlockedMessage::poll_done)?;
        self.value_bytes -= message.value_bytes();
        self.other_bytes -= message.other_bytes();
        if self.messages.is_empty() {
            self.messages.shrink_to_fit();
        }
        Some(message)
    }

    pub(super) fn take_all(&mut self) -> VecDeque<BlockedMessage> {
        std::mem::take(self).messages
    }
}
