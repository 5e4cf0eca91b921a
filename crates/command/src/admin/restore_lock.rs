//! What the table of settings, a node and a connection keep of the lock that `standby.rs` describes.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Incarnation;
use tokio::time::Instant;

/// The key of the token in the table.
pub(super) const TOKEN: &str = "restore.token";
/// The moment that the cluster has, in Unix milliseconds. There is none while a whole backup is loaded.
pub(super) const TIME: &str = "restore.time";
/// The last value of [`TIME`], or else the time of the lock.
pub(super) const BEHIND_SINCE: &str = "restore.behind_since";
/// It gets a new value whenever all nodes are to make their data durable.
pub(super) const SYNC: &str = "restore.sync";

/// This node's copy of the lock.
#[derive(Default, Debug)]
pub struct RestoreLock {
    /// 0 if there is none.
    token: AtomicU64,
    peers: Mutex<Peers>,
}

/// The processes of peers that may use this node's keys during a lock. Any other one may still take the requests of clients.
#[derive(Default, Debug)]
struct Peers {
    confirmed: VecMap<NodeNumber, Incarnation>,
    /// Those that were linked when the lock began, and have answered since. They have to finish their requests.
    finishing: VecMap<NodeNumber, Incarnation>,
    /// Whether those were offered the lock, so that the silent ones are known.
    were_asked: bool,
}

impl RestoreLock {
    pub(super) fn set(&self, token: u64, linked: impl Iterator<Item = (NodeNumber, Incarnation)>) {
        if token != 0 && !self.is_held() {
            *self.peers.lock() = Peers { confirmed: VecMap::new(), finishing: linked.collect(), were_asked: false };
        }
        self.token.store(token, Ordering::SeqCst);
    }

    #[inline]
    pub fn is_held(&self) -> bool {
        self.token() != 0
    }

    #[inline]
    pub(super) fn token(&self) -> u64 {
        self.token.load(Ordering::Acquire)
    }

    pub(super) fn admits(&self, peer: NodeNumber, incarnation: Incarnation) -> bool {
        let Peers { confirmed, finishing, .. } = &*self.peers.lock();
        confirmed.get(&peer).max(finishing.get(&peer)) >= Some(&incarnation)
    }

    pub(super) fn is_confirmed_by(&self, peer: NodeNumber, incarnation: Incarnation) -> bool {
        self.peers.lock().confirmed.get(&peer) >= Some(&incarnation)
    }

    pub(super) fn note_confirmation(&self, peer: NodeNumber, incarnation: Incarnation) {
        self.peers.lock().confirmed.insert(peer, incarnation);
    }

    /// Only these peers may go on finishing their requests.
    pub(super) fn retain_finishing(&self, is_finishing: impl Fn(NodeNumber) -> bool) {
        let mut peers = self.peers.lock();
        peers.finishing.retain(|&peer, _| is_finishing(peer));
        peers.were_asked = true;
    }

    pub(super) fn has_asked_peers(&self) -> bool {
        self.peers.lock().were_asked
    }
}

/// Lets a connection write for a while. A node that has hung must not carry out writes that were repeated elsewhere long ago.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestoreLease {
    pub(super) token: u64,
    pub(super) until: Instant,
}
