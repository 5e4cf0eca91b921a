//! Search: schemas, indexes, queries and aggregations, as plain functions.
//!
//! Nothing here knows a clock, a thread, RESP or another node. An [`Index`] is given records, and holds on to them, so that a
//! row has the fields of the version that has matched. `command/services/search` keeps it up to date, and asks the indexes of several nodes.
//!
//! A request is parsed into a [`Plan`]. Each index finds the [`Rows`] of its shards, and the plan makes one [`Outcome`] of them.

mod aggregate;
mod arguments;
mod cell;
mod columns;
mod definition;
mod document;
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
pub use error::SearchError;
pub use index::{Index, Shard, Summary};
pub use plan::{Outcome, Plan};
pub use ranking::Statistics;
pub use request::{CursorOptions, Options, Verb};
pub use rows::{Page, Rank, Row, Rows};
pub use selection::Selection;
pub use work::Work;
