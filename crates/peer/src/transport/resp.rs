//! Peers over TCP: one link to each, speaking RESP on the clients' port.

use std::sync::Arc;

use ringkv_base::ring::NodeNumber;

use super::link::{LinkOptions, TcpLink};
use super::links::PeerLinks;
use crate::LocalNode;

/// The communicator of a running node.
pub type RespCommunicator = PeerLinks<TcpLink>;

impl RespCommunicator {
    /// Links from node `local` to `peers`, given as indices and addresses (`host:port`). All are down until
    /// they are started. An entry for `local` is ignored: a node needs no link to itself.
    #[must_use]
    pub fn new(
        local: NodeNumber,
        peers: Vec<(NodeNumber, String)>,
        options: &LinkOptions,
        node: &Arc<dyn LocalNode>,
    ) -> Self {
        let others = peers.into_iter().filter(|(peer, _)| *peer != local);
        let links = others.map(|(peer, address)| TcpLink::new(peer, address, options.clone(), Arc::clone(node)));
        let (options, node) = (options.clone(), Arc::clone(node));
        Self::of(links, move |member| {
            TcpLink::new(
                member.number,
                member.address(options.tls.is_some()).to_owned(),
                options.clone(),
                Arc::clone(&node),
            )
        })
    }
}
