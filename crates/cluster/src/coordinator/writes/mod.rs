//! Plain writes: the rules by which one reaches its quorum or is reverted, and how single ones leave together.

pub(super) mod contended_slots;
pub(super) mod deferral;
pub(super) mod further_copies;
pub(super) mod hint_collector;
pub(super) mod in_flight_writes;
pub(super) mod indeterminate_keys;
pub(super) mod unfinished;
pub(super) mod watermark_guard;
pub(super) mod write;
pub(super) mod write_coalescer;
pub(super) mod write_group;
