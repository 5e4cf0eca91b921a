//! What a replica knows of each peer's process, from handshakes and watermarks.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use parking_lot::Mutex;
use ringkv_base::clock::latest_possible;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::topology::ClusterId;
use ringkv_base::version::Incarnation;
use ringkv_peer::{HandshakeError, Hello, HelloReply, Horizons, SyncState, Watermark};
use tokio::time::Instant;

use super::peer_release::{HandshakeMessage, PeerRelease};
use crate::replica::Replica;

/// What this node knows about one peer, from handshakes and watermarks.
#[derive(Debug, Default)]
pub(in crate::replica) struct PeerInfo {
    /// The highest incarnation ever seen of the peer. A later process of the peer must exceed it.
    pub(in crate::replica) latest_incarnation: AtomicU64,
    /// The highest incarnation in a `Hello` of the peer. A second `Hello` with it may be one of another process.
    incarnation_in_hello: AtomicU64,
    /// The incarnation that the peer has accepted as that of this process; 0 before the first handshake.
    our_incarnation: AtomicU64,
    /// Whether the peer last reported that some of its slots are still syncing.
    syncing: AtomicBool,
    /// Whether the peer was [`SyncState::Empty`] at any time since this node started: then no earlier incarnation of
    /// this node formed a quorum with it, and it held nothing that this node could have missed.
    seen_empty: AtomicBool,
    /// The peer's wall clock minus this machine's by the latest measurements, in milliseconds.
    pub(super) clock_offset_ms: AtomicI64,
    /// Whether a warning about the peer's clock is active.
    pub(super) clock_warned: AtomicBool,
    /// The release that the peer runs.
    pub(super) release: PeerRelease,
    /// When it was last refused for its release, unless it has been accepted since.
    pub(super) unsupported_at: Mutex<Option<Instant>>,
    /// Whether the link to it is up.
    is_linked: AtomicBool,
    /// When its last request has arrived, in milliseconds of the wall clock; 0 if a connection with it has ended since.
    heard_at: AtomicU64,
    /// The last such time before the end of a connection.
    heard_earlier_at: AtomicU64,
}

impl PeerInfo {
    /// That a peer was empty proves something only right after a start.
    pub(in crate::replica) fn forget_emptiness(&self) {
        self.seen_empty.store(false, Ordering::Release);
    }
}

impl Replica {
    /// Notes the process that has sent an accepted `Hello`. Returns the incarnation that it has to exceed, unless it knows that
    /// one as its own: a higher one that was seen of `peer`, or else the highest in an earlier `Hello`.
    pub(crate) fn note_hello(&self, peer: NodeNumber, theirs: &Hello) -> Incarnation {
        let (peer_info, incarnation) = (&self.peers[peer.as_usize()], theirs.incarnation.get());
        let latest = peer_info.latest_incarnation.fetch_max(incarnation, Ordering::AcqRel);
        let in_hello = peer_info.incarnation_in_hello.fetch_max(incarnation, Ordering::AcqRel);
        self.record_release(peer, HandshakeMessage::Hello, theirs.incarnation, theirs.release);
        Incarnation::new(if latest > incarnation { latest } else { in_hello })
    }

    /// The reply to a `Hello` of `peer`.
    pub(crate) fn welcome(
        &self,
        peer: NodeNumber,
        known_incarnation: Incarnation,
        cluster_id: Option<ClusterId>,
        horizons: Horizons,
        topology: Option<Vec<u8>>,
    ) -> HelloReply {
        let incarnation = self.incarnation();
        if is_on(Mutation::DialledProcessKeepsIncarnation) {
            self.peers[peer.as_usize()].our_incarnation.store(incarnation.get(), Ordering::Release);
        }
        HelloReply {
            node: self.topology.name(self.number).into(),
            incarnation,
            known_incarnation,
            clock: self.clock.last(),
            wall_clock: self.machine_time(),
            sync_state: self.syncing.state(),
            flush_markers: self.store.flush_markers(),
            release: self.release,
            cluster_id,
            horizons,
            topology,
        }
    }

    /// Notes the process that has replied to this node's `Hello`, unless one of the two has an impossible incarnation.
    pub(crate) fn note_hello_reply(
        &self,
        peer: NodeNumber,
        hello_reply: &HelloReply,
        now: UnixMs,
    ) -> Result<(), HandshakeError> {
        let ours = self.incarnation();
        // Both stay in effect for good: one is remembered, the other exceeded.
        if UnixMs(hello_reply.incarnation.max(hello_reply.known_incarnation).get()) > latest_possible(now) {
            return Err(HandshakeError::FutureIncarnation(hello_reply.node.clone()));
        }
        let peer_info = &self.peers[peer.as_usize()];
        let is_known_as = peer_info.our_incarnation.load(Ordering::Acquire) == ours.get();
        if hello_reply.known_incarnation > ours || hello_reply.known_incarnation == ours && !is_known_as {
            // That was an earlier process, perhaps started at the same reading of a clock that was set back. The next
            // `Hello` has an incarnation above all that this peer ever saw of this node.
            let raised = hello_reply.known_incarnation.next();
            self.forwarded.raise_ids(raised);
            self.incarnation.fetch_max(raised.get(), Ordering::AcqRel);
            return Err(HandshakeError::StaleIncarnation {
                node: self.topology.name(self.number).into(),
                theirs: ours.get(),
                remembered: hello_reply.known_incarnation.get(),
            });
        }
        peer_info.our_incarnation.store(ours.get(), Ordering::Release);
        peer_info.latest_incarnation.fetch_max(hello_reply.incarnation.get(), Ordering::AcqRel);
        self.record_release(peer, HandshakeMessage::HelloReply, hello_reply.incarnation, hello_reply.release);
        if let Err(drift) = self.clock.observe(hello_reply.clock, now) {
            tracing::warn!(peer = %hello_reply.node, %drift, "the peer's clock is too far ahead; its writes are refused");
        }
        Ok(())
    }

    /// Notes the watermark that `peer` has sent before its requests.
    #[inline]
    pub(crate) fn note_watermark(&self, peer: NodeNumber, watermark: Watermark, now: UnixMs) {
        let Watermark { incarnation, lowest_uncommitted, sync_state } = watermark;
        self.store.advance_watermark(peer, incarnation, lowest_uncommitted, now);
        // This may be a late message on a connection of an earlier process.
        if incarnation.get() >= self.peers[peer.as_usize()].latest_incarnation.load(Ordering::Acquire) {
            self.set_peer_sync_state(peer, sync_state);
        }
    }

    /// Whether this node's link to `peer` is up.
    pub fn is_linked(&self, peer: NodeNumber) -> bool {
        self.peers[peer.as_usize()].is_linked.load(Ordering::Relaxed)
    }

    /// Records `now` as the time at which `peer` was last heard from.
    #[inline]
    pub fn note_request(&self, peer: NodeNumber, now: UnixMs) {
        self.peers[peer.as_usize()].heard_at.store(now.0, Ordering::Relaxed);
    }

    /// Notes that a connection to or from `peer` has ended. It counts as silent until its next request.
    pub fn note_disconnection(&self, peer: NodeNumber) {
        let info = &self.peers[peer.as_usize()];
        if let heard_at @ 1.. = info.heard_at.swap(0, Ordering::Relaxed) {
            info.heard_earlier_at.store(heard_at, Ordering::Relaxed);
        }
    }

    /// When the last request of `peer` has arrived, also on a connection that has ended.
    pub(crate) fn last_request_at(&self, peer: NodeNumber) -> UnixMs {
        let info = &self.peers[peer.as_usize()];
        UnixMs(match info.heard_at.load(Ordering::Relaxed) {
            0 => info.heard_earlier_at.load(Ordering::Relaxed),
            heard_at => heard_at,
        })
    }

    /// For how long a node has sent this one no request.
    pub(crate) fn silence_ms(&self, node: NodeNumber, now: UnixMs) -> u64 {
        if node == self.number {
            0
        } else {
            now.0.abs_diff(self.peers[node.as_usize()].heard_at.load(Ordering::Relaxed))
        }
    }

    pub(crate) fn set_linked(&self, peer: NodeNumber, is_linked: bool) {
        self.peers[peer.as_usize()].is_linked.store(is_linked, Ordering::Relaxed);
        if !is_linked {
            self.note_disconnection(peer);
        }
    }

    /// Whether a peer has last said that it is catching up.
    pub fn is_peer_syncing(&self, peer: NodeNumber) -> bool {
        self.peers[peer.as_usize()].syncing.load(Ordering::Acquire)
    }

    pub(crate) fn was_peer_empty(&self, peer: NodeNumber) -> bool {
        self.peers[peer.as_usize()].seen_empty.load(Ordering::Acquire)
    }

    /// `peer`'s wall clock minus this machine's by the latest measurements, in milliseconds.
    pub fn clock_offset_ms(&self, peer: NodeNumber) -> i64 {
        self.peers[peer.as_usize()].clock_offset_ms.load(Ordering::Acquire)
    }

    pub(crate) fn set_peer_sync_state(&self, peer: NodeNumber, state: SyncState) {
        let peer_info = &self.peers[peer.as_usize()];
        let (is_empty, is_syncing) = (state == SyncState::Empty, state != SyncState::InSync);
        let is_newly_empty = is_empty && !peer_info.seen_empty.swap(true, Ordering::AcqRel);
        if peer_info.syncing.swap(is_syncing, Ordering::AcqRel) != is_syncing || is_newly_empty {
            self.cluster_changed.notify_waiters();
        }
    }
}
