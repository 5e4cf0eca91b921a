//! A node as its peers see it: it stores their writes, answers their reads, and says whether its replies count.
//!
//! Peers' requests bypass the coordinator and go straight from the command to the local store. Two rules apply in
//! between: this node's clock follows every version that it sees, and a slot that is still syncing accepts writes but
//! counts toward no quorum.

pub mod anti_entropy;
mod capabilities;
pub mod catch_up;
mod clock_drift_warning;
mod clocks;
mod compare;
mod conditional;
pub mod convergence;
mod databases;
mod disk_thread;
mod fetch;
mod flush;
mod forwarded;
pub mod hints;
pub mod janitor;
pub mod membership;
mod memory;
mod node;
mod payloads;
mod persistence;
mod progress;
mod publish;
mod rate_limiter;
mod reads;
mod scan;
mod shared;
mod syncing_slots;
mod tombstone_gc;
mod transactions;
mod updates;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::clock::HybridClock;
use crate::config::ClusterConfig;
use crate::disk::Disk;
use crate::flush::FlushMarker;
use crate::mutation::{Mutation, is_on};
use crate::peer::{
    BatchedWrite, Capabilities, Format, ListedRecord, PayloadRef, PeerReply, PeerRequest, SyncState, Watermark,
};
use crate::pubsub::Subscriptions;
use crate::ring::{NodeNumber, NodeTable, Slot};
use crate::store::{
    CopyResult, LocalKvStore, PREFETCH_KEYS_MAX, Prior, RecordMeta, RecordPage, RevertResult, StoreOptions, WriteResult,
};
use crate::time::{UnixMs, WallClock};
use crate::topology::{CurrentTopology, Topology, Versioned};
use crate::version::{Hlc, Incarnation, LogPosition, Version};

pub use clocks::{ClockState, ClockStatus};
pub use compare::PeerAgreement;
pub use convergence::Convergence;
pub use disk_thread::DiskThread;
pub(crate) use forwarded::PendingForward;
pub use forwarded::{ForwardedUpdate, ForwardedUpdates};
pub(crate) use hints::MissedWrites;
pub use hints::{HintStatus, Hints};
pub use memory::Memory;
pub use payloads::{LargeRecord, Trees};
pub(crate) use persistence::DISK_UNWELL;
pub use progress::SyncProgress;
pub use syncing_slots::SyncingSlots;

use capabilities::PeerCapabilities;
use clocks::Clocks;
use flush::PromisePauses;
use payloads::ReceivedValue;
use progress::SyncMetrics;
use shared::SharedSlots;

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
}

/// This node as a replica: its store, clocks and ring, and what it knows about its peers.
pub struct Replica {
    /// The configuration that all nodes share, with the times and the secret in force. Its nodes and quorums are those of
    /// epoch 0: see [`Self::topology`].
    pub config: Versioned<ClusterConfig>,
    /// This node's number.
    pub number: NodeNumber,
    /// Who is in the cluster and who keeps what.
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
    peers: NodeTable<PeerInfo>,
    capabilities: Capabilities,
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
            subscriptions: Subscriptions::default(),
            promise_pauses: PromisePauses::new(&config, clocks.last_step().clone()),
            cluster_changed: Notify::new(),
            incarnation: AtomicU64::new(incarnation.get()),
            lowest_uncommitted: AtomicU64::new(0),
            peers: NodeTable::new(numbers),
            capabilities: Capabilities::of_this_release(),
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

    /// Serves one request of the peer `from` and appends the reply to `out`. `slot` is that of the first argument, if
    /// known.
    pub fn serve(
        &self,
        from: NodeNumber,
        request: PeerRequest<'_>,
        slot: Option<Slot>,
        now: UnixMs,
        out: &mut Vec<u8>,
    ) {
        let slot_of = |key| slot.unwrap_or_else(|| Slot::of_key(key));
        match request {
            PeerRequest::Write { key, value, version, expires_at } => {
                self.write(slot_of(key), key, value, version, expires_at, now).encode(out);
            }
            PeerRequest::RetryWrite { key, value, version, expires_at } => {
                self.retry_write(key, value, version, expires_at, now).encode(out);
            }
            PeerRequest::WriteMany(writes) => self.write_many(&writes, now).encode(out),
            PeerRequest::Copy { key, value, version, expires_at } => {
                self.copy(key, value, version, expires_at, now).encode(out);
            }
            PeerRequest::Revert { key, version } => self.revert(key, version, now).encode(out),
            PeerRequest::Read { key } | PeerRequest::ReadWhole { key } => {
                let trees = if matches!(request, PeerRequest::Read { .. }) { Trees::Summarized } else { Trees::Whole };
                if let Some(large) = self.read((from, slot_of(key)), key, trees, now, out) {
                    large.encode(out);
                }
            }
            PeerRequest::ReadHeld { key } => {
                if let Some(large) = self.read_held(slot_of(key), key, now, out) {
                    large.encode(out);
                }
            }
            PeerRequest::Evict { horizon } => self.raise_horizon(horizon, now).encode(out),
            PeerRequest::Disk(request) => self.serve_disk(from, request, now).encode(out),
            PeerRequest::ReadMany(keys) => self.read_many(&[], &keys, now, out),
            PeerRequest::ReadBrief { marks, keys } => self.read_brief(from, marks, &keys, now, out),
            PeerRequest::Watermark(Watermark { incarnation, lowest_uncommitted, sync_state }) => {
                self.store.advance_watermark(from, incarnation, lowest_uncommitted, now);
                // This may be a late message on a connection of an earlier process.
                if incarnation.get() >= self.peers[from.as_usize()].latest_incarnation.load(Ordering::Acquire) {
                    self.set_peer_sync_state(from, sync_state);
                }
                PeerReply::Ok.encode(out);
            }
            PeerRequest::Keys { slot, from } => self.keys(slot, from, now).encode(out),
            PeerRequest::Digest(scope) => {
                let (flush_markers, digests) = (self.store.flush_markers(), self.digests(from, scope, now));
                PeerReply::Digests { flush_markers, digests }.encode(out);
            }
            PeerRequest::Membership(json) => self.serve_membership(from, json).encode(out),
            PeerRequest::Count { .. } | PeerRequest::CountIn { .. } | PeerRequest::Scan(_)
                if self.membership.is_switching() =>
            {
                membership::other_epoch().encode(out);
            }
            PeerRequest::Count { alive } => PeerReply::Integer(self.count_keys(&alive)).encode(out),
            PeerRequest::CountIn { alive, database } => {
                PeerReply::Integer(self.count_keys_in(&alive, database)).encode(out);
            }
            PeerRequest::UsesDatabases(marker) => {
                PeerReply::Integer(self.uses_databases(marker, now).into()).encode(out);
            }
            PeerRequest::Scan(scan) => self.scan(&scan, now).encode(out),
            PeerRequest::RandomKey { random, nodes } => self.random_key_for_peer(random, &nodes, now).encode(out),
            PeerRequest::Publish(message) => self.deliver(message).encode(out),
            PeerRequest::Subscriptions(query) => self.find_subscriptions(&query).encode(out),
            PeerRequest::SlotDigests { slots } => self.slot_digests(&slots, now).encode(out),
            PeerRequest::Clock if self.syncing.count() > 0 => PeerReply::Syncing.encode(out),
            PeerRequest::Clock | PeerRequest::MaxPromise => PeerReply::Integer(self.clock.last().0).encode(out),
            PeerRequest::Heartbeat => PeerReply::Integer(self.clocks.system_now().0).encode(out),
            PeerRequest::PausePromises => self.pause_promises_for_peer(from, now).encode(out),
            PeerRequest::Flush { version, is_committed } => {
                self.serve_flush(from, version.into(), is_committed, now).encode(out);
            }
            PeerRequest::FlushDatabase { database, version, is_committed } => {
                self.serve_flush(from, FlushMarker { database: Some(database), version }, is_committed, now)
                    .encode(out);
            }
            PeerRequest::Update(request) => self.serve_update(from, request, &[], now, out),
            PeerRequest::Transaction(request) => self.serve_transaction(request, &[], now).encode(out),
        }
    }

    /// Refuses a version or expiry that no record of this cluster can have; otherwise the clock follows the version.
    fn observe_version(&self, version: Version, expires_at: Option<UnixMs>, now: UnixMs) -> Result<(), PeerReply> {
        // A node may have joined in an epoch that is not installed here yet.
        if version.node().as_usize() >= self.config.first().nodes.len() && !self.membership.is_active() {
            return Err(PeerReply::Refused(format!("ERR version {version} is of no node of this cluster")));
        }
        if expires_at.is_some_and(|at| i64::try_from(at.0).is_err()) {
            return Err(PeerReply::Refused("ERR no record expires that late".to_owned()));
        }
        self.clock.observe(version.hlc(), now).map_err(|drift| PeerReply::Drift(drift.to_string()))
    }

    fn write_many(&self, writes: &[BatchedWrite<'_>], now: UnixMs) -> PeerReply {
        self.write_each(
            writes,
            |write| write.key,
            |slot, write| self.write(slot, write.key, Some(write.value), write.version, None, now),
        )
    }

    /// Serves the writes of one request, whose keys are prefetched together. The reply is one `OK` if that of each is.
    fn write_each<W>(
        &self,
        writes: &[W],
        key_of: impl Fn(&W) -> &[u8],
        serve: impl Fn(Slot, &W) -> PeerReply,
    ) -> PeerReply {
        let mut replies = Vec::new();
        let mut slots = [Slot::FIRST; PREFETCH_KEYS_MAX];
        for (chunk, writes) in writes.chunks(PREFETCH_KEYS_MAX).enumerate() {
            self.store.prefetch(writes.iter().map(&key_of), &mut slots);
            for (index, (&slot, write)) in slots.iter().zip(writes).enumerate() {
                let reply = serve(slot, write);
                if reply != PeerReply::Ok {
                    replies.resize(chunk * PREFETCH_KEYS_MAX + index, PeerReply::Ok);
                    replies.push(reply);
                }
            }
        }
        if replies.is_empty() {
            return PeerReply::Ok;
        }
        replies.resize(writes.len(), PeerReply::Ok);
        PeerReply::WriteReplies(replies)
    }

    /// Keeps promises that an earlier incarnation of this node may have made to updates: fresh writes and ballots below
    /// `clock` are refused. If the replica with this `clock` made the same promise, its clock is not below the ballot.
    /// The limit goes no further than this node's clock may follow.
    pub(crate) fn restore_promises(&self, clock: Hlc, now: UnixMs) {
        let min_ballot = clock.min(Hlc::first_of(self.clock.latest_accepted(now)));
        self.store.raise_min_ballot(min_ballot);
        // Versions that this node stamps must be above it, too.
        let _ = self.clock.observe(min_ballot, now);
    }

    fn write(
        &self,
        slot: Slot,
        key: &[u8],
        value: Option<&[u8]>,
        version: Version,
        expires_at: Option<UnixMs>,
        now: UnixMs,
    ) -> PeerReply {
        let is_delete = value.is_none();
        let write = |store: &LocalKvStore| store.write(slot, key, value, expires_at, version, now);
        self.apply_write(slot, (version, expires_at, now), is_delete, write)
    }

    /// Runs `write` and makes the reply, unless the version or the expiry is refused.
    #[inline]
    fn apply_write(
        &self,
        slot: Slot,
        (version, expires_at, now): (Version, Option<UnixMs>, UnixMs),
        is_delete: bool,
        write: impl FnOnce(&LocalKvStore) -> WriteResult,
    ) -> PeerReply {
        if let Err(refusal) = self.observe_version(version, expires_at, now) {
            return refusal;
        }
        // Checked before the write: a slot knows the promises of an earlier incarnation only once it is in sync.
        let may_ack = self.may_ack(slot);
        write_reply(write(&self.store), may_ack, is_delete)
    }

    /// Serves a [`PeerRequest::Write`] of a large value. It is stored without a copy, so the whole buffer around it
    /// stays in memory.
    pub fn write_large(
        &self,
        slot: Slot,
        (key, value): (&[u8], Bytes),
        version: Version,
        expires_at: Option<UnixMs>,
        now: UnixMs,
    ) -> PeerReply {
        let write = |store: &LocalKvStore| store.write_external(slot, key, value, expires_at, version, now);
        self.apply_write(slot, (version, expires_at, now), false, write)
    }

    fn retry_write(
        &self,
        key: &[u8],
        value: &[u8],
        version: Version,
        expires_at: Option<UnixMs>,
        now: UnixMs,
    ) -> PeerReply {
        let slot = Slot::of_key(key);
        let write = |store: &LocalKvStore| store.write_again(slot, key, value, expires_at, version, now);
        self.apply_write(slot, (version, expires_at, now), false, write)
    }

    pub(crate) fn copy(
        &self,
        key: &[u8],
        value: Option<PayloadRef<'_>>,
        version: Version,
        expires_at: Option<UnixMs>,
        now: UnixMs,
    ) -> PeerReply {
        if let Err(refusal) = self.observe_version(version, expires_at, now) {
            return refusal;
        }
        let slot = Slot::of_key(key);
        let received = value.map(|value| match value.format {
            Format::Summary => self.summarized_value(slot, key, version),
            _ => ReceivedValue::of(value, &[]),
        });
        let value = match received.transpose() {
            Ok(value) => value,
            Err(refusal) => return refusal,
        };
        match self.store.copy(slot, key, value.as_ref().map(ReceivedValue::as_new), expires_at, version, now) {
            CopyResult::Conflict(ballot) => PeerReply::Promised(ballot),
            CopyResult::NeedsRefresh(limit) => {
                self.forwarded.refresh(vec![Bytes::copy_from_slice(key)]);
                PeerReply::Promised(limit)
            }
            _ if !self.may_ack(slot) => PeerReply::Syncing,
            CopyResult::Newest => PeerReply::Ok,
            CopyResult::Older(newer) => PeerReply::Stale(newer),
        }
    }

    /// This replica's own value of a large collection that a read writes back by its summary. Without it, the read has
    /// to start over.
    fn summarized_value(&self, slot: Slot, key: &[u8], version: Version) -> Result<ReceivedValue<'static>, PeerReply> {
        self.store.value_at(slot, key, version).map(ReceivedValue::Owned).ok_or_else(|| {
            self.request_repair(key, version, version.node());
            PeerReply::Promised(version)
        })
    }

    pub(crate) fn revert(&self, key: &[u8], version: Version, now: UnixMs) -> PeerReply {
        let slot = Slot::of_key(key);
        match self.store.revert(slot, key, version, now) {
            // A restart may have made this node forget that the write was read.
            _ if self.syncing.contains(slot) && !is_on(Mutation::SyncingConfirmsRevert) => PeerReply::Syncing,
            // The write may be on a disk that does not get its revert.
            RevertResult::Confirmed if self.is_disk_well() => PeerReply::Ok,
            RevertResult::Confirmed | RevertResult::Refused => PeerReply::NotReverted,
        }
    }

    fn keys(&self, slot: Slot, from: u32, now: UnixMs) -> PeerReply {
        match self.syncing.contains(slot) {
            // A node of an earlier release would take `SYNCING` for the word that there is nothing to fetch.
            true if self.syncing.is_loaded() => {
                PeerReply::Refused("LOADING this node has not caught up yet".to_owned())
            }
            true => PeerReply::Syncing,
            false => {
                let RecordPage { records, next } = self.store.page(slot, from, now);
                PeerReply::Keys { records: listed(records), next }
            }
        }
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

/// The reply of a replica to a fresh write.
fn write_reply(written: WriteResult, may_ack: bool, is_delete: bool) -> PeerReply {
    match written {
        WriteResult::Applied { .. } if !may_ack => PeerReply::Syncing,
        WriteResult::Applied { prior: Prior { version, live } } if is_delete && version != Version::default() => {
            PeerReply::Prior { version, live }
        }
        WriteResult::Applied { .. } => PeerReply::Ok,
        WriteResult::Stale(_) if is_on(Mutation::NoStaleRule) => PeerReply::Ok,
        WriteResult::Stale(newer) if !may_ack => PeerReply::StaleSyncing(newer),
        WriteResult::Stale(newer) => PeerReply::Stale(newer),
        WriteResult::Aborted => PeerReply::Aborted,
        WriteResult::Conflict(ballot) => PeerReply::Promised(ballot),
    }
}

fn listed(records: Vec<RecordMeta>) -> Vec<ListedRecord> {
    let listed =
        |RecordMeta { key, version, is_gone, value_bytes }| ListedRecord { key, version, is_gone, value_bytes };
    records.into_iter().map(listed).collect()
}
