//! Keeps out a node that has taken writes as a cluster of its own.
//!
//! A node that starts without its data knows only cluster.toml. If the nodes named there make a quorum without the
//! others, as the first node of a grown cluster does alone, they take writes that know nothing of the cluster's data.
//! These have the newer versions, so a merge would let them overwrite those data. Such a node is *separate*. Its cluster
//! id cannot show that, because it has none or the same. So each `Hello` has the sender's [`History`], and the node that
//! is dialled judges both sides before any data or flush marker passes. While it is refused, a separate node serves no data.
//!
//! A node without writes is never separate: it takes the id and the members of the others, and catches up.

pub mod cluster_id;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::flush::FlushMarkers;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, NodeTable};
use ringkv_base::time::UnixMs;
use ringkv_base::topology::{ClusterId, ClusterState, Role};
use ringkv_base::version::Hlc;
use ringkv_peer::{HandshakeError, Hello, History, SyncState};
use tokio::time::Instant;

use crate::disk::{Disk, Origin};
use crate::replica::Replica;

/// The error for the clients of a node that is kept out.
pub const KEPT_OUT: &str = "CLUSTERDOWN this node has taken writes apart from its cluster, and lacks that cluster's \
    data; start it with an empty directory, or stop the nodes that dial it";

/// For how long a refusal is reported. A node that is refused dials again within a second.
const REPORTED_FOR: Duration = Duration::from_secs(5);

/// Which cluster a node's data belong to, and which nodes were found to be separate from it.
pub struct NodeHistory {
    replica: Arc<Replica>,
    cluster_id: OnceLock<ClusterId>,
    /// What the node's directory has said at the start, if it has one.
    loaded: Option<History>,
    /// [`History::began`].
    began: AtomicU64,
    /// The newest write of the peers without an id that this node has accepted. It may have fetched their records, so it
    /// is separate if they are.
    newest_of_peers: AtomicU64,
    /// The newest flush marker in a handshake. It may be that of a cluster which this node is about to follow.
    newest_marker: AtomicU64,
    /// For each node, when it last refused another one because it has itself taken writes as a cluster of its own.
    separate_at: NodeTable<Mutex<Option<Instant>>>,
    /// Whether `separate_at` has a time for this node, so that a batch of requests need not lock it.
    was_ever_kept_out: AtomicBool,
}

/// The cluster as one node knows it.
#[derive(Clone, Copy)]
struct KnownCluster<'a> {
    id: Option<ClusterId>,
    state: &'a ClusterState,
}

/// Whether `node`, which has `history` and knows `own`, has taken writes outside of the cluster `other`.
fn is_separate(node: NodeNumber, history: History, own: KnownCluster<'_>, other: KnownCluster<'_>) -> bool {
    // A node that was removed has to learn that, and nothing is taken from it.
    if !history.has_writes() || other.state.has_left(node) || is_on(Mutation::SeparateNodeIsMerged) {
        return false;
    }
    // A node that is still joining keeps no slots. It may have logged a flush marker of the cluster before its id.
    let is_joining = |state: &ClusterState| state.member(node).is_some_and(|member| member.role == Role::Joining);
    if is_joining(own.state) && is_joining(other.state) {
        return false;
    }
    let missed_id = other.id.filter(|_| own.id.is_none());
    // A node that was there when the id was drawn began before that. Keys with one replica have no other to overwrite.
    let began_anew =
        missed_id.is_some_and(|id| history.began > id.drawn_at()) && other.state.settings.replication_factor > 1;
    // A registered process has paused for the switch, and during a change no other one serves.
    let missed_switch = own.state.switched_at < other.state.switched_at
        && own.state.change.is_none()
        && !other.state.is_registered(node, history.counted.get());
    began_anew || missed_switch && (missed_id.is_some() || history.newest > Hlc(other.state.clock))
}

impl NodeHistory {
    pub(super) fn new(replica: Arc<Replica>, disk: Option<&Disk>) -> Self {
        let files = disk.map(|disk| &disk.loaded);
        let began = files.and_then(|files| files.began).unwrap_or(replica.started_at);
        Self {
            cluster_id: files.and_then(|files| files.cluster_id).map_or_else(OnceLock::new, OnceLock::from),
            loaded: files.map(|files| History {
                began,
                counted: files.positions.get(&replica.number).map(|position| position.incarnation).unwrap_or_default(),
                newest: files.newest.hlc(),
            }),
            began: AtomicU64::new(began.0),
            newest_of_peers: AtomicU64::new(0),
            newest_marker: AtomicU64::new(0),
            separate_at: NodeTable::new(replica.config.nodes.len()),
            was_ever_kept_out: AtomicBool::new(false),
            replica,
        }
    }

    /// The cluster's id, once this node knows it.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster_id.get().copied()
    }

    /// Refuses a peer with another id than this node's.
    pub(super) fn check_cluster_id(&self, theirs: Option<ClusterId>) -> Result<(), HandshakeError> {
        match (self.cluster_id(), theirs) {
            (Some(ours), Some(theirs)) if ours != theirs => Err(HandshakeError::ClusterId { ours, theirs }),
            _ => Ok(()),
        }
    }

    /// Takes the id of a peer that is accepted, if this node has none. Another handshake may just have brought one.
    pub(super) fn adopt_cluster_id(&self, theirs: Option<ClusterId>) -> Result<(), HandshakeError> {
        if let Some(id) = theirs {
            self.cluster_id.get_or_init(|| id);
        }
        self.check_cluster_id(theirs)
    }

    /// What the node's files say of their cluster.
    pub(super) fn origin(&self) -> Origin {
        self.cluster_id().map_or_else(|| Origin::Began(self.began()), Origin::Cluster)
    }

    fn began(&self) -> UnixMs {
        UnixMs(self.began.load(Ordering::Acquire))
    }

    /// Where this node's data come from. Until this process counts, they are what it has loaded.
    pub(super) fn own(&self) -> History {
        let (began, loaded) = (self.began(), self.loaded.unwrap_or_default());
        let of_peers = Hlc(self.newest_of_peers.load(Ordering::Acquire));
        if self.replica.syncing.has_any_in_sync() || of_peers != Hlc::default() {
            let marker = Some(self.replica.store.flush_markers().started.newest().hlc())
                .filter(|marker| marker.0 > self.newest_marker.load(Ordering::Acquire));
            let newest =
                self.replica.store.newest_hlc().max(of_peers).max(loaded.newest).max(marker.unwrap_or_default());
            return History { began, counted: self.replica.incarnation(), newest };
        }
        History { began, ..loaded }
    }

    /// Checks that this node, which has installed `ours`, has taken no writes outside of the cluster that has this `id` and `state`.
    pub(super) fn check_own(
        &self,
        ours: &ClusterState,
        id: Option<ClusterId>,
        state: &ClusterState,
    ) -> Result<(), HandshakeError> {
        let own = KnownCluster { id: self.cluster_id(), state: ours };
        if is_separate(self.replica.number, self.own(), own, KnownCluster { id, state }) {
            self.note_separate(self.replica.number);
            return Err(HandshakeError::SeparateHere(self.replica.topology.name(self.replica.number).into()));
        }
        Ok(())
    }

    /// Checks that neither this node nor `peer`, which has installed `state`, is separate from the other's cluster.
    pub(super) fn check_both(
        &self,
        ours: &ClusterState,
        peer: NodeNumber,
        theirs: &Hello,
        state: &ClusterState,
    ) -> Result<(), HandshakeError> {
        self.check_own(ours, theirs.cluster_id, state)?;
        let their_cluster = KnownCluster { id: theirs.cluster_id, state };
        let our_cluster = KnownCluster { id: self.cluster_id(), state: ours };
        match is_separate(peer, theirs.history, their_cluster, our_cluster) {
            true => Err(HandshakeError::SeparateThere(theirs.node.clone())),
            false => Ok(()),
        }
    }

    /// From now on this node shares the history of a peer that it has accepted, and which has installed `state`.
    pub(super) fn share(&self, theirs: &Hello, state: &ClusterState) {
        if theirs.cluster_id.is_some() {
            return;
        }
        self.began.fetch_min(theirs.history.began.0, Ordering::AcqRel);
        let has_same_placement = state.change.is_none() && state.switched_at == self.replica.topology.epoch;
        // Without disks a cluster has no id, and the peer may merely have been removed while it was cut off.
        if self.loaded.is_some() && has_same_placement && theirs.sync_state == SyncState::InSync {
            self.newest_of_peers.fetch_max(theirs.history.newest.0, Ordering::AcqRel);
        }
    }

    /// Applies the flush markers in the handshake of `peer`. Those of a node that is no member any more, or was declared
    /// dead, may come from a time in which it has served alone.
    pub(super) fn apply_flushes_of(&self, state: &ClusterState, peer: NodeNumber, markers: &FlushMarkers, now: UnixMs) {
        if !state.has_removed(peer) {
            self.newest_marker.fetch_max(markers.started.newest().hlc().0, Ordering::AcqRel);
            self.replica.apply_missed_flushes(markers, now);
        }
    }

    /// Whether this is a single node whose directory has no data. It cannot know whether a cluster has grown from it.
    pub fn may_be_founder_with_new_disk(&self) -> bool {
        self.replica.topology.is_single_node() && self.loaded.is_some_and(|loaded| !loaded.has_writes())
    }

    /// Whether this node has lately been kept out by the members of its cluster. It serves no data then, since it lacks theirs.
    #[inline]
    pub fn is_kept_out(&self) -> bool {
        self.was_ever_kept_out.load(Ordering::Relaxed) && self.was_separate_within(self.replica.number, REPORTED_FOR)
    }

    /// Notes that `node`, which may be this one, has just found itself separate.
    pub(super) fn note_separate(&self, node: NodeNumber) {
        self.was_ever_kept_out.fetch_or(node == self.replica.number, Ordering::Relaxed);
        *self.separate_at[node.as_usize()].lock() = Some(Instant::now());
        self.replica.cluster_changed.notify_waiters();
    }

    /// Whether `peer` holds nothing of this cluster, because it was separate just now. Another process in its place would
    /// not count sooner than `request_timeout` after its start.
    pub(super) fn is_peer_separate(&self, peer: NodeNumber) -> bool {
        self.was_separate_within(peer, self.replica.config.request_timeout())
    }

    /// The names of the members that are kept out at present, because they have taken writes as a cluster of their own.
    /// This node may be among them.
    pub fn separate_nodes(&self) -> Vec<&str> {
        let is_kept_out =
            |&node: &NodeNumber| self.was_separate_within(node, REPORTED_FOR) && !self.replica.is_linked(node);
        self.replica.topology.numbers().filter(is_kept_out).map(|node| self.replica.topology.name(node)).collect()
    }

    fn was_separate_within(&self, node: NodeNumber, time: Duration) -> bool {
        self.separate_at[node.as_usize()].lock().is_some_and(|at| at.elapsed() < time)
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::config::ClusterConfig;
    use ringkv_base::topology::Change;
    use ringkv_base::version::Incarnation;

    use super::*;

    const NODE: NodeNumber = NodeNumber(0);
    /// The process of the node that was registered for the switch, and the times of the id and of the switch.
    const REGISTERED: u64 = 7;
    const DRAWN_MS: u64 = 100;
    const SWITCHED_MS: u64 = 200;

    fn history(began_ms: u64, counted: u64, newest_ms: u64) -> History {
        History {
            began: UnixMs(began_ms),
            counted: Incarnation::new(counted),
            newest: Hlc::first_of(UnixMs(newest_ms)),
        }
    }

    #[test]
    fn separate_as_in_the_table() {
        let id = ClusterId::new(Hlc::first_of(UnixMs(DRAWN_MS)).0);
        let single = ClusterState::initial(&ClusterConfig::single_node());
        let mut first = single.clone();
        first.settings.replication_factor = 3;
        let mut changing = first.next();
        changing.change = Some(Change::default());
        let mut later = first.switched(Hlc::first_of(UnixMs(SWITCHED_MS)).0);
        later.members[0].process = Some(REGISTERED);
        let mut removed = later.clone();
        removed.members[0].role = Role::Draining;
        let mut joining = changing.clone();
        joining.members[0].role = Role::Joining;
        for (what, history, own, other, expected) in [
            ("a new disk with writes", history(300, 9, 400), (None, &first), (id, &later), true),
            ("a new disk without writes", history(300, 9, 0), (None, &first), (id, &later), false),
            ("a new disk that has not counted", history(300, 0, 400), (None, &first), (id, &later), false),
            ("a new disk and a slow clock", history(1, 1, 2), (None, &first), (id, &later), true),
            ("nodes without ids", history(300, 9, 400), (None, &first), (None, &later), true),
            ("an old copy", history(0, 5, 150), (id, &first), (id, &later), false),
            ("an old copy with new writes", history(0, 9, 400), (id, &first), (id, &later), true),
            ("an epoch that was not saved", history(0, REGISTERED, 400), (id, &first), (id, &later), false),
            ("a restart during the switch", history(0, 9, 400), (id, &changing), (id, &later), false),
            ("a node that was removed", history(300, 9, 400), (None, &first), (id, &removed), false),
            ("new disks in an unchanged cluster", history(300, 9, 400), (None, &first), (id, &first), true),
            ("the same with one replica", history(300, 9, 400), (None, &single), (id, &single), false),
            ("an id that was not heard of", history(50, 9, 400), (None, &first), (id, &first), false),
            ("a crash while it joins", history(300, 9, 400), (None, &joining), (id, &joining), false),
            ("a joining node that has served alone", history(300, 9, 400), (None, &first), (id, &joining), true),
            ("a member like any other", history(300, 9, 400), (id, &later), (id, &later), false),
        ] {
            let [own, other] = [own, other].map(|(id, state)| KnownCluster { id, state });
            assert_eq!(is_separate(NODE, history, own, other), expected, "{what}");
        }
    }
}
