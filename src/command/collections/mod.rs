//! Commands on collections: a folder for each family, with its specifications and its handlers. The files beside
//! the folders hold what several families share.

mod arguments;
mod destination;
mod double;
pub(super) mod replies;
mod sample;
mod scan;
mod timeout;

pub(super) mod geo;
pub(super) mod hash;
pub(super) mod hyperloglog;
pub(super) mod in_place;
pub(super) mod json;
pub(super) mod list;
pub(super) mod set;
pub(super) mod sort;
pub(super) mod sorted_set;
pub(super) mod stream;

pub use timeout::parse_timeout;
