//! A record, and the table that finds it in its slot.

pub(super) mod external;
mod extras;
mod field_times;
pub(super) mod header;
pub(super) mod max_hlc;
pub(super) mod memory;
pub(super) mod prefetch;
pub(super) mod record;
pub(super) mod segments;
pub(super) mod slot_records;
pub(super) mod slot_table;
pub(super) mod stats;
pub(super) mod table;
mod writer_ids;
