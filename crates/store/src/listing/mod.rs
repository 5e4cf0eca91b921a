//! What a store tells of many keys at once: counts, digests, pages and samples.

pub(super) mod counts;
pub(super) mod digest;
pub(super) mod keys_digest;
mod random_key;
pub(super) mod scan;
pub(super) mod totals;
