//! How much a transaction or a script adds to the keys, and whether that fits into `maxmemory`.
//!
//! Nothing is stored before the run has ended, so one that does not fit has no effect. One that adds nothing is never refused:
//! the clients of a full node have to be able to delete.

use ringkv_base::memory::working::Need;
use ringkv_base::time::UnixMs;
use ringkv_base::value::ValueRef;
use ringkv_cluster::handler::CurrentValue;
use ringkv_cluster::node::Memory;
use ringkv_store::{StoredRecord, key_memory};

use super::working_copies::{ColdState, WorkingCopy};

/// A run that only measures its changes drops them whenever they have added so much.
const MEASURED_BYTES_MAX: usize = 2 << 20;
/// It keeps those of its latest keys up to this size, since a script often reads what it has just written.
const SPARED_BYTES_MAX: usize = MEASURED_BYTES_MAX / 2;

/// The memory of the changed keys of one run.
pub(super) struct Growth<'a> {
    memory: &'a Memory,
    /// Before the run, and now.
    before: usize,
    after: usize,
    /// The part of `before` that is on the disk and was deleted, which frees no memory for the new values.
    deleted_cold: usize,
    /// What the changes had added that the run has dropped, and up to which position it has dropped them.
    dropped: usize,
    keys_at_drop: usize,
}

impl<'a> Growth<'a> {
    pub(super) fn new(memory: &'a Memory) -> Self {
        Self { memory, before: 0, after: 0, deleted_cold: 0, dropped: 0, keys_at_drop: 0 }
    }

    /// Notes that a key has changed, and whether that was its first change.
    pub(super) fn note(&mut self, copy: &mut WorkingCopy<'_>, is_first: bool, now: UnixMs) {
        let size = |value: Option<CurrentValue<'_>>| {
            let bytes = value.map_or(0, |it| key_memory(copy.name().len(), it.value, false));
            u32::try_from(bytes).unwrap_or(u32::MAX)
        };
        let counted = size(copy.current(now));
        if is_first {
            let unloaded = copy.cold_record(now).and_then(StoredRecord::unloaded);
            let before = match unloaded {
                Some(stub) if copy.cold != ColdState::Copied => {
                    key_memory(copy.name().len(), ValueRef::String(b""), false) + stub.info().bytes
                }
                // A value in memory takes more than its length, both before and after the change.
                Some(_) | None => size(copy.before(now)) as usize,
            };
            self.before += before;
            if unloaded.is_some() && counted == 0 {
                self.deleted_cold += before;
            }
        }
        self.after += counted as usize;
        self.after -= std::mem::replace(&mut copy.counted_bytes, counted) as usize;
    }

    /// What the changes so far need, in a transaction of so many keys. That is nothing if they add nothing to the memory.
    pub(super) fn need(&self, keys: usize) -> Need {
        let bytes = self.after.saturating_sub(self.before - self.deleted_cold) + self.dropped;
        match self.kept() + self.dropped {
            0 => Need { bytes, growth: 0 },
            growth => Need { bytes: self.memory.transaction_bytes(keys) + bytes, growth },
        }
    }

    /// Drops the changes of these keys if they are many, and goes on counting them. Returns the memory that the run still holds.
    pub(super) fn drop_measured(&mut self, keys: &mut [WorkingCopy<'_>]) -> usize {
        if self.kept() > MEASURED_BYTES_MAX {
            let mut spared_bytes = 0;
            let mut end = keys.len();
            while end > self.keys_at_drop && spared_bytes + keys[end - 1].counted_bytes as usize <= SPARED_BYTES_MAX {
                end -= 1;
                spared_bytes += keys[end].counted_bytes as usize;
            }
            let dropped = self.dropped + self.kept() - spared_bytes;
            *self = Self { after: spared_bytes, dropped, keys_at_drop: end, ..Self::new(self.memory) };
            for key in &mut keys[..end] {
                key.change = None;
                key.counted_bytes = 0;
            }
        }
        self.after + 2 * size_of_val(keys)
    }

    /// Whether the run may have dropped a value of the key at this position.
    pub(super) fn may_have_dropped(&self, position: usize, key: &WorkingCopy<'_>) -> bool {
        position < self.keys_at_drop && key.has_new_value()
    }

    /// What the changes add that the run has kept.
    fn kept(&self) -> usize {
        self.after.saturating_sub(self.before)
    }
}
