//! How keys and their tombstones go: by expiry, eviction and flushes.

pub(super) mod due_hashes;
pub(super) mod eviction;
pub(super) mod expired_fields;
pub(super) mod expiry_index;
pub(super) mod expiry_stats;
pub(super) mod flush;
pub(super) mod frequency;
pub(crate) mod last_reads;
pub(super) mod tombstones;
