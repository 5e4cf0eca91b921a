//! How the commands RSENTINEL and CLUSTER reach the module `sentinel`, which is in a higher layer.

use ringkv_base::ring::NodeNumber;

/// The part of a node that chooses the master for the Sentinel port.
pub trait ReportExchange: Send + Sync {
    /// Takes the report of a peer, and returns this node's.
    ///
    /// # Errors
    /// If `report` is none.
    fn exchange(&self, from: NodeNumber, report: &[u8]) -> serde_json::Result<Vec<u8>>;

    /// The node that the Sentinel ports name under `sentinel_master_name`, if they name one.
    fn master(&self) -> Option<NodeNumber>;
}
