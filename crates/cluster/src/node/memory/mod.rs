//! A node's `maxmemory`: the settings, and whether it or a peer is full.
//!
//! Only coordinators refuse writes. A replica that is full still takes what peers send, or replicas would differ for
//! ever. `coordinator/eviction` makes room. Only one whose disk has failed, too, declines copies until that works again.

mod budget;
mod census;
mod cooling;
mod indexes;
mod keeping;
mod limits;
mod loading;
mod machine;
mod peer_rooms;
mod subscriptions;

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::config::MaxmemoryPolicy;
use ringkv_base::memory::job::{self, Job, Use};
use ringkv_base::memory::working::{POLL_INTERVAL, Room};
use ringkv_base::ring::{NodeNumber, NodeTable, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::util::admission::{Admission, Ticket};
use ringkv_base::util::lanes::{Lane, Owner};
use ringkv_base::version::Version;
use ringkv_peer::PeerReply;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::node::membership::{MOVE_BYTES_MAX, MOVES_AT_ONCE};
use crate::replica::{Charge, Replica};

use budget::{ALLOWANCE_BYTES_MIN, AtLimit, Budget, allowance};
use census::{Census, Effort};
pub use cooling::run_cooling;
use indexes::IndexMemory;
pub use indexes::{IndexCharge, IndexStage};
use keeping::Keeping;
pub use limits::Limits;
pub use loading::{Loaded, Unloaded};
use machine::Machine;
pub use machine::{memory_limit_of_machine, resident_memory};
use peer_rooms::PeerRooms;
use subscriptions::SubscriptionMemory;

/// About what a transaction takes for each key beside the values: at each replica, and in addition at a proposer of several copies.
const TRANSACTION_KEY_BYTES: usize = 300;
const PROPOSED_KEY_BYTES: usize = 400;
/// While clients are far ahead of the eviction, each batch with a write waits for it so long at most.
const EVICTION_WAIT_MAX: Duration = Duration::from_millis(100);
/// Under a limit, the long writes of this node's clients take so much working memory at a time. With those of other nodes, they
/// stay within the smallest allowance.
const LONG_WRITES_BYTES: u32 = 16 << 20;
/// The values of a long write are also in its commit record, and in the message that brings this to a replica.
const VALUE_COPIES: usize = 3;
/// A transaction moves this fraction of the allowance at most. Its values are stored twice more: as copies, and in its commit record.
const MOVE_DIVISOR: usize = 128;
const MOVE_COPIES: usize = 2;
/// A page of a backup or an export takes about this fraction of the least allowance, which is 4 MiB.
const CAPTURE_PAGE_DIVISOR: usize = 16;
/// The replies that a fetch of records waits for take about this fraction of it, which is 8 MiB.
const FETCH_DIVISOR: usize = 8;
/// Idle connections may take so many times the allowance. That is enough for the default of `maxclients`, and within the margin.
const CONNECTION_ALLOWANCES: usize = 2;
/// What a node takes without any keys: its code, its slots and what the allocator keeps at hand.
const PROCESS_BYTES: usize = 20 << 20;
/// The process is reported as this much at least, which its slots take, or as this fraction of a small limit.
const SLOTS_BYTES: usize = 1 << 20;
const SLOTS_DIVISOR: usize = 1024;
/// The keys may fill a limit up to this size alone, or a small one would leave them nothing.
const KEYS_ONLY_BYTES: usize = 32 << 20;
/// The ledger may take this fraction of the limit from the keys. Beyond that it gets the room that they leave, and at least
/// the second fraction of the allowance.
const LEDGER_DIVISOR: usize = 32;
const LEDGER_ALLOWANCE_DIVISOR: usize = 4;
/// Tombstones that have to stay count beyond so many bytes: at most half of the limit, and at least a sixteenth.
const FREE_TOMBSTONE_BYTES: usize = 16 << 20;

/// The limit of a node's memory, and the state of eviction.
pub struct Memory {
    replica: Arc<Replica>,
    /// Whether this node has ever had a limit or a full peer. Until then this is all that sessions look at.
    is_in_use: AtomicBool,
    limit: AtomicUsize,
    allowance_bytes_min: AtomicUsize,
    /// Set once the resident memory has been measured.
    machine: Mutex<Option<Machine>>,
    /// Set once the store counts its keys for the limit of the machine. It is true when all slots do.
    counts_for_machine: OnceLock<Arc<AtomicBool>>,
    policy: Mutex<MaxmemoryPolicy>,
    /// Held while the slots begin or cease to count, so that they end up as the last change wants them.
    changing: Mutex<()>,
    /// Whether the last attempt found nothing to evict.
    pub(crate) is_exhausted: AtomicBool,
    /// Keys that eviction has removed at this node's request or by a horizon.
    pub evicted_keys: AtomicU64,
    /// Notified when there may be something to evict.
    pub(crate) changed: Notify,
    /// Notified when this node is full, and its peers have still added much to its keys.
    pub(super) overflowed: Notify,
    /// Notified when there may be something to cool.
    cooling_is_due: Notify,
    /// The keys in use that evicting nodes want written again.
    pub(crate) keeping: Keeping,
    /// Whether tombstones count toward the limit.
    counts_tombstones: AtomicBool,
    /// `tombstone_bytes_max`.
    tombstone_bytes_max: AtomicUsize,
    /// For each peer, whether it is reachable and last reported that its memory is full.
    full_peers: NodeTable<AtomicBool>,
    /// What the peers have last reported about their memory.
    pub peer_rooms: PeerRooms,
    /// Counts the bytes of long writes, up to [`LONG_WRITES_BYTES`].
    long_writes: Arc<Admission>,
    /// The memory of the search indexes, which counts as that of keys does.
    pub indexes: Arc<IndexMemory>,
    /// The memory of all subscriptions.
    pub subscriptions: SubscriptionMemory,
    /// Kept once somebody has asked for the [`Usage`] of a node without a limit.
    census: Mutex<Option<Census>>,
    peak_bytes: AtomicUsize,
}

/// The bytes that a node has in use. Unlike its resident memory, they fall when keys are deleted.
#[derive(Clone, Copy)]
pub struct Usage {
    /// Those of the keys and their values.
    pub keys: usize,
    /// With the process, working memory, and all else that counts toward a limit. So it reaches `maxmemory` when the node is full.
    pub total: usize,
    /// The highest total so far.
    pub peak: usize,
}

/// An MSET or a DEL of so many keys or bytes that the memory of its transaction matters.
#[derive(Clone, Copy)]
pub struct LongWrite {
    /// How many keys it names.
    pub keys: usize,
    /// The size of the request for MSET; 0 for DEL.
    pub added_bytes: usize,
}

impl LongWrite {
    fn working_bytes(self) -> usize {
        self.keys * (TRANSACTION_KEY_BYTES + PROPOSED_KEY_BYTES) + self.added_bytes * VALUE_COPIES
    }
}

impl Memory {
    pub(super) fn new(replica: Arc<Replica>) -> Self {
        Self {
            is_in_use: AtomicBool::new(false),
            limit: AtomicUsize::new(0),
            allowance_bytes_min: AtomicUsize::new(ALLOWANCE_BYTES_MIN),
            machine: Mutex::default(),
            counts_for_machine: OnceLock::new(),
            policy: Mutex::new(replica.config.maxmemory_policy),
            changing: Mutex::default(),
            is_exhausted: AtomicBool::new(false),
            evicted_keys: AtomicU64::new(0),
            changed: Notify::new(),
            overflowed: Notify::new(),
            cooling_is_due: Notify::new(),
            keeping: Keeping::default(),
            counts_tombstones: AtomicBool::new(false),
            tombstone_bytes_max: AtomicUsize::new(usize::MAX),
            full_peers: NodeTable::new(replica.config.nodes.len()),
            peer_rooms: PeerRooms::default(),
            long_writes: Admission::with_limit(LONG_WRITES_BYTES),
            indexes: Arc::default(),
            subscriptions: SubscriptionMemory::new(&replica.working_memory),
            census: Mutex::default(),
            peak_bytes: AtomicUsize::new(0),
            replica,
        }
    }

    /// `maxmemory` in bytes; 0 is no limit.
    pub fn limit(&self) -> usize {
        self.limit.load(Ordering::Relaxed)
    }

    /// How much of a `maxmemory` the process itself counts for.
    pub(crate) fn process_share(limit: usize) -> usize {
        limit.saturating_sub(KEYS_ONLY_BYTES).min(PROCESS_BYTES)
    }

    /// How much of `maxmemory` is left for the keys; 0 is no limit.
    pub fn key_limit(&self) -> usize {
        Self::key_share(self.limit() as u64)
    }

    /// The same for any `maxmemory`.
    #[must_use]
    pub fn key_share(limit: u64) -> usize {
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        limit - Self::process_share(limit)
    }

    /// How much the keys and the working memory may take together under a `maxmemory`.
    #[must_use]
    pub fn with_allowance(limit: u64) -> u64 {
        let keys = Self::key_share(limit);
        keys.saturating_add(allowance(keys, ALLOWANCE_BYTES_MIN)) as u64
    }

    /// How much the ledger may take from the keys, for which so many bytes are left.
    #[must_use]
    pub fn ledger_share(key_limit: usize) -> usize {
        key_limit / LEDGER_DIVISOR
    }

    /// The limits that are in force.
    pub(crate) fn limits(&self) -> Limits {
        Limits { maxmemory: self.limit() as u64, cold_bytes_max: self.replica.store.cold().bytes_max() as u64 }
    }

    /// What happens at the limit.
    pub fn policy(&self) -> MaxmemoryPolicy {
        *self.policy.lock()
    }

    /// Sets `maxmemory`; 0 is no limit.
    pub fn set_limit(&self, bytes: u64) {
        self.configure(Some(bytes), None);
    }

    /// Sets the least allowance of working memory. Only tests do, so that they need less data.
    pub fn set_allowance_min(&self, bytes: usize) {
        self.allowance_bytes_min.store(bytes, Ordering::Relaxed);
    }

    /// How many bytes a catch-up, a repair or a move may have requested at once. It stores them without waiting for room.
    pub(in crate::node) fn fetch_bytes_max(&self) -> usize {
        self.allowance_bytes_min.load(Ordering::Relaxed) / FETCH_DIVISOR
    }

    fn allowance(&self) -> usize {
        allowance(self.key_limit(), self.allowance_bytes_min.load(Ordering::Relaxed))
    }

    /// Changes the policy at once. [`Self::configure`] has to follow, which prepares the keys for it.
    pub fn set_policy(&self, policy: MaxmemoryPolicy) {
        if std::mem::replace(&mut *self.policy.lock(), policy) != policy {
            self.is_exhausted.store(false, Ordering::Relaxed);
        }
    }

    /// Changes `maxmemory`, the policy, or both at one moment. Before that, the first limit and a change to or from LFU take
    /// as long as a look at every key.
    pub fn configure(&self, limit: Option<u64>, policy: Option<MaxmemoryPolicy>) {
        let _changing = self.changing.lock();
        // A node sets its limit when it starts, so the configured policy takes effect here.
        self.replica.store.count_reads(policy.unwrap_or_else(|| self.policy()).is_lfu());
        if limit.is_some_and(|bytes| bytes > 0) {
            self.replica.store.count_memory();
            self.is_in_use.store(true, Ordering::Relaxed);
        }
        let mut current = self.policy.lock();
        if policy.is_some_and(|policy| std::mem::replace(&mut *current, policy) != policy) {
            self.is_exhausted.store(false, Ordering::Relaxed);
        }
        if let Some(bytes) = limit {
            self.limit.store(usize::try_from(bytes).unwrap_or(usize::MAX), Ordering::Relaxed);
            self.replica.hints.set_room(if bytes == 0 { usize::MAX } else { self.allowance() / 2 });
        }
        self.changed.notify_one();
        self.cooling_is_due.notify_one();
    }

    /// The memory in use. Without a limit, it visits every slot if any has changed.
    pub fn usage(&self) -> Usage {
        self.usage_after(|census| census.get_or_insert_with(Census::new).update(&self.replica.store))
    }

    /// Keeps the `Usage` and its peak up to date. Call it ten times a second.
    pub fn follow_usage(&self) {
        self.usage_after(|census| {
            if let Some(census) = census {
                census.measure(&self.replica.store, Effort::IN_BACKGROUND);
            }
        });
    }

    /// The usage, after a `step` of the census if there is no limit.
    fn usage_after(&self, step: impl FnOnce(&mut Option<Census>)) -> Usage {
        let (keys, process) = match self.limit() {
            0 => {
                let mut census = self.census.lock();
                step(&mut census);
                (census.as_ref().map_or(0, Census::bytes), SLOTS_BYTES)
            }
            limit => (
                self.replica.store.used_bytes(),
                Self::process_share(limit).max(SLOTS_BYTES.min(limit / SLOTS_DIVISOR)),
            ),
        };
        let keys = keys + self.replica.store.cold().loaded_bytes();
        let connections = self.replica.working_memory.connection_bytes();
        let total = process + keys + self.bytes_beside_keys() + self.working_bytes() + connections;
        Usage { keys, total, peak: self.peak_bytes.fetch_max(total, Ordering::Relaxed).max(total) }
    }

    /// The memory that counts toward the limit.
    pub fn counted_bytes(&self) -> usize {
        self.budget().map_or(0, Budget::counted)
    }

    /// The memory that transactions, repairs and buffers hold.
    pub fn working_bytes(&self) -> usize {
        self.replica.working_memory.bytes_with_shared() + self.intent_bytes()
    }

    fn intent_bytes(&self) -> usize {
        self.replica.store.large_intents().total_keys() * TRANSACTION_KEY_BYTES
    }

    /// Counts what the proposer of a transaction holds for so many keys and so many bytes of new values, beyond what its job has reserved.
    pub(crate) fn charge_proposal(&self, keys: usize, value_bytes: usize) -> Charge {
        self.replica
            .working_memory
            .charge((keys * PROPOSED_KEY_BYTES + value_bytes).saturating_sub(job::reserved_bytes()))
    }

    /// What it takes this node to carry out a transaction of so many keys, beside their values.
    pub fn transaction_bytes(&self, keys: usize) -> usize {
        let proposed = if self.replica.topology.quorum.replicas > 1 { PROPOSED_KEY_BYTES } else { 0 };
        keys * (TRANSACTION_KEY_BYTES + proposed)
    }

    /// What requests may take at present.
    pub fn room(&self) -> Room {
        let room = match self.budget() {
            Some(budget) => self.room_within(budget),
            None => {
                self.machine.lock().map_or(Room::UNLIMITED, |it| it.room(self.replica.working_memory.growth().recent()))
            }
        };
        if self.replica.is_disk_well() {
            return room;
        }
        Room { is_full: false, declines_values: room.is_full || room.growth == 0, ..room }
    }

    fn room_within(&self, budget: Budget) -> Room {
        let room = budget.room(self.at_limit());
        // Nothing tells how much the keys with an expiry take. All of them might go for a write that is refused in the end.
        if room.evicts && !self.policy().covers_all_keys() {
            Room { evictable_max: room.evictable, ..room }
        } else {
            room
        }
    }

    /// Whether subscriptions may take so many bytes more. They may displace half of the keys at most.
    pub fn has_room_for_subscriptions(&self, bytes: usize) -> bool {
        let stored = self.subscriptions.stored_bytes_after(bytes);
        let limit = self.key_limit();
        stored == 0 || !self.is_full() && bytes <= self.room().growth && (limit == 0 || stored <= limit / 2)
    }

    /// Whether a further client may connect. A full node accepts clients, since somebody has to delete keys or raise the limit.
    pub fn has_room_for_connection(&self) -> bool {
        self.limit() == 0 || self.replica.working_memory.connection_bytes() < CONNECTION_ALLOWANCES * self.allowance()
    }

    /// Whether requests and replies have used up the working memory.
    pub fn is_short(&self) -> bool {
        let working = &self.replica.working_memory;
        working.buffered_bytes() > 0 && {
            let room = self.room();
            working.taken(room) > room.capacity
        }
    }

    /// Whether clients write so much faster than keys are evicted that they have to wait.
    pub fn is_eviction_behind(&self) -> bool {
        self.budget().is_some_and(Budget::is_far_above_limit) && self.at_limit() == AtLimit::Evicts
    }

    /// Waits a little for such an eviction.
    pub async fn wait_for_eviction(&self) {
        let deadline = Instant::now() + EVICTION_WAIT_MAX;
        while self.is_eviction_behind() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether each command of a client has to be checked for one of these reasons.
    #[inline]
    pub(super) fn is_under_pressure(&self) -> bool {
        self.is_in_use.load(Ordering::Relaxed)
            && (self.is_any_node_full() || self.is_short() || self.is_eviction_behind())
    }

    /// Waits for the turn of a long write, which lasts until the ticket is dropped. All at once would cause `OOM` or
    /// evictions. `None` if there is no room for the write. A deletion always gets its turn, since it frees memory.
    pub async fn wait_for_turn(&self, write: LongWrite) -> Option<Ticket> {
        let turn = self.long_writes.enter_with(write.working_bytes()).await;
        // Beyond the allowance, the margin has room for the smallest allowance once more. The turn may use that.
        let lacking = write.working_bytes().saturating_sub(self.allowance_bytes_min.load(Ordering::Relaxed));
        if lacking == 0 || write.added_bytes == 0 {
            return Some(turn);
        }
        // A job waits for the rest, and has keys evicted for it. Its reservation ends here, since the transaction
        // counts what it takes.
        let job = Job::new(&self.replica.working_memory, Lane::Updates, Owner::current());
        let has_room = job.complete(move || job::reserve(Use::Changes, lacking).is_ok()).await;
        has_room.then_some(turn)
    }

    /// How much memory the value cache may keep at present.
    pub(super) fn cache_room(&self) -> usize {
        self.budget().map_or(usize::MAX, |budget| {
            budget.stored_max().saturating_sub(budget.stored + budget.coolable + budget.working)
        })
    }

    /// How much memory backups and exports may keep at present. They give way to the keys: as working memory they would
    /// cause `OOM`, or evictions that free nothing, since a snapshot keeps what is evicted.
    pub(super) fn capture_room(&self) -> usize {
        let room = |Budget { limit, allowance, stored, coolable, .. }| {
            limit.saturating_sub(stored + coolable).saturating_add(allowance / 2)
        };
        self.budget().map_or(usize::MAX, room)
    }

    /// A reply to a backup or an export ends with the value that brings it to so many bytes.
    pub fn capture_page_bytes(&self) -> usize {
        self.allowance_bytes_min.load(Ordering::Relaxed) / CAPTURE_PAGE_DIVISOR
    }

    fn budget(&self) -> Option<Budget> {
        let limit = self.key_limit();
        (limit > 0).then(|| {
            let charges = &self.replica.working_memory;
            let working = charges.bytes() + charges.connection_bytes() + self.intent_bytes();
            let limit = if self.replica.topology.tagging.former.is_some() { self.with_moves(limit) } else { limit };
            let awaited = charges.awaited();
            let stored = self.stored_bytes();
            let budget =
                Budget { limit, allowance: self.allowance(), stored, coolable: 0, loaded: 0, working, awaited };
            if self.replica.store.cold().is_in_use() { self.with_cold_values(budget) } else { budget }
        })
    }

    /// The most bytes of keys and values that one transaction moves to other hash tags, unless a single record is larger.
    pub fn move_bytes_max(&self) -> usize {
        MOVE_BYTES_MAX.min(self.allowance() / MOVE_DIVISOR)
    }

    /// The limit while keys move to other hash tags. The copies and commit records of the moves in flight are stored as keys are,
    /// but they are work in progress. So they take a part of the allowance, and neither refuse a write nor evict a key.
    #[cold]
    fn with_moves(&self, limit: usize) -> usize {
        let in_flight = self.replica.topology.members().len() * MOVES_AT_ONCE * self.move_bytes_max() * MOVE_COPIES;
        limit.saturating_add(in_flight.min(self.allowance() / 2))
    }

    fn at_limit(&self) -> AtLimit {
        let refuses = self.policy() == MaxmemoryPolicy::NoEviction || self.is_exhausted.load(Ordering::Relaxed);
        if refuses { AtLimit::Refuses } else { AtLimit::Evicts }
    }

    fn stored_bytes(&self) -> usize {
        self.replica.store.used_bytes() + self.bytes_beside_keys()
    }

    fn bytes_beside_keys(&self) -> usize {
        self.indexes.bytes()
            + self.subscriptions.stored_bytes()
            + self.counted_tombstone_bytes()
            + self.replica.store.ledger.bytes().min(Self::ledger_share(self.key_limit()))
    }

    /// How much memory the ledger may take at present.
    pub(crate) fn ledger_room(&self) -> usize {
        match self.key_limit() {
            0 => usize::MAX,
            limit => {
                limit.saturating_sub(self.replica.store.used_bytes()).max(self.allowance() / LEDGER_ALLOWANCE_DIVISOR)
            }
        }
    }

    /// What the ledger takes beyond its share of the limit. That is working memory.
    pub(crate) fn ledger_excess(&self) -> usize {
        match self.key_limit() {
            0 => 0,
            limit => self.replica.store.ledger.bytes().saturating_sub(Self::ledger_share(limit)),
        }
    }

    /// The memory of tombstones that counts. While they are dropped as they come none does, so that they push no key out.
    pub(crate) fn counted_tombstone_bytes(&self) -> usize {
        if !self.counts_tombstones.load(Ordering::Relaxed) {
            return 0;
        }
        self.replica.store.tombstone_bytes().saturating_sub(self.tombstone_allowance())
    }

    fn tombstone_allowance(&self) -> usize {
        match self.key_limit() {
            0 => usize::MAX,
            limit => FREE_TOMBSTONE_BYTES.clamp(limit / 16, limit / 2),
        }
    }

    /// How many bytes of tombstones wait for an absent node.
    pub(super) fn tombstone_limit(&self) -> usize {
        self.tombstone_bytes_max.load(Ordering::Relaxed).min(self.tombstone_allowance())
    }

    /// Limits the bytes of tombstones that are kept for an absent node.
    pub fn set_tombstone_bytes_max(&self, bytes: usize) {
        self.tombstone_bytes_max.store(bytes, Ordering::Relaxed);
    }

    /// The memory that will count toward the limit once the indexes have dropped the keys that were evicted, and large
    /// transactions their commit records.
    pub(crate) fn lasting_bytes(&self) -> usize {
        self.lasting_budget().map_or(0, Budget::counted)
    }

    /// Whether even that reaches the limit.
    pub(crate) fn needs_eviction(&self) -> bool {
        self.lasting_budget().is_some_and(Budget::is_at_limit)
    }

    /// Whether a new horizon waits for the end of the large transactions. It would interrupt them, since it changes the
    /// version of each missing key that they have read. It does not wait if the keys or a write need the room now.
    pub(crate) fn delays_horizon(&self) -> bool {
        self.replica.store.large_intents().any()
            && !self.replica.working_memory.has_waiting_write()
            && !self.is_full()
            && self.lasting_budget().is_some_and(|budget| budget.stored <= budget.stored_max())
    }

    fn lasting_budget(&self) -> Option<Budget> {
        let store = &self.replica.store;
        // To make room for a commit record, eviction would in the end take the keys that its transaction is writing.
        let record_bytes = store.large_intents().record_bytes(self.replica.wall.now());
        let freed_later = self.indexes.freed_later(store.used_bytes()) + record_bytes;
        self.budget().map(|budget| Budget { stored: budget.stored.saturating_sub(freed_later), ..budget })
    }

    /// Whether the keys of this node have reached its limit.
    pub fn is_at_limit(&self) -> bool {
        self.budget().is_some_and(Budget::is_at_limit)
    }

    /// Whether this node is at its limit, and eviction makes no room or cannot keep up. A node whose log fails is never
    /// full. It declines values instead, so that writes go on with the other replicas.
    pub fn is_full(&self) -> bool {
        // The policy is behind a lock, which is not taken while there is room under any.
        let lacks_room = match self.budget() {
            Some(budget) => budget.is_full(AtLimit::Refuses) && budget.is_full(self.at_limit()),
            None => self.machine.lock().is_some_and(Machine::is_full),
        };
        lacks_room && self.replica.is_disk_well()
    }

    /// Begins an eviction or a report of an overflow that is due before the next check. Pages that were once filled
    /// beyond the limit stay resident, since eviction empties none of them.
    #[inline]
    pub(super) fn act_at_limit(&self) {
        if self.is_in_use.load(Ordering::Relaxed)
            && let Some(budget) = self.budget()
            && budget.is_at_limit()
        {
            if !self.is_full() {
                self.changed.notify_one();
            } else if budget.stored > budget.stored_max() {
                self.overflowed.notify_one();
            }
        }
    }

    /// Whether any node is full, as far as known here.
    #[inline]
    pub fn is_any_node_full(&self) -> bool {
        self.is_in_use.load(Ordering::Relaxed) && self.replica.topology.numbers().any(|node| self.is_node_full(node))
    }

    /// Whether a replica of `slot` is full, as far as known here.
    pub fn is_slot_full(&self, slot: Slot) -> bool {
        self.replica.topology.replicas(slot).iter().any(|&node| self.is_node_full(node))
    }

    fn is_node_full(&self, node: NodeNumber) -> bool {
        if node == self.replica.number {
            self.is_full()
        } else {
            self.full_peers[node.as_usize()].load(Ordering::Relaxed)
        }
    }

    /// Notes what a peer has said of its memory.
    pub fn set_peer_full(&self, peer: NodeNumber, is_full: bool) {
        self.full_peers[peer.as_usize()].store(is_full, Ordering::Relaxed);
        self.is_in_use.fetch_or(is_full, Ordering::Relaxed);
    }

    /// Says whether tombstones have had to stay for some time, as while members change. Only then do they count.
    pub(super) fn set_counts_tombstones(&self, counts: bool) {
        self.counts_tombstones.store(counts, Ordering::Relaxed);
    }

    /// Notes that everything up to `horizon` is evicted. The slots drop it one after the other.
    pub(crate) fn raise_horizon(&self, horizon: Version, now: UnixMs) -> PeerReply {
        if let Err(refusal) = self.replica.observe_version(horizon, None, now) {
            return refusal;
        }
        self.replica.store.announce_flush(horizon, true);
        self.changed.notify_one();
        PeerReply::Ok
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_process_counts_only_toward_a_limit_that_leaves_the_keys_enough() {
        let left = [0, 1, 32, 40, 52, 100].map(|limit| limit - (Memory::process_share(limit << 20) >> 20));
        assert_eq!(left, [0, 1, 32, 32, 32, 80]);
    }
}
