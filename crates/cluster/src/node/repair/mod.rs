//! How replicas become equal again: catch-up, anti-entropy, and when tombstones can go.

pub mod anti_entropy;
pub(super) mod catch_up;
mod compare;
mod drop_proof;
mod early_drop;
mod ended_intents;
pub(super) mod exclusion;
pub(super) mod fetch;
mod lag;
pub(super) mod large_values;
pub(super) mod missed_moves;
mod progress;
mod source;
pub(super) mod tombstone_gc;

pub use compare::PeerAgreement;
pub use ended_intents::LeftIntents;
pub(crate) use progress::Repairs;
pub use progress::SyncProgress;
