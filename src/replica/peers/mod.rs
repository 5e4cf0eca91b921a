//! What a node knows of its peers: their releases, their clocks and their history.

mod clock_comparison;
mod clock_drift_warning;
pub(super) mod clocks;
pub mod cluster_id;
pub(super) mod history;
pub(super) mod peer_capabilities;
pub(super) mod releases;
