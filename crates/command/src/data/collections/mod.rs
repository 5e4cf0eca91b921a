//! Commands on collections: a folder for each family, with its specifications and its handlers. The files beside
//! the folders hold what several families share.

mod arguments;
mod destination;
mod double;
pub(crate) mod replies;
mod sample;
mod scan;
mod timeout;

pub(crate) mod geo;
pub(crate) mod hash;
pub(crate) mod hyperloglog;
pub(crate) mod in_place;
pub(crate) mod json;
pub(crate) mod list;
pub(crate) mod set;
pub(crate) mod sort;
pub(crate) mod sorted_set;
pub(crate) mod stream;

pub(crate) use timeout::parse_timeout;
