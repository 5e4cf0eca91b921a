//! The commands on keys and on the values of each data type.

pub(crate) mod collections;
pub(crate) mod key;
pub(super) mod string;
