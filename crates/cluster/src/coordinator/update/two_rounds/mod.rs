//! Updates in two rounds: a quorum promises a ballot and shows its records, and then accepts the writes.
//!
//! The state machine in `proposal/` decides each step. `round.rs` and `driver.rs` carry it out.

pub(super) mod driver;
pub(in crate::coordinator) mod key_write;
pub(in crate::coordinator) mod prepare;
pub(super) mod proposal;
pub(super) mod round;
