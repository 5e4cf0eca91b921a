//! The health of a whole cluster, worked out from the INFO of its nodes, for `ringkv status` and the dashboard.

pub mod loading;
pub mod node_report;
mod order;
pub mod placement;
pub mod ring;
pub mod sample;
pub mod settings;
pub mod stop;
pub mod verdict;
pub mod warnings;

use std::collections::{BTreeMap, BTreeSet};

use node_report::NodeReport;

use crate::util::vec_map::VecMap;

/// The exit code of `ringkv status` if some keys have no quorum, or if no node replies.
pub const UNAVAILABLE: u8 = 2;

/// Reports and errors of the nodes, by address.
#[derive(Debug, Default)]
pub struct Survey {
    /// The parsed INFO of each node that answered.
    pub reports: VecMap<String, NodeReport>,
    /// Why a node did not answer.
    pub errors: BTreeMap<String, String>,
    /// The addresses among `errors` at which a node refuses this client for good, as for a wrong password.
    pub refused: BTreeSet<String>,
    /// Those at which a node has replied with another error, as when it has too many clients.
    pub busy: BTreeSet<String>,
    /// Those at which a node is loading its directory.
    pub loading: BTreeSet<String>,
}

impl Survey {
    /// The first node that refuses this client for good, and why.
    #[must_use]
    pub fn first_refusal(&self) -> Option<String> {
        let address = self.refused.first()?;
        Some(format!("{address} refuses this client: {}", self.errors.get(address)?))
    }
}
