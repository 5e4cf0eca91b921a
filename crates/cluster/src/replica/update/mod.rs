//! A replica's part in updates, and what its node remembers of them.

pub(super) mod assignments;
mod conditional;
pub(super) mod decided_ballots;
pub(super) mod forwarded;
pub(super) mod lagging_keys;
pub(super) mod limits;
pub(super) mod progress;
pub(super) mod promise_pauses;
pub(super) mod resolved_ballots;
pub(super) mod sent_results;
mod transactions;
pub(super) mod updates;
