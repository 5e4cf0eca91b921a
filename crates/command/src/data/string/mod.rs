//! Commands on strings, counters and bitmaps, and their arithmetic.

pub(crate) mod bitfield;
pub(crate) mod bits;
pub(crate) mod lcs;
pub(crate) mod long_double;
mod serve;
pub(crate) mod specs;
pub(crate) mod updates;
pub(crate) mod value_query;
