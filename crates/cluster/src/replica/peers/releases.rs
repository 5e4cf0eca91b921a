//! Which release each peer has, by its last handshake. `peer/release.rs` says what the older one lacks.
//!
//! Every connection begins with a handshake, in which the peer reports its release before any data passes,
//! whichever side dialled. So a peer that comes back as an earlier release is never sent what only the later one
//! understood.
//!
//! A member of an unsupported release is refused, and counts as down. A node that starts beside one waits, because the
//! upgrade has skipped a step: the data are with nodes that it cannot talk to.

use std::sync::atomic::Ordering;
use std::time::Duration;

use ringkv_base::ring::NodeNumber;
use ringkv_base::version::Incarnation;
use ringkv_peer::{HandshakeError, Release};
use tokio::time::Instant;

use super::peer_release::HandshakeMessage;
use crate::replica::Replica;

/// For how long a member is known to run an unsupported release. While it runs, it is dialled about once a second.
const UNSUPPORTED_FOR: Duration = Duration::from_secs(5);

/// Ways that save time or errors, but are not always possible. Tests switch them off to reach the general ways that remain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub struct FastPaths {
    /// Whether updates are tried in one round.
    pub one_round_updates: bool,
    /// The rounds of a busy key overlap once each round has had to wait for its first ack, for so long in all. With zero,
    /// those of all keys do.
    pub overlap_after: Duration,
    /// Whether tombstones are dropped without waiting for the proof by digests.
    pub early_tombstone_drop: bool,
    /// Whether plain writes go as updates for a while after one of their slot was left in doubt.
    pub contended_writes_as_updates: bool,
    /// Whether requests in doubt are decided by the ledgers. If not, a write that misses its quorum is reverted or stays in doubt.
    pub ledger_decisions: bool,
    /// Whether wait queues and proposers avoid the nodes at broken links.
    pub avoids_broken_links: bool,
    /// How long a script or a transaction may run on a thread that serves clients.
    pub quick_run_max: Duration,
}

impl FastPaths {
    /// All of them, as every real node has.
    pub const ALL: Self = Self {
        one_round_updates: true,
        overlap_after: Duration::from_millis(64),
        early_tombstone_drop: true,
        contended_writes_as_updates: true,
        ledger_decisions: true,
        avoids_broken_links: true,
        quick_run_max: Duration::from_millis(5),
    };
}

impl Replica {
    /// The same node, acting as one of an earlier release. For tests.
    #[must_use]
    pub fn with_release(self, release: Release) -> Self {
        Self { release, ..self }
    }

    /// The same node with only these fast paths. For tests.
    #[must_use]
    pub fn with_fast_paths(self, fast_paths: FastPaths) -> Self {
        Self { fast_paths, ..self }
    }

    /// The release that this node reports to its peers.
    pub(crate) fn release(&self) -> Release {
        self.release
    }

    /// Whether this node drops tombstones without waiting for the proof by digests.
    pub(crate) fn drops_tombstones_early(&self) -> bool {
        self.fast_paths.early_tombstone_drop
    }

    /// The release of `peer` by the last handshake; `None` before the first one. A later release counts as this one.
    pub fn peer_release(&self, peer: NodeNumber) -> Option<Release> {
        self.peers[peer.as_usize()].release.get()
    }

    /// Whether there has been a handshake with `peer`.
    pub fn has_met(&self, peer: NodeNumber) -> bool {
        self.peer_release(peer).is_some()
    }

    /// Whether both this node and `peer` have `release` or a later one; false before the first handshake.
    pub fn peer_has(&self, peer: NodeNumber, release: Release) -> bool {
        self.release >= release && self.peer_release(peer) >= Some(release)
    }

    /// Whether every node of the cluster has `release` or a later one, as far as known here. An unreachable node counts
    /// by its last handshake, and not at all before the first one: a node that is down must not hold the others back.
    pub fn all_have(&self, release: Release) -> bool {
        let peers = self.topology.numbers().filter(|&node| node != self.number);
        self.release >= release && peers.filter_map(|peer| self.peer_release(peer)).all(|theirs| theirs >= release)
    }

    /// Whether requests in doubt are decided by the ledgers.
    pub fn decides_doubts(&self) -> bool {
        self.topology.quorum.keeps_ledgers() && self.fast_paths.ledger_decisions
    }

    /// Whether a replica that is behind on a value of this size fetches it by itself.
    pub(crate) fn is_large_value(&self, bytes: usize) -> bool {
        bytes >= self.limits.large_value_bytes.load(Ordering::Relaxed)
    }

    /// Whether updates are tried in one round.
    pub(crate) fn has_one_round_updates(&self) -> bool {
        self.fast_paths.one_round_updates
    }

    /// Notes that `peer` has just turned out to run an unsupported release.
    pub(crate) fn note_unsupported(&self, peer: NodeNumber) {
        *self.peers[peer.as_usize()].unsupported_at.lock() = Some(Instant::now());
    }

    /// The names of the members that are refused at present, because they run an unsupported release.
    pub fn unsupported_nodes(&self) -> impl Iterator<Item = &str> {
        let is_unsupported = |node: &NodeNumber| {
            self.peers[node.as_usize()].unsupported_at.lock().is_some_and(|at| at.elapsed() < UNSUPPORTED_FOR)
        };
        self.topology.numbers().filter(is_unsupported).map(|node| self.topology.name(node))
    }

    /// A member of an unsupported release that keeps this node from catching up and becoming ready. There is none if this
    /// release serves the cluster already, here or at a peer.
    pub fn awaited_upgrade(&self) -> Option<&str> {
        let member = self.unsupported_nodes().next()?;
        let has_caught_up = !self.topology.is_unreplicated() && self.syncing.count() == 0;
        let serves =
            |peer| self.is_linked(peer) && self.peer_has(peer, Release::CURRENT) && !self.is_peer_syncing(peer);
        if has_caught_up || self.topology.numbers().any(serves) { None } else { Some(member) }
    }

    /// Refuses a node of an unsupported release.
    pub(crate) fn check_release(&self, peer: NodeNumber, theirs: Release) -> Result<(), HandshakeError> {
        if theirs < Release::PREVIOUS {
            self.note_unsupported(peer);
            return Err(HandshakeError::UnsupportedRelease(self.topology.name(peer).into()));
        }
        Ok(())
    }

    /// Records what `peer` has just reported. Logs when it changes between this release and the one before.
    pub(super) fn record_release(
        &self,
        peer: NodeNumber,
        source: HandshakeMessage,
        incarnation: Incarnation,
        theirs: Release,
    ) {
        let was_earlier = self.peer_release(peer).is_some_and(|before| before < self.release);
        let is_earlier = self.peers[peer.as_usize()].release.record(source, incarnation, theirs) < self.release;
        *self.peers[peer.as_usize()].unsupported_at.lock() = None;
        let node = self.topology.name(peer);
        match (was_earlier, is_earlier) {
            (false, true) => tracing::info!("{node} runs an earlier release: the two do together what both know"),
            (true, false) => tracing::info!("{node} runs the same release as this node now"),
            (false, false) | (true, true) => {}
        }
    }
}
