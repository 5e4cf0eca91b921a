//! What a replica does with the requests of coordinators.

mod databases;
mod flush;
pub(super) mod payloads;
mod reads;
mod scan;
pub(super) mod writes;
