//! How much a transaction or a script adds to the keys, and whether that fits into `maxmemory`.
//!
//! Nothing is stored before the run has ended, so one that does not fit has no effect. One that adds nothing is never refused:
//! the clients of a full node have to be able to delete.

use foldhash::HashMap;

use super::working_copies::WorkingCopy;
use crate::handler::CurrentValue;
use crate::node::Memory;
use crate::store::key_memory;
use crate::time::UnixMs;

/// The memory of the changed keys of one run, on a node that has a limit.
pub(super) struct Growth<'a> {
    memory: &'a Memory,
    /// Before the run, and now.
    before: usize,
    after: usize,
    /// The share of `after` by the position of a key. A value that is changed in place cannot tell its earlier size.
    shares: HashMap<usize, usize>,
}

impl<'a> Growth<'a> {
    pub(super) fn new(memory: &'a Memory) -> Self {
        Self { memory, before: 0, after: 0, shares: HashMap::default() }
    }

    /// Notes that the key at `position` has changed.
    pub(super) fn note(&mut self, position: usize, copy: &WorkingCopy<'_>, now: UnixMs) {
        let size =
            |value: Option<CurrentValue<'_>>| value.map_or(0, |it| key_memory(copy.name().len(), it.value, false));
        let share = size(copy.current(now));
        self.after += share;
        match self.shares.insert(position, share) {
            Some(earlier) => self.after -= earlier,
            None => self.before += size(copy.before(now)),
        }
    }

    /// Whether there is room for the changes so far, and for a transaction of so many keys.
    pub(super) fn fits(&self, keys: usize) -> bool {
        self.after <= self.before || self.memory.fits_transaction(keys, self.after - self.before)
    }
}
