//! The tables of intents: which transactions have a key, and which of them override which. `intents.rs` has the rules.

use std::cell::{Cell, RefCell};

use bytes::Bytes;
use fnv::FnvHashSet;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;

use super::FixedMap;
use super::intent_keys::{IntentIndex, IntentKeys};
use super::intents::is_commit_record;
use super::large_intents::{Large, is_large_record};

/// The intents of a node, by ballot and by key.
#[derive(Default)]
pub(super) struct IntentLists {
    pub(super) by_ballot: FixedMap<Version, Intent>,
    pub(super) by_key: IntentIndex,
    pub(super) large_count: usize,
}

/// The keys of an intent are returned to be settled again only after a millisecond for each so many of them.
const REPORTED_KEYS_PER_MS: usize = 4;
/// However few they are, that pause begins at a millisecond and doubles each time, up to this.
const REPORT_PAUSE_MS_MAX: u8 = 32;

/// The keys of one transaction.
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct Intent {
    pub(super) keys: IntentKeys,
    /// Set if the transaction is large.
    pub(super) large: Option<Box<Large>>,
    /// Whether the transaction settles others.
    pub(super) settles: bool,
    pub(super) begun_at: UnixMs,
    /// Whether it is from the disk or another replica, and so may have begun at any time before.
    pub(super) is_restored: bool,
    /// Whether a commit record is among its keys.
    pub(super) is_distributed: bool,
    /// Whether it is of a group in one round that may have children. Only its proposer knows if it has given that up.
    pub(super) admits_children: bool,
    /// The transaction that was in its way when it began. Then it gets no promise here, and is in nobody's way.
    pub(super) refused_for: Option<Version>,
    /// Whether it covers the intents that it has met. Each of its keys asks, and an answer takes a look at all of theirs.
    pub(super) covered: RefCell<FixedMap<Version, bool>>,
    /// The sets of intents in its way whose keys were returned to be settled, which for the same reason happens once.
    pub(super) reported: RefCell<FnvHashSet<Vec<Version>>>,
    /// When its own keys were last returned to be settled.
    pub(super) reported_at: Cell<Option<UnixMs>>,
    /// The shortest time from then until they are returned again.
    pub(super) report_pause_ms: Cell<u8>,
}

impl Intent {
    /// The intent of a transaction that begins now.
    pub(super) fn new(keys: IntentKeys, large: Option<Box<Large>>, settles: bool, now: UnixMs) -> Self {
        let is_distributed = keys.names().any(is_commit_record);
        Self {
            keys,
            large,
            settles,
            begun_at: now,
            is_restored: false,
            is_distributed,
            admits_children: false,
            refused_for: None,
            covered: RefCell::default(),
            reported: RefCell::default(),
            reported_at: Cell::default(),
            report_pause_ms: Cell::default(),
        }
    }

    /// Whether its keys may be returned to be settled. That takes time for each key, and each request that meets one of them asks.
    pub(super) fn may_be_reported(&self, now: UnixMs) -> bool {
        let keys = self.large.as_ref().map_or(self.keys.len(), |large| large.names.len());
        let pause_ms = (keys / REPORTED_KEYS_PER_MS).max(self.report_pause_ms.get().into());
        self.reported_at.get().is_none_or(|at| now.0.abs_diff(at.0) >= pause_ms as u64)
    }

    /// Notes that its keys are returned to be settled.
    pub(super) fn note_report(&self, now: UnixMs) {
        self.reported_at.set(Some(now));
        self.report_pause_ms.update(|pause_ms| (2 * pause_ms).clamp(1, REPORT_PAUSE_MS_MAX));
    }

    /// Whether this replica has all writes of the transaction if it has one.
    pub(super) fn is_accepted_whole(&self) -> bool {
        (!self.is_distributed && self.large.is_none() || is_on(Mutation::DistributedWriteIsRead))
            && !self.settles
            && !self.is_restored
            && self.refused_for.is_none()
    }

    /// Whether this intent, whose ballot is `own`, is not in the way of a group in one round under `ballot`.
    pub(super) fn admits(&self, own: Version, ballot: Version) -> bool {
        self.admits_children && own < ballot && own.writer_id() == ballot.writer_id()
    }

    /// Whether all its keys have arrived.
    pub(super) fn is_complete(&self) -> bool {
        self.large.as_deref().is_none_or(Large::is_complete)
    }

    /// Whether `is_abandoned` names it, by ballot, beginning and number of keys.
    pub(super) fn is_left(&self, ballot: Version, is_abandoned: impl Fn(Version, UnixMs, usize) -> bool) -> bool {
        let (since, keys) = match &self.large {
            Some(large) => large.time_and_keys(self.keys.len()),
            None => (self.begun_at, self.keys.len()),
        };
        is_abandoned(ballot, since, keys)
    }

    /// The keys by which it is to be settled. A few stand for all those of a large transaction.
    pub(super) fn keys_to_settle(&self) -> Vec<Bytes> {
        self.large.as_ref().map_or_else(|| self.keys.to_vec(), |large| large.names.clone())
    }

    /// The keys that a transaction which settles others has to add in order to override this one.
    pub(super) fn keys_to_add(&self, settling: Option<&Self>, hash: impl Fn(&[u8]) -> u64) -> Vec<Bytes> {
        let Some(settling) = settling.filter(|_| self.large.is_some()) else { return self.keys_to_settle() };
        let lacking: Vec<&[u8]> = self.keys.names().filter(|key| !settling.has(hash(key))).collect();
        match lacking.iter().any(|key| is_large_record(key)) {
            true => self.keys_to_settle(),
            false => lacking.into_iter().map(Bytes::copy_from_slice).collect(),
        }
    }

    pub(super) fn has(&self, hash: u64) -> bool {
        self.keys.hashes.binary_search(&hash).is_ok()
    }

    /// Whether it may have been settled for other keys, which happens after two `request_timeout`s at the earliest.
    pub(super) fn is_overdue(&self, request_timeout_ms: u64, now: UnixMs) -> bool {
        self.is_distributed
            && self.large.is_none()
            && (self.is_restored || now.0.abs_diff(self.begun_at.0) >= request_timeout_ms)
    }

    /// Whether this transaction may override `other`.
    pub(super) fn covers(&self, other: &Self) -> bool {
        self.settles
            && self.is_complete()
            && other.is_complete()
            && other.keys.hashes.iter().all(|hash| self.has(*hash))
    }

    /// The same, remembered by the ballot of `other`.
    fn covers_cached(&self, ballot: Version, other: &Self) -> bool {
        self.is_complete()
            && other.is_complete()
            && *self.covered.borrow_mut().entry(ballot).or_insert_with(|| self.covers(other))
    }
}

impl IntentLists {
    /// The intents that may stand for writes.
    pub(super) fn undecided(&self) -> impl Iterator<Item = (Version, &Intent)> {
        let all = self.by_ballot.iter().map(|(ballot, intent)| (*ballot, intent));
        all.filter(|(_, intent)| intent.is_complete() && intent.refused_for.is_none())
    }

    /// The intents of a key that may have got promises here.
    pub(super) fn standing(&self, hash: u64) -> impl Iterator<Item = (Version, &Intent)> {
        self.blocking(hash, Version::default())
    }

    /// The other intents of a key that the transaction under `ballot` may not override, if it is one.
    pub(super) fn blocking(&self, hash: u64, ballot: Version) -> impl Iterator<Item = (Version, &Intent)> {
        let own = move || self.by_ballot.get(&ballot);
        let others = self.by_key.ballots(hash).iter().filter(move |&&other| other != ballot);
        others.filter_map(|other| Some((*other, self.by_ballot.get(other)?))).filter(move |(other, intent)| {
            intent.refused_for.is_none() && !own().is_some_and(|own| own.covers_cached(*other, intent))
        })
    }

    /// Whether a transaction is abandoned, and so are all that have begun to settle it. A further one would only
    /// interrupt these.
    pub(super) fn needs_settling(
        &self,
        ballot: Version,
        is_abandoned: impl Fn(Version, UnixMs, usize) -> bool,
    ) -> bool {
        let intent = &self.by_ballot[&ballot];
        let is_left = |ballot, intent: &Intent| intent.is_left(ballot, &is_abandoned);
        let others = intent.keys.hashes.iter().take(1).flat_map(|&hash| self.by_key.ballots(hash));
        let mut later = others.filter(|&&other| other > ballot).filter_map(|other| self.by_ballot.get_key_value(other));
        intent.is_complete()
            && is_left(ballot, intent)
            && later.all(|(&later, other)| is_left(later, other) || !other.covers_cached(ballot, intent))
    }

    pub(super) fn insert(&mut self, ballot: Version, intent: Intent) {
        debug_assert!(!self.by_ballot.contains_key(&ballot), "a ballot has one intent at most");
        self.by_key.add(ballot, &intent.keys.hashes);
        self.large_count += usize::from(intent.large.is_some());
        self.by_ballot.insert(ballot, intent);
        self.assert_consistent(ballot);
    }

    /// In debug builds, checks the rules for one intent, if it is here. Its keys are looked at only once all have arrived.
    #[inline]
    pub(super) fn assert_consistent(&self, ballot: Version) {
        if cfg!(debug_assertions)
            && let Some(intent) = self.by_ballot.get(&ballot)
        {
            let is_refusable = !intent.settles && !intent.is_restored;
            assert!(is_refusable || intent.refused_for.is_none(), "a settling or restored intent is never refused");
            if intent.is_complete() {
                let is_indexed = |&hash| self.by_key.ballots(hash).contains(&ballot);
                assert!(intent.keys.hashes.iter().all(is_indexed), "an intent is found by each of its keys");
                assert!(intent.keys.hashes.is_sorted(), "the keys of a complete intent are sorted");
            }
        }
    }

    /// In debug builds, checks the keys that the intent under `ballot` has just got, which are all but the first `before`.
    #[inline]
    pub(super) fn assert_exclusive(&self, ballot: Version, before: usize) {
        if cfg!(debug_assertions) {
            let intent = &self.by_ballot[&ballot];
            let may_share = intent.settles || intent.is_restored || intent.refused_for.is_some();
            let is_no_rival = |(other, theirs): (Version, &Intent)| {
                other == ballot || intent.admits_children && theirs.admits(other, ballot)
            };
            let is_alone = |hash: &u64| self.standing(*hash).all(is_no_rival);
            assert!(
                may_share || intent.keys.hashes[before..].iter().all(is_alone),
                "a transaction that meets an intent is refused, unless it is a child, settles others or is restored"
            );
        }
    }

    /// The ballots of the intents that have a key of this one, in order.
    pub(super) fn sharing_keys_with(&self, intent: &Intent) -> Vec<Version> {
        let ballots: FnvHashSet<Version> =
            intent.keys.hashes.iter().flat_map(|&hash| self.by_key.ballots(hash)).copied().collect();
        let mut ballots = Vec::from_iter(ballots);
        ballots.sort_unstable();
        ballots
    }

    /// Whether an intent was refused, and another one of its keys still stands. Settling them together would take more keys,
    /// and so more replicas, with each client that tries in vain.
    pub(super) fn is_behind_another(&self, intent: &Intent) -> bool {
        intent.refused_for.is_some() && intent.keys.hashes.iter().any(|hash| self.standing(*hash).next().is_some())
    }

    /// Removes the intents that the transaction under `ballot` has settled, and returns them in the order of their ballots.
    pub(super) fn remove_settled(&mut self, ballot: Version, settling: &Intent) -> Vec<(Version, Intent)> {
        let mut ballots = self.sharing_keys_with(settling);
        ballots.retain(|other| *other < ballot && settling.covers(&self.by_ballot[other]));
        let remove = |other| {
            let intent = self.remove(other)?;
            debug_assert!(
                settling.settles && intent.keys.hashes.iter().all(|&hash| settling.has(hash)),
                "only a settling transaction with all keys of an intent ends it in place of its proposer"
            );
            Some((other, intent))
        };
        ballots.into_iter().filter_map(remove).collect()
    }

    pub(super) fn remove(&mut self, ballot: Version) -> Option<Intent> {
        self.assert_consistent(ballot);
        let intent = self.by_ballot.remove(&ballot)?;
        self.large_count -= usize::from(intent.large.is_some());
        if self.by_ballot.is_empty() && intent.large.is_some() {
            // That is quicker than a lookup for each key.
            self.by_key = IntentIndex::default();
        } else {
            self.by_key.remove(ballot, &intent.keys.hashes);
        }
        Some(intent)
    }
}
