//! The commands on keys and on the values of each data type.

pub mod collections;
pub mod key;
pub(super) mod string;
