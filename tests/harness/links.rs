//! The links between the nodes of a cluster: each node connects to each other node through a [`Proxy`] of its own.

use std::time::Duration;

use super::proxy::{Direction, LinkMode, Proxy};

pub(crate) struct LinkProxies {
    ports: Vec<u16>,
    /// By the node that connects, then by its target; `None` for the same node.
    proxies: Vec<Vec<Option<Proxy>>>,
}

impl LinkProxies {
    pub(crate) fn between(ports: &[u16]) -> Self {
        let nodes = 0..ports.len();
        let proxy = |from: usize, to: usize| (from != to).then(|| Proxy::listen(ports[to]));
        let proxies = nodes.clone().map(|from| nodes.clone().map(|to| proxy(from, to)).collect()).collect();
        Self { ports: ports.to_vec(), proxies }
    }

    /// The ports at which node `from` reaches each node, including itself.
    pub(crate) fn ports_for(&self, from: usize) -> Vec<u16> {
        let seen = self.proxies[from].iter().zip(&self.ports);
        seen.map(|(proxy, &port)| proxy.as_ref().map_or(port, |proxy| proxy.port)).collect()
    }

    pub(crate) fn cut(&self, one: usize, other: usize) {
        self.proxy(one, other).cut();
        self.proxy(other, one).cut();
    }

    /// Keeps `from` from dialling `to`.
    pub(crate) fn block(&self, from: usize, to: usize) {
        self.proxy(from, to).cut();
    }

    /// Ends all connections, which can be made again at once.
    pub(crate) fn reset(&self) {
        self.proxies.iter().flatten().flatten().for_each(Proxy::reset);
    }

    /// Holds back everything that `from` sends to `to`. The other direction stays as it is.
    pub(crate) fn freeze_one_way(&self, from: usize, to: usize) {
        self.set_one_way(from, to, LinkMode::Frozen);
    }

    pub(crate) fn freeze(&self, one: usize, other: usize) {
        self.freeze_one_way(one, other);
        self.freeze_one_way(other, one);
    }

    pub(crate) fn delay_one_way(&self, from: usize, to: usize, delay: Duration) {
        self.set_one_way(from, to, LinkMode::Delayed(delay));
    }

    /// Ends all cuts, freezes and delays.
    pub(crate) fn heal(&self) {
        self.proxies.iter().flatten().flatten().for_each(Proxy::heal);
    }

    fn set_one_way(&self, from: usize, to: usize, mode: LinkMode) {
        self.proxy(from, to).set(Direction::ToTarget, mode);
        self.proxy(to, from).set(Direction::FromTarget, mode);
    }

    fn proxy(&self, from: usize, to: usize) -> &Proxy {
        self.proxies[from][to].as_ref().expect("nobody dials itself")
    }
}
