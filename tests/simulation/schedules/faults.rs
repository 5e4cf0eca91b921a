//! The one fault of a trial. It strikes where messages are held, so it can come between any two messages.

use ringkv::peer::{Channel, Health};

use crate::support::cluster::{TestCluster, index};
use crate::support::rng::SeededRng;

/// The faults of a seed.
pub(super) struct Faults {
    /// That of the current trial. An earlier one may have left it.
    pub(super) present: Option<Fault>,
    /// How many of them are crashes.
    pub(super) crash_percent: u64,
}

#[derive(Debug)]
pub(super) enum Fault {
    /// A node dies, and may start again at once.
    Crash { node: usize, restarts: bool },
    /// These links break, each given by the node that dials and its peer. Their messages are lost.
    Cut { links: Vec<(usize, usize)>, stay_down: bool },
}

impl Fault {
    /// A fault at some of these channels, of which there is at least one.
    pub(super) fn draw(held: &[Channel], crash_percent: u64, rng: &mut SeededRng) -> Self {
        let link_of = |channel: Channel| (channel.dialler.as_usize(), channel.peer.as_usize());
        let (dialler, peer) = link_of(rng.pick(held));
        if rng.happens(crash_percent) {
            return Self::Crash { node: rng.pick(&[dialler, dialler, peer]), restarts: rng.happens(30) };
        }
        let links = match rng.index(4) {
            0 => vec![(dialler, peer)],
            1 => vec![(dialler, peer), (peer, dialler)],
            _ => held.iter().copied().map(link_of).collect(),
        };
        Self::Cut { links, stay_down: rng.happens(8) }
    }

    pub(super) fn apply(&self, cluster: &TestCluster) {
        match *self {
            Self::Crash { node, restarts: true } => cluster.start(node),
            Self::Crash { node, restarts: false } => cluster.crash(node),
            Self::Cut { ref links, stay_down } => {
                for &(dialler, peer) in links {
                    cluster.network.reset_link(index(dialler), index(peer));
                    if stay_down {
                        cluster.network.block_link(index(dialler), index(peer));
                    }
                }
            }
        }
    }

    pub(super) fn lasts(&self) -> bool {
        matches!(self, Self::Crash { restarts: false, .. } | Self::Cut { stay_down: true, .. })
    }

    /// Whether it has ended the connection of this channel.
    pub(super) fn breaks(&self, channel: Channel) -> bool {
        let (dialler, peer) = (channel.dialler.as_usize(), channel.peer.as_usize());
        match self {
            Self::Crash { node, .. } => [dialler, peer].contains(node),
            Self::Cut { links, .. } => links.contains(&(dialler, peer)),
        }
    }

    /// Whether the clients of a node may get errors. Those of all other nodes still have their quorums.
    pub(super) fn affects(&self, client_node: usize) -> bool {
        match self {
            Self::Crash { node, .. } => *node == client_node,
            Self::Cut { links, .. } => {
                let is_in_all = |node| links.iter().all(|&(dialler, peer)| node == dialler || node == peer);
                // If all links end at one other node, that is as if this node had failed.
                ![links[0].0, links[0].1].into_iter().any(|node| node != client_node && is_in_all(node))
            }
        }
    }
}

impl Faults {
    /// A restart costs as much as many trials, so most seeds have few or none.
    pub(super) fn draw(rng: &mut SeededRng) -> Self {
        Self { present: None, crash_percent: rng.pick(&[0, 0, 5, 60]) }
    }

    /// Ends the fault, and waits until all nodes count again and know that of each other.
    pub(super) async fn end(&mut self, cluster: &TestCluster) {
        match self.present.take() {
            Some(Fault::Crash { node, restarts: false }) => cluster.start(node),
            Some(Fault::Cut { stay_down: true, .. }) => cluster.network.heal_all(),
            _ => {}
        }
        let nodes = cluster.indices();
        let counts_for = |node: usize, peer: usize| match node == peer {
            true => !cluster.is_syncing(node),
            // During a redial the link is up, but it may still go down.
            false => {
                cluster.node(node).coordinator.peers.health(index(peer)) == Health::Alive
                    && !cluster.node(node).replica().is_peer_syncing(index(peer))
            }
        };
        let is_whole = |_: &TestCluster| nodes.clone().all(|node| nodes.clone().all(|peer| counts_for(node, peer)));
        if !is_whole(cluster) {
            cluster.dial_all();
            cluster.wait_until("all nodes count again", is_whole).await;
        }
    }
}
