//! Search: schemas, indexes, queries and aggregations, as plain functions.
//!
//! A request is parsed into a [`Plan`]. Each index finds the [`Rows`] of its shards, and the plan makes one [`Outcome`] of them.
//!
//! # Boundaries
//!
//! This crate knows the records that an [`Index`] is given. It must not know a clock, a thread, RESP or another node.
//! `crates/command/src/services/search` keeps the indexes up to date, and asks those of several nodes.
//!
//! # Invariants
//!
//! * An index holds on to its records, so a row has the fields of the version that has matched.
//! * An index that has lost all its documents counts no more memory than a new one.
//! * A query counts its steps in a [`Work`], through which its caller can stop it.

mod aggregate;
mod arguments;
mod cell;
mod columns;
mod definition;
mod document;
mod document_cells;
mod document_filter;
mod error;
mod excerpts;
mod fields;
mod hybrid;
mod ids;
mod index;
mod matching;
mod orders;
mod plan;
mod query;
mod ranking;
mod request;
mod rows;
mod selection;
#[cfg(test)]
mod tests;
mod tokens;
mod vector;
mod words;
mod work;

pub use aggregate::{Partial, Reduced};
pub use cell::{Cell, number_text};
pub use definition::{Definition, Field, FieldKind};
pub use document_filter::DocumentFilter;
pub use error::SearchError;
pub use index::{Index, Shard, Summary};
pub use plan::{Outcome, Plan};
pub use ranking::Statistics;
pub use request::{CursorOptions, Options, Verb};
pub use rows::{Listed, Page, Rank, Row, Rows};
pub use selection::Selection;
pub use work::Work;
