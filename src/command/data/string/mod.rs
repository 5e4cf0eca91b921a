//! Commands on strings, counters and bitmaps, and their arithmetic.

pub(in crate::command) mod bitfield;
pub(in crate::command) mod bits;
pub(in crate::command) mod lcs;
pub(in crate::command) mod long_double;
mod serve;
pub(in crate::command) mod specs;
pub(in crate::command) mod updates;
pub(in crate::command) mod value_query;
