//! Updates: commands whose outcome depends on the current values of their keys.
//!
//! Each has a handler, a plain function of the command's words and its keys' values; [`ringkv_cluster::coordinator`] makes
//! reading and writing them atomic. The handler checks the words, too, so that each command has one place and errors
//! come in Redis' order. If a handler returns an error, nothing changes. The handlers are with their families.

mod call;
mod chains;
mod execute;
mod executor;
mod handler;
mod plain_writes;
mod route;
mod serve;
mod traits;

pub(crate) use call::call;
pub use execute::run_in_order;
pub(crate) use execute::{run, run_batch, run_chain, run_tracked};
pub(crate) use executor::deletion;
pub use executor::{Commands, parse_update};
pub(crate) use handler::{CurrentString, Handler, UpdateContextExt, check_length};
pub(crate) use plain_writes::{Motive, WriteWay, write_way};
pub(crate) use route::{Earlier, Place, Route, route};
pub(crate) use serve::argument_error;
pub(crate) use traits::traits_of;
