//! Answers the queries of the ledger, and *fences* the requests in doubt, so that nothing comes to rely on them after their decision.
//!
//! A fenced update may still wait at a proposer that hangs. It gets no promise and no write in one round. A fenced plain write gets no mark.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use ringkv_base::ledger::{Entry, Excerpt, LedgerQuery, Standing};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{SLOT_COUNT, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Hlc, Version};

use super::ledger::ShownEntries;
use crate::LocalKvStore;
use crate::writes::commit::CommitRules;

/// The fences of one node. Each is raised under the lock of its key's slot.
pub(crate) struct Fences {
    /// By slot, the time of the newest fenced update. Older ones count as fenced, too, and are sent again with new ids.
    updates: Box<[AtomicU64]>,
    /// The fenced plain writes, each with the time at which it was first found closed. It stays until the reads that had begun by then are over.
    writes: Mutex<BTreeMap<Version, Option<UnixMs>>>,
}

impl Fences {
    pub(crate) fn new() -> Self {
        Self { updates: (0..SLOT_COUNT).map(|_| AtomicU64::new(0)).collect(), writes: Mutex::default() }
    }

    pub(crate) fn sweep(&self, rules: &CommitRules, now: UnixMs) {
        self.writes.lock().retain(|&version, closed_at| {
            !rules.watermarks.is_committed(version)
                || now.0.abs_diff(closed_at.get_or_insert(now).0) < rules.commit_timeout_ms()
        });
    }
}

/// The ledger together with the records and promises that its rules depend on.
#[derive(Clone, Copy)]
pub struct LedgerView<'a>(pub(crate) &'a LocalKvStore);

impl LedgerView<'_> {
    /// The time up to which the ids of a slot's updates are fenced. It covers what an earlier process or an earlier replica has fenced.
    pub fn fence(self, slot: Slot) -> Hlc {
        Hlc(self.0.fences.updates[slot.as_usize()].load(Ordering::Acquire)).max(self.0.promises.global_min_ballot())
    }

    /// Whether this encoded entry has a request that is fenced in one of these slots.
    pub(crate) fn has_fenced_request(self, slots: impl Iterator<Item = Slot>, entry: &[u8]) -> bool {
        let fence = slots.map(|slot| self.fence(slot)).max().unwrap_or_default();
        Entry::decode(entry).is_some_and(|entry| entry.receipts.iter().any(|receipt| receipt.id.hlc() <= fence))
            && !is_on(Mutation::OneRoundIgnoresFence)
    }

    /// Stores the encoded entry that an update's write carries, if it has one.
    pub(crate) fn add_accepted(self, bytes: &[u8], ballot: Version) {
        match Entry::decode(bytes) {
            Some(entry) => self.insert(&entry, bytes, false),
            None if bytes.is_empty() => {}
            None => self.0.ledger.forget_up_to(ballot.hlc()),
        }
    }

    /// Stores what another ledger has shown.
    pub fn merge(self, excerpt: &Excerpt) {
        self.0.ledger.forget_up_to(excerpt.forgotten);
        for bytes in &excerpt.entries {
            self.insert(&Entry::decode(bytes).expect("an excerpt has well-formed entries"), bytes, true);
        }
    }

    fn insert(self, entry: &Entry<'_>, bytes: &[u8], was_shown: bool) {
        self.0.ledger.insert(entry, bytes, was_shown, |key| self.0.hashed(key).hash);
    }

    /// Whether the watermark of its coordinator has passed this version.
    pub fn is_closed(self, version: Version) -> bool {
        self.0.commit_rules.watermarks.is_committed(version)
    }

    /// Whether this version of a key is known to be the write of an update.
    pub fn is_of_update(self, key: &[u8], version: Version) -> bool {
        self.0.ledger.has_attempt(self.0.hashed(key).hash, version)
    }

    /// Notes that W replicas have held a plain write. False if it is fenced.
    pub fn mark(self, slot: Slot, key: &[u8], version: Version) -> bool {
        let _table = self.0.slots[slot.as_usize()].lock();
        if self.0.fences.writes.lock().contains_key(&version) && !is_on(Mutation::MarkIgnoresFence) {
            return false;
        }
        let mark = Entry::mark(key, version);
        self.insert(&mark, &mark.to_vec(), true);
        true
    }

    /// Answers queries. If they are those of the attempt under `ballot`, only those count whose keys are promised to it.
    pub fn show(
        self,
        ballot: Option<Version>,
        queries: &[LedgerQuery<'_>],
        is_in_sync: impl Fn(Slot) -> bool,
    ) -> Excerpt {
        let store = self.0;
        let mut shown = ShownEntries::default();
        let answer = |query: &LedgerQuery<'_>| {
            let slot = Slot::of_key(query.key);
            let key = store.hashed(query.key);
            let table = store.slots[slot.as_usize()].lock();
            // A reserved key is about to get a write whose entry is not here yet.
            let is_promised =
                || store.promises.ballot(key.hash) == ballot && store.promises.reservations.ballot(key.hash).is_none();
            if ballot.is_some() && !is_promised() {
                return Standing::Uncounted;
            }
            for doubt in &query.doubts {
                if doubt.is_plain_write {
                    store.fences.writes.lock().insert(doubt.id, None);
                } else {
                    store.fences.updates[slot.as_usize()].fetch_max(doubt.id.hlc().0, Ordering::AcqRel);
                }
            }
            store.ledger.show(key.hash, query.since, &mut shown);
            if !is_in_sync(slot) {
                Standing::Uncounted
            } else if table.version_of(key) <= query.base || table.has_accepted_update(key, query.base) {
                Standing::Counted
            } else {
                Standing::PassedBase
            }
        };
        let standings = queries.iter().map(answer).collect();
        Excerpt { standings, ..store.ledger.excerpt(&shown) }
    }
}
