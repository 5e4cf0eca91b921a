//! The entries of this node's ledger (`ringkv_base::ledger`), found by their keys and dropped by their ballots.
//!
//! Entries may be dropped at any time. The ledger remembers up to which time it has done so, and no request up to then is decided by it.

use std::cmp;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use foldhash::HashSet;
use parking_lot::Mutex;
use ringkv_base::ledger::{Entry, Excerpt, Receipt};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::version::{Hlc, Version};
use smallvec::SmallVec;
use tokio::sync::Notify;

use super::long_replies::{LongReplies, SHORT_REPLY_BYTES_MAX};

/// The most memory of a ledger. Under a `maxmemory` it is less.
const LEDGER_BYTES_MAX: usize = 128 << 20;
/// An entry that takes more than this fraction of it is kept without its replies, so that it does not push all others out.
const ENTRY_DIVISOR: usize = 4;
/// Long replies take this fraction of it at most.
const REPLIES_DIVISOR: usize = 2;
/// How many locks the rows are spread over.
const SHARDS: usize = 256;
/// A page of the whole ledger ends with the shard with which it has so many bytes.
const PAGE_BYTES: usize = 1 << 20;
/// An entry with a short key and a short reply needs no allocation of its own.
const INLINE_BYTES: usize = 128;

/// Up to so many rows of one ballot are looked at one by one, which is quicker than a search.
const SCANNED_ROWS_MAX: usize = 64;

/// The states of an entry. One that was shown cannot be withdrawn, and one that was withdrawn is not shown.
const UNSEEN: u8 = 0;
const SHOWN: u8 = 1;
const WITHDRAWN: u8 = 2;

/// The ledger of one node.
pub struct Ledger {
    /// By the hash of the key. Each shard is sorted by [`RowId`], so rows come at its end and go at its front.
    shards: Box<[Mutex<VecDeque<Row>>]>,
    bytes: AtomicUsize,
    bytes_max: AtomicUsize,
    forgotten: AtomicU64,
    long_replies: Mutex<LongReplies>,
    report_is_due: Notify,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RowId {
    ballot: Version,
    hash: u64,
    is_mark: bool,
}

/// One key of an entry.
struct Row {
    /// The time of the ballot, which orders most rows without a look at their entries.
    time: Hlc,
    hash: u64,
    entry: Arc<HeldEntry>,
}

struct HeldEntry {
    state: AtomicU8,
    is_mark: bool,
    /// The bytes of the replies that it has come with and does not hold itself.
    long_bytes: u32,
    ballot: Version,
    /// The hash of its first key.
    first_hash: u64,
    bytes: SmallVec<[u8; INLINE_BYTES]>,
}

/// Collects the entries of several keys, each once.
#[derive(Default)]
pub(crate) struct ShownEntries {
    entries: Vec<Arc<HeldEntry>>,
    addresses: HashSet<usize>,
    bytes: usize,
}

impl HeldEntry {
    /// Gives it this state, unless it has the other final one. Returns whether it has it now.
    fn enter(&self, state: u8) -> bool {
        let changed = self.state.compare_exchange(UNSEEN, state, Ordering::AcqRel, Ordering::Acquire);
        changed.is_ok() || changed == Err(state)
    }
}

impl Row {
    fn id(&self) -> RowId {
        RowId { ballot: self.entry.ballot, hash: self.hash, is_mark: self.entry.is_mark }
    }

    fn compare(&self, id: RowId) -> cmp::Ordering {
        self.time.cmp(&id.ballot.hlc()).then_with(|| self.id().cmp(&id))
    }

    fn is_first(&self) -> bool {
        self.hash == self.entry.first_hash
    }

    fn bytes(&self) -> usize {
        let spilled = if self.entry.bytes.spilled() { self.entry.bytes.len() } else { 0 };
        size_of::<Self>() + if self.is_first() { size_of::<HeldEntry>() + spilled } else { 0 }
    }
}

impl ShownEntries {
    fn add(&mut self, entry: &Arc<HeldEntry>) {
        if entry.enter(SHOWN) && self.addresses.insert(Arc::as_ptr(entry).addr()) {
            self.bytes += entry.bytes.len() + entry.long_bytes as usize;
            self.entries.push(Arc::clone(entry));
        }
    }
}

impl Ledger {
    pub(crate) fn new() -> Self {
        Self {
            shards: (0..SHARDS).map(|_| Mutex::default()).collect(),
            bytes: AtomicUsize::new(0),
            bytes_max: LEDGER_BYTES_MAX.into(),
            forgotten: AtomicU64::new(0),
            long_replies: Mutex::default(),
            report_is_due: Notify::new(),
        }
    }

    /// The memory of its entries.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Sets the memory beyond which the oldest entries are dropped although they may be needed.
    pub fn set_bytes_max(&self, bytes: usize) {
        self.bytes_max.store(bytes.min(LEDGER_BYTES_MAX), Ordering::Relaxed);
    }

    /// The time up to which entries may be missing.
    pub(crate) fn forgotten(&self) -> Hlc {
        Hlc(self.forgotten.load(Ordering::Acquire))
    }

    /// Notes that entries up to this time may be missing.
    pub fn forget_up_to(&self, time: Hlc) {
        self.forgotten.fetch_max(time.0, Ordering::AcqRel);
    }

    /// Whether a tombstone of this version has to stay. Without it, the next base of its key would step over the entries before.
    pub(crate) fn needs_tombstone(&self, version: Version) -> bool {
        self.bytes() > 0 && version.hlc() > self.forgotten() && !is_on(Mutation::TombstoneGoesBeforeLedger)
    }

    /// Adds the entry that `bytes` encode, unless it is here. One that `was_shown` by another node cannot be withdrawn.
    pub(crate) fn insert(&self, entry: &Entry<'_>, bytes: &[u8], was_shown: bool, hash: impl Fn(&[u8]) -> u64) {
        if entry.ballot.hlc() <= self.forgotten() {
            return;
        }
        let shortened = (bytes.len() > SHORT_REPLY_BYTES_MAX).then(|| self.keep_long_replies(entry)).flatten();
        let whole_len = bytes.len();
        let bytes = shortened.as_deref().unwrap_or(bytes);
        let long_bytes = u32::try_from(whole_len - bytes.len()).unwrap_or(u32::MAX);
        // Each copy of one of its keys brings it again. The row of the last key is the last to be added.
        if let [first, .., last] = &entry.keys[..]
            && was_shown
        {
            let show = |row: &Row| row.entry.bytes[..] == *bytes && row.entry.enter(SHOWN);
            if [last, first].iter().all(|key| self.with_attempt(hash(key.name), entry.ballot, show) == Some(true)) {
                return;
            }
        }
        let state = AtomicU8::new(if was_shown { SHOWN } else { UNSEEN });
        let is_too_long = bytes.len() > INLINE_BYTES.max(self.bytes_max.load(Ordering::Relaxed) / ENTRY_DIVISOR);
        let bytes = if is_too_long { entry.without_replies().to_vec().into() } else { SmallVec::from_slice(bytes) };
        let mut hashes = entry.keys.iter().map(|key| hash(key.name)).peekable();
        let first_hash = *hashes.peek().expect("an entry has a key");
        let held =
            Arc::new(HeldEntry { state, long_bytes, is_mark: entry.is_mark, ballot: entry.ballot, first_hash, bytes });
        for hash in hashes {
            self.insert_row(Row { time: entry.ballot.hlc(), hash, entry: Arc::clone(&held) }, was_shown);
        }
        if self.bytes() > self.bytes_max.load(Ordering::Relaxed) {
            self.make_room();
        }
    }

    /// Stores the long replies of an entry, if it has any, and returns its bytes without them.
    #[inline(never)]
    fn keep_long_replies(&self, entry: &Entry<'_>) -> Option<Vec<u8>> {
        let is_long = |receipt: &Receipt<'_>| receipt.reply.len() > SHORT_REPLY_BYTES_MAX;
        if !entry.receipts.iter().any(is_long) || is_on(Mutation::RepliesPushOutEntries) {
            return None;
        }
        let mut short = entry.clone();
        let bytes_max = self.bytes_max.load(Ordering::Relaxed) / REPLIES_DIVISOR;
        self.change_replies(|replies| {
            for receipt in short.receipts.iter_mut().filter(|receipt| is_long(receipt)) {
                replies.insert(receipt.id, entry.ballot, std::mem::take(&mut receipt.reply), bytes_max);
            }
        });
        Some(short.to_vec())
    }

    /// The bytes of an entry with those of its long replies that are still here.
    fn with_long_replies(&self, held: &HeldEntry) -> Bytes {
        let Some(entry) = (held.long_bytes > 0).then(|| Entry::decode(&held.bytes)).flatten() else {
            return Bytes::copy_from_slice(&held.bytes);
        };
        let long: Vec<_> =
            entry.receipts.iter().map(|receipt| self.long_replies.lock().get(receipt.id, held.ballot)).collect();
        let receipts = entry.receipts.iter().zip(&long);
        let receipts =
            receipts.map(|(receipt, long)| Receipt { reply: long.as_deref().unwrap_or(receipt.reply), ..*receipt });
        let Entry { is_mark, ballot, messages, .. } = entry;
        Entry { is_mark, ballot, keys: entry.keys.iter().copied().collect(), receipts: receipts.collect(), messages }
            .to_vec()
            .into()
    }

    fn change_replies<T>(&self, change: impl FnOnce(&mut LongReplies) -> T) -> T {
        let mut replies = self.long_replies.lock();
        let before = replies.bytes();
        let result = change(&mut replies);
        self.bytes.fetch_add(replies.bytes().wrapping_sub(before), Ordering::Relaxed);
        result
    }

    /// Notes that this node has the reply to its request `id`, so that no ledger needs it any more.
    #[inline]
    pub fn note_answer(&self, id: Version, reply: &[u8]) {
        if reply.len() > SHORT_REPLY_BYTES_MAX
            && self
                .change_replies(|replies| replies.release_own(id, reply.len(), self.bytes_max.load(Ordering::Relaxed)))
        {
            self.report_is_due.notify_one();
        }
    }

    /// Waits until the other nodes should be told of such requests, and returns their ids.
    pub async fn answers_to_report(&self) -> Vec<Version> {
        self.report_is_due.notified().await;
        self.long_replies.lock().take_unreported()
    }

    /// Drops the long replies of the requests that another node has reported.
    pub fn release_replies(&self, ids: &[Version]) {
        self.change_replies(|replies| ids.iter().for_each(|&id| replies.release(id)));
    }

    fn insert_row(&self, row: Row, was_shown: bool) {
        let mut shard = self.shard(row.hash).lock();
        let bytes = row.bytes();
        if shard.back().is_none_or(|last| last.compare(row.id()).is_lt()) {
            shard.push_back(row);
        } else {
            match shard.binary_search_by(|known| known.compare(row.id())) {
                Err(position) => shard.insert(position, row),
                // Its revert has failed elsewhere.
                Ok(position) if was_shown => return shard[position].entry.state.store(SHOWN, Ordering::Release),
                Ok(_) => return,
            }
        }
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Whether this version of a key is known to be the write of an update.
    pub(crate) fn has_attempt(&self, hash: u64, ballot: Version) -> bool {
        self.with_attempt(hash, ballot, |_| ()).is_some()
    }

    /// Withdraws the entry that the write of a key has carried, if any. False if it was shown, so that the write has to stay.
    pub(crate) fn withdraw(&self, hash: u64, ballot: Version) -> bool {
        is_on(Mutation::RevertKeepsEntry)
            || self.with_attempt(hash, ballot, |row| !row.is_first() || row.entry.enter(WITHDRAWN)).unwrap_or(true)
    }

    fn with_attempt<T>(&self, hash: u64, ballot: Version, look: impl FnOnce(&Row) -> T) -> Option<T> {
        let shard = self.shard(hash).lock();
        let position = shard.binary_search_by(|row| row.compare(RowId { ballot, hash, is_mark: false })).ok()?;
        Some(look(&shard[position]))
    }

    /// Adds the entries of a key from `since` on to `shown`.
    pub(crate) fn show(&self, hash: u64, since: Version, shown: &mut ShownEntries) {
        let shard = self.shard(hash).lock();
        let mut end = shard.len();
        while let Some(row) = end.checked_sub(1).map(|last| &shard[last]).filter(|row| row.time >= since.hlc()) {
            end -= 1;
            if row.hash == hash && row.entry.ballot >= since {
                shown.add(&row.entry);
            } else if row.hash != hash && end >= SCANNED_ROWS_MAX && shard[end - SCANNED_ROWS_MAX].time == row.time {
                // A large transaction has thousands of rows here.
                let last_wanted = (row.entry.ballot, (row.hash > hash).then_some(hash));
                end = shard.partition_point(|row| (row.entry.ballot, Some(row.hash)) <= last_wanted);
            }
        }
    }

    /// The page of all entries that begins at this position.
    pub fn page(&self, from: usize) -> Excerpt {
        let mut shown = ShownEntries::default();
        let mut next = from.min(SHARDS);
        while next < SHARDS && shown.bytes < PAGE_BYTES {
            self.shards[next].lock().iter().filter(|row| row.is_first()).for_each(|row| shown.add(&row.entry));
            next += 1;
        }
        Excerpt { next: next % SHARDS, ..self.excerpt(&shown) }
    }

    /// The excerpt with these entries, by their ballots.
    pub(crate) fn excerpt(&self, shown: &ShownEntries) -> Excerpt {
        let mut entries: Vec<Bytes> = shown.entries.iter().map(|entry| self.with_long_replies(entry)).collect();
        entries.sort_unstable();
        // Read last, so that it covers what was dropped while the entries were collected.
        Excerpt { forgotten: self.forgotten(), entries, ..Excerpt::default() }
    }

    /// Drops the entries below this time.
    pub fn drop_below(&self, time: Hlc) {
        for shard in &self.shards {
            let mut shard = shard.lock();
            let len = shard.len();
            let count = shard.partition_point(|row| row.time < time);
            if count > 0 {
                self.forget_up_to(shard[count - 1].time);
                self.bytes.fetch_sub(shard.drain(..count).map(|row| row.bytes()).sum(), Ordering::Relaxed);
                let capacity = if count == len { 0 } else { 2 * len };
                shard.shrink_to(capacity);
            }
        }
        self.change_replies(|replies| replies.drop_below(time));
    }

    /// Drops the oldest eighth of the time that the entries span, until they fit.
    #[cold]
    fn make_room(&self) {
        let span_of = |shard: &Mutex<VecDeque<Row>>| {
            let shard = shard.lock();
            Some((shard.front()?.time.0, shard.back()?.time.0))
        };
        let join = |one: (u64, u64), other: (u64, u64)| (one.0.min(other.0), one.1.max(other.1));
        while self.bytes() > self.bytes_max.load(Ordering::Relaxed)
            && let Some((oldest, newest)) = self.shards.iter().filter_map(span_of).reduce(join)
            && oldest < u64::MAX
        {
            self.drop_below(Hlc(oldest + (newest - oldest) / 8).next());
        }
    }

    fn shard(&self, hash: u64) -> &Mutex<VecDeque<Row>> {
        &self.shards[usize::from(hash.to_le_bytes()[7]) % SHARDS]
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::ledger::KeyUse;

    use super::*;

    fn at(time: u64) -> Version {
        Version::of_writer(Hlc(time), 1)
    }

    /// Adds an attempt whose keys have the hashes 1 and 2.
    fn add(ledger: &Ledger, time: u64) {
        let keys = [&[1], &[2]].map(|name| KeyUse::written(name, at(0))).into();
        let entry = Entry { ballot: at(time), keys, ..Entry::default() };
        ledger.insert(&entry, &entry.to_vec(), false, |name| name[0].into());
    }

    fn ballots(ledger: &Ledger) -> Vec<u64> {
        ledger.page(0).entries.iter().map(|entry| Entry::decode(entry).unwrap().ballot.hlc().0).collect()
    }

    #[test]
    fn an_entry_is_either_shown_or_withdrawn() {
        let ledger = Ledger::new();
        for time in [7, 5, 6, 5] {
            add(&ledger, time);
        }
        assert!(ledger.withdraw(1, at(6)) && ledger.withdraw(2, at(7)));
        assert_eq!(ballots(&ledger), [5, 7]);
        assert!(!ledger.withdraw(1, at(5)));
    }

    #[test]
    fn each_key_of_an_entry_finds_it_and_no_other_key_does() {
        let ledger = Ledger::new();
        let names: Vec<u8> = (0..250).collect();
        for step in 1..=5 {
            let keys = names.chunks(1).step_by(step).map(|name| KeyUse::written(name, at(0))).collect();
            let entry = Entry { ballot: at(step as u64), keys, ..Entry::default() };
            ledger.insert(&entry, &entry.to_vec(), false, |name| name[0].into());
        }
        for hash in 0..250 {
            let mut shown = ShownEntries::default();
            ledger.show(hash, at(2), &mut shown);
            assert_eq!(shown.entries.len(), (2..=5).filter(|&step| hash.is_multiple_of(step)).count(), "{hash}");
        }
    }

    #[test]
    fn long_replies_push_out_no_entry_and_go_when_they_are_answered() {
        let ledger = Ledger::new();
        ledger.set_bytes_max(100_000);
        let add_with_reply = |time, bytes| {
            let reply = vec![b'r'; bytes];
            let mut entry = Entry { ballot: at(time), ..Entry::default() };
            entry.keys.push(KeyUse::written(b"k", at(0)));
            entry.receipts.push(Receipt { id: at(time), reply: &reply });
            ledger.insert(&entry, &entry.to_vec(), false, |_| 1);
        };
        let kept = || -> Vec<_> {
            ledger.page(0).entries.iter().map(|entry| Entry::decode(entry).unwrap().receipts[0].reply.len()).collect()
        };
        for (time, bytes) in (1..).zip([4, 20_000, 20_000, 90_000, 1000]) {
            add_with_reply(time, bytes);
        }
        assert_eq!(kept(), [4, 20_000, 0, 0, 1000]);
        ledger.release_replies(&[at(2), at(6)]);
        add_with_reply(6, 20_000);
        add_with_reply(7, 20_000);
        assert_eq!(kept(), [4, 0, 0, 0, 1000, 0, 20_000]);
        ledger.drop_below(Hlc(8));
        assert_eq!(ledger.bytes(), 0);
    }

    #[test]
    fn a_full_ledger_drops_its_oldest_entries_and_says_so() {
        let ledger = Ledger::new();
        ledger.set_bytes_max(10_000);
        for time in 1..=1000 {
            add(&ledger, time);
            assert!(ledger.bytes() <= 10_000);
        }
        assert!(ledger.bytes() > 8000);
        assert_eq!(ballots(&ledger), (ledger.forgotten().0 + 1..=1000).collect::<Vec<_>>());
        ledger.drop_below(Hlc(5000));
        assert_eq!((ledger.bytes(), ledger.forgotten()), (0, Hlc(1000)));
    }
}
