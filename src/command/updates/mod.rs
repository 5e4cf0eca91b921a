//! Updates: commands whose outcome depends on the current values of their keys.
//!
//! Each has a handler, a plain function of the command's words and its keys' values; [`crate::coordinator`] makes
//! reading and writing them atomic. The handler checks the words, too, so that each command has one place and errors
//! come in Redis' order. If a handler returns an error, nothing changes. The handlers are with their families.

mod apply;
mod call;
mod execute;
mod handler;
mod parse;
mod serve;

pub(super) use apply::{apply_update, deletion};
pub(super) use call::{call, require_release, require_release_within};
pub(super) use execute::{require_transactions, run, run_now};
pub(super) use handler::{CurrentString, Handler, UpdateContextExt, check_length};
pub use parse::parse_update;
pub(super) use parse::parse_words;
