//! Intents: the keys of transactions that may not be decided yet.
//!
//! A transaction is an update that writes several keys, and all or none of these writes must take effect, even if its
//! proposer dies when only some replicas have them. Each replica stores them in one step (`accept.rs`), but that is not
//! enough: a later update of one key might ask replicas that have the write and so complete it, and an update of
//! another key ask replicas that lack it, and overwrite it.
//!
//! So a replica notes all keys of a transaction before it promises anything to it: the *intent*. Until the intent is
//! resolved,
//!
//! * the replica promises nothing for these keys to another update. Two quorums of promises meet, so no update misses
//!   the intent.
//! * it gives no other node a record that the transaction has written, since a copy would spread one key alone. A read may count
//!   it, though, unless the transaction is distributed: W replicas that hold one of its writes hold them all, which decides it.
//! * it stores a newer plain write of these keys, but *defers* its ack, and gives that record to no other node either. The
//!   write comes after the transaction, so it must not take effect while the transaction's own writes may still be missing.
//!   Every quorum meets that of the promises. Refusing the write would do as well, but it would have to be reverted where it
//!   was stored, which a read prevents; and it could be refused again and again.
//!
//! A transaction that meets another one's intent gets no promise from that replica for any key. So its own intent need not be
//! in anybody's way there, and clients that try again and again do not keep the other one from being settled. Such a *refused*
//! intent stands for no write, so it is neither logged nor given to other nodes, and is dropped when its attempt is over.
//!
//! A node that catches up gets such records all the same, and the intents with them: it counts only when it has both.
//!
//! The proposer resolves the intent once all or none of the writes are certain to stay. If it does not, because it is
//! dead or does not know, the transaction is *settled*: a transaction of the same keys writes each of them again as a
//! quorum shows it, under a larger ballot. As a replica has all writes or none, and promises the new ballot for all
//! keys, the result is complete or as it was before. Only a settling transaction may override an intent, and only if it
//! has all of its keys.
//!
//! If some keys of a distributed transaction have no quorum, but its commit record has, the others are settled and
//! *released* from its intents. The keys that are left may then be behind a transaction that has taken effect, so no
//! record of them is given away, listed or counted once such an intent is *overdue*.
//!
//! The intent of a group in one round *admits* the later groups in one round of the same process, which may be its children.
//! Their intents then stand side by side, and are settled together.
//!
//! The intent of a large transaction arrives in parts: see `large_intents.rs`.
//!
//! There are no more intents than transactions that their proposers have in flight, and those that are about to be
//! settled. An attempt to settle that gets its promises and then misses its acks leaves one more; the next one waits for it
//! to be abandoned.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use fnv::FnvHashSet;
use foldhash::fast::SeedableRandomState;
use parking_lot::Mutex;
use ringkv_base::database::Database;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;

use super::intent_keys::IntentKeys;
use super::intent_lists::{Intent, IntentLists};
use super::large_intents::{Large, LargeIntents};
use crate::changes::capture::TransactionWrite;
use crate::changes::entry::Entry;
use crate::records::record::StoredRecord;
use crate::records::slot_table::{HashedKey, found};
use crate::writes::commit::hash;
use crate::{LocalKvStore, Lookup, ascending_slots};

/// One search for abandoned transactions ends with the one with which it has so many keys.
const ABANDONED_KEYS_MAX: usize = 4096;

/// The intents of one node.
#[derive(Default)]
pub(crate) struct Intents {
    /// How many there are, so that without transactions nothing is locked.
    count: AtomicUsize,
    /// How many of them are large.
    pub(super) large_count: AtomicUsize,
    /// How many keys they have.
    pub(super) key_count: AtomicUsize,
    pub(super) lists: Mutex<IntentLists>,
}

/// The intents of a store, for an observer of its changes.
pub(crate) struct SharedIntents {
    intents: Arc<Intents>,
    /// The store's hash function, by which intents are found.
    hash_state: SeedableRandomState,
}

impl SharedIntents {
    pub(crate) fn of(store: &LocalKvStore) -> Self {
        Self { intents: Arc::clone(&store.intents), hash_state: store.hash_state.clone() }
    }

    /// Describes a record that is being stored, if its key has an intent.
    pub(crate) fn transaction_write(&self, record: &StoredRecord) -> Option<TransactionWrite> {
        if !self.intents.may_exist() {
            return None;
        }
        let key_hash = hash(&self.hash_state, record.key());
        let lists = self.intents.lists.lock();
        let ballots @ [_, ..] = lists.by_key.ballots(key_hash) else { return None };
        let version = record.version();
        let is_ballot = ballots.contains(&version) && !lists.by_ballot[&version].settles;
        Some(TransactionWrite { version, is_ballot })
    }
}

/// What a reader may do with a record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Copy,
    /// It only counts the replicas that hold it.
    Count,
}

/// Whether this is the key of a commit record.
#[must_use]
pub fn is_commit_record(key: &[u8]) -> bool {
    Database::of(key) == Database::INTERNAL
}

/// What the disk has of an intent.
fn entry_of(ballot: Version, intent: &Intent) -> Entry<'_> {
    Entry::Intent { ballot, settles: intent.settles, keys: intent.keys.encoded() }
}

impl Intents {
    /// Whether there may be any.
    #[inline]
    fn may_exist(&self) -> bool {
        self.count.load(Ordering::Acquire) > 0
    }

    pub(super) fn change<T>(&self, act: impl FnOnce(&mut IntentLists) -> T) -> T {
        let mut lists = self.lists.lock();
        let result = act(&mut lists);
        debug_assert!(
            !lists.by_ballot.is_empty() || lists.by_key.len() == 0 && lists.large_count == 0,
            "nothing is left of intents that have ended"
        );
        self.count.store(lists.by_ballot.len(), Ordering::Release);
        self.key_count.store(lists.by_key.len(), Ordering::Relaxed);
        self.large_count.store(lists.large_count, Ordering::Release);
        result
    }

    /// The ballot of a transaction that keeps an update under `ballot` from this key.
    pub(crate) fn conflict(&self, hash: u64, ballot: Version) -> Option<Version> {
        if !self.may_exist() || is_on(Mutation::IntentIsIgnored) {
            return None;
        }
        let lists = self.lists.lock();
        let refused_for = lists.by_ballot.get(&ballot).and_then(|own| own.refused_for);
        lists.blocking(hash, ballot).map(|(other, _)| other).max().or(refused_for)
    }

    /// Whether no transaction keeps a group in one round under `ballot` from this key.
    pub(super) fn admit_in_one_round(&self, hash: u64, ballot: Version) -> bool {
        if !self.may_exist() || is_on(Mutation::IntentIsIgnored) {
            return true;
        }
        let lists = self.lists.lock();
        lists.by_ballot.get(&ballot).is_none_or(|own| own.refused_for.is_none())
            && lists.blocking(hash, ballot).all(|(other, intent)| intent.admits(other, ballot))
    }

    /// Whether a transaction that settles others has begun under this ballot.
    pub(super) fn settles(&self, ballot: Version) -> bool {
        self.may_exist() && self.lists.lock().by_ballot.get(&ballot).is_some_and(|intent| intent.settles)
    }

    /// Whether the record of `version` must not be used so.
    #[cold]
    fn withhold(
        &self,
        key: HashedKey<'_>,
        version: Version,
        purpose: Purpose,
        request_timeout_ms: u64,
        now: UnixMs,
    ) -> bool {
        let lists = self.lists.lock();
        let ballots @ [_, ..] = lists.by_key.ballots(key.hash) else { return false };
        // A replica that has a child has its ancestors, so W replicas that hold it have decided these, too.
        let is_counted_child =
            purpose == Purpose::Count && ballots.contains(&version) && lists.by_ballot[&version].admits_children;
        let is_in_doubt = |(ballot, intent): (Version, &Intent)| {
            let is_ancestor = is_counted_child && intent.admits(ballot, version);
            ballot < version && !is_ancestor && !is_on(Mutation::DeferredWriteIsRead)
                || intent.is_overdue(request_timeout_ms, now) && !is_on(Mutation::OverdueKeyIsRead)
        };
        let may_count = || purpose == Purpose::Count && lists.by_ballot[&version].is_accepted_whole();
        ballots.contains(&version) && !may_count() && !is_on(Mutation::UndecidedIsCopied)
            || lists.standing(key.hash).any(is_in_doubt) && !is_commit_record(key.bytes)
    }
}

impl LocalKvStore {
    /// Notes the keys of a transaction, before anything is promised to it.
    pub fn begin_transaction(
        &self,
        ballot: Version,
        keys: impl Iterator<Item = impl AsRef<[u8]>>,
        settles: bool,
        now: UnixMs,
    ) {
        self.add_intent(ballot, self.new_intent(keys, settles, now));
    }

    /// Notes the keys of a transaction in one round, before they are reserved or written.
    pub fn begin_in_one_round(&self, ballot: Version, keys: impl Iterator<Item = impl AsRef<[u8]>>, now: UnixMs) {
        self.add_intent(ballot, Intent { admits_children: true, ..self.new_intent(keys, false, now) });
    }

    /// Notes that this node has given up its transaction in one round. Its later groups have to wait until that is settled.
    pub fn abandon_in_one_round(&self, ballot: Version) {
        if let Some(intent) = self.intents.lists.lock().by_ballot.get_mut(&ballot) {
            intent.admits_children &= is_on(Mutation::AbandonedIntentAdmitsChildren);
        }
    }

    /// Notes a transaction from the disk or from another replica, which may have promises already.
    pub fn restore_transaction(
        &self,
        ballot: Version,
        keys: impl Iterator<Item = impl AsRef<[u8]>>,
        settles: bool,
        now: UnixMs,
    ) {
        self.add_intent(ballot, Intent { is_restored: true, ..self.new_intent(keys, settles, now) });
    }

    pub(super) fn intent_keys(&self, names: impl Iterator<Item = impl AsRef<[u8]>>) -> IntentKeys {
        IntentKeys::new(names, |name| self.hashed(name).hash)
    }

    fn new_intent(&self, keys: impl Iterator<Item = impl AsRef<[u8]>>, settles: bool, now: UnixMs) -> Intent {
        let keys = self.intent_keys(keys);
        let large = Large::of_all(&keys, now);
        Intent::new(keys, large, settles, now)
    }

    fn add_intent(&self, ballot: Version, mut intent: Intent) {
        self.intents.change(|lists| {
            let known = lists.remove(ballot);
            let is_rival =
                |(other, theirs): &(Version, &Intent)| !intent.admits_children || !theirs.admits(*other, ballot);
            let rival_at = |hash: &u64| Some(lists.blocking(*hash, ballot).find(is_rival)?.0);
            intent.refused_for = match &known {
                _ if intent.settles || intent.is_restored => None,
                Some(known) => known.refused_for,
                // The order of the hashes differs in each process, and must not decide.
                None => intent.keys.hashes.iter().filter_map(rival_at).min(),
            };
            self.insert_intent(lists, ballot, intent);
            if known.is_none() {
                lists.assert_exclusive(ballot, 0);
            }
        });
    }

    fn insert_intent(&self, lists: &mut IntentLists, ballot: Version, intent: Intent) {
        self.log_intent(ballot, &intent);
        lists.insert(ballot, intent);
    }

    pub(super) fn log_intent(&self, ballot: Version, intent: &Intent) {
        debug_assert!(intent.is_complete(), "only a complete intent is logged");
        if let Some(journal) = self.journal()
            && intent.refused_for.is_none()
        {
            journal.append(&entry_of(ballot, intent));
            if intent.is_distributed {
                journal.require_sync_of_step();
            }
        }
    }

    /// Makes replies wait until all transactions so far are on disk. Call it before a record is copied to another node, or
    /// becomes the base of a write there. Otherwise a power cut could leave that node with the only part of a transaction.
    pub fn require_sync_of_transactions(&self) {
        if let Some(journal) = self.journal() {
            journal.require_sync_of_transactions();
        }
    }

    /// Makes replies wait until all changes so far are on disk, if `ballot` is that of a distributed transaction.
    pub(super) fn require_sync_if_distributed(&self, ballot: Version) {
        if let Some(journal) = self.journal()
            && self.intents.may_exist()
            && self.intents.lists.lock().by_ballot.get(&ballot).is_some_and(|intent| intent.is_distributed)
        {
            journal.require_sync_of_step();
        }
    }

    /// What only large transactions need.
    #[must_use]
    pub fn large_intents(&self) -> LargeIntents<'_> {
        LargeIntents(self)
    }

    /// Whether any transaction may be undecided here.
    #[inline]
    #[must_use]
    pub fn has_intents(&self) -> bool {
        self.intents.may_exist()
    }

    /// Whether the ack of a plain write or a copy, which has been stored, waits for an older transaction of its key. A
    /// transaction deletes its own commit record by a plain write.
    #[must_use]
    pub fn defers(&self, key: &[u8], version: Version) -> bool {
        let hash = self.hashed(key).hash;
        !is_commit_record(key) && self.intents.lists.lock().standing(hash).any(|(ballot, _)| ballot < version)
    }

    /// Whether a transaction of this key has begun at least `age_ms` ago.
    #[must_use]
    pub fn has_old_intent(&self, key: &[u8], age_ms: u64, now: UnixMs) -> bool {
        let (hash, lists) = (self.hashed(key).hash, self.intents.lists.lock());
        let mut ballots = lists.by_key.ballots(hash).iter();
        ballots.any(|ballot| now.0.abs_diff(lists.by_ballot[ballot].begun_at.0) >= age_ms)
    }

    /// The slots in which a key has an overdue intent, in ascending order. Their keys must not be listed or counted.
    pub fn overdue_slots(&self, now: UnixMs) -> Vec<Slot> {
        if !self.intents.may_exist() || is_on(Mutation::OverdueKeyIsRead) {
            return Vec::new();
        }
        let timeout_ms = self.commit_rules.commit_timeout_ms() / 2;
        let lists = self.intents.lists.lock();
        let overdue = lists.undecided().filter(|(_, intent)| intent.is_overdue(timeout_ms, now));
        let keys = overdue.flat_map(|(_, intent)| intent.keys.names()).filter(|key| !is_commit_record(key));
        ascending_slots(keys.map(Slot::of_key)).into_vec()
    }

    /// Whether each of these keys has an intent.
    pub fn has_intents_of_all(&self, keys: &[Bytes]) -> bool {
        let lists = self.intents.lists.lock();
        keys.iter().all(|key| !lists.by_key.ballots(self.hashed(key).hash).is_empty())
    }

    /// Whether a transaction has begun under this ballot.
    #[must_use]
    pub fn is_transaction(&self, ballot: Version) -> bool {
        self.intents.lists.lock().by_ballot.contains_key(&ballot)
    }

    /// Whether the transaction under this ballot settles others, or is not known here.
    pub fn may_settle(&self, ballot: Version) -> bool {
        self.intents.lists.lock().by_ballot.get(&ballot).is_none_or(|intent| intent.settles)
    }

    /// Forgets a transaction of which all or no writes are certain to stay. If `has_settled`, they stay and are newer
    /// than those of the transactions that it was to settle, so that these are forgotten as well. Before that is certain
    /// they are not: it might be reverted.
    pub fn resolve_transaction(&self, ballot: Version, has_settled: bool) {
        if !self.intents.may_exist() {
            return;
        }
        self.intents.change(|lists| {
            if let Some(journal) = self.journal() {
                // An intent that a restart brings back is settled.
                journal.append_optional(&Entry::Resolved { ballot, has_settled });
            }
            let Some(intent) = lists.remove(ballot) else { return };
            self.note_end(&intent);
            if has_settled {
                lists.remove_settled(ballot, &intent);
            }
        });
    }

    /// Makes the keys of an intent young. Its writes may have been here for long, but only now are those of other
    /// nodes, too.
    #[inline]
    fn note_end(&self, intent: &Intent) {
        let young_keys = &self.observers().young_keys;
        if young_keys.is_in_use() && !is_on(Mutation::ResolvedKeysAreOld) {
            match intent.large {
                Some(_) => young_keys.note_all_keys(),
                None => intent.keys.names().for_each(|key| young_keys.note_key(key)),
            }
        }
    }

    /// Forgets a transaction that has settled others for these of their keys, and takes the keys out of their intents.
    pub fn release_keys<'k>(&self, ballot: Version, keys: impl Iterator<Item = &'k [u8]>) {
        let released: FnvHashSet<u64> = keys.map(|key| self.hashed(key).hash).collect();
        let log_resolved =
            |ballot| self.journal().map(|log| log.append(&Entry::Resolved { ballot, has_settled: false }));
        self.intents.change(|lists| {
            let Some(settling) = lists.remove(ballot) else { return };
            self.note_end(&settling);
            for (other, mut intent) in lists.remove_settled(ballot, &settling) {
                let left = intent.keys.names().filter(|key| !released.contains(&self.hashed(key).hash));
                intent.keys = self.intent_keys(left);
                if intent.keys.names().all(is_commit_record) {
                    log_resolved(other);
                } else {
                    self.insert_intent(lists, other, intent);
                }
            }
            // What one intent knows of another may be out of date.
            for other in lists.sharing_keys_with(&settling) {
                lists.by_ballot[&other].covered.take();
                lists.by_ballot[&other].reported.take();
            }
            log_resolved(ballot);
        });
    }

    /// The keys that have to be settled before an update under `ballot` may have this one: those of all transactions in
    /// its way that `is_abandoned` names, by ballot, beginning and number of keys. `None` if they were just returned.
    #[must_use]
    pub fn keys_to_settle(
        &self,
        key: &[u8],
        ballot: Version,
        is_abandoned: impl Fn(Version, UnixMs, usize) -> bool,
        now: UnixMs,
    ) -> Option<Vec<Bytes>> {
        if !self.intents.may_exist() {
            return None;
        }
        let lists = self.intents.lists.lock();
        let own = lists.by_ballot.get(&ballot).filter(|own| own.settles && own.is_complete());
        let abandoned = lists.blocking(self.hashed(key).hash, ballot);
        // Two that settle others would keep each other from it.
        let abandoned: Vec<_> = abandoned
            .filter(|(other, intent)| {
                own.is_some() && intent.settles && intent.is_complete() || lists.needs_settling(*other, &is_abandoned)
            })
            .collect();
        let is_new =
            |asking: &Intent| asking.reported.borrow_mut().insert(abandoned.iter().map(|(other, _)| *other).collect());
        let is_due = abandoned.iter().any(|(_, intent)| own.is_some() || intent.may_be_reported(now));
        if !is_due || !lists.by_ballot.get(&ballot).is_none_or(is_new) {
            return None;
        }
        for (_, intent) in &abandoned {
            intent.note_report(now);
        }
        // A transaction that settles others has met one that has more keys: both are settled together.
        let added = abandoned.iter().flat_map(|(_, intent)| intent.keys_to_add(own, |key| self.hashed(key).hash));
        Some(added.chain(own.into_iter().flat_map(Intent::keys_to_settle)).collect())
    }

    /// Whether `is_abandoned` names a transaction of this key, and all that have begun to settle it.
    #[must_use]
    pub fn needs_settling(&self, key: &[u8], is_abandoned: impl Fn(Version, UnixMs, usize) -> bool) -> bool {
        let hash = self.hashed(key).hash;
        let lists = self.intents.lists.lock();
        lists.standing(hash).any(|(ballot, _)| lists.needs_settling(ballot, &is_abandoned))
    }

    /// The ballot of the newest attempt to settle all these keys that `is_abandoned` does not name.
    pub fn running_settlement(
        &self,
        keys: &[Bytes],
        is_abandoned: impl Fn(Version, UnixMs, usize) -> bool,
    ) -> Option<Version> {
        let lists = self.intents.lists.lock();
        let ballots_of = |key: &Bytes| lists.by_key.ballots(self.hashed(key).hash);
        let is_running = |ballot: &Version| {
            let intent = &lists.by_ballot[ballot];
            intent.settles
                && !intent.is_left(*ballot, &is_abandoned)
                && keys.iter().all(|key| ballots_of(key).contains(ballot))
        };
        ballots_of(keys.first()?).iter().copied().filter(is_running).max()
    }

    /// All transactions that may not be decided: the ballot, whether it settles others, and the keys.
    #[must_use]
    pub fn undecided_transactions(&self) -> Vec<(Version, bool, Vec<Bytes>)> {
        let lists = self.intents.lists.lock();
        lists.undecided().map(|(ballot, intent)| (ballot, intent.settles, intent.keys.to_vec())).collect()
    }

    /// Appends their entries for a snapshot.
    pub(crate) fn encode_intents(&self, out: &mut Vec<u8>) {
        self.intents.lists.lock().undecided().for_each(|(ballot, intent)| entry_of(ballot, intent).encode(out));
    }

    /// The ballots of all intents, in order.
    pub fn intent_ballots(&self) -> Vec<Version> {
        let mut ballots: Vec<_> = self.intents.lists.lock().by_ballot.keys().copied().collect();
        ballots.sort_unstable();
        ballots
    }

    /// Drops the refused intents that their proposers' watermarks have passed.
    pub fn drop_refused_intents(&self) {
        if !self.intents.may_exist() {
            return;
        }
        self.intents.change(|lists| {
            let refused =
                lists.by_ballot.iter().filter(|(_, intent)| intent.refused_for.is_some()).map(|(ballot, _)| *ballot);
            let ended: Vec<Version> =
                refused.filter(|&ballot| self.commit_rules.watermarks.is_committed(ballot)).collect();
            for ballot in ended {
                lists.remove(ballot);
            }
        });
    }

    /// The keys of transactions that `is_abandoned` names, by ballot, beginning and number of keys. If they are many, the
    /// transactions take turns, or asking for them would leave no time to settle them.
    #[must_use]
    pub fn abandoned_transactions(
        &self,
        is_abandoned: impl Fn(Version, UnixMs, usize) -> bool,
        now: UnixMs,
    ) -> Vec<Vec<Bytes>> {
        if !self.intents.may_exist() {
            return Vec::new();
        }
        let lists = self.intents.lists.lock();
        let mut abandoned: Vec<_> =
            lists.by_ballot.iter().filter(|(ballot, _)| lists.needs_settling(**ballot, &is_abandoned)).collect();
        abandoned.sort_unstable_by_key(|(ballot, intent)| (intent.reported_at.get(), **ballot));
        let mut found = Vec::new();
        let mut key_count = 0;
        for (_, intent) in abandoned.into_iter().filter(|(_, intent)| !lists.is_behind_another(intent)) {
            let keys = intent.keys_to_settle();
            intent.note_report(now);
            key_count += keys.len();
            found.push(keys);
            if key_count >= ABANDONED_KEYS_MAX {
                break;
            }
        }
        found
    }

    /// As [`Self::read`], for a caller that may copy the record to other nodes. Eviction notes the read if it `is_use`.
    ///
    /// # Errors
    /// The version of the record, if it depends on a transaction that may not be decided.
    pub fn read_decided<T>(
        &self,
        slot: Slot,
        key: &[u8],
        is_use: bool,
        now: UnixMs,
        f: impl FnOnce(Lookup<'_>) -> T,
    ) -> Result<T, Version> {
        self.read_for(Purpose::Copy, is_use, slot, key, now, f)
    }

    /// As [`Self::read_decided`], for a caller that relies on the record only if W replicas hold it, and copies it nowhere.
    /// Unless the read `is_use`, it does not keep the key from being evicted.
    #[inline]
    pub fn read_accepted<T>(
        &self,
        slot: Slot,
        key: &[u8],
        is_use: bool,
        now: UnixMs,
        f: impl FnOnce(Lookup<'_>) -> T,
    ) -> Option<T> {
        self.read_for(Purpose::Count, is_use, slot, key, now, f).ok()
    }

    /// As [`Self::read_accepted`], for the record of `version` if that lies below a newer one, for which it may be restored.
    pub fn read_replaced<T>(
        &self,
        slot: Slot,
        key: &[u8],
        version: Version,
        now: UnixMs,
        f: impl FnOnce(Lookup<'_>) -> T,
    ) -> Option<T> {
        let table = self.slots[slot.as_usize()].lock();
        let record = table.pending.undo_of(key, version).filter(|record| record.unloaded().is_none())?;
        let timeout_ms = self.commit_rules.commit_timeout_ms() / 2;
        if self.intents.withhold(self.hashed(key), version, Purpose::Count, timeout_ms, now) {
            return None;
        }
        record.mark_observed();
        Some(f(found(record, now)))
    }

    #[inline]
    fn read_for<T>(
        &self,
        purpose: Purpose,
        is_use: bool,
        slot: Slot,
        key: &[u8],
        now: UnixMs,
        f: impl FnOnce(Lookup<'_>) -> T,
    ) -> Result<T, Version> {
        let key = self.hashed(key);
        let table = self.slots[slot.as_usize()].lock();
        if self.intents.may_exist() {
            let version = table.newest(key).map(StoredRecord::version).unwrap_or_default();
            if self.intents.withhold(key, version, purpose, self.commit_rules.commit_timeout_ms() / 2, now) {
                return Err(version);
            }
        }
        Ok(f(if is_use { table.look_up(key, now) } else { table.look_up_without_use(key, now) }))
    }
}
