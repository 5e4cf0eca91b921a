//! The computation of updates from the values of their keys, on the thread that suits them.

pub(super) mod content;
pub(super) mod executor;
pub(super) mod guesses;
pub(super) mod key_set;
pub(super) mod local;
mod read_only;
mod run;
pub(super) mod script_history;
pub(super) mod slow;
pub(super) mod time_readings;
pub(super) mod working_copy;
pub(super) mod workspace;
