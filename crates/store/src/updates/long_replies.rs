//! The long replies of a ledger: a plain state machine.
//!
//! An entry is needed until all older requests have ended, but a reply only until its own client's node has it. So long replies are
//! kept apart from their entries, and that node tells when it has them. They then take as much room as the requests in flight.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringkv_base::version::{Hlc, Version};

/// A reply of up to so many bytes stays in its entry, which takes about as many in any case.
pub(crate) const SHORT_REPLY_BYTES_MAX: usize = 256;
/// What the table takes for a reply beside its bytes.
const OVERHEAD_BYTES: usize = 96;
/// The other nodes are told when this one has got so many bytes, or this fraction of a small ledger. Less is left to the floors.
const REPORT_BYTES: usize = 128 << 10;
const REPORT_DIVISOR: usize = 128;
/// So many requests are remembered whose entries may still arrive.
const EARLY_ANSWERS_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct LongReplies {
    /// By the id of the request and the ballot of the attempt.
    replies: BTreeMap<(Version, Version), Bytes>,
    bytes: usize,
    /// The latest requests that were answered while no reply was here.
    early_answers: BTreeSet<Version>,
    /// The answered requests of this node of which the others have not been told, and the bytes of their replies.
    unreported: (Vec<Version>, usize),
}

impl LongReplies {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Keeps a reply if it takes at most half of what is left of `bytes_max`. So long ones leave room for shorter ones.
    pub(super) fn insert(&mut self, id: Version, ballot: Version, reply: &[u8], bytes_max: usize) {
        if reply.len() <= bytes_max.saturating_sub(self.bytes) / 2 && !self.early_answers.contains(&id) {
            self.replies.entry((id, ballot)).or_insert_with(|| {
                self.bytes += reply.len() + OVERHEAD_BYTES;
                Bytes::copy_from_slice(reply)
            });
        }
    }

    pub(super) fn get(&self, id: Version, ballot: Version) -> Option<Bytes> {
        self.replies.get(&(id, ballot)).cloned()
    }

    /// Drops the replies of a request whose client's node has one.
    pub(super) fn release(&mut self, id: Version) {
        let before = self.bytes;
        while let Some((&place, reply)) = self.replies.range((id, Version::default())..).next()
            && place.0 == id
        {
            self.bytes -= reply.len() + OVERHEAD_BYTES;
            self.replies.remove(&place);
        }
        if self.bytes == before && self.early_answers.insert(id) && self.early_answers.len() > EARLY_ANSWERS_MAX {
            self.early_answers.pop_first();
        }
    }

    /// The same if that is this node. Returns whether the others should be told now.
    pub(super) fn release_own(&mut self, id: Version, reply_bytes: usize, ledger_bytes_max: usize) -> bool {
        self.release(id);
        self.unreported.0.push(id);
        self.unreported.1 += reply_bytes;
        self.unreported.1 >= REPORT_BYTES.min(ledger_bytes_max / REPORT_DIVISOR)
    }

    pub(super) fn take_unreported(&mut self) -> Vec<Version> {
        std::mem::take(&mut self.unreported).0
    }

    /// Drops the replies of the attempts below this time.
    pub(super) fn drop_below(&mut self, time: Hlc) {
        self.replies.retain(|(_, ballot), _| ballot.hlc() >= time);
        self.bytes = self.replies.values().map(|reply| reply.len() + OVERHEAD_BYTES).sum();
    }
}
