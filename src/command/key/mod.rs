//! Commands on keys of any type: reading, writing, listing and moving them.

pub(super) mod contended_writes;
pub(super) mod cursor;
pub(super) mod databases;
pub mod expiry;
pub(super) mod keyspace;
pub(super) mod objects;
pub(super) mod qualify;
pub(super) mod read_query;
pub(super) mod rename;
pub(super) mod scan;
pub(super) mod several_writes;
mod snapshot_reads;
pub(super) mod specs;
pub(super) mod updates;
pub(super) mod wait;
