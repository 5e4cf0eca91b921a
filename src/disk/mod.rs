//! Persistence: a node's log and snapshots.
