//! The records of one node.
//!
//! A replica must be able to drop what it has just accepted, because a write that misses its quorum is reverted; yet it
//! must never drop what a client has read. So [`LocalKvStore`] keeps the newest *committed* record of each key and
//! every *uncommitted* one, serves the newest of all, and remembers which were read. Coordinators' watermarks, a
//! timeout and a memory bound commit records, so only a few are uncommitted at a time.
//!
//! The store has no network access and reads no wall clock. Each of the 16384 slots has its own lock. Only what changes several
//! keys in one step holds two of them (`edit.rs`), and a snapshot may begin under all of them. A typical write costs that lock, one lookup, one allocation, and a push to the slot's undo log
//! (`undo.rs`, which states the invariants) and to the index of uncommitted writes. Reading a record that was read
//! before writes nothing.
//!
//! # Boundaries
//!
//! This crate knows records, their versions and their memory. It must not know links, quorums or commands. It does not
//! place keys, stamp versions, or decide which tombstones are obsolete.
//!
//! # Invariants
//!
//! * A read returns the newest record of its key, in whichever order the writes have arrived.
//! * A record that a client has read is never reverted.
//! * The locks of several slots are taken in ascending order, so they cannot deadlock.

mod changes;
mod cold;
mod listing;
mod many_keys;
mod outcome;
mod records;
mod removal;
mod slot_cell;
mod slot_set;
#[cfg(test)]
mod tests;
mod updates;
mod writes;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use foldhash::SharedSeed;
use foldhash::fast::SeedableRandomState;
use parking_lot::{Mutex, MutexGuard};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::record::Record;
use ringkv_base::ring::{NodeNumber, SLOT_COUNT, Slot};
use ringkv_base::time::{LastClockStep, UnixMs};
use ringkv_base::value::Value;
use ringkv_base::version::{Hlc, Incarnation, Version};

pub(crate) use changes::awaited_keys::AwaitedKeys;
pub use changes::capture::{
    BATCH_KEY_BYTES, BATCH_KEYS, Capture, CaptureReader, LOG_BYTES_MAX, LogBatch, Position, PrefixMap, Prefixes,
    TransactionWrite,
};
pub use changes::entry::{Body, Entry, ValueHead};
pub use changes::entry_buffer::{EntryBuffer, Pieces};
pub use changes::feed::Feed;
pub use changes::journal::{Changes, Journal};
pub use changes::replay::{Replay, SnapshotCursor};
pub use changes::watched_keys::watch_hash;
pub use cold::ColdValues;
pub use cold::copied::CopiedValue;
pub use cold::edit::{Edit, EditedRecord};
pub use cold::file::{ColdFile, Location};
pub use cold::footprint::Footprint;
pub use cold::stub::Stub;
pub use cold::sweep::{Sweep, SweepGoal};
pub use listing::counts::StoreCounts;
pub use listing::digest::{RecordMeta, RecordPage, SlotDigest};
pub use listing::scan::{RECORDS_PER_CALL, ScanEntry};
pub use outcome::{AcceptResult, CopyResult, Lookup, PrepareResult, Prior, RevertResult, WriteResult};
pub use records::external::{NewRecord, NewValue};
pub use records::memory::{key_memory, unmovable_value_bytes};
pub use records::prefetch::{PREFETCH_KEYS_MAX, PrefetchedKey};
pub use records::record::{LARGE_BYTES, StoredRecord};
pub use records::slot_table::DroppedRecords;
pub use removal::eviction::{Candidate, EvictionCursor, Selection};
pub use removal::expiry_index::ExpiryCursor;
pub use removal::expiry_stats::ExpiryStats;
pub use removal::flush::FlushResult;
pub use removal::frequency::combined_frequency;
pub use removal::last_reads::BriefLookups;
pub use removal::tombstones::{GcPolicy, GcResult};
pub use updates::accept::UpdateWrite;
pub use updates::conditional::{ConditionalKey, PREFETCHED_KEYS_MIN};
pub use updates::edit::{KeyEditor, ascending_slots};
pub use updates::further_slots::{FurtherSlots, LockingReader};
pub use updates::intents::is_commit_record;
pub use updates::large_intents::{IntentPart, LARGE_RECORD_PREFIX, PartResult, is_large_record};

pub use many_keys::ManyKeys;
pub(crate) use updates::ledger::Ledger;
pub use updates::value_cache::ValueCache;
pub use updates::value_cache::detached_record;

use listing::totals::Totals;
use records::external::build_record;
use records::max_hlc::MaxHlcs;
use records::record::arriving;
use records::slot_table::{HashedKey, SlotTable};
use removal::due_hashes::DueHashes;
use removal::eviction::KeyMemory;
use removal::expiry_index::ExpiryIndex;
use removal::flush::FlushTracker;
use slot_cell::SlotCell;
use slot_set::SlotSet;
use updates::fences::{Fences, LedgerView};
use updates::intents::Intents;
use updates::promise::Promises;
use writes::commit::{CommitRules, SlotContext};
use writes::copy::CopyOrigin;
use writes::uncommitted::{DRAIN_BATCH_MIN, UncommittedIndex};

/// Committed entries are freed at once if pending writes take more than this fraction of their bound, or than so many bytes.
const LOW_MEMORY_DIVISOR: usize = 8;
const LINGERING_BYTES_MAX: usize = 4 << 20;

/// Configuration of a [`LocalKvStore`].
#[derive(Clone, Copy, Debug)]
pub struct StoreOptions {
    /// The number of nodes in the cluster; node indices in versions are below it. No watermark ever commits the
    /// versions of other nodes.
    pub nodes: usize,
    /// Whether keys have more than one replica. If not, a write is committed at once and a delete leaves no tombstone.
    pub replicated: bool,
    /// Age at which an uncommitted record is committed without its coordinator's watermark: 2 × `request_timeout_ms`.
    pub commit_timeout_ms: u64,
    /// Bound for the memory of pending writes in all slots together. Above it, a write commits the oldest uncommitted
    /// records of its slot early. The only cost is that reverts of them may be refused.
    pub uncommitted_bytes_max: usize,
}

fn cells() -> Box<[SlotCell; SLOT_COUNT as usize]> {
    let cells: Box<[SlotCell]> = Slot::all().map(|_| SlotCell::default()).collect();
    cells.try_into().unwrap_or_else(|_| unreachable!("each slot has a cell"))
}

/// The records of one node.
pub struct LocalKvStore {
    slots: Box<[SlotCell; SLOT_COUNT as usize]>,
    /// Held during a step of [`ManyKeys`]. A second one would keep slots locked while it waits for those of the first.
    many_keys_turn: Mutex<()>,
    /// The slots with pending writes, which a sweep has to visit.
    dirty: SlotSet,
    totals: Totals,
    max_hlcs: MaxHlcs,
    expiry_index: ExpiryIndex,
    /// The hashes in which the sweep has found expired fields.
    pub due_hashes: DueHashes,
    uncommitted: UncommittedIndex,
    promises: Promises,
    intents: Arc<Intents>,
    /// What is remembered of recent writes.
    pub ledger: Ledger,
    fences: Fences,
    /// The keys that blocked clients wait for.
    pub awaited_keys: AwaitedKeys,
    commit_rules: CommitRules,
    hash_state: SeedableRandomState,
    flushes: FlushTracker,
    /// Memory of the pending writes in all slots, in bytes.
    uncommitted_bytes: AtomicUsize,
    uncommitted_bytes_max: usize,
    /// How many uncommitted records the memory bound has committed.
    committed_early: AtomicU64,
    /// Memory of all keys, once it is counted.
    key_memory: Arc<KeyMemory>,
}

impl LocalKvStore {
    /// An empty store.
    #[must_use]
    pub fn new(options: StoreOptions) -> Self {
        let commit_rules = CommitRules::new(&options);
        Self {
            slots: cells(),
            many_keys_turn: Mutex::default(),
            dirty: SlotSet::new(),
            totals: Totals::new(),
            max_hlcs: MaxHlcs::new(),
            expiry_index: ExpiryIndex::default(),
            due_hashes: DueHashes::default(),
            uncommitted: UncommittedIndex::new(options.nodes),
            promises: Promises::new(),
            intents: Arc::default(),
            ledger: Ledger::new(),
            fences: Fences::new(),
            awaited_keys: AwaitedKeys::default(),
            key_memory: Arc::clone(&commit_rules.cold.key_memory),
            commit_rules,
            hash_state: SeedableRandomState::random(),
            flushes: FlushTracker::default(),
            uncommitted_bytes: AtomicUsize::new(0),
            uncommitted_bytes_max: options.uncommitted_bytes_max,
            committed_early: AtomicU64::new(0),
        }
    }

    /// Tells the store when the node's clock was last set. Without this it assumes that the clock is never set.
    #[must_use]
    pub fn with_clock(mut self, last_step: LastClockStep) -> Self {
        self.commit_rules.monotonic_since = last_step;
        self
    }

    /// The same empty store with this seed for its tables, so that their order is the same in each run. Only for simulations:
    /// a client that knows the seed can make its keys collide.
    #[must_use]
    pub fn with_seed(self, seed: u64) -> Self {
        Self { hash_state: SeedableRandomState::with_seed(seed, SharedSeed::global_fixed()), ..self }
    }

    /// Calls `f` with what a key holds at `now`, under the slot's lock: `f` should be quick, or clone the record. The
    /// record counts as read, so it can no longer be reverted.
    #[inline]
    pub fn read<T>(&self, slot: Slot, key: &[u8], now: UnixMs, f: impl FnOnce(Lookup<'_>) -> T) -> T {
        let key = self.hashed(key);
        f(self.slots[slot.as_usize()].lock().look_up(key, now))
    }

    /// As [`Self::read`], but eviction does not take it for a use of the key.
    pub fn read_without_use<T>(&self, slot: Slot, key: &[u8], now: UnixMs, f: impl FnOnce(Lookup<'_>) -> T) -> T {
        let key = self.hashed(key);
        f(self.slots[slot.as_usize()].lock().look_up_without_use(key, now))
    }

    /// Stores a coordinator's new write; without a `value` it deletes. A write newer than the key's newest record is
    /// visible at once, and [`Self::revert`] can undo it until it is committed or read.
    pub fn write(&self, slot: Slot, record: Record<'_>, version: Version, now: UnixMs) -> WriteResult {
        self.write_content(slot, arriving(record, now), version, now, SlotTable::write)
    }

    /// Stores a new write of a coordinator that is a replica itself. `clock` gets the version of the key's newest
    /// record (without a record, the version up to which everything is refused) and must return a larger one. It runs
    /// under the slot's lock, so the write is never stale here, and versions of a key leave the node in order. `clock`
    /// may be called twice; then the second version counts.
    ///
    /// # Panics
    ///
    /// If `clock` returns a version that is not above the one it got.
    #[inline]
    pub fn stamp_and_write(
        &self,
        slot: Slot,
        record: Record<'_>,
        now: UnixMs,
        clock: impl Fn(Version) -> Version,
    ) -> (Version, Prior) {
        let content = arriving(record, now);
        if !self.commit_rules.is_replicated() {
            let mut table = self.lock_to_change(slot);
            if let Some(done) = table.overwrite(
                self.hashed(record.key),
                content,
                &clock,
                (now, self.max_hlcs.of(slot)),
                &self.commit_rules,
            ) {
                self.expiry_index.update(slot, &table.stats);
                return done;
            }
        }
        let stored = StoredRecord::unstamped(content, self.commit_rules.is_replicated());
        self.stamp_and_insert(slot, self.hashed(record.key), stored, now, clock)
    }

    /// Stamps a record with a version from `clock` and makes it the newest of its key.
    #[inline]
    fn stamp_and_insert(
        &self,
        slot: Slot,
        key: HashedKey<'_>,
        record: StoredRecord,
        now: UnixMs,
        clock: impl Fn(Version) -> Version,
    ) -> (Version, Prior) {
        let (version, prior) =
            self.change(slot, now, |table, context| table.stamp_and_write(key, record, context, clock));
        if self.commit_rules.is_replicated() {
            self.uncommitted.push(version, slot, now);
        }
        (version, prior)
    }

    /// Stores a record that was read or committed at another replica. It is committed here as well, even if it has an
    /// abort marker, and kept below newer records that may still be reverted. For records that a peer sends unasked,
    /// perhaps late: where a tombstone was deleted, older ones are refused.
    pub fn copy(&self, slot: Slot, record: NewRecord<'_>, version: Version, now: UnixMs) -> CopyResult {
        let stored = build_record(record, now, |content| StoredRecord::committed(content, version));
        self.copy_record(CopyOrigin::Sent, slot, (self.hashed(record.key), stored), now)
    }

    /// As [`Self::copy`], for a record that this node has requested: another replica has it now, so it is kept, however
    /// old.
    pub fn copy_fetched(&self, slot: Slot, record: NewRecord<'_>, version: Version, now: UnixMs) -> CopyResult {
        let stored = build_record(record, now, |content| StoredRecord::committed(content, version));
        self.copy_record(CopyOrigin::Fetched, slot, (self.hashed(record.key), stored), now)
    }

    /// As [`Self::copy_fetched`], for a slot that this node is about to keep. What it has promised when it kept the slot
    /// at some earlier time does not count.
    pub fn copy_moved(&self, slot: Slot, record: NewRecord<'_>, version: Version, now: UnixMs) -> CopyResult {
        let stored = build_record(record, now, |content| StoredRecord::committed(content, version));
        self.change(slot, now, |table, context| {
            table.copy(self.hashed(record.key), stored, CopyOrigin::Fetched, context)
        })
    }

    /// As [`Self::copy`], for the record that the update under `ballot` has read, so that replicas without it get it
    /// first.
    pub fn copy_base(
        &self,
        slot: Slot,
        record: NewRecord<'_>,
        (version, ballot): (Version, Version),
        now: UnixMs,
    ) -> CopyResult {
        let stored = build_record(record, now, |content| StoredRecord::committed(content, version));
        self.copy_record(CopyOrigin::Base(ballot), slot, (self.hashed(record.key), stored), now)
    }

    fn copy_record(
        &self,
        origin: CopyOrigin,
        slot: Slot,
        (key, record): (HashedKey<'_>, StoredRecord),
        now: UnixMs,
    ) -> CopyResult {
        let version = record.version();
        self.change(slot, now, |table, context| match self.copy_conflict((slot, key.hash), version, origin, context) {
            Some(refusal) if !table.has_at_least(key, version) => refusal,
            _ => {
                self.awaited_keys.note_change(key.bytes);
                table.copy(key, record, origin, context)
            }
        })
    }

    /// Reverts a write, whether it has arrived yet or not.
    pub fn revert(&self, slot: Slot, key: &[u8], version: Version, now: UnixMs) -> RevertResult {
        let key = self.hashed(key);
        self.change(slot, now, |table, context| {
            match table.may_revert(key, version, context) && self.ledger.withdraw(key.hash, version) {
                true => {
                    self.revert_in(table, (slot, key), version, context);
                    RevertResult::Confirmed
                }
                false => RevertResult::Refused,
            }
        })
    }

    fn revert_in(
        &self,
        table: &mut SlotTable,
        (slot, key): (Slot, HashedKey<'_>),
        version: Version,
        context: &SlotContext<'_>,
    ) {
        let is_update = table.pending.entry(key.hash, version).is_some_and(|entry| entry.is_update);
        table.revert(key, version, context);
        if is_update {
            self.promises.raise_min_ballot(slot, key.hash, version);
        }
    }

    /// Notes that `node` has committed all versions below `lowest_uncommitted` of this `incarnation`, and that its
    /// earlier incarnations are over. Older watermarks change nothing.
    ///
    /// The entries that this commits are freed now, unless they are few and memory is not short: then a later
    /// watermark, the slot's next write or the sweep frees them.
    pub fn advance_watermark(&self, node: NodeNumber, incarnation: Incarnation, lowest_uncommitted: Hlc, now: UnixMs) {
        let incarnation = if is_on(Mutation::NoIncarnation) { Incarnation::default() } else { incarnation };
        self.commit_rules.watermarks.advance(node, incarnation, lowest_uncommitted);
        let is_short = self.uncommitted_bytes.load(Ordering::Relaxed)
            > LINGERING_BYTES_MAX.min(self.uncommitted_bytes_max / LOW_MEMORY_DIVISOR);
        let at_least = if is_short { 1 } else { DRAIN_BATCH_MIN };
        self.uncommitted.drain_committed(node, (incarnation, lowest_uncommitted), at_least, |slots| {
            self.prefetch_pending(slots);
            let purge = |&slot: &Slot| self.lock_to_change(slot).pending.purge_and_recycle(&self.context(slot, now));
            self.uncommitted_bytes.fetch_sub(slots.iter().map(purge).sum(), Ordering::Relaxed);
        });
    }

    /// The version of a key's newest record, if any. This does not count as a read.
    #[must_use]
    pub fn version_of(&self, slot: Slot, key: &[u8]) -> Option<Version> {
        let key = self.hashed(key);
        self.slots[slot.as_usize()].lock().newest(key).map(StoredRecord::version)
    }

    /// The value that a key has in exactly this version, as its newest record or below an uncommitted one. This does not
    /// count as a read: it is for callers that have read the version at another replica.
    #[must_use]
    pub fn value_at(&self, slot: Slot, key: &[u8], version: Version) -> Option<Value> {
        self.record_at(slot, key, version)?.to_value()
    }

    /// As [`Self::value_at`], for the whole record.
    pub fn record_at(&self, slot: Slot, key: &[u8], version: Version) -> Option<StoredRecord> {
        let table = self.slots[slot.as_usize()].lock();
        let newest = table.newest(self.hashed(key)).filter(|newest| newest.version() == version);
        newest.or_else(|| table.pending.undo_of(key, version)).cloned()
    }

    /// Whether a copy of `version` would add anything: the version is missing or may still be reverted, and no newer
    /// record that stays supersedes it. This does not count as a read.
    #[must_use]
    pub fn needs_copy(&self, slot: Slot, key: &[u8], version: Version, now: UnixMs) -> bool {
        let (key, context) = (self.hashed(key), self.context(slot, now));
        self.slots[slot.as_usize()].lock().needs_copy(key, version, &context)
    }

    /// When the tombstone of `version` arrived here, or replaced its expired value, if it is the key's newest record.
    #[must_use]
    pub fn expired_at(&self, slot: Slot, key: &[u8], version: Version) -> Option<UnixMs> {
        let key = self.hashed(key);
        self.slots[slot.as_usize()].lock().expiry_tombstone(key, version).map(StoredRecord::received_at)
    }

    /// Its values that are on disk.
    #[must_use]
    #[inline]
    pub fn cold(&self) -> &ColdValues {
        &self.commit_rules.cold
    }

    /// The rules of the ledger that depend on records and promises.
    pub fn ledger_view(&self) -> LedgerView<'_> {
        LedgerView(self)
    }

    /// Purges all slots and returns unused memory. To be called now and then, because slots without writes purge
    /// nothing.
    pub fn sweep(&self, now: UnixMs) {
        self.promises.sweep(&self.intents.large_ballots(), now);
        self.observers().with_watched_keys(|keys| keys.sweep(now));
        self.fences.sweep(&self.commit_rules, now);
        self.uncommitted.drain_timed_out(|arrived_at| self.context(Slot::FIRST, now).is_timed_out(arrived_at));
        for slot in self.dirty.iter() {
            self.change(slot, now, |table, _| {
                if table.pending.shrink() {
                    self.dirty.remove(slot);
                }
            });
        }
    }

    #[inline]
    fn hashed<'a>(&self, key: &'a [u8]) -> HashedKey<'a> {
        HashedKey { hash: writes::commit::hash(&self.hash_state, key), bytes: key }
    }

    fn context(&self, slot: Slot, now: UnixMs) -> SlotContext<'_> {
        let has_room = self.uncommitted_bytes.load(Ordering::Relaxed) < self.uncommitted_bytes_max;
        SlotContext {
            now,
            commit_rules: &self.commit_rules,
            hash_state: &self.hash_state,
            has_room,
            max_hlc: self.max_hlcs.of(slot),
        }
    }

    /// Locks a slot for a change.
    #[inline]
    fn lock_to_change(&self, slot: Slot) -> MutexGuard<'_, SlotTable> {
        self.slots[slot.as_usize()].lock().into_mutable(slot, &self.totals)
    }

    /// Purges a slot, lets `act` change it, and updates the counters of pending memory and expiries.
    #[inline]
    fn change<T>(&self, slot: Slot, now: UnixMs, act: impl FnOnce(&mut SlotTable, &SlotContext<'_>) -> T) -> T {
        let context = self.context(slot, now);
        let mut table = self.lock_to_change(slot);
        let bytes_before = table.pending.bytes();
        table.pending.purge(&context);
        let outcome = act(&mut table, &context);
        self.expiry_index.update(slot, &table.stats);
        self.account_bytes(slot, &mut table, bytes_before, &context);
        outcome
    }

    #[inline]
    fn account_bytes(&self, slot: Slot, table: &mut SlotTable, bytes_before: usize, context: &SlotContext<'_>) {
        let bytes = table.pending.bytes();
        if bytes <= bytes_before {
            if bytes < bytes_before {
                self.uncommitted_bytes.fetch_sub(bytes_before - bytes, Ordering::Relaxed);
            }
            return;
        }
        self.dirty.insert(slot);
        let more = bytes - bytes_before;
        if self.uncommitted_bytes.fetch_add(more, Ordering::Relaxed) + more > self.uncommitted_bytes_max {
            self.commit_early(table, context);
        }
    }

    /// Commits the slot's oldest uncommitted records until the total is within its bound, or none is left.
    #[cold]
    fn commit_early(&self, table: &mut SlotTable, context: &SlotContext<'_>) {
        let mut bytes = table.pending.bytes();
        while self.uncommitted_bytes.load(Ordering::Relaxed) > self.uncommitted_bytes_max
            && table.pending.commit_oldest(context)
        {
            let left = table.pending.bytes();
            self.uncommitted_bytes.fetch_sub(bytes - left, Ordering::Relaxed);
            self.committed_early.fetch_add(1, Ordering::Relaxed);
            bytes = left;
        }
    }
}
