//! The coordinator: sends a client's operations to the replicas of their keys, and turns the replies into outcomes.
//!
//! There is no leader, so every node does this for every key. All that one batch of a client's pipeline needs from a
//! peer is sent as one message and gets one response (`PendingBatch`). Mostly replies are only counted; otherwise
//! plain state machines determine whether they make a quorum (`writes/write.rs`, `reads/read.rs`). What needs no peer
//! does not get this far: `ConsistentHashingKvStore::read_local` and [`ConsistentHashingKvStore::write_local`] serve it
//! at once. Updates, such as HSET and EXEC, go through the [`UpdateEngine`] instead.

mod batch;
mod claims;
mod cluster;
mod deadline;
mod due_events;
mod error;
mod eviction;
mod field_expiry;
mod ledger;
mod operation;
mod reads;
mod throttle;
mod update;
mod writes;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::record::Record;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::topology::Quorum;
use ringkv_base::version::{Hlc, Version};
use ringkv_peer::NodeCommunicator;
use ringkv_store::{Lookup, StoredRecord};

use crate::node::Node;
use crate::replica::{HintStatus, Patience, Replica, Silence};

use cluster::idle_nodes::IdleNodes;
use cluster::relayed_questions::RelayedQuestions;
use cluster::sent_numbers::SentNumbers;
use cluster::turns::Turns;
use ledger::delivered::Delivered;
use ledger::peer_floors::PeerFloors;
use operation::Completion;
use reads::check_groups::Checks;
use reads::read_sampler::ReadSampler;
use reads::unconfirmed_slots::UnconfirmedSlots;
use writes::contended_slots::ContendedSlots;
use writes::in_flight_writes::InFlightWrites;
use writes::indeterminate_keys::IndeterminateKeys;
use writes::unfinished::WriteFinisher;
use writes::write_group::WriteGroup;

pub(crate) use batch::PendingBatch;
pub use claims::serve as serve_claim;
pub use cluster::all_nodes::{AllNodes, NoAnswer};
pub use cluster::publish::PendingPublish;
pub use cluster::publish::numbering::Numbering;
pub use cluster::publish::{Incomplete, SlowNodes};
pub use cluster::scan_pages::{ScanRange, ScannedKeys};
pub use cluster::table_change::TableChange;
pub use deadline::Deadline;
pub use due_events::DueEvents;
pub use error::QuorumError;
pub use eviction::{PolicySource, run as run_eviction};
pub use field_expiry::run as run_field_expiry;
pub use ledger::floors::run as trim_ledger;
pub use ledger::serve::serve as serve_ledger;
pub use operation::{Operation, OperationKind, Operations, Outcome, Outcomes, ReplacedRecord};
pub use reads::checks::serve as serve_check;
pub use reads::own_copies::{OwnCopies, OwnCopy};
pub use reads::speculative_retry::SpeculativeRetry;
pub use reads::strict::StrictReads;
pub use reads::unconfirmed_slots::run as confirm_slots;
pub use throttle::{Cost, pass as pass_throttle, run as run_throttle};
pub use update::transaction::TransactionError;
pub use update::{
    Action, CalledLibrary, ClusterReader, Executor, GroupKey, GroupKeys, KeyListing, Keys, LocalResult, RunScope,
    ScriptCall, ScriptCode, ScriptHistory, ScriptMode, ScriptOrigin, Step, StepRef, Traits, Transaction, Update,
    UpdateEngine, UpdateRef, WatchedKey, Word, WordList, YIELDED,
};
pub use update::{Guess, KILLED, Registration, Seen};

pub use cluster::written_slots::WrittenSlots;
pub use writes::further_copies::{check_reachable, ensure_copies};

/// The coordinator of this node. It sends the reads and writes of clients to the N nodes that the ring names for their
/// keys, so every node serves every key.
pub struct ConsistentHashingKvStore {
    /// This node.
    pub node: Arc<Node>,
    /// This node's own copies of keys.
    pub replica: Arc<Replica>,
    /// The links to the other nodes.
    pub peers: Arc<dyn NodeCommunicator>,
    /// Held while writes are stamped (get their versions), stored here and queued on every link: so versions of one key
    /// leave this node in order, and none is stale because of a later one. Never held across an await.
    stamp_lock: Mutex<InFlightWrites>,
    /// The next group of single writes, which leave as one batch.
    next_group: Mutex<WriteGroup>,
    /// The checks of versions that strict reads wait for.
    checks: Checks,
    /// The keys that nodes have claimed, for which other requests have to wait.
    pub claims: claims::Claims,
    /// Operations on keys of which this node is no replica.
    forwarded: AtomicU64,
    /// Keys that were read from one replica and are to be compared on all.
    read_sampler: ReadSampler,
    /// Nodes that have no subscribers, so that messages need not be sent to them.
    idle_nodes: IdleNodes,
    /// How many messages for subscribers this node has had for each other one.
    sent_numbers: SentNumbers,
    relayed_questions: RelayedQuestions,
    /// The turns in which nodes change the tables that they share.
    pub turns: Turns,
    indeterminate_keys: IndeterminateKeys,
    /// The updates of this node's clients that have no final result yet.
    open_updates: Mutex<InFlightWrites>,
    peer_floors: PeerFloors,
    /// The slots whose plain writes go as updates for now, because the outcome of a recent one was in doubt.
    pub contended_slots: ContendedSlots,
    /// The slots of which a replica may lack a write that this node has acknowledged.
    pub unconfirmed_slots: UnconfirmedSlots,
    delivered: Delivered,
    /// Limits how much work this node's clients give to the cluster at a time.
    pub throttle: throttle::Throttle,
    /// The update engine, once it runs.
    write_finisher: OnceLock<Weak<dyn WriteFinisher>>,
}

impl ConsistentHashingKvStore {
    /// The coordinator of `node`, which reaches the others through `peers`.
    #[must_use]
    pub fn new(node: Arc<Node>, peers: Arc<dyn NodeCommunicator>) -> Self {
        let replica = Arc::clone(&node.replica);
        let config = &replica.config;
        let read_sampler = ReadSampler::new(config.read_repair_chance);
        Self {
            peers,
            stamp_lock: Mutex::default(),
            next_group: Mutex::default(),
            checks: Checks::default(),
            claims: claims::Claims::default(),
            forwarded: AtomicU64::new(0),
            idle_nodes: IdleNodes::new(config.nodes.len()),
            sent_numbers: SentNumbers::new(config.nodes.len()),
            relayed_questions: RelayedQuestions::default(),
            turns: Turns::new(Hlc::first_of(replica.wall.now())),
            indeterminate_keys: IndeterminateKeys::default(),
            open_updates: Mutex::default(),
            peer_floors: PeerFloors::default(),
            contended_slots: ContendedSlots::default(),
            unconfirmed_slots: UnconfirmedSlots::new(),
            delivered: Delivered::default(),
            throttle: throttle::Throttle::new(config.request_timeout()),
            write_finisher: OnceLock::new(),
            read_sampler,
            replica,
            node,
        }
    }

    /// The hints for `peer`: the writes that it has missed.
    #[must_use]
    pub fn hint_status(&self, peer: NodeNumber) -> HintStatus {
        self.replica.hint_status(peer)
    }

    /// The configured quorum sizes.
    #[must_use]
    pub fn quorum(&self) -> Quorum {
        self.replica.topology.quorum
    }

    /// The silent nodes as this one sees them.
    #[inline]
    pub fn silence(&self) -> Silence<'_> {
        Silence { replica: &self.replica, peers: &*self.peers }
    }

    /// The patience of a request that can do without a silent node.
    pub fn until_suspect(&self) -> Patience<'_> {
        Patience::UntilSuspect(self.silence())
    }

    /// Operations so far on keys of which this node is no replica.
    #[must_use]
    pub fn forwarded(&self) -> u64 {
        self.forwarded.load(Ordering::Relaxed)
    }

    /// Serves a read at once if this node may reply alone: R = 1, and it is an in-sync replica that has a record and
    /// does not lag, or the only replica. `None`: the read needs [`Self::start`].
    pub(crate) fn read_local<T>(
        &self,
        slot: Slot,
        key: &[u8],
        now: UnixMs,
        found: impl FnOnce(Lookup<'_>) -> T,
    ) -> Option<T> {
        self.read_local_with(self.quorum(), slot, key, now, found)
    }

    /// As `read_local`, for a client with this quorum.
    #[inline]
    pub fn read_local_with<T>(
        &self,
        quorum: Quorum,
        slot: Slot,
        key: &[u8],
        now: UnixMs,
        found: impl FnOnce(Lookup<'_>) -> T,
    ) -> Option<T> {
        if !self.may_read_local(quorum, slot) || self.replica.may_lag() && self.replica.is_lagging(key) {
            return None;
        }

        let result = self.replica.store.read(slot, key, now, |lookup| match lookup {
            Lookup::Missing if !self.replica.topology.is_unreplicated() => None,
            Lookup::Tombstone { .. } if !self.replica.may_deny_keys() => None,
            lookup => Some(found(lookup)),
        });
        if result.is_some() {
            self.sample_for_repair(slot, key, now);
        }
        result
    }

    /// Serves a write at once if this node is the key's only replica. `None`: the write needs [`Self::start`].
    #[inline]
    pub fn write_local(&self, slot: Slot, record: Record<'_>, now: UnixMs) -> Option<ReplacedRecord> {
        if !self.is_only_replica(slot) {
            return None;
        }
        Some(self.store_local(slot, record, now).1)
    }

    /// As [`Self::write_local`], for a large value. It is stored without a copy, so the whole buffer around it stays in
    /// memory.
    pub fn write_large_local(&self, slot: Slot, record: Record<'_, &Bytes>, now: UnixMs) -> Option<ReplacedRecord> {
        self.is_only_replica(slot).then(|| self.store_large_local(slot, record, now).1)
    }

    /// On a single node: the live records of these keys at one moment. `None` if a change of the cluster has begun.
    pub fn read_all_local(&self, keys: &[&[u8]], now: UnixMs) -> Option<Vec<Option<StoredRecord>>> {
        let records = self.replica.store.read_at_once(keys, now);
        self.replica.topology.is_unreplicated().then_some(records)
    }

    /// On a single node: writes or deletes keys in one step, and counts the deleted values. `None` if a change of the cluster has begun.
    pub fn write_all_local(&self, writes: &[(&[u8], Option<&[u8]>)], now: UnixMs) -> Option<usize> {
        let may_write = || self.may_write_all_local(now);
        self.replica.store.write_at_once(writes, now, may_write, |newest| self.stamp_above(newest, now))
    }

    /// Whether a single node may write keys whose slots it has locked.
    #[inline]
    pub fn may_write_all_local(&self, now: UnixMs) -> bool {
        self.replica.topology.is_unreplicated() && !self.replica.awaits_flush(now)
    }

    /// Whether a client with this quorum may read keys of `slot` from this node alone.
    #[inline]
    #[must_use]
    pub fn may_read_local(&self, quorum: Quorum, slot: Slot) -> bool {
        quorum.read <= 1
            && self.replica.topology.may_read_locally(self.replica.number, slot)
            && self.replica.may_serve_reads(slot)
    }

    /// Whether this node is the only replica of the keys of `slot`.
    #[inline]
    #[must_use]
    pub fn is_only_replica(&self, slot: Slot) -> bool {
        self.replica.topology.is_unreplicated() && self.is_replica(slot)
    }

    /// Stamps a write above this node's newest record of the key and stores it here.
    fn store_local(&self, slot: Slot, record: Record<'_>, now: UnixMs) -> (Version, ReplacedRecord) {
        let stamp = |newest: Version| self.stamp_above(newest, now);
        let (version, prior) = self.replica.store.stamp_and_write(slot, record, now, stamp);
        (version, ReplacedRecord { version: prior.version, live: prior.live })
    }

    /// As [`Self::store_local`], but a large value is stored without a copy. Unless this node `may_ack` the write, it may decline
    /// the value.
    #[inline]
    fn store_bytes_local(
        &self,
        slot: Slot,
        record: Record<'_, Option<&Bytes>>,
        may_ack: bool,
        now: UnixMs,
    ) -> (Version, ReplacedRecord) {
        match record.value {
            Some(_) if !may_ack && self.replica.declines_values() => {
                self.replica.note_declined(slot);
                (self.replica.next_id_at(now), ReplacedRecord::default())
            }
            Some(large) if large.len() >= LARGE_BULK_BYTES => {
                self.store_large_local(slot, record.with_value(large), now)
            }
            _ => self.store_local(slot, record.with_value(record.value.map(AsRef::as_ref)), now),
        }
    }

    #[cold]
    fn store_large_local(&self, slot: Slot, record: Record<'_, &Bytes>, now: UnixMs) -> (Version, ReplacedRecord) {
        let stamp = |newest: Version| self.stamp_above(newest, now);
        let (version, prior) =
            self.replica.store.stamp_and_write_external(slot, record.with_value(record.value.clone()), now, stamp);
        (version, ReplacedRecord { version: prior.version, live: prior.live })
    }

    /// A new version of this node that is higher than `newest` and than all that it has made before.
    #[inline]
    pub fn stamp_above(&self, newest: Version, now: UnixMs) -> Version {
        let replica = &self.replica;
        Version::new(replica.clock.tick_above(newest.hlc(), now), replica.number, replica.incarnation())
    }

    /// Counts an operation if this node is no replica of its key.
    fn count_forwarded(&self, slot: Slot) {
        if !self.is_replica(slot) {
            self.forwarded.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Whether this node keeps the keys of `slot`.
    #[must_use]
    pub fn is_replica(&self, slot: Slot) -> bool {
        self.replica.topology.is_fully_replicated()
            || self.replica.topology.replicas(slot).contains(self.replica.number)
    }
}
