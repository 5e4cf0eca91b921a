//! Commands on strings, counters and bitmaps, and their arithmetic.

pub(super) mod bitfield;
pub(super) mod bits;
pub(super) mod lcs;
pub(super) mod long_double;
mod serve;
pub(super) mod specs;
pub(super) mod updates;
pub(super) mod value_query;
