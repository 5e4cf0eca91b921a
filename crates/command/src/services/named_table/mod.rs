//! A table of named entries that all nodes share (`node/shared_table`): the libraries of functions, or the definitions of indexes.
//!
//! | file | what is in it |
//! |---|---|
//! | `entries.rs` | the entries of a node, and the rules by which they are merged |
//! | `offer.rs` | the bytes in which they are sent and stored |
//! | `table.rs` | the entries that sessions share, and their file |
//! | `replication.rs` | how nodes make their tables equal |

mod entries;
mod offer;
mod replication;
mod table;

#[cfg(test)]
pub(crate) use entries::DELETIONS_MAX;
pub(crate) use entries::{Edit, Entries};
pub(crate) use offer::Named;
#[cfg(test)]
pub(crate) use offer::{Change, Content, Offer};
pub(crate) use replication::{change, serve_peer, sharing};
pub(crate) use table::NamedTable;
pub use table::TableFileError;
