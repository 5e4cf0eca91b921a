//! What a replica knows of its peers: their processes, their releases, their clocks, and which are slow.

mod clock_comparison;
mod clock_drift_warning;
pub(super) mod clocks;
pub(super) mod contact;
mod peer_capabilities;
pub(super) mod releases;
pub(super) mod slow_nodes;
