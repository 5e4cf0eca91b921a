//! A node as its peers see it: it stores their writes, answers their reads, and says whether its replies count.
//!
//! Peers' requests bypass the coordinator and go straight from the command to the local store. Two rules apply in
//! between: this node's clock follows every version that it sees, and a slot that is still syncing accepts writes but
//! counts toward no quorum.

mod disk_thread;
pub mod hints;
pub mod janitor;
pub mod membership;
mod memory;
mod node;
pub mod peers;
mod persistence;
pub mod repair;
mod requests;
mod update;

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::clock::HybridClock;
use crate::config::ClusterConfig;
use crate::disk::Disk;
use crate::mutation::{Mutation, is_on};
use crate::peer::{Capabilities, Release, SyncState};
use crate::pubsub::Subscriptions;
use crate::ring::{NodeNumber, NodeTable, Slot};
use crate::store::{LocalKvStore, StoreOptions};
use crate::time::{UnixMs, WallClock};
use crate::topology::{ClusterId, CurrentTopology, Topology, Versioned};
use crate::version::{Hlc, Incarnation, LogPosition};

pub use disk_thread::DiskThread;
pub(crate) use hints::MissedWrites;
pub use hints::{HintStatus, Hints};
pub use memory::Memory;
pub use peers::clocks::{ClockState, ClockStatus};
pub use peers::releases::FastPaths;
pub(crate) use persistence::DISK_UNWELL;
pub use repair::compare::PeerAgreement;
pub use repair::convergence::Convergence;
pub use repair::progress::SyncProgress;
pub use repair::syncing_slots::SyncingSlots;
pub use requests::payloads::{LargeRecord, Trees};
pub(crate) use update::adoptions::{AdoptionEnd, Adoptions};
pub(crate) use update::forwarded::{ForwardResult, PendingForward};
pub use update::forwarded::{ForwardedUpdate, ForwardedUpdates};

use peers::clocks::Clocks;
use peers::history::LearnedHistory;
use peers::peer_capabilities::PeerCapabilities;
use repair::progress::SyncMetrics;
use repair::shared::SharedSlots;
use update::lagging_keys::LaggingKeys;
use update::promise_pauses::PromisePauses;

/// Bytes of bookkeeping for uncommitted records above which the oldest are committed early: about half a million small
/// writes.
const UNCOMMITTED_BYTES_MAX: usize = 256 << 20;
/// After so many `request_timeout`s a replica commits a record on its own.
const COMMIT_TIMEOUTS: u64 = 2;

/// What this node knows about one peer, from handshakes and watermarks.
#[derive(Debug, Default)]
struct PeerInfo {
    /// The highest incarnation ever seen of the peer. A later process of the peer must exceed it.
    latest_incarnation: AtomicU64,
    /// The incarnation by which the peer knows this process; 0 before the first handshake.
    our_incarnation: AtomicU64,
    /// Whether the peer last reported that some of its slots are still syncing.
    syncing: AtomicBool,
    /// Whether the peer was [`SyncState::Empty`] at any time since this node started: then no earlier incarnation of
    /// this node formed a quorum with it, and it held nothing that this node could have missed.
    seen_empty: AtomicBool,
    /// The peer's wall clock minus this machine's by the latest measurements, in milliseconds.
    clock_offset_ms: AtomicI64,
    /// Whether a warning about the peer's clock is active.
    clock_warned: AtomicBool,
    /// The result of the last comparison with the peer. Locked only for an assignment.
    agreement: Mutex<PeerAgreement>,
    /// What the peer supports.
    capabilities: PeerCapabilities,
    /// How far the peer's log has come, by its own reports.
    log_position: Mutex<LogPosition>,
    /// Whether the peer has said how far it remembers this node's log to have come.
    has_checked_directory: AtomicBool,
    /// Whether the peer is reachable and last reported that its memory is full.
    is_full: AtomicBool,
    /// Whether the link to it is up.
    is_linked: AtomicBool,
    /// When it last refused a node because it has itself taken writes as a cluster of its own.
    separate_at: Mutex<Option<Instant>>,
}

/// This node as a replica: its store, clocks and ring, and what it knows about its peers.
pub struct Replica {
    /// The configuration that all nodes share, with the times and the secret in force. Its nodes and quorums are those of
    /// epoch 0: see [`Self::topology`].
    pub config: Versioned<ClusterConfig>,
    /// This node's number.
    pub number: NodeNumber,
    /// The members, and the replicas of each slot.
    pub topology: CurrentTopology,
    /// The epochs that the topology follows from.
    pub membership: membership::Membership,
    /// The records of this node.
    pub store: LocalKvStore,
    /// This node's files, if it has a directory.
    pub disk: Option<Arc<Disk>>,
    /// The limit of this node's memory.
    pub memory: Memory,
    /// The clock that stamps this node's writes.
    pub clock: HybridClock,
    /// The source of `now`: the machine's clock, or the time that most nodes agree on if that clock is wrong.
    pub wall: WallClock,
    clocks: Clocks,
    /// Slots that are still syncing and so count toward no quorum.
    pub syncing: SyncingSlots,
    /// Counters of what it took to keep the replicas equal.
    pub convergence: Convergence,
    /// Writes of this node's coordinator that peers have missed.
    pub hints: Hints,
    /// Updates that peers have forwarded here, and those that this node has forwarded.
    pub forwarded: ForwardedUpdates,
    /// The writes that this node's updates have adopted.
    pub(crate) adoptions: Adoptions,
    lagging_keys: LaggingKeys,
    /// What this node's clients are subscribed to.
    pub subscriptions: Subscriptions,
    /// FLUSHALLs whose flush markers are about to arrive.
    promise_pauses: PromisePauses,
    /// Notified when a link or a peer's sync state changes, and when this node is in sync.
    pub cluster_changed: Notify,
    /// The incarnation in new versions. Raised if a peer remembers a higher one of an earlier process of this node.
    incarnation: AtomicU64,
    /// The watermark: the lowest version of this incarnation that this node's coordinator may still revert.
    lowest_uncommitted: AtomicU64,
    cluster_id: OnceLock<ClusterId>,
    history: LearnedHistory,
    peers: NodeTable<PeerInfo>,
    capabilities: Capabilities,
    fast_paths: FastPaths,
    /// The slots shared with each peer.
    shared: Versioned<SharedSlots>,
    sync_metrics: SyncMetrics,
    /// Whether a client of this node has ever named another database than 0.
    has_selected_database: AtomicBool,
}

impl Replica {
    /// A node that has just started with an empty store, and counts toward no quorum until it has caught up. A node
    /// whose keys have no other replica counts at once.
    #[must_use]
    pub fn new(config: ClusterConfig, index: NodeNumber, machine: WallClock) -> Self {
        let topology = CurrentTopology::new(Topology::from_config(&config));
        let numbers = config.nodes.len();
        let clocks = Clocks::new(machine, config.max_clock_drift_ms);
        let wall = clocks.wall();
        let replicated = config.replication_factor > 1;
        let store = LocalKvStore::new(StoreOptions {
            nodes: numbers,
            replicated,
            commit_timeout_ms: COMMIT_TIMEOUTS * config.request_timeout_ms,
            uncommitted_bytes_max: UNCOMMITTED_BYTES_MAX,
        })
        .with_clock(clocks.last_step().clone());
        let own = |slot: &Slot| replicated && topology.replicas(*slot).contains(index);
        let syncing = SyncingSlots::new(Slot::all().filter(own));
        let incarnation = Incarnation::new(wall.now().0).max(Incarnation::FIRST);
        Self {
            number: index,
            store,
            disk: None,
            memory: Memory::new(config.maxmemory_policy),
            syncing,
            clock: HybridClock::default(),
            convergence: Convergence::default(),
            hints: Hints::new(numbers),
            forwarded: ForwardedUpdates::new(incarnation),
            adoptions: Adoptions::new(tokio::time::Instant::now()),
            lagging_keys: LaggingKeys::default(),
            subscriptions: Subscriptions::default(),
            promise_pauses: PromisePauses::new(&config, clocks.last_step().clone()),
            cluster_changed: Notify::new(),
            incarnation: AtomicU64::new(incarnation.get()),
            lowest_uncommitted: AtomicU64::new(0),
            cluster_id: OnceLock::new(),
            history: LearnedHistory::new(wall.now()),
            peers: NodeTable::new(numbers),
            capabilities: Capabilities::of(Release::CURRENT),
            fast_paths: FastPaths::ALL,
            shared: Versioned::new(SharedSlots::new(&topology.ring, index)),
            membership: membership::Membership::new(&config),
            sync_metrics: SyncMetrics::new(wall.now()),
            has_selected_database: AtomicBool::new(false),
            topology,
            wall,
            clocks,
            config: Versioned::new(config),
        }
    }

    /// Puts other times, or another secret, in force. Calls must not overlap.
    pub fn reconfigure(&self, config: ClusterConfig) {
        self.store.set_commit_timeout_ms(COMMIT_TIMEOUTS * config.request_timeout_ms);
        self.promise_pauses.set_timeout(&config);
        self.clocks.set_limit_ms(config.max_clock_drift_ms);
        self.config.replace(config);
    }

    /// The incarnation of this process, part of every version that this node stamps.
    pub fn incarnation(&self) -> Incarnation {
        Incarnation::new(self.incarnation.load(Ordering::Acquire))
    }

    /// Publishes the watermark: this node reverts no version of this incarnation below `lowest_uncommitted` any more.
    pub(crate) fn publish_watermark(&self, lowest_uncommitted: Hlc, now: UnixMs) {
        if self.lowest_uncommitted.fetch_max(lowest_uncommitted.0, Ordering::AcqRel) < lowest_uncommitted.0 {
            // Links carry the watermark to the peers, but not to this node's own store.
            self.store.advance_watermark(self.number, self.incarnation(), lowest_uncommitted, now);
        }
    }

    pub(crate) fn is_peer_syncing(&self, peer: NodeNumber) -> bool {
        self.peers[peer.as_usize()].syncing.load(Ordering::Acquire)
    }

    pub(crate) fn was_peer_empty(&self, peer: NodeNumber) -> bool {
        self.peers[peer.as_usize()].seen_empty.load(Ordering::Acquire)
    }

    /// Whether this node may answer reads of `slot`: not while the slot is syncing.
    pub(crate) fn may_serve_reads(&self, slot: Slot) -> bool {
        !self.syncing.contains(slot) || is_on(Mutation::SyncingServesReads)
    }

    /// Whether this node's acks of writes to `slot` count toward a quorum: not while the slot is syncing or the disk is
    /// unwell.
    pub(crate) fn may_ack(&self, slot: Slot) -> bool {
        (!self.syncing.contains(slot) || is_on(Mutation::SyncingAcks)) && self.is_disk_well()
    }

    /// `peer`'s wall clock minus this machine's by the latest measurements, in milliseconds.
    pub fn clock_offset_ms(&self, peer: NodeNumber) -> i64 {
        self.peers[peer.as_usize()].clock_offset_ms.load(Ordering::Acquire)
    }

    /// Live keys in the slots whose first replica among `alive` is this node. The sum over all of them counts every key
    /// once.
    pub(crate) fn count_keys(&self, alive: &[NodeNumber]) -> u64 {
        self.counted_slots(alive).map(|slot| self.store.live_keys(slot) as u64).sum()
    }

    /// The slots whose first replica among `alive` is this node.
    fn counted_slots(&self, alive: &[NodeNumber]) -> impl Iterator<Item = Slot> {
        let mut is_alive = vec![false; self.topology.number_limit()];
        for node in alive {
            if let Some(flag) = is_alive.get_mut(node.as_usize()) {
                *flag = true;
            }
        }
        Slot::all().filter(move |slot| {
            let first = self.topology.replicas(*slot).iter().find(|node| is_alive[node.as_usize()]).copied();
            first == Some(self.number)
        })
    }

    fn set_peer_sync_state(&self, peer: NodeNumber, state: SyncState) {
        let peer_info = &self.peers[peer.as_usize()];
        let (is_empty, is_syncing) = (state == SyncState::Empty, state != SyncState::InSync);
        let is_newly_empty = is_empty && !peer_info.seen_empty.swap(true, Ordering::AcqRel);
        if peer_info.syncing.swap(is_syncing, Ordering::AcqRel) != is_syncing || is_newly_empty {
            self.cluster_changed.notify_waiters();
        }
    }
}
