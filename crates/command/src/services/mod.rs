//! The features that keep state beyond one command, such as transactions, scripts, subscriptions and search indexes.

pub(super) mod blocking;
pub(super) mod capture;
pub(super) mod named_table;
pub(super) mod notifications;
pub(super) mod pubsub;
pub(super) mod scripting;
pub(super) mod search;
pub(super) mod table_change;
pub(crate) mod tags;
pub(super) mod transaction;
