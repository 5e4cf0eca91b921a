//! How replicas become equal again: catch-up, anti-entropy, and when tombstones can go.

pub mod anti_entropy;
pub mod catch_up;
pub(super) mod compare;
pub mod convergence;
mod digests;
pub(super) mod fetch;
pub(super) mod progress;
mod rate_limiter;
pub(super) mod shared;
pub(super) mod syncing_slots;
pub(super) mod tombstone_gc;
