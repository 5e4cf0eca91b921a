//! Commands on keys of any type: reading, writing, listing and moving them.

pub(crate) mod contended_writes;
pub(crate) mod cursor;
pub(crate) mod databases;
pub(crate) mod expiry;
pub(crate) mod keyspace;
pub(crate) mod objects;
pub(crate) mod qualify;
pub(crate) mod read_query;
pub(crate) mod rename;
pub(crate) mod scan;
pub(crate) mod several_writes;
mod snapshot_reads;
pub(crate) mod specs;
pub(crate) mod updates;
pub(crate) mod upload;
pub(crate) mod wait;
