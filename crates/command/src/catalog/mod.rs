//! The command table, and what is served from it: COMMAND and HELP.

pub(super) mod argument;
pub(super) mod command_docs;
pub(super) mod common;
mod families;
pub(super) mod frame;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod help;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod introspect;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod spec;
mod specs;
pub mod table;
pub(super) mod unsupported;
