//! The handlers of the updates of strings.

pub(crate) mod bitfield;
pub(crate) mod bits;
pub(crate) mod bounded;
pub(crate) mod compare;
pub(crate) mod counters;
mod edit;
pub(crate) mod floats;
pub(crate) mod set;
pub(crate) mod strings;
