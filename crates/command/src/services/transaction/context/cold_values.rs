//! The memory of the cold values that a run reads by itself.
//!
//! A slow run frees those that it has only read as it goes on. So a script can go through more values than fit into memory.

use ringkv_base::memory::job::{self, Use};
use ringkv_base::ring::Slot;
use ringkv_cluster::node::Unloaded;

use crate::catalog::spec::{CommandSpec, Flags};

use super::TransactionContext;
use super::working_copies::{ColdState, WorkingCopy};

/// What a command needs of the values of its keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    /// Only whether they exist.
    Skip,
    /// Their content, while it runs.
    Read,
    /// Their content until the update has ended, as the bases of its changes.
    Keep,
}

/// The cold values that a run has in memory.
#[derive(Default)]
pub(super) struct ColdValues {
    kept_bytes: usize,
    /// The positions of the keys whose values it has copied, and the size of these.
    copied: Vec<usize>,
    copied_bytes: usize,
    /// The size of the values that it has skipped or freed.
    passed_bytes: usize,
}

impl TransactionContext<'_> {
    /// `None` if the node has no cold values.
    #[inline]
    pub(super) fn access_of(&self, spec: &CommandSpec) -> Option<Access> {
        self.has_cold_values.then(|| match spec.flags.contains(Flags::READONLY) {
            _ if spec.passes_over_values() => Access::Skip,
            true => Access::Read,
            false => Access::Keep,
        })
    }

    /// Makes room for the cold values of the keys at these positions. False if they are too much, which stops the run.
    #[cold]
    pub(super) fn admit_cold_values(&mut self, positions: &[usize], access: Access) -> bool {
        if access == Access::Read {
            self.free_copies_before(positions);
        }
        let (mut has_unloaded, earlier_copies) = (false, self.cold.copied.len());
        for &position in positions {
            let copy = &self.keys[position];
            let Some(record) = copy.cold_record(self.now) else { continue };
            let bytes = record.value_bytes();
            has_unloaded |= record.unloaded().is_some();
            match (if self.may_free(copy.name()) { access } else { Access::Keep }, copy.cold) {
                (Access::Skip, ColdState::Unread) => self.cold.passed_bytes += bytes,
                (Access::Skip, _) | (Access::Read, ColdState::Copied) | (_, ColdState::Kept) => {}
                (Access::Read, ColdState::Unread) => {
                    self.keys[position].cold = ColdState::Copied;
                    self.cold.copied.push(position);
                    self.cold.copied_bytes += bytes;
                }
                // A script that goes back and forth between large values would otherwise read them again and again.
                (Access::Read, ColdState::Freed) | (Access::Keep, _) => {
                    self.keys[position].free_copy();
                    self.keys[position].cold = ColdState::Kept;
                    self.cold.kept_bytes += bytes;
                }
            }
        }
        // A run that only deletes reserves nothing else. But a disk holds so many values that their keys alone could fill the node.
        let key_bytes = self.scope.map_or(0, |scope| scope.node.memory.transaction_bytes(self.keys.all.len()));
        let bytes = self.cold.kept_bytes + self.cold.copied_bytes + key_bytes.min(self.cold.passed_bytes);
        let fits = match self.may_block() {
            true => job::reserve(Use::ColdValues, bytes).is_ok(),
            false => !has_unloaded || bytes <= Unloaded::QUICK_BYTES_MAX && !self.time_left().is_zero(),
        };
        if fits {
            self.cold.copied[earlier_copies..].iter().for_each(|&position| self.keys[position].read_copy(self.now));
        } else {
            self.time_out();
        }
        fits
    }

    /// Frees the copies of earlier commands if they are more than a quick run may have, and these keys need a further one.
    fn free_copies_before(&mut self, positions: &[usize]) {
        let is_unread = |copy: &WorkingCopy<'_>| copy.cold == ColdState::Unread && copy.cold_record(self.now).is_some();
        if self.cold.copied_bytes > Unloaded::QUICK_BYTES_MAX && positions.iter().any(|&key| is_unread(&self.keys[key]))
        {
            self.cold.copied.drain(..).for_each(|position| self.keys[position].free_copy());
            self.cold.passed_bytes += std::mem::take(&mut self.cold.copied_bytes);
        }
    }

    /// Whether the update needs no memory for a value that its commands no longer look at.
    ///
    /// A quick run is given its values when it is repeated. And other nodes send the values that only they keep, unless the update
    /// ignores values. Nobody knows their size beforehand, so if the keys are spread over the cluster, this node's share of them has to fit.
    fn may_free(&self, key: &[u8]) -> bool {
        let has_all_keys = self.scope.is_some_and(|scope| scope.replica.topology.is_fully_replicated());
        let is_in_first_slot = || Slot::of_key(key) == Slot::of_key(self.keys[0].name());
        self.may_block() && (self.ignores_values || has_all_keys || is_in_first_slot())
    }
}
