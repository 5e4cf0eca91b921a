//! The limit on the keys that a proposer has in flight for work which the throttle cannot estimate.
//!
//! The throttle sees only the keys that a request names. A script may find a thousand more, and nobody has asked for the work of
//! settling. Such work begins in the order of its arrival while there is room, and is counted once its keys are known.

use super::queued_update::QueuedUpdate;

/// Work begins while fewer keys are in flight.
pub(in crate::coordinator::update) const KEYS_IN_FLIGHT_MAX: u32 = 1024;
/// The throttle's estimate for an update covers so many keys.
const COVERED_KEYS: usize = 8;

/// Whether some of these updates may use keys that they do not name.
#[inline]
pub(in crate::coordinator::update) fn has_open(updates: &[QueuedUpdate]) -> bool {
    updates.iter().any(|update| update.command.is_open())
}

/// How many of the keys of a group the throttle has not covered.
pub(in crate::coordinator::update) fn uncovered_keys(keys: usize, updates: &[QueuedUpdate]) -> usize {
    let members: usize = updates.iter().map(|update| update.command.members().len()).sum();
    keys.saturating_sub(members * COVERED_KEYS)
}
