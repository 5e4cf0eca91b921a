//! The part of the membership in a change of the rules for hash tags. `docs/internals/hash-tags.md` has the steps.

pub(super) mod forecast;
pub(super) mod records;
pub(super) mod requests;
pub(super) mod state;
pub(super) mod turns;
