//! Search: the commands, and how each node keeps its indexes up to date. `docs/internals/search.md` has the rules.
//!
//! An index is a cache of strict reads. It is neither replicated nor saved; only its definition is.
//!
//! | file | what is in it |
//! |---|---|
//! | `definitions.rs`, `commands.rs` | the table of indexes and aliases, and the commands that change it |
//! | `indexes.rs`, `followed.rs` | the indexes of a node, as its sessions share them |
//! | `logs.rs`, `listings.rs` | a node as a *source*: it tells indexes which keys have changed |
//! | `sources.rs`, `reads.rs`, `follower.rs` | the *follower* of an index asks its sources, reads these keys, and indexes them |
//! | `unseen.rs` | which keys a follower still has to read before its index shows only whole transactions |
//! | `idle.rs` | one poll for all followers that have nothing to do |
//! | `room.rs`, `copies.rs` | what a follower does when memory is short, or long searches hold its index |
//! | `searcher.rs` | a node as a *searcher*: it has its index refreshed, and searches some shards |
//! | `gathering.rs`, `remote.rs` | the client's node gives each shard to a searcher |
//! | `searching.rs`, `replies.rs`, `cursors.rs`, `info.rs` | FT.SEARCH, FT.AGGREGATE, FT.CURSOR and FT.INFO |
//! | `paging.rs` | cursors that keep only keys, and load each page when it is read |
//! | `temporary.rs` | dropping a TEMPORARY index that nobody uses |
//! | `messages.rs`, `wire.rs` | `RSEARCH` |

mod commands;
mod copies;
mod cursor_ids;
mod cursors;
mod definitions;
mod followed;
mod follower;
mod gathering;
mod held_parts;
mod idle;
pub(crate) mod indexes;
mod info;
mod listings;
mod logs;
mod messages;
mod paging;
mod reads;
mod remote;
mod replies;
mod results;
mod room;
mod searcher;
pub(crate) mod searching;
mod sources;
pub(crate) mod specs;
mod temporary;
#[cfg(test)]
mod tests;
mod unseen;
mod wire;

pub(crate) use commands::{dispatch, serve_definitions, serve_peer};
pub use commands::{load_indexes, maintain_indexes};
