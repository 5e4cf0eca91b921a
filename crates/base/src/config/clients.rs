//! Conflicts among the settings by which clients find their nodes.

use super::{ClientView, NodeConfig, ServerConfig};

impl ServerConfig {
    /// Refuses a Sentinel port that `node` uses for something else, and a cluster that is both shown and hidden.
    pub(super) fn check_clients(&self, node: &NodeConfig) -> Result<(), String> {
        match self.sentinel_port {
            Some(port) if port == node.port() || self.tls_port == Some(port) => Err(format!(
                "`sentinel_port` is {port}, a data port of this node; give it a port of its own, such as 26379"
            )),
            _ if self.cluster_enabled && self.client_view == ClientView::Single => {
                Err("`cluster_enabled` shows the cluster that `client_view` \"single\" hides; leave one of them out"
                    .to_owned())
            }
            _ => Ok(()),
        }
    }
}
