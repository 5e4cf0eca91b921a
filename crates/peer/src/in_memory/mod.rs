//! Nodes within one process: a cluster for a test, in paused time, on links that fail on demand.
//!
//! Links come up by the same handshake as on TCP, the peer's real sessions serve their requests, messages keep their order,
//! and exchanges end with the same faults after the same time. Large values travel whole, not in chunks. What TCP hides can
//! be seen here: a message may be lost without the link going down, arrive twice, or overtake another one, as if each
//! were a datagram. Requests to a node that hangs are delivered when it continues, even if their link was closed long
//! before, as the buffers of a real machine would do.
//!
//! All randomness comes from one seed, and every wait is in tokio's time, so a run on a current-thread runtime can be
//! repeated exactly.

mod connection;
mod link;
mod messages;
mod network;
mod remote_end;
mod scheduler;
mod socket;

use std::sync::Arc;

pub use network::{FaultRates, InMemoryNetwork};
pub use scheduler::{Arrival, Channel};
pub use socket::MemorySocket;

use ringkv_base::ring::NodeNumber;

use self::link::MemoryLink;
use super::transport::link_status::LinkStatusCell;
use super::transport::links::PeerLinks;
use super::{LinkOptions, LocalNode};

/// The communicator of one node in an [`InMemoryNetwork`].
pub type InMemoryCommunicator = PeerLinks<MemoryLink>;

impl InMemoryCommunicator {
    /// Adds `node` to `network` as node `local`, in place of an earlier process of that node, with links to `peers`.
    /// All links are down until they are started. An entry for `local` is ignored.
    #[must_use]
    pub fn new(
        network: &InMemoryNetwork,
        local: NodeNumber,
        peers: &[NodeNumber],
        options: &LinkOptions,
        node: &Arc<dyn LocalNode>,
    ) -> Self {
        let local_process = network.join(local);
        let (network, options, node) = (network.clone(), options.clone(), Arc::clone(node));
        let link = move |peer: NodeNumber| {
            let status_cell = LinkStatusCell::new(peer, format!("in-memory:{}", peer.0), false, Arc::clone(&node));
            MemoryLink::new(network.clone(), (local, local_process), status_cell, options.clone())
        };
        Self::of(peers.iter().copied().filter(|&peer| peer != local).map(link.clone()), move |member| {
            link(member.number)
        })
    }
}
