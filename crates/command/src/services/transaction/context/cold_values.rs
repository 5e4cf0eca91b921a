//! The memory of the cold values that a run reads by itself.
//!
//! A slow run frees them as it goes on, and keeps only the deltas of those that it has changed (`store/cold/edit.rs`).
//! So a script can go through more values than fit into memory.

use ringkv_base::memory::job::{self, Use};
use ringkv_base::ring::Slot;
use ringkv_cluster::handler::Change;
use ringkv_cluster::node::Unloaded;
use ringkv_store::{Edit, StoredRecord};

use crate::catalog::spec::{CommandSpec, Flags};

use super::TransactionContext;
use super::working_copies::{ColdState, WorkingCopy};

/// A run reads its values again until it has read so many times their size. From then on, it keeps those that it comes back to.
const PASSES_MAX: usize = 4;
/// A delta is also in the commit record, or in the log.
const DELTA_COPIES: usize = 2;

/// What a command needs of the values of its keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    /// Only whether they exist.
    Skip,
    /// Their content, while it runs.
    Read,
    /// Their content while it runs, and afterwards as the bases of its changes.
    Change,
    /// Their content until the update has ended.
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
    /// The size of all copies that it has made, and of the different values among these.
    read_bytes: usize,
    distinct_bytes: usize,
}

impl ColdValues {
    /// Whether a value of this size may be read once more. A script that goes back and forth between large values would never end.
    fn may_read_again(&self, bytes: usize) -> bool {
        self.read_bytes + bytes <= PASSES_MAX * self.distinct_bytes
    }
}

impl TransactionContext<'_> {
    /// `None` if the node has no cold values.
    #[inline]
    pub(super) fn access_of(&self, spec: &CommandSpec) -> Option<Access> {
        self.has_cold_values.then(|| match spec.flags.contains(Flags::READONLY) {
            _ if spec.passes_over_values() => Access::Skip,
            true => Access::Read,
            false => Access::Change,
        })
    }

    /// Makes room for the cold values of the keys at these positions. False if they are too much, which stops the run.
    #[cold]
    pub(super) fn admit_cold_values(&mut self, positions: &[usize], access: Access) -> bool {
        let access = match access {
            // Most scripts change few values, and these are better not read twice.
            Access::Change if self.cold.kept_bytes < Unloaded::QUICK_BYTES_MAX || !self.may_edit() => Access::Keep,
            Access::Change => Access::Read,
            Access::Skip | Access::Read | Access::Keep => access,
        };
        if access == Access::Read && self.need_room_for_copy(positions) {
            self.free_copies();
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
                (Access::Read, state) if state == ColdState::Unread || self.cold.may_read_again(bytes) => {
                    self.keys[position].cold = ColdState::Copied;
                    self.cold.copied.push(position);
                    self.cold.copied_bytes += bytes;
                    self.cold.read_bytes += bytes;
                    if state == ColdState::Unread {
                        self.cold.distinct_bytes += bytes;
                    }
                }
                _ => {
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
            if access != Access::Skip {
                for &position in positions {
                    self.keys[position].change_from_edit(self.now);
                }
            }
        } else {
            self.time_out();
        }
        fits
    }

    /// Whether the copies of earlier commands are more than a quick run may have, and the keys at these positions need a further one.
    fn need_room_for_copy(&self, positions: &[usize]) -> bool {
        let needs_copy = |copy: &WorkingCopy<'_>| {
            matches!(copy.cold, ColdState::Unread | ColdState::Freed) && copy.cold_record(self.now).is_some()
        };
        self.cold.copied_bytes > Unloaded::QUICK_BYTES_MAX && positions.iter().any(|&key| needs_copy(&self.keys[key]))
    }

    /// Frees the copies, except those that a change still needs.
    #[cold]
    pub(super) fn free_copies(&mut self) {
        for position in std::mem::take(&mut self.cold.copied) {
            if self.keys[position].cold != ColdState::Copied {
                continue;
            }
            if let Some(bytes) = self.shrink_change(position) {
                self.cold.kept_bytes += bytes;
                self.keys[position].free_copy();
            } else {
                let copy = &mut self.keys[position];
                self.cold.kept_bytes += copy.cold_record(self.now).map_or(0, StoredRecord::value_bytes);
                copy.cold = ColdState::Kept;
            }
        }
        self.cold.passed_bytes += std::mem::take(&mut self.cold.copied_bytes);
    }

    /// Makes the change of a key independent of the copy of its value, and returns the memory that it still takes. `None` if it cannot.
    fn shrink_change(&mut self, position: usize) -> Option<usize> {
        let copy = &mut self.keys[position];
        let expires_at = match &copy.change {
            None | Some(Change::Delete | Change::Edit(_)) => return Some(0),
            Some(Change::Put { value, .. }) if value.as_ref().byte_len() < Edit::BASE_BYTES_MIN => {
                return Some(value.as_ref().byte_len());
            }
            Some(Change::Put { expires_at, .. } | Change::Expire(expires_at)) => *expires_at,
        };
        if !self.scope?.may_record_delta(copy.cold_record(self.now)?, expires_at, self.now) {
            return None;
        }
        Some(DELTA_COPIES * copy.change_to_edit(self.now)?)
    }

    /// Whether the run may leave edits. While the rules for hash tags change, one change may be given to two keys.
    fn may_edit(&self) -> bool {
        self.tagging.former.is_none() && self.scope.is_some_and(|scope| scope.may_write_edits(self.cold.distinct_bytes))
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
