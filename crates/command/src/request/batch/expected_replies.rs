//! Ends a batch before the replies of its updates, forwarded queries or searches could outgrow the working memory. They leave together, so the later ones would be
//! refused for the earlier ones.
//!
//! The read window does not serve here: it begins small, which would cost each new connection round trips, and it learns of large
//! values only afterwards.

use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_cluster::coordinator::{Action, Update};
use ringkv_cluster::replica::Replica;

use crate::catalog::spec::{CommandId, CommandSpec, Flags};

/// A quarter of what a full node has for requests.
pub(crate) const BYTES_MAX: usize = 8 << 20;
/// So many keys of an update are looked at.
const KEYS_MAX: usize = 4;
/// Estimates that were so many times too high are not made for the next batch.
const ERROR_FACTOR: usize = 64;
/// A connection's first batch ends after so many updates of values that only other nodes have. Their replies tell what to expect.
const UNKNOWN_MAX: usize = 4;

/// What one connection expects of its present batch.
#[derive(Debug, Default)]
pub(crate) struct ExpectedReplies {
    bytes: usize,
    /// How many of its commands may return stored data, and how many of these have values of unknown sizes.
    count: usize,
    unknown: usize,
    /// The mean size of the replies to such commands in the last batch, or 0 before the first.
    recent_bytes: usize,
    /// Whether the last batch has ended for values that its updates did not return.
    was_misled: bool,
}

impl ExpectedReplies {
    /// Counts a command that may return so many `stored_bytes`, where 0 is unknown. Returns whether the batch has to end with it.
    pub(crate) fn add(&mut self, stored_bytes: usize) -> bool {
        self.bytes += self.recent_bytes.max(if self.was_misled { 0 } else { stored_bytes }).max(1);
        self.count += 1;
        self.unknown += usize::from(stored_bytes == 0);
        self.bytes >= BYTES_MAX || self.recent_bytes == 0 && self.unknown >= UNKNOWN_MAX
    }

    /// Ends a batch whose commands have had replies of these sizes.
    #[inline]
    pub(crate) fn finish(&mut self, sizes: impl Iterator<Item = usize>) {
        if self.bytes == 0 {
            return;
        }
        let bytes: usize = sizes.sum();
        let was_misled = self.bytes >= BYTES_MAX && bytes < BYTES_MAX / ERROR_FACTOR;
        *self = Self { recent_bytes: (bytes / self.count).max(1), was_misled, ..Self::default() };
    }
}

/// About how much stored data the reply to an update has, by this node's copies. It is 0 only if this node does not keep the key. `None` if it never has any.
pub(crate) fn stored_bytes(spec: &CommandSpec, update: &Update, replica: &Replica, now: UnixMs) -> Option<usize> {
    use CommandId as Id;
    let returns_all = may_return_all(spec);
    let returns_data = match spec.id {
        _ if returns_all => true,
        Id::Set => update.words().iter().skip(3).any(|word| word.eq_ignore_ascii_case(b"GET")),
        Id::Get
        | Id::GetEx
        | Id::GetDel
        | Id::GetSet
        | Id::MGet
        | Id::HGet
        | Id::HMGet
        | Id::HGetEx
        | Id::HGetDel
        | Id::LPop
        | Id::RPop
        | Id::LMPop
        | Id::LMove
        | Id::RPopLPush
        | Id::SPop
        | Id::ZPopMin
        | Id::ZPopMax
        | Id::ZMPop
        | Id::XReadGroup
        | Id::XClaim
        | Id::XAutoClaim => true,
        _ => matches!(update.action, Action::Script(_) | Action::Transaction(_)),
    };
    let size = |key: &[u8]| {
        let record = replica.likely_record(Slot::of_key(key), key, now)?;
        Some(if returns_all || record.unloaded().is_some() {
            record.value_bytes()
        } else {
            record.value()?.element_len()
        })
    };
    let is_kept = || replica.topology.replicas(update.slot).contains(replica.number);
    returns_data.then(|| update.keys.iter().take(KEYS_MAX).filter_map(|key| size(key)).fold(is_kept().into(), Ord::max))
}

/// Whether a command only reads, and may return all elements of a collection.
pub(crate) fn may_return_all(spec: &CommandSpec) -> bool {
    spec.flags.contains(Flags::READONLY) && !spec.flags.contains(Flags::FAST)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lengths of the batches of a pipeline of twenty updates.
    fn batches(stored_bytes: usize, reply_bytes: usize, expected: &mut ExpectedReplies) -> Vec<usize> {
        let mut lengths = Vec::new();
        while let left @ 1.. = 20 - lengths.iter().sum::<usize>() {
            let length = (1..=left).find(|_| expected.add(stored_bytes)).unwrap_or(left);
            expected.finish(std::iter::repeat_n(reply_bytes, length));
            lengths.push(length);
        }
        lengths
    }

    #[test]
    fn a_batch_ends_early_only_while_its_replies_are_large() {
        let expected = &mut ExpectedReplies::default();
        assert_eq!(batches(0, 1 << 20, &mut ExpectedReplies::default()), [4, 8, 8]);
        assert_eq!(batches(0, 100, expected), [4, 16]);
        assert_eq!(batches(0, 100, expected), [20]);
        assert_eq!(batches(100, 100, expected), [20]);
        assert_eq!(batches(1 << 20, 1 << 20, expected), [8, 8, 4]);
        assert_eq!(batches(0, 1 << 20, expected), [8, 8, 4], "the values are on other nodes");
        assert_eq!(batches(10 << 20, 4, expected), [1, 19], "a script sets bits of a large string");
    }
}
