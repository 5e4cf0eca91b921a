//! A node's copy of the keys: it stores the writes of coordinators, answers their reads, and says whether its replies count.
//!
//! Peers' requests bypass the coordinator and go straight from the command to the local store. Two rules apply in
//! between: this node's clock follows every version that it sees, and a slot that is still syncing accepts writes but
//! counts toward no quorum.

mod backlog;
pub(crate) mod hints;
mod peers;
mod repair;
mod requests;
mod update;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ringkv_base::activity::Recorder;
use ringkv_base::clock::HybridClock;
use ringkv_base::config::{ClusterConfig, DiskConfig};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, NodeTable, Slot};
use ringkv_base::time::{UnixMs, WallClock};
use ringkv_base::timeouts::COMMIT_TIMEOUTS;
use ringkv_base::topology::{CurrentTopology, Topology, Versioned};
use ringkv_base::util::wakeups::SharedTimer;
use ringkv_base::version::{Hlc, Incarnation, Version};
use ringkv_peer::{Release, Watermark};
use ringkv_store::{LocalKvStore, StoreOptions, ValueCache};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::disk::{Directory, Disk, Identity, OpenError, Writer};

pub(crate) use backlog::Backlog;
pub(crate) use backlog::BehindReplicas;
pub use backlog::Derivation;
pub use backlog::LargeRecord;
pub use hints::HintStatus;
pub(crate) use hints::Hints;
pub(crate) use hints::MissedWrites;
pub(crate) use peers::broken_links::{BrokenLinks, LinkRank};
pub use peers::clocks::{ClockState, ClockStatus};
pub use peers::fan_out::{FanOut, Patience};
pub use peers::releases::FastPaths;
pub(crate) use peers::silence::Silence;
pub(crate) use peers::slow_nodes::SlowNodes;
pub(crate) use repair::convergence::Convergence;
pub(crate) use repair::syncing_slots::SyncingSlots;
pub(crate) use repair::syncing_slots::{SourceState, SyncingSpan, is_in_sync};
pub(crate) use repair::whole_slot;
pub(crate) use requests::payloads::Trees;
pub(crate) use requests::writes::listed;

pub use ringkv_base::memory::working::{Charge, WorkingMemory};
pub(crate) use update::assignments::Upkeep;
pub use update::forwarded::ForwardedUpdate;
pub(crate) use update::forwarded::ForwardedUpdates;
pub(crate) use update::forwarded::{PendingForward, Repair, SettleCause, TimedResult};
pub(crate) use update::limits::UpdateLimits;
pub(crate) use update::updates::Unserved;

use peers::clocks::Clocks;
use peers::contact::PeerInfo;
pub(crate) use repair::intact_log::IntactLog;
use repair::moved_keys::MovedKeys;
use repair::shared::SharedSlots;
use update::assignments::Assignments;
use update::decided_ballots::DecidedBallots;
use update::lagging_keys::LaggingKeys;
use update::progress::Progress;
use update::promise_pauses::PromisePauses;
use update::resolved_ballots::ResolvedBallots;
use update::sent_results::SentResults;

/// Bytes of bookkeeping for uncommitted records above which the oldest are committed early: about half a million small
/// writes.
const UNCOMMITTED_BYTES_MAX: usize = 256 << 20;

/// This node as a replica: its store, clocks and ring, and what it knows about its peers.
pub struct Replica {
    /// The configuration that all nodes share, with the times and the secret in force. Its nodes and quorums are those of
    /// epoch 0: see [`Self::topology`].
    pub config: Versioned<ClusterConfig>,
    /// This node's number.
    pub number: NodeNumber,
    /// The members, and the replicas of each slot.
    pub topology: CurrentTopology,
    /// The records of this node.
    pub store: LocalKvStore,
    /// The clock that stamps this node's writes.
    pub clock: HybridClock,
    /// The source of `now`: the machine's clock, or the time that most nodes agree on if that clock is wrong.
    pub wall: WallClock,
    /// When this process began, before it loaded anything.
    pub(crate) started_at: UnixMs,
    clocks: Clocks,
    /// Slots that are syncing and so count toward no quorum.
    pub syncing: SyncingSlots,
    /// The nodes that requests should not wait for.
    pub slow_nodes: SlowNodes,
    /// The links of the cluster that are broken, according to the reports of peers.
    pub broken_links: BrokenLinks,
    /// What clients have lately done here, and what has held them up.
    pub activity: Recorder,
    /// Counters of what it took to keep the replicas equal.
    pub convergence: Convergence,
    /// Writes of this node's coordinator that peers have missed.
    pub(crate) hints: Hints,
    /// The recent deltas of large values, and the values that are not stored yet.
    pub backlog: Backlog,
    /// The replicas that are being sent a large value.
    pub(crate) behind: BehindReplicas,
    /// The ballots of the updates that this node has lately decided in one round, for the reads of busy keys.
    pub(crate) decided_ballots: DecidedBallots,
    /// Updates that peers have forwarded here, and those that this node has forwarded.
    pub forwarded: ForwardedUpdates,
    /// Tells the requests that wait for peers when to look whether these are silent.
    silence_checks: SharedTimer,
    pub(crate) progress: Progress,
    /// The results that this node has sent to the peers which have forwarded the updates.
    pub(crate) sent_results: SentResults,
    /// The limits of transactions and scripts.
    pub limits: UpdateLimits,
    /// What transactions, repairs and buffers hold at present.
    pub working_memory: WorkingMemory,
    /// Values of keys that this node proposes and does not keep.
    pub value_cache: ValueCache,
    pub(crate) assignments: Assignments,
    lagging_keys: LaggingKeys,
    resolved_ballots: ResolvedBallots,
    /// FLUSHALLs whose flush markers are about to arrive.
    promise_pauses: PromisePauses,
    /// Notified when a link, a peer's sync state or the set of slow nodes changes, and when this node is in sync.
    pub cluster_changed: Notify,
    /// The incarnation in new versions. Raised if a peer remembers a higher one of an earlier process of this node.
    incarnation: AtomicU64,
    /// The watermark: the lowest version of this incarnation that this node's coordinator may still revert.
    lowest_uncommitted: AtomicU64,
    /// The log, if the node has a directory. Acks count only while it works.
    log: Option<Arc<Disk>>,
    /// Whether a later epoch than 0 is known. Then versions may be of nodes that have joined.
    has_later_epoch: AtomicBool,
    /// Whether this node may lack keys that have moved to other hash tags.
    pub(crate) moved_keys: MovedKeys,
    peers: NodeTable<PeerInfo>,
    /// The release that this node acts as. Only tests choose another than the current one.
    release: Release,
    /// Which optional optimizations are on. Tests switch them off to reach the general code.
    pub fast_paths: FastPaths,
    /// The slots shared with each peer.
    shared: Versioned<SharedSlots>,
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
        let is_simulated = matches!(machine, WallClock::Simulated(_));
        let clocks = Clocks::new(machine, config.max_clock_drift_ms);
        let wall = clocks.wall();
        let replicated = config.replication_factor > 1;
        let store = LocalKvStore::new(StoreOptions {
            nodes: numbers,
            replicated,
            commit_timeout_ms: u64::from(COMMIT_TIMEOUTS) * config.request_timeout_ms,
            uncommitted_bytes_max: UNCOMMITTED_BYTES_MAX,
        })
        .with_clock(clocks.last_step().clone());
        // Each node has an order of its own, as a real one has.
        let store = if is_simulated { store.with_seed(index.0.into()) } else { store };
        let own = |slot: &Slot| replicated && topology.replicas(*slot).contains(index);
        let syncing = SyncingSlots::new(Slot::all().filter(own));
        let incarnation = Incarnation::new(wall.now().0).max(Incarnation::FIRST);
        Self {
            number: index,
            started_at: wall.now(),
            store,
            log: None,
            has_later_epoch: AtomicBool::new(false),
            moved_keys: MovedKeys::default(),
            syncing,
            slow_nodes: SlowNodes::default(),
            broken_links: BrokenLinks::default(),
            activity: Recorder::default(),
            clock: HybridClock::default(),
            convergence: Convergence::default(),
            hints: Hints::new(numbers),
            backlog: Backlog::default(),
            behind: BehindReplicas::default(),
            decided_ballots: DecidedBallots::default(),
            forwarded: ForwardedUpdates::new(incarnation),
            silence_checks: SharedTimer::default(),
            progress: Progress::default(),
            sent_results: SentResults::default(),
            limits: UpdateLimits::default(),
            working_memory: WorkingMemory::default(),
            value_cache: ValueCache::default(),
            assignments: Assignments::default(),
            resolved_ballots: ResolvedBallots::default(),
            lagging_keys: LaggingKeys::default(),
            promise_pauses: PromisePauses::new(&config, clocks.last_step().clone()),
            cluster_changed: Notify::new(),
            incarnation: AtomicU64::new(incarnation.get()),
            lowest_uncommitted: AtomicU64::new(0),
            peers: NodeTable::new(numbers),
            release: Release::CURRENT,
            fast_paths: FastPaths::ALL,
            shared: Versioned::new(SharedSlots::new(&topology.ring, index)),
            has_selected_database: AtomicBool::new(false),
            topology,
            wall,
            clocks,
            config: Versioned::new(config),
        }
    }

    /// Loads a directory into a new replica. Returns the writer of its log, which has not been started.
    pub(crate) fn load(
        &mut self,
        directory: Box<dyn Directory>,
        config: DiskConfig,
        key_limit: usize,
    ) -> Result<Writer, OpenError> {
        let (identity, now) = (Identity::new(&self.config, &self.topology, self.number), self.wall.now());
        let writer = Writer::open(directory, (config, identity), &mut self.store, key_limit, (now, Instant::now()))?;
        let loaded = &writer.disk().loaded;
        // The wall clock may have been set back since.
        self.incarnation.fetch_max(loaded.incarnation.next().get(), Ordering::AcqRel);
        self.forwarded.raise_ids(self.incarnation());
        self.restore_promises(loaded.newest.hlc(), now);
        // The disk has records, but not their entries.
        self.store.ledger.forget_up_to(loaded.newest.hlc());
        let ceiling = loaded.intact_ceiling(self.topology.epoch);
        self.syncing.set_intact_ceiling(ceiling);
        // An intact log without records says something too, so peers have to check whether it is outdated.
        if (loaded.newest != Version::default() || ceiling.is_some()) && !is_on(Mutation::SyncingHoldNothing) {
            self.syncing.set_loaded();
        }
        if loaded.newest != Version::default() && is_on(Mutation::DiskCountsAtOnce) {
            Slot::all().for_each(|slot| self.syncing.set_in_sync(slot));
        }
        self.log = Some(Arc::clone(writer.disk()));
        Ok(writer)
    }

    /// Puts a topology in force. Unless this process `has_copied` for its placement, it catches up as after a start.
    /// Commands that have begun earlier end within `command_time`.
    pub(crate) fn set_topology(&self, topology: Topology, clock: Hlc, has_copied: bool, command_time: Duration) {
        if topology.epoch != self.topology.epoch {
            self.restore_promises(clock, self.wall.now());
            // This node has no entries of the time before the switch.
            if !has_copied || !self.topology.quorum.keeps_ledgers() {
                self.store.ledger.forget_up_to(clock);
            }
            if !has_copied && !is_on(Mutation::MissedSwitchCounts) {
                self.restart_syncing(&topology);
            }
        }
        self.peers.entries().for_each(PeerInfo::forget_emptiness);
        self.topology.numbers().filter(|&node| topology.member(node).is_none()).for_each(|node| self.hints.clear(node));
        self.store.set_replicated();
        self.shared.replace(SharedSlots::new(&topology.ring, self.number));
        self.topology.replace(topology, self.number, command_time);
        self.syncing.follow_placement(self.replicated_slots());
    }

    /// Counts for no slot that has other replicas until it has caught up again. No peer may be served meanwhile.
    pub(crate) fn stop_counting(&self) {
        self.restart_syncing(&self.topology);
        self.peers.entries().for_each(PeerInfo::forget_emptiness);
    }

    fn restart_syncing(&self, topology: &Topology) {
        self.syncing.restart(Slot::all().filter(|&slot| self.shares(topology, slot)));
        self.distrust_log();
    }

    /// Notes that what was loaded is not to be relied on, before any of it is dropped.
    pub(crate) fn distrust_log(&self) {
        self.syncing.set_intact_ceiling(None);
        if let Some(disk) = &self.log {
            disk.update_voucher(|| None);
        }
    }

    /// The slots that this node keeps together with others, by the topology that is in force when they are visited.
    fn replicated_slots(&self) -> impl Iterator<Item = Slot> {
        Slot::all().filter(|&slot| self.shares(&self.topology, slot))
    }

    fn shares(&self, topology: &Topology, slot: Slot) -> bool {
        topology.quorum.replicas > 1 && topology.replicas(slot).contains(self.number)
    }

    /// Goes on as a new process, which does not count yet. No operation may be in flight.
    pub(crate) fn begin_incarnation(&self) {
        self.incarnation.fetch_add(1, Ordering::AcqRel);
        self.store.forget_promises();
    }

    /// From now on accepts the versions of nodes that cluster.toml does not list.
    pub(crate) fn expect_joined_nodes(&self) {
        self.has_later_epoch.store(true, Ordering::Release);
    }

    /// Puts other times, or another secret, in force. Calls must not overlap.
    pub(crate) fn reconfigure(&self, config: ClusterConfig) {
        self.store.set_commit_timeout_ms(u64::from(COMMIT_TIMEOUTS) * config.request_timeout_ms);
        self.promise_pauses.set_timeout(&config);
        self.clocks.set_drift_ms(config.max_clock_drift_ms);
        self.config.replace(config);
    }

    /// The incarnation of this process, part of every version that this node stamps.
    pub fn incarnation(&self) -> Incarnation {
        Incarnation::new(self.incarnation.load(Ordering::Acquire))
    }

    /// A new id for a request of this node's clients.
    pub fn next_id(&self) -> Version {
        self.next_id_at(self.wall.now())
    }

    /// The same for a caller that has read the clock.
    #[inline]
    pub(crate) fn next_id_at(&self, now: UnixMs) -> Version {
        Version::new(self.clock.tick(now), self.number, self.incarnation())
    }

    /// What links send before this node's requests.
    pub(crate) fn watermark(&self) -> Watermark {
        Watermark {
            incarnation: self.incarnation(),
            lowest_uncommitted: Hlc(self.lowest_uncommitted.load(Ordering::Acquire)),
            sync_state: self.syncing.state(),
        }
    }

    /// Publishes the watermark: this node reverts no version of this incarnation below `lowest_uncommitted` any more.
    pub(crate) fn publish_watermark(&self, lowest_uncommitted: Hlc, now: UnixMs) {
        if self.lowest_uncommitted.fetch_max(lowest_uncommitted.0, Ordering::AcqRel) < lowest_uncommitted.0 {
            // Links carry the watermark to the peers, but not to this node's own store.
            self.store.advance_watermark(self.number, self.incarnation(), lowest_uncommitted, now);
        }
    }

    /// Whether this node may answer reads of `slot`: not while the slot is syncing.
    pub fn may_serve_reads(&self, slot: Slot) -> bool {
        !self.syncing.contains(slot) || is_on(Mutation::SyncingServesReads)
    }

    /// Whether this replica's word is enough that a key has no value. It is not while the replica may have missed a move.
    #[inline]
    pub(crate) fn may_deny_keys(&self) -> bool {
        !self.moved_keys.may_be_lacking() || self.topology.quorum.stale_limit() == 1
    }

    /// Whether this node's acks of writes to `slot` count toward a quorum: not while the slot is syncing or the disk is
    /// unwell.
    pub(crate) fn may_ack(&self, slot: Slot) -> bool {
        (!self.syncing.contains(slot) || is_on(Mutation::SyncingAcks)) && self.is_disk_well()
    }

    /// Whether this node's log works, if it has one.
    #[inline]
    pub fn is_disk_well(&self) -> bool {
        self.log.as_deref().is_none_or(Disk::is_well)
    }

    /// Whether this node stores and fetches no further values, because neither its disk nor its memory can take them.
    /// It counts toward no write quorum then, so nothing that was acknowledged depends on it.
    #[inline]
    pub(crate) fn declines_values(&self) -> bool {
        !self.is_disk_well() && self.working_memory.room().declines_values && !is_on(Mutation::FullNodeTakesValues)
    }

    /// Notes that this node has declined a value of `slot`, and so has to catch up before it counts again.
    #[cold]
    pub(crate) fn note_declined(&self, slot: Slot) {
        let may_ack = |&&node: &&NodeNumber| node != self.number && !self.is_peer_syncing(node);
        let others = self.topology.replicas(slot).iter().filter(may_ack).count();
        // A write that the others cannot acknowledge leaves no gap. So reads go on when all disks fill up.
        if others < self.topology.quorum.write.into() || is_on(Mutation::DecliningNodeStaysInSync) {
            return;
        }
        if self.syncing.count() == 0 {
            tracing::warn!(
                "neither the disk nor the memory has room for values; this node has to catch up once they have"
            );
        }
        self.peers.entries().for_each(PeerInfo::forget_emptiness);
        self.syncing.fall_behind(self.replicated_slots());
    }

    /// Live keys in the slots whose first replica among `alive` is this node. The sum over all of them counts every key
    /// once.
    pub(crate) fn count_keys(&self, alive: &[NodeNumber]) -> u64 {
        if self.counts_all_slots(alive) {
            return self.store.counts().live_keys as u64;
        }
        self.counted_slots(alive).map(|slot| self.store.live_keys(slot) as u64).sum()
    }

    /// Whether this node keeps every slot, and is the only one among `alive`.
    fn counts_all_slots(&self, alive: &[NodeNumber]) -> bool {
        alive == [self.number] && self.keeps_all_slots()
    }

    /// Whether this node is a replica of every slot.
    pub(crate) fn keeps_all_slots(&self) -> bool {
        self.topology.is_fully_replicated() && self.topology.replicas(Slot::FIRST).contains(self.number)
    }

    /// The slots whose first replica among `alive` is this node.
    pub fn counted_slots(&self, alive: &[NodeNumber]) -> impl Iterator<Item = Slot> {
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
}
