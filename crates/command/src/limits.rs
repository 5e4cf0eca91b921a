//! Limits of commands that their errors name.

/// The most commands of one transaction. One with more is refused.
pub(super) const COMMANDS_MAX: usize = 1 << 20;

/// The most bytes of all its words together, with what the node needs to keep each of them. It is below the
/// default limit of a query buffer, so that the client gets an error and keeps its connection.
pub(super) const QUEUE_BYTES_MAX: usize = 768 << 20;

/// The most bytes of all replies of a transaction together. No more could be returned between nodes.
pub(super) const REPLY_BYTES_MAX: usize = 512 << 20;

/// The most keys that a connection watches.
pub(super) const WATCHED_MAX: usize = 1 << 16;

/// Maximum size of the reply to KEYS, which is in memory as a whole.
pub(super) const KEYS_BYTES_MAX: usize = 256 << 20;
