//! Commands on keys of any type: reading, writing, listing and moving them.

pub(in crate::command) mod contended_writes;
pub(in crate::command) mod cursor;
pub(in crate::command) mod databases;
pub mod expiry;
pub(in crate::command) mod keyspace;
pub(in crate::command) mod objects;
pub(in crate::command) mod qualify;
pub(in crate::command) mod read_query;
pub(in crate::command) mod rename;
pub(in crate::command) mod scan;
pub(in crate::command) mod several_writes;
mod snapshot_reads;
pub(in crate::command) mod specs;
pub(in crate::command) mod updates;
pub(in crate::command) mod wait;
