//! What a batch keeps of the commands of a strict connection that only read (`request/strict_reads.rs`).
//!
//! Such a command is needed again if it is a query without a confirmed draft, or has to be repeated as an update. Both
//! are rare at a node that keeps its keys. So only its words are kept, and an [`Update`] is made of them on demand.

use std::ops::Range;

use bytes::Bytes;
use ringkv_base::codec::Request;
use ringkv_cluster::coordinator::{Action, Keys, Operation, OwnCopies, Update};

use super::replies::PendingReply;
use crate::catalog::table;
use crate::request::updates::traits_of;

/// Capacity for so many commands and words is kept between batches.
const ITEMS_KEPT: usize = 128;

/// The strict reads of one batch.
#[derive(Debug, Default)]
pub(crate) struct StrictCommands {
    /// The commands, in the order of their replies.
    pub(super) commands: Vec<StrictCommand>,
    /// The words of all commands that have more than a name and keys.
    words: Vec<Bytes>,
    /// This node's copies for the reads of the batch, up to the first read that has none.
    pub(crate) copies: OwnCopies,
}

/// One command that reads strictly.
#[derive(Debug)]
pub(super) struct StrictCommand {
    /// The position of its pending reply.
    pub(super) reply: usize,
    /// The position of its first read among the operations of the batch.
    pub(super) first_read: usize,
    /// Where its words are in [`StrictCommands::words`]. The range is empty if all its arguments are keys.
    words: Range<usize>,
}

impl StrictCommands {
    /// Adds a command that has the pending `reply` and the `reads` at these positions.
    #[inline]
    pub(crate) fn push(&mut self, request: &Request<'_>, reply: usize, reads: Range<usize>) {
        let first_word = self.words.len();
        if request.len() > 1 + reads.len() {
            self.words.extend((0..request.len()).map(|index| request.bytes(index)));
        }
        self.commands.push(StrictCommand { reply, first_read: reads.start, words: first_word..self.words.len() });
    }

    /// A command as an update, given its pending reply and all `reads` of the batch.
    pub(super) fn to_update(&self, command: &StrictCommand, reply: &PendingReply, reads: &[Operation]) -> Update {
        let spec = table::spec_of(reply.command);
        let reads = &reads[command.first_read..][..reply.operations];
        let keys: Keys = reads.iter().map(|read| read.key.clone()).collect();
        let words = match &self.words[command.words.clone()] {
            [] => std::iter::once(Bytes::from_static(spec.name.as_bytes())).chain(keys.iter().cloned()).collect(),
            words => words.to_vec(),
        };
        let traits = traits_of(spec, &words);
        Update { slot: reads[0].slot, keys, action: Action::Command(words), traits, protocol: reply.protocol }
    }

    /// Ends the batch, and lets go of its requests and records.
    #[inline]
    pub(crate) fn clear(&mut self) {
        self.commands.clear();
        self.commands.shrink_to(ITEMS_KEPT);
        self.words.clear();
        self.words.shrink_to(ITEMS_KEPT);
        self.copies.clear();
    }
}
