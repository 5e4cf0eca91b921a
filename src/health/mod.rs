//! The health of a whole cluster, worked out from the INFO of its nodes, for `ringkv status` and the dashboard.

pub(crate) mod loading;
pub(crate) mod node_report;
mod order;
pub(crate) mod placement;
pub(crate) mod ring;
pub(crate) mod settings;
pub(crate) mod stop;
pub(crate) mod verdict;
pub(crate) mod warnings;

use std::collections::{BTreeMap, BTreeSet};

use node_report::NodeReport;

use crate::util::vec_map::VecMap;

/// The exit code of `ringkv status` if some keys have no quorum, or if no node replies.
pub(crate) const UNAVAILABLE: u8 = 2;

/// Reports and errors of the nodes, by address.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    pub(crate) reports: VecMap<String, NodeReport>,
    /// Why a node did not answer.
    pub(crate) errors: BTreeMap<String, String>,
    /// The addresses among `errors` at which a node refuses this client for good, as for a wrong password.
    pub(crate) refused: BTreeSet<String>,
    /// Those at which a node has replied with another error, as when it has too many clients.
    pub(crate) busy: BTreeSet<String>,
    /// Those at which a node is loading its directory.
    pub(crate) loading: BTreeSet<String>,
}

impl Survey {
    /// The first node that refuses this client for good, and why.
    pub(crate) fn first_refusal(&self) -> Option<String> {
        let address = self.refused.first()?;
        Some(format!("{address} refuses this client: {}", self.errors.get(address)?))
    }
}
