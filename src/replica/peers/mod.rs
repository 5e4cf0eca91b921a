//! What a replica knows of its peers: their processes, their releases and their clocks.

mod clock_comparison;
mod clock_drift_warning;
pub(super) mod clocks;
pub(super) mod contact;
mod peer_capabilities;
pub(super) mod releases;
