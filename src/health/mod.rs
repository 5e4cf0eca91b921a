//! The health of a whole cluster, worked out from the INFO of its nodes, for `ringkv status` and the dashboard.

pub(crate) mod node_report;
pub(crate) mod placement;
pub(crate) mod verdict;

use std::collections::BTreeMap;

use node_report::NodeReport;

/// The exit code of `ringkv status` if some keys have no quorum, or if no node replies.
pub(crate) const UNAVAILABLE: u8 = 2;

/// Reports and errors of the nodes, by address.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    pub(crate) reports: BTreeMap<String, NodeReport>,
    /// Why a node did not answer.
    pub(crate) errors: BTreeMap<String, String>,
}
