//! What the settings of the Sentinel port need.

use super::{NodeConfig, ServerConfig};

impl ServerConfig {
    /// Refuses a Sentinel port that `node` uses for something else.
    pub(super) fn check_sentinel(&self, node: &NodeConfig) -> Result<(), String> {
        match self.sentinel_port {
            Some(port) if port == node.port() || self.tls_port == Some(port) => Err(format!(
                "`sentinel_port` is {port}, a data port of this node; give it a port of its own, such as 26379"
            )),
            _ => Ok(()),
        }
    }
}
