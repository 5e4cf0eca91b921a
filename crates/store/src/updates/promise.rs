//! Promises: how an update stays atomic without a leader.
//!
//! An update reads its key from a quorum (*prepare*) and writes the result to another (*accept*), under a *ballot*: a
//! version drawn before the read. A replica's reply to a prepare is a promise: for that key it accepts nothing new
//! below the ballot, neither a new write, nor a copy, nor the write of an update with a smaller ballot. It accepts the
//! update's own write only while the promise is active and the update has seen all that was here when it was made.
//! Writes that have come since then are newer than the ballot, and the update goes right below them. So of two updates
//! one sees the other, and none overwrites a write that it has not seen. This is `CASPaxos` (Rystsov, "`CASPaxos`:
//! Replicated State Machines without logs", 2018) with versions for ballots.
//!
//! A prepare counts as a read, so the record that it returns can no longer be reverted. A plain write should not suffer
//! that without need: one that reached a single replica before the prepare, and the others after it, is refused there
//! and has to be reverted and stamped again. So the first prepare is *tentative*. If a replica's newest record is
//! uncommitted, unread and from another node than the proposer, the replica promises as usual but withholds the record,
//! and its reply does not count. This is safe: it is like a lost reply, and a promise only restricts. If enough others
//! reply, every acknowledged write is among their records, and the withheld one will never be acknowledged under this
//! version, because they did not have it and accept it no more. If not, the proposer repeats the prepare with *force*:
//! at once if that record is on a write quorum, else after a moment, in which writes that lost a race are reverted.
//!
//! A tentative prepare also leaves alone another node's update that has just got a promise: the reply is that update's
//! ballot. Otherwise two simultaneous updates would take the promises from each other, and leave behind a write that no
//! other replica accepts.
//!
//! A promise is active until the update's write comes, or a larger ballot, or it times out: the update may never come
//! back, and copies must not wait for ever. Whether it is active is judged under the lock of the key's slot.
//!
//! A ballot matters even after that, because a replica that could not be reached may hold the write of a failed update.
//! If that takes effect after all, it supersedes what is older, so nothing older that the update has not seen may be
//! acknowledged or read. The ballot was promised by so many replicas that every write quorum meets one of them, and
//! each of those either
//!
//! * has the update's write, or something newer: then what is older is `STALE`; or
//! * has reverted it, refused it, or never got it: then its ballot is a *minimum ballot* of the slot, which only rises.
//!   New writes and ballots below it are refused, and so are copies of what is not here; or
//! * has lost its memory: before a slot counts again, the node has asked so many others for their clocks that one of
//!   those that promised is among them, and no promise is above the clock of the node that gave it. These clocks become
//!   a minimum ballot of all slots for new writes.
//!
//! A refused writer is told the minimum ballot and continues above it, so a coordinator whose clock is behind needs one
//! more round. A copy that is refused was either missed here, or its write is unfinished and must not be finished below
//! the minimum ballot; so the key is *refreshed* by an update that changes nothing, with a ballot above all that
//! (`coordinator/update`). Where clocks agree and no write was missed, nothing meets a minimum ballot: an unused
//! promise becomes one only after 2 × `request_timeout_ms`. A plain write pays with a comparison: most are above every
//! ballot that was ever promised here.
//!
//! One limit is left: what an update has read is copied to replicas whatever their minimum ballots, since the update is
//! above them; if this update fails as well, the copy stays. So does what a node fetches during catch-up from some of
//! many replicas (W > 2). An unfinished write that is finished in this way may be superseded when the first update's
//! write comes back.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, SLOT_COUNT, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::timeouts::{COMMIT_TIMEOUTS, SETTLING_TIMEOUTS};
use ringkv_base::util::prefetch::prefetch;
use ringkv_base::version::{Hlc, Incarnation, Version};

use super::min_ballots::MinBallots;
use super::promise_table::{Promise, PromiseTable};
use super::reservations::Reservations;
use crate::outcome::{CopyResult, Lookup, PrepareResult};
use crate::records::slot_table::{HashedKey, SlotTable};
use crate::writes::copy::CopyOrigin;
use crate::{LocalKvStore, SlotContext};

/// How many locks the promises are spread over, a power of two.
const SHARDS: usize = 64;
/// Promises per shard: more than the largest transaction needs. Beyond that the oldest end early.
const SHARD_PROMISES_MAX: usize = 20_480;
/// How many promises are evicted at once, because an eviction looks at all of them.
const EVICTION_BATCH: usize = SHARD_PROMISES_MAX / 8;
/// A promise is recent, and respected by tentative prepares, for this fraction of its timeout.
const RECENT_DIVISOR: u64 = 200;
/// After this fraction of its timeout, a promise is taken for that of an update that writes nothing.
const UNUSED_DIVISOR: u64 = 25;

impl Promise {
    fn is_active(&self, now: UnixMs) -> bool {
        self.is_held || self.is_within_timeout(now) && !self.is_fulfilled
    }

    /// Whether no write is expected any more that would bring this replica up to date. A mistake costs one refresh.
    fn seems_unused(&self, now: UnixMs) -> bool {
        !self.is_held && now.0.abs_diff(self.made_at.0) >= self.timeout_ms / UNUSED_DIVISOR
    }

    /// If the clock was set back, that does not extend the promise for hours.
    fn is_within_timeout(&self, now: UnixMs) -> bool {
        now.0.abs_diff(self.made_at.0) < self.timeout_ms
    }
}

/// Why a promise ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PromiseEnd {
    /// The update's write is here.
    Written,
    /// The update's write is not here, so the minimum ballot was raised.
    Unused,
}

/// The promises of one node, by the hash of the key. Each is used under the lock of its key's slot, unless it expires
/// or is evicted: then it first raises the slot's minimum ballot.
pub(crate) struct Promises {
    shards: Box<[Mutex<PromiseTable>]>,
    pub(crate) count: AtomicUsize,
    /// How many of them are not fulfilled. Transactions in one round leave only fulfilled ones, and then no update has to look.
    unfulfilled: AtomicUsize,
    pub(crate) reservations: Reservations,
    /// By slot, the time of the largest ballot ever promised.
    max_promised: Box<[AtomicU64]>,
    pub(super) min_ballots: MinBallots,
    /// The minimum ballot of all slots: what an earlier incarnation of this node may have promised.
    global_min_ballot: AtomicU64,
    /// No promise and no minimum ballot is above this.
    max_ballot: AtomicU64,
}

impl Promises {
    pub(crate) fn new() -> Self {
        Self {
            shards: (0..SHARDS).map(|_| Mutex::default()).collect(),
            count: AtomicUsize::new(0),
            unfulfilled: AtomicUsize::new(0),
            reservations: Reservations::default(),
            max_promised: (0..SLOT_COUNT).map(|_| AtomicU64::new(0)).collect(),
            min_ballots: MinBallots::new(),
            global_min_ballot: AtomicU64::new(0),
            max_ballot: AtomicU64::new(0),
        }
    }

    /// The version below which new writes to a key are refused, if it is above `version`.
    #[inline]
    fn conflict_with(&self, slot: Slot, hash: u64, version: Version, now: UnixMs) -> Option<Version> {
        match self.is_above_all(version) {
            true => None,
            false => self
                .key_min_ballot(slot, hash, now)
                .max(self.reservations.ballot(hash))
                .max(min_ballot(self.global_min_ballot()))
                .filter(|&limit| version < limit),
        }
    }

    /// Ends the promise for a key if its proposer has gone on to `ballot`. An update that writes nothing leaves one.
    pub(super) fn end_superseded(&self, hash: u64, ballot: Version, now: UnixMs) {
        if let Some(promise) =
            self.active(hash, now).filter(|promise| promise.ballot.node() == ballot.node() && promise.ballot < ballot)
        {
            self.raise_min_ballot(promise.slot, hash, promise.ballot);
            self.remove(hash, promise.ballot, PromiseEnd::Unused);
        }
    }

    /// Whether a key has no active promise, and `ballot` is above all that were promised or reserved for it.
    pub(super) fn is_free_for(&self, ballot: Version, slot: Slot, hash: u64, now: UnixMs) -> bool {
        if self.unfulfilled.load(Ordering::Relaxed) > 0 {
            let promise = self.shard(hash).lock().get(hash);
            if let Some(promise) = promise.filter(|promise| !promise.is_fulfilled) {
                if promise.is_active(now) {
                    return false;
                }
                // A clock that is set back would make it active again.
                self.raise_min_ballot(slot, hash, promise.ballot);
                self.remove(hash, promise.ballot, PromiseEnd::Unused);
            }
        }
        self.conflict_with(slot, hash, ballot, now).is_none()
    }

    /// The time up to which an earlier incarnation of this node, or an earlier replica of its slots, may have made promises.
    pub(super) fn global_min_ballot(&self) -> Hlc {
        Hlc(self.global_min_ballot.load(Ordering::Acquire))
    }

    /// Whether `version` is above all that was ever promised.
    #[inline]
    fn is_above_all(&self, version: Version) -> bool {
        version.hlc().0 > self.max_ballot.load(Ordering::Relaxed)
    }

    /// The ballot promised for a key, active or not, or the slot's minimum ballot, whichever is larger.
    #[cold]
    fn key_min_ballot(&self, slot: Slot, hash: u64, now: UnixMs) -> Option<Version> {
        if is_on(Mutation::PromiseIsForgotten) {
            return self.active_ballot(hash, now);
        }
        // A promise that the sweep has removed is in `min_ballots` by then.
        let promised = self.ballot(hash);
        promised.max(min_ballot(self.min_ballots.get(slot, hash)))
    }

    /// Refuses, from now on, new writes of a key that are not above `ballot`, and mostly those of its whole slot.
    pub(crate) fn raise_min_ballot(&self, slot: Slot, hash: u64, ballot: Version) {
        self.raise_max_promised(slot, ballot);
        self.min_ballots.raise(slot, hash, ballot.hlc());
    }

    pub(super) fn raise_max_promised(&self, slot: Slot, ballot: Version) {
        self.max_ballot.fetch_max(ballot.hlc().0, Ordering::AcqRel);
        self.max_promised[slot.as_usize()].fetch_max(ballot.hlc().0, Ordering::AcqRel);
    }

    /// Begins to load what [`Self::raise_max_promised`] changes.
    pub(crate) fn prefetch(&self, slot: Slot) {
        prefetch(self.max_promised[slot.as_usize()].as_ptr().cast());
    }

    /// The time of the largest ballot ever promised in a slot, unless the given version is above it.
    pub(crate) fn promised_above(&self, slot: Slot, version: Version) -> Option<Hlc> {
        let promised = Hlc(self.max_promised[slot.as_usize()].load(Ordering::Acquire));
        (promised >= version.hlc() && promised > Hlc::default()).then_some(promised)
    }

    /// Whether this node, in this incarnation or an earlier one, may have promised a ballot of at least `version` in a
    /// slot.
    pub(crate) fn may_have_promised_above(&self, slot: Slot, version: Version) -> bool {
        let earlier = self.global_min_ballot();
        self.promised_above(slot, version).is_some() || earlier >= version.hlc() && earlier > Hlc::default()
    }

    /// Refuses, from now on, new writes in any slot that are not above this time.
    fn raise_global_min_ballot(&self, min_ballot: Hlc) {
        self.max_ballot.fetch_max(min_ballot.0, Ordering::AcqRel);
        self.global_min_ballot.fetch_max(min_ballot.0, Ordering::AcqRel);
    }

    /// The ballot promised for a key, even if that promise has timed out.
    pub(super) fn ballot(&self, hash: u64) -> Option<Version> {
        self.shard(hash).lock().get(hash).map(|promise| promise.ballot)
    }

    /// The ballot below which nothing new is accepted for a key, not even a copy.
    #[inline]
    pub(crate) fn active_ballot(&self, hash: u64, now: UnixMs) -> Option<Version> {
        self.active(hash, now).map(|promise| promise.ballot)
    }

    /// The active promise for a key.
    #[inline]
    pub(crate) fn active(&self, hash: u64, now: UnixMs) -> Option<Promise> {
        match self.unfulfilled.load(Ordering::Relaxed) {
            0 => None,
            _ => self.find_active(hash, now),
        }
    }

    /// The ballot that was promised for a key just now, if it is of another node than the proposer.
    fn recent_ballot(&self, hash: u64, proposer: NodeNumber, now: UnixMs) -> Option<Version> {
        if self.unfulfilled.load(Ordering::Relaxed) == 0 {
            return None;
        }
        let shard = self.shard(hash).lock();
        let promise = shard.get(hash).filter(|promise| promise.ballot.node() != proposer && !promise.is_fulfilled)?;
        (now.0.abs_diff(promise.made_at.0) < promise.timeout_ms / RECENT_DIVISOR).then_some(promise.ballot)
    }

    #[cold]
    fn find_active(&self, hash: u64, now: UnixMs) -> Option<Promise> {
        self.shard(hash).lock().get(hash).filter(|promise| promise.is_active(now))
    }

    /// Adds a promise, whose ballot is larger than any promised before.
    fn insert(&self, hash: u64, promise: Promise, now: UnixMs) {
        let mut shard = self.shard(hash).lock();
        if shard.len() >= SHARD_PROMISES_MAX && shard.get(hash).is_none() {
            self.retain(&mut shard, |promise| promise.is_active(now));
            if shard.len() >= SHARD_PROMISES_MAX {
                self.evict_oldest(&mut shard);
            }
        }
        self.raise_max_promised(promise.slot, promise.ballot);
        let replaced = shard.insert(hash, promise);
        debug_assert!(
            replaced.is_none_or(|old| old.ballot <= promise.ballot) || is_on(Mutation::PromiseIsForgotten),
            "the ballot that is promised for a key never falls"
        );
        self.count.fetch_add(usize::from(replaced.is_none()), Ordering::Relaxed);
        // In this order, the number is never too low.
        if !promise.is_fulfilled {
            self.unfulfilled.fetch_add(1, Ordering::Relaxed);
        }
        replaced.inspect(|old| self.note_end(old));
    }

    fn note_end(&self, promise: &Promise) {
        if !promise.is_fulfilled {
            self.unfulfilled.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Refuses new writes below `ballot` for a key that a transaction in one round has only read. A minimum ballot would do the
    /// same, but also refuse the writes of the slot's other keys that are on their way.
    pub(super) fn insert_fulfilled(&self, slot: Slot, hash: u64, ballot: Version, context: &SlotContext<'_>) {
        if self.ballot(hash) < Some(ballot) && !is_on(Mutation::ReadKeyIsNotPromised) {
            let timeout_ms = context.commit_rules.commit_timeout_ms();
            let promise = Promise {
                ballot,
                newest: ballot,
                slot,
                made_at: context.now,
                timeout_ms,
                is_held: false,
                is_fulfilled: true,
            };
            self.insert(hash, promise, context.now);
        }
    }

    /// Ends the promise to the update under `ballot`, if there is one.
    pub(super) fn remove(&self, hash: u64, ballot: Version, end: PromiseEnd) {
        let mut shard = self.shard(hash).lock();
        if let Some(promise) = shard.get(hash).filter(|promise| promise.ballot == ballot) {
            self.assert_may_end(hash, &promise, end);
            shard.remove(hash);
            self.count.fetch_sub(1, Ordering::Relaxed);
            self.note_end(&promise);
        }
    }

    fn assert_may_end(&self, hash: u64, promise: &Promise, end: PromiseEnd) {
        debug_assert!(
            end == PromiseEnd::Written || self.min_ballots.get(promise.slot, hash) >= promise.ballot.hlc(),
            "a promise that ends without its write leaves a minimum ballot"
        );
        debug_assert!(
            !self.is_above_all(promise.ballot),
            "no write below a promised ballot skips the check of promises"
        );
    }

    /// Turns promises that have timed out into minimum ballots, except those of the `large` transactions.
    pub(crate) fn sweep(&self, large: &[Version], now: UnixMs) {
        self.min_ballots.keep_by_key(!large.is_empty());
        if self.count.load(Ordering::Relaxed) > 0 {
            let is_kept = |promise: &Promise| promise.is_within_timeout(now) || large.contains(&promise.ballot);
            self.shards.iter().for_each(|shard| self.retain(&mut shard.lock(), is_kept));
        }
    }

    /// Ends the oldest promises. An update that is still under way begins again. Most promises of that age were not
    /// used: a DEL of a missing key gets a promise and writes nothing.
    #[cold]
    fn evict_oldest(&self, shard: &mut PromiseTable) {
        let age = |promise: &Promise| (promise.made_at, promise.ballot);
        let mut ages: Vec<_> = shard.promises().map(|promise| age(&promise)).collect();
        let (_, &mut first_kept, _) = ages.select_nth_unstable(EVICTION_BATCH);
        self.retain(shard, |promise| age(promise) >= first_kept);
    }

    /// Turns all other promises into minimum ballots.
    fn retain(&self, shard: &mut PromiseTable, is_kept: impl Fn(&Promise) -> bool) {
        let before = shard.len();
        shard.retain(|hash, promise| {
            let is_kept = is_kept(promise);
            if !is_kept {
                self.raise_min_ballot(promise.slot, hash, promise.ballot);
                self.assert_may_end(hash, promise, PromiseEnd::Unused);
                self.note_end(promise);
            }
            is_kept
        });
        self.count.fetch_sub(before - shard.len(), Ordering::Relaxed);
    }

    fn shard(&self, hash: u64) -> &Mutex<PromiseTable> {
        &self.shards[usize::from(hash.to_le_bytes()[7]) % SHARDS]
    }
}

/// The smallest version above this time; `None` if it is 0.
fn min_ballot(time: Hlc) -> Option<Version> {
    (time > Hlc::default()).then(|| Version::new(time.next(), NodeNumber(0), Incarnation::default()))
}

impl SlotTable {
    /// The version of a key's newest record if that is unread and a node other than the proposer may still revert it.
    fn unstable_version(&self, key: HashedKey<'_>, proposer: NodeNumber, context: &SlotContext<'_>) -> Option<Version> {
        let newest = self.newest(key).filter(|shown| !shown.is_observed() && shown.version().node() != proposer)?;
        self.pending.has_uncommitted(key.hash, newest.version(), context).then(|| newest.version())
    }

    /// Whether `version` is here, or was and has not been reverted, as far as that is remembered.
    pub(crate) fn has_accepted(&self, key: HashedKey<'_>, version: Version) -> bool {
        self.version_of(key) == version || self.pending.entry(key.hash, version).is_some()
    }

    /// As [`Self::has_accepted`], for the write of an update. A copy that has come below a newer record does not count: that
    /// record may be the write of another update, which has not seen this one.
    pub(crate) fn has_accepted_update(&self, key: HashedKey<'_>, ballot: Version) -> bool {
        self.version_of(key) == ballot
            || self.pending.entry(key.hash, ballot).is_some_and(|entry| entry.was_newest || entry.is_update)
    }
}

impl LocalKvStore {
    /// Promises to accept nothing new below `ballot` for `key`, and lets `f` see what the key holds, which counts as
    /// read. Without `force`, an unread record that another node may still revert is withheld.
    pub fn prepare<T>(
        &self,
        slot: Slot,
        key: &[u8],
        (ballot, force): (Version, bool),
        now: UnixMs,
        f: impl FnOnce(Lookup<'_>) -> T,
    ) -> PrepareResult<T> {
        let key = self.hashed(key);
        let table = self.slots[slot.as_usize()].lock();
        if let Some(promised) = self.promises.conflict_with(slot, key.hash, ballot, now) {
            return PrepareResult::Conflict(promised);
        }
        if !force && let Some(other) = self.promises.recent_ballot(key.hash, ballot.node(), now) {
            return PrepareResult::Conflict(other);
        }
        if let Some(transaction) = self.intents.conflict(key.hash, ballot) {
            return PrepareResult::Conflict(transaction);
        }
        let newest = table.version_of(key);
        let is_held = self.intents.is_large(ballot);
        let lasts_longer = force && !is_held && self.intents.settles(ballot);
        let factor = if lasts_longer { SETTLING_TIMEOUTS / COMMIT_TIMEOUTS } else { 1 };
        let timeout_ms = self.commit_rules.commit_timeout_ms() * u64::from(factor);
        let promise = Promise { ballot, newest, slot, made_at: now, timeout_ms, is_held, is_fulfilled: false };
        self.promises.insert(key.hash, promise, now);
        // The record is about to change, so it is withheld. The promise lets this replica accept what the others decide.
        if let Some(reserved) = self.promises.reservations.ballot(key.hash) {
            debug_assert!(reserved <= ballot, "nothing is promised below a reservation");
            return PrepareResult::Conflict(reserved);
        }
        match table.unstable_version(key, ballot.node(), &self.context(slot, now)) {
            Some(unstable) if !force => PrepareResult::Unstable(unstable),
            _ => {
                // The record becomes the base of a write at other nodes, or of a delta in a commit record.
                self.require_sync_of_transactions();
                self.require_sync_if_distributed(ballot);
                PrepareResult::Granted(f(table.look_up(key, now)))
            }
        }
    }

    /// Whether an update with a ballot above `version` may have had this node's promise for a key of the slot.
    #[must_use]
    pub fn may_have_promised_above(&self, slot: Slot, version: Version) -> bool {
        self.promises.may_have_promised_above(slot, version)
    }

    /// Refuses, from now on, new writes in any slot that are not above this time: an earlier incarnation of this node
    /// may have promised that.
    pub fn raise_min_ballot(&self, min_ballot: Hlc) {
        self.promises.raise_global_min_ballot(min_ballot);
    }

    /// Keeps of all promises only what a restart would: one minimum ballot for new writes. The others would refuse the copies of a catch-up.
    pub fn forget_promises(&self) {
        let promises = &self.promises;
        promises.raise_global_min_ballot(Hlc(promises.max_ballot.load(Ordering::Acquire)));
        promises.shards.iter().for_each(|shard| promises.retain(&mut shard.lock(), |_| false));
        promises.min_ballots.clear();
    }

    /// The ballot for which a new write of `version`, which is not here yet, has to be refused.
    #[inline]
    pub(crate) fn write_conflict(
        &self,
        slot: Slot,
        hash: u64,
        version: Version,
        context: &SlotContext<'_>,
    ) -> Option<Version> {
        let limit = self.promises.conflict_with(slot, hash, version, context.now)?;
        (!is_on(Mutation::PromiseIsIgnored)).then_some(limit)
    }

    /// Why a copy of `version`, which is not here yet, has to be refused, if it has.
    pub(crate) fn copy_conflict(
        &self,
        (slot, hash): (Slot, u64),
        version: Version,
        origin: CopyOrigin,
        context: &SlotContext<'_>,
    ) -> Option<CopyResult> {
        if self.promises.is_above_all(version) || is_on(Mutation::PromiseIsIgnored) {
            return None;
        }
        if let Some(reserved) = self.promises.reservations.ballot(hash).filter(|&reserved| version < reserved)
            && !self.promises.reservations.contains(hash, version)
        {
            return Some(CopyResult::Conflict(reserved));
        }
        match self.promises.active(hash, context.now) {
            Some(promise) if origin == CopyOrigin::Base(promise.ballot) => None,
            Some(promise) if version < promise.ballot => match origin {
                CopyOrigin::Sent if promise.seems_unused(context.now) => Some(CopyResult::NeedsRefresh(promise.ballot)),
                _ => Some(CopyResult::Conflict(promise.ballot)),
            },
            _ => {
                let limit = self.promises.key_min_ballot(slot, hash, context.now);
                limit.filter(|&limit| version < limit).map(CopyResult::NeedsRefresh)
            }
        }
    }
}
