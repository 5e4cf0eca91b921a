//! CAPTURE: the keys of the whole cluster at one moment, or all keys and then their changes. `ringkv backup`,
//! `ringkv export` and SYNC use it. `docs/internals/captures.md` has the rules.
//!
//! Each node keeps a capture of its own store under a common id. The node that the client asks merges what they show and
//! remembers nothing, so any other node can serve the next request.

mod cluster;
mod commands;
mod dump;
mod file;
mod follow;
mod member;
mod merge;
mod messages;
mod moment;
mod naming;
#[cfg(test)]
mod tests;
mod values;

pub(crate) use cluster::CaptureError;
pub use commands::expire_captures;
pub(crate) use commands::{capture, serve_peer};
pub(crate) use file::CapturedKeys;
pub(crate) use member::OpenCaptures;
pub(crate) use values::RelayedValue;
