//! Counters of what it took to keep the replicas equal, for INFO and tests.
//!
//! Each repair is counted once, by the node that began it: hints and read repairs by the coordinator whose copy was
//! accepted, anti-entropy by the node that fetched what it lacked.

use std::sync::atomic::AtomicU64;

/// Counts since this node's start.
#[derive(Debug, Default)]
pub struct Convergence {
    /// Writes that a replica had missed and that were delivered to it later.
    pub repairs_by_hint: AtomicU64,
    /// Records that were copied here for changes of the cluster.
    pub records_moved: AtomicU64,
    /// Records that a read found missing or old at a replica and that were written back to it.
    pub repairs_by_read: AtomicU64,
    /// Records that this node fetched because digests differed.
    pub repairs_by_anti_entropy: AtomicU64,
    /// Snapshots of large values that this node has fetched.
    pub large_values_copied: AtomicU64,
    /// Deltas that it has fetched in place of such values.
    pub deltas_fetched: AtomicU64,
    /// Replies of replicas to reads that were older than the newest reply to the same read.
    pub stale_reads: AtomicU64,
    /// Writes of this node's coordinator that missed their quorum and were reverted.
    pub reverted_writes: AtomicU64,
    /// Updates that this node has carried out in one round.
    pub one_round_updates: AtomicU64,
    /// Updates that it has tried in one round, and that needed two.
    pub one_round_fallbacks: AtomicU64,
    /// Requests of this node's clients that were in doubt and have been decided.
    pub decided_requests: AtomicU64,
    /// Those that could not be decided.
    pub undecided_requests: AtomicU64,
}
