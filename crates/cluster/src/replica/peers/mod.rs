//! What a replica knows of its peers: their processes, their releases, their clocks, and which are slow or silent. It also
//! has the way to ask several of them.

pub(super) mod broken_links;
mod clock_comparison;
mod clock_drift_warning;
pub(super) mod clocks;
pub(super) mod contact;
pub(super) mod fan_out;
mod peer_release;
pub(super) mod releases;
pub(super) mod silence;
pub(super) mod slow_nodes;
