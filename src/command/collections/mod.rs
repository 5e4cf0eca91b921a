//! Commands on collections: a folder for each family, with its specifications and its handlers.

pub(super) mod geo;
pub(super) mod hash;
pub(super) mod hyperloglog;
pub(super) mod list;
pub(super) mod set;
pub(super) mod sort;
pub(super) mod sorted_set;
pub(super) mod stream;

pub use super::blocking::parse_timeout;
