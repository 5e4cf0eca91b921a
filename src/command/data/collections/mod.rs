//! Commands on collections: a folder for each family, with its specifications and its handlers. The files beside
//! the folders hold what several families share.

mod arguments;
mod destination;
mod double;
pub(in crate::command) mod replies;
mod sample;
mod scan;
mod timeout;

pub(in crate::command) mod geo;
pub(in crate::command) mod hash;
pub(in crate::command) mod hyperloglog;
pub(in crate::command) mod in_place;
pub(in crate::command) mod json;
pub(in crate::command) mod list;
pub(in crate::command) mod set;
pub(in crate::command) mod sort;
pub(in crate::command) mod sorted_set;
pub(in crate::command) mod stream;

pub use timeout::parse_timeout;
