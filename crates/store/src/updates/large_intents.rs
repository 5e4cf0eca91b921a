//! The intents of large transactions, whose keys arrive in parts (`coordinator/update/two_rounds/proposal/large.rs`).
//!
//! * Until its last part has come, an intent is *incomplete*. It keeps others from the keys that it has, but its transaction writes
//!   nothing before this replica has confirmed all parts. So it is not logged, listed or settled, and a replica simply drops it if
//!   its proposer falls silent.
//! * A large transaction may take long, so its proposer *renews* it. It is abandoned when that has stopped.
//! * Each attempt has a commit record whose key says that it is large. That key stands for all the others when nodes ask each other
//!   to settle it: an intent that has it also has all keys of that attempt.
//! * A node that has learned these keys from an attempt to settle keeps them if the attempt fails. The next one may have to settle
//!   further transactions with it, and needs a node that knows the keys of them all.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ringkv_base::database;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::value::ValueRef;
use ringkv_base::version::Version;

use super::intent_keys::IntentKeys;
use super::intent_lists::Intent;
use super::intents::{Intents, is_commit_record};
use crate::{LocalKvStore, ascending_slots};

/// What the name of a large transaction's commit record begins with. The others begin with a digit.
pub const LARGE_RECORD_PREFIX: &[u8] = b"large:";

/// After its last renewal, a large transaction has as much time as one of so many keys has after its beginning.
const COUNTED_KEYS_MAX: usize = 16_000;

/// Whether this is the key of a large transaction's commit record.
#[must_use]
pub fn is_large_record(key: &[u8]) -> bool {
    is_commit_record(key) && database::name_of(key).starts_with(LARGE_RECORD_PREFIX)
}

/// Where some keys of a large transaction belong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IntentPart {
    /// The version that the transaction is going to write.
    pub ballot: Version,
    /// Whether it settles other transactions.
    pub settles: bool,
    /// How many of its keys were in the parts before this one.
    pub before: usize,
    /// How many keys it has in all.
    pub total: usize,
}

/// What has become of a part.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PartResult {
    /// Its keys are noted. After the last part of a settling transaction, these are the transactions that have keys in common
    /// with it and are not large: each with its ballot, whether it settles others, and its keys.
    Noted(Vec<(Version, bool, Vec<Bytes>)>),
    /// The transaction with this ballot has one of the keys, so this one gets no promise here.
    Conflict(Version),
    /// The parts before it are not here or do not fit it, or it has come before.
    OutOfOrder,
}

/// What only the intent of a large transaction has.
pub(super) struct Large {
    /// How many of its keys have not arrived.
    missing: usize,
    renewed_at: UnixMs,
    /// Once all have: the keys that stand for them, which are its large commit records and the first other key; and their slots.
    pub(super) names: Vec<Bytes>,
    slots: Vec<Slot>,
}

impl Large {
    /// That of a transaction with exactly these keys, if it is large.
    pub(super) fn of_all(keys: &IntentKeys, now: UnixMs) -> Option<Box<Self>> {
        keys.names().any(is_large_record).then(|| Self::complete(keys, now).into())
    }

    fn arriving(missing: usize, now: UnixMs) -> Self {
        Self { missing, renewed_at: now, names: Vec::new(), slots: Vec::new() }
    }

    fn complete(keys: &IntentKeys, now: UnixMs) -> Self {
        let first_other = keys.names().filter(|key| !is_large_record(key)).min();
        let names =
            keys.names().filter(|key| is_large_record(key)).chain(first_other).map(Bytes::copy_from_slice).collect();
        let slots = ascending_slots(keys.names().map(Slot::of_key)).to_vec();
        Self { missing: 0, renewed_at: now, names, slots }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.missing == 0
    }

    /// The beginning and the number of keys that decide when it is abandoned.
    pub(super) fn time_and_keys(&self, keys: usize) -> (UnixMs, usize) {
        (self.renewed_at, (keys + self.missing).min(COUNTED_KEYS_MAX))
    }
}

impl Intents {
    /// Whether a large transaction has begun under this ballot.
    #[inline]
    pub(super) fn is_large(&self, ballot: Version) -> bool {
        self.large_count.load(Ordering::Acquire) > 0
            && self.lists.lock().by_ballot.get(&ballot).is_some_and(|intent| intent.large.is_some())
    }

    /// The ballots of all large transactions.
    pub(crate) fn large_ballots(&self) -> Vec<Version> {
        if self.large_count.load(Ordering::Acquire) == 0 {
            return Vec::new();
        }
        let lists = self.lists.lock();
        lists.by_ballot.iter().filter(|(_, intent)| intent.large.is_some()).map(|(ballot, _)| *ballot).collect()
    }

    /// What `f` makes of each complete intent that has this commit record, and of its part for large transactions.
    fn map_with_record<T>(&self, hash: u64, f: impl Fn(&Intent, &Large) -> T) -> Vec<T> {
        let lists = self.lists.lock();
        let intents = lists.by_key.ballots(hash).iter().map(|ballot| &lists.by_ballot[ballot]);
        intents
            .filter(|intent| intent.is_complete())
            .filter_map(|intent| Some(f(intent, intent.large.as_ref()?)))
            .collect()
    }
}

/// What a store knows of large transactions.
#[derive(Clone, Copy)]
pub struct LargeIntents<'a>(pub(super) &'a LocalKvStore);

impl LargeIntents<'_> {
    /// Notes the next keys of a large transaction, before anything is promised for them.
    pub fn add_part(self, part: IntentPart, keys: impl Iterator<Item = impl AsRef<[u8]>>, now: UnixMs) -> PartResult {
        let IntentPart { ballot, settles, before, total } = part;
        let keys = self.0.intent_keys(keys);
        let Some(missing) = total.checked_sub(before.saturating_add(keys.len())) else { return PartResult::OutOfOrder };
        self.0.promises.min_ballots.keep_by_key(true);
        self.0.intents.change(|lists| {
            match lists.by_ballot.get(&ballot) {
                None if before == 0 => {
                    lists.insert(
                        ballot,
                        Intent::new(IntentKeys::default(), Some(Large::arriving(total, now).into()), settles, now),
                    );
                }
                Some(known) if !known.is_complete() && known.keys.len() == before && known.settles == settles => {}
                _ => return PartResult::OutOfOrder,
            }
            let in_the_way = |hash: &u64| Some(lists.blocking(*hash, ballot).next()?.0);
            let conflict = if settles { None } else { keys.hashes.iter().find_map(in_the_way) };
            lists.by_key.add(ballot, &keys.hashes);
            let Some(intent) = lists.by_ballot.get_mut(&ballot) else { unreachable!("it was found or added") };
            intent.keys.append(&keys);
            intent.large = Some(Large::arriving(missing, now).into());
            intent.refused_for = intent.refused_for.or(conflict);
            lists.assert_exclusive(ballot, before);
            if missing == 0
                && let Some(intent) = lists.by_ballot.get_mut(&ballot)
            {
                intent.large = Some(Large::complete(&intent.keys, now).into());
                intent.keys.hashes.sort_unstable();
                self.0.log_intent(ballot, intent);
            }
            lists.assert_consistent(ballot);
            let intent = &lists.by_ballot[&ballot];
            let is_met =
                |other: &Intent| other.large.is_none() && other.keys.hashes.iter().any(|hash| intent.has(*hash));
            let met = lists.by_ballot.iter().filter(|(_, other)| settles && missing == 0 && is_met(other));
            let met = met.map(|(ballot, other)| (*ballot, other.settles, other.keys.to_vec()));
            intent.refused_for.map_or_else(|| PartResult::Noted(met.collect()), PartResult::Conflict)
        })
    }

    /// Whether there is one.
    pub fn any(self) -> bool {
        self.0.intents.large_count.load(Ordering::Acquire) > 0
    }

    /// Whether one has this ballot.
    pub fn contains(self, ballot: Version) -> bool {
        self.0.intents.is_large(ballot)
    }

    /// How many keys all transactions have, whether they are large or not.
    pub fn total_keys(self) -> usize {
        self.0.intents.key_count.load(Ordering::Relaxed)
    }

    /// The size of the commit records of large transactions that this store has in memory. No slot may be locked.
    pub fn record_bytes(self, now: UnixMs) -> usize {
        if !self.any() {
            return 0;
        }
        let lists = self.0.intents.lists.lock();
        let names = lists.by_ballot.values().filter_map(|intent| intent.large.as_ref()).flat_map(|large| &large.names);
        // An attempt to settle has the record of the transaction that it settles, too.
        let names: BTreeSet<Bytes> = names.filter(|name| is_large_record(name)).cloned().collect();
        drop(lists);
        let records = names.iter().filter_map(|name| self.0.peek(Slot::of_key(name), name, now));
        let in_memory = records.filter(|record| record.unloaded().is_none());
        in_memory.filter_map(|record| record.value().map(ValueRef::byte_len)).sum()
    }

    /// Notes that the proposer of a large transaction is still at work.
    pub fn renew(self, ballot: Version, now: UnixMs) {
        if let Some(Intent { large: Some(large), .. }) = self.0.intents.lists.lock().by_ballot.get_mut(&ballot) {
            large.renewed_at = now;
        }
    }

    /// When the last one that has this key was renewed.
    pub fn renewed_at(self, key: &[u8]) -> Option<UnixMs> {
        let lists = self.0.intents.lists.lock();
        lists.standing(self.0.hashed(key).hash).filter_map(|(_, intent)| Some(intent.large.as_ref()?.renewed_at)).max()
    }

    /// Forgets the incomplete intents that `is_abandoned` names, by ballot, beginning and number of keys.
    pub fn drop_incomplete(self, is_abandoned: impl Fn(Version, UnixMs, usize) -> bool) {
        for ballot in self.0.intents.large_ballots() {
            self.0.intents.change(|lists| {
                let is_dropped = |intent: &Intent| !intent.is_complete() && intent.is_left(ballot, &is_abandoned);
                lists.by_ballot.get(&ballot).is_some_and(is_dropped).then(|| lists.remove(ballot))
            });
        }
    }

    /// Whether this is an attempt to settle, and no other intent here has the keys of one of its large transactions.
    pub fn is_needed_to_settle(self, ballot: Version) -> bool {
        if !self.any() {
            return false;
        }
        let lists = self.0.intents.lists.lock();
        let Some(Intent { settles: true, large: Some(large), .. }) = lists.by_ballot.get(&ballot) else { return false };
        let is_known = |record| lists.standing(record).any(|(other, intent)| other != ballot && intent.is_complete());
        large.names.iter().any(|name| is_large_record(name) && !is_known(self.0.hashed(name).hash))
    }

    /// The keys that the commit record of a large transaction stands for; `None` if its intent is not here.
    #[must_use]
    pub fn keys_of(self, record: &[u8]) -> Option<Vec<Bytes>> {
        let keys = self.0.intents.map_with_record(self.0.hashed(record).hash, |intent, _| intent.keys.to_vec());
        (!keys.is_empty()).then(|| keys.into_iter().flatten().collect())
    }

    /// How many keys that returns.
    #[must_use]
    pub fn key_count_of(self, record: &[u8]) -> usize {
        self.0.intents.map_with_record(self.0.hashed(record).hash, |intent, _| intent.keys.len()).into_iter().sum()
    }

    /// The slots of these keys.
    #[must_use]
    pub fn slots_of(self, record: &[u8]) -> Option<Vec<Slot>> {
        let slots = self.0.intents.map_with_record(self.0.hashed(record).hash, |_, large| large.slots.clone());
        (!slots.is_empty()).then(|| slots.concat())
    }
}
