//! Commands about the whole cluster: SCAN, RANDOMKEY, DBSIZE, FLUSHALL, WAIT, PUBLISH, and changes of shared tables.

pub(super) mod all_nodes;
mod cluster_wide;
mod complete_copies;
mod holders;
pub(super) mod idle_nodes;
mod listing_attempts;
pub(super) mod publish;
mod random_key;
pub(super) mod relayed_questions;
mod scan;
pub(super) mod scan_pages;
pub(super) mod sent_numbers;
pub(super) mod table_change;
pub(super) mod turns;
mod wait;
pub(super) mod written_slots;
