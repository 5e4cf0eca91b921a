//! What a replica keeps for repairs: which slots are syncing, the digests of those that it shares, and counters.

pub(super) mod convergence;
mod digests;
pub(super) mod intact_log;
pub(super) mod moved_keys;
pub(super) mod shared;
pub(super) mod syncing_slots;
pub(crate) mod whole_slot;
