//! About how much work requests are for the cluster. Only the ratios matter, since the limit follows what ends in time.

use crate::coordinator::{Action, Operation, Update};

const BYTES_PER_UNIT: usize = 512;
const ONE_KEY_UPDATE: usize = 4;
const TRANSACTION: usize = 16;
const TRANSACTION_KEY: usize = 8;

/// The least cost of each class of sizes but the first.
const CLASS_LIMITS: [u64; 4] = [1 << 8, 1 << 11, 1 << 14, 1 << 17];
pub(super) const CLASSES: usize = CLASS_LIMITS.len() + 1;

/// Work, in units of a short plain write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cost(pub(super) u64);

impl Cost {
    /// The cost of a batch, which grows with its operations, the bytes that they write, and its updates.
    pub fn of(operations: &[Operation], updates: &[Update]) -> Self {
        let bytes: usize = operations.iter().map(Operation::value_bytes).sum();
        let units = operations.len() + bytes / BYTES_PER_UNIT + updates.iter().map(units_of).sum::<usize>();
        Self(units as u64)
    }

    pub(super) fn class(self) -> usize {
        CLASS_LIMITS.iter().take_while(|&&limit| self.0 >= limit).count()
    }
}

fn units_of(update: &Update) -> usize {
    let rounds = match (&update.action, update.keys.len()) {
        (Action::Command(_), 1) => ONE_KEY_UPDATE,
        (_, keys) => TRANSACTION + keys * TRANSACTION_KEY,
    };
    rounds + update.argument_bytes() / BYTES_PER_UNIT
}
