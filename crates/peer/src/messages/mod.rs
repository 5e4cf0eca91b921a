//! The requests and replies between nodes, and their bytes.

#[cfg(test)]
mod backlog_golden_tests;
pub(super) mod backlog_request;
pub(super) mod batched_writes;
pub(super) mod checks;
#[cfg(test)]
mod checks_golden_tests;
pub(super) mod conditional_writes;
pub(super) mod digest;
pub(super) mod disk_request;
#[cfg(any(test, feature = "golden"))]
pub mod golden;
#[cfg(test)]
mod golden_tests;
#[cfg(test)]
mod ledger_golden_tests;
pub(super) mod ledger_request;
pub(crate) mod message;
pub(super) mod payload;
mod publish;
pub(super) mod reads;
pub(super) mod records;
pub(super) mod removal_request;
pub(super) mod reply;
pub(super) mod reply_reader;
pub(super) mod request;
pub(super) mod scan;
pub(super) mod server;
pub(super) mod slot_changes;
pub(super) mod slot_overview;
pub(super) mod steps;
pub(super) mod transaction_request;
pub(super) mod update_request;
pub(super) mod update_result;
pub(super) mod value_request;
pub(super) mod wire;
