//! Reads: when replies are enough, which replicas are asked, and read repair.

pub(super) mod check_groups;
pub(super) mod checks;
pub(super) mod counted_read;
mod one_pass;
pub(super) mod own_copies;
pub(super) mod read;
mod read_repair;
pub(super) mod read_sampler;
pub(super) mod replica_choice;
pub(super) mod speculative_retry;
pub(super) mod strict;
pub(super) mod unconfirmed_slots;
mod whole_values;
