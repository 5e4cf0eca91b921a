//! The writes that this node's updates have *adopted*: made their base although too few replicas showed them.
//!
//! A coordinator asks for this if it can neither finish nor revert a write (`coordinator/writes/inquiry.rs`). Entries are kept
//! for a limited time and in a limited number, so each answer says for how long nothing was forgotten.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use fnv::FnvHashMap;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::mutation::{Mutation, is_on};
use crate::peer::PeerReply;
use crate::version::Version;

/// Beyond this many entries the oldest are forgotten early, but not those of abandoned writes: no more are added then.
const ENTRIES_MAX: usize = 1 << 16;

/// What has become of an attempt that has adopted a write.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum AdoptionEnd {
    /// Its own write has had no effect, and never will have one. It may have left copies of its base.
    Failed,
    Unknown,
    Succeeded,
}

struct Entry {
    under_way: usize,
    /// The end that says most of those of its attempts.
    end: Option<AdoptionEnd>,
    is_abandoned: bool,
    changed_at: Instant,
}

/// What this node's updates have adopted lately, and what they must not adopt.
pub(crate) struct Adoptions {
    /// How many writes are abandoned, so that nothing is locked while there are none.
    abandoned: AtomicUsize,
    table: Mutex<Table>,
}

struct Table {
    entries: FnvHashMap<Version, Entry>,
    /// The versions of all entries, roughly by age.
    order: VecDeque<Version>,
    /// Nothing that has happened after this was forgotten.
    complete_since: Instant,
}

impl Table {
    pub(crate) fn entry(&mut self, version: Version, now: Instant) -> &mut Entry {
        let entry = self.entries.entry(version).or_insert_with(|| {
            self.order.push_back(version);
            Entry { under_way: 0, end: None, is_abandoned: false, changed_at: now }
        });
        entry.changed_at = now;
        entry
    }

    /// Forgets the first entry if it `is_due`, or else moves it to the end. Returns whether an abandoned write was forgotten.
    fn rotate(&mut self, now: Instant, is_due: impl Fn(&Entry) -> bool) -> bool {
        let Some(version) = self.order.pop_front() else { return false };
        if !self.entries.get(&version).is_none_or(is_due) {
            self.order.push_back(version);
            return false;
        }
        self.entries.remove(&version).is_some_and(|entry| {
            let known_until = if entry.under_way > 0 { now } else { entry.changed_at };
            self.complete_since = self.complete_since.max(known_until);
            entry.is_abandoned
        })
    }
}

impl Adoptions {
    pub(crate) fn new(now: Instant) -> Self {
        let table = Table { entries: FnvHashMap::default(), order: VecDeque::new(), complete_since: now };
        Self { abandoned: AtomicUsize::new(0), table: Mutex::new(table) }
    }

    /// Whether the coordinator of this write has abandoned it.
    pub(crate) fn is_abandoned(&self, version: Version) -> bool {
        self.abandoned.load(Ordering::Relaxed) > 0
            && self.table.lock().entries.get(&version).is_some_and(|entry| entry.is_abandoned)
    }

    /// Notes that an attempt is about to adopt these writes. [`Self::end`] has to follow.
    ///
    /// # Errors
    /// One of them that is abandoned. Nothing was noted.
    pub(crate) fn begin(&self, versions: &[Version], now: Instant) -> Result<(), Version> {
        let mut table = self.table.lock();
        let is_abandoned = |version: &&Version| table.entries.get(version).is_some_and(|entry| entry.is_abandoned);
        if let Some(&abandoned) = versions.iter().find(is_abandoned) {
            return Err(abandoned);
        }
        for &version in versions {
            // The first one that is not abandoned is among these.
            for _ in 0..=self.abandoned.load(Ordering::Relaxed) {
                if table.entries.len() >= ENTRIES_MAX {
                    table.rotate(now, |entry| !entry.is_abandoned);
                }
            }
            table.entry(version, now).under_way += 1;
        }
        Ok(())
    }

    /// Notes what has become of the attempt that has adopted these writes.
    pub(crate) fn end(&self, versions: &[Version], end: AdoptionEnd, now: Instant) {
        let mut table = self.table.lock();
        for version in versions {
            if let Some(entry) = table.entries.get_mut(version) {
                (entry.under_way, entry.changed_at) = (entry.under_way.saturating_sub(1), now);
                entry.end = entry.end.max(Some(end));
            }
        }
    }

    /// The reply to [`Question::Adopted`](crate::peer::Question::Adopted).
    pub(in crate::replica) fn report(&self, version: Version, now: Instant) -> PeerReply {
        report(&self.table.lock(), version, None, now)
    }

    /// The reply to [`Question::Abandon`](crate::peer::Question::Abandon). It holds until the entry is forgotten.
    pub(super) fn abandon(&self, version: Version, now: Instant) -> PeerReply {
        let mut table = self.table.lock();
        if self.abandoned.load(Ordering::Relaxed) >= ENTRIES_MAX / 2 {
            return PeerReply::NotReverted;
        }
        if !is_on(Mutation::AbandonedWriteIsAdopted)
            && !std::mem::replace(&mut table.entry(version, now).is_abandoned, true)
        {
            self.abandoned.fetch_add(1, Ordering::Relaxed);
        }
        report(&table, version, Some(AdoptionEnd::Failed), now)
    }

    /// Forgets the entries that have not changed for `age`.
    pub(crate) fn sweep(&self, age: Duration, now: Instant) {
        let mut table = self.table.lock();
        for _ in 0..table.order.len() {
            if table.rotate(now, |entry| now.duration_since(entry.changed_at) >= age) {
                self.abandoned.fetch_sub(1, Ordering::Relaxed);
            }
        }
        if table.entries.is_empty() {
            (table.entries, table.order) = Default::default();
        }
    }
}

/// Attempts that have ended like `ignored` do not count.
fn report(table: &Table, version: Version, ignored: Option<AdoptionEnd>, now: Instant) -> PeerReply {
    match table.entries.get(&version) {
        Some(Entry { end: Some(AdoptionEnd::Succeeded), .. }) => PeerReply::Ok,
        Some(Entry { under_way: 1.., .. }) => PeerReply::Unstable(version),
        Some(Entry { end, .. }) if *end > ignored => PeerReply::NotReverted,
        _ => PeerReply::Integer(now.duration_since(table.complete_since).as_millis().try_into().unwrap_or(0)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::Hlc;

    const SECOND: Duration = Duration::from_secs(1);

    fn version(hlc: usize) -> Version {
        Version::of_writer(Hlc(hlc as u64), 1)
    }

    #[test]
    fn the_report_follows_the_attempts_that_have_adopted_a_write() {
        let began = Instant::now();
        let (adoptions, now, write) = (Adoptions::new(began), began + SECOND, version(1));
        assert_eq!(adoptions.report(write, now), PeerReply::Integer(1000));
        for (end, report) in [
            (AdoptionEnd::Failed, PeerReply::NotReverted),
            (AdoptionEnd::Unknown, PeerReply::NotReverted),
            (AdoptionEnd::Succeeded, PeerReply::Ok),
        ] {
            assert_eq!(adoptions.begin(&[write], now), Ok(()));
            assert_eq!(adoptions.report(write, now), PeerReply::Unstable(write));
            adoptions.end(&[write], end, now);
            assert_eq!(adoptions.report(write, now), report);
        }
        adoptions.sweep(2 * SECOND, now + 2 * SECOND);
        assert_eq!(adoptions.report(write, now + 2 * SECOND), PeerReply::Integer(2000), "what is older is not known");
    }

    #[test]
    fn an_abandoned_write_is_not_adopted_however_many_others_are() {
        let began = Instant::now();
        let (adoptions, now, abandoned) = (Adoptions::new(began), began + SECOND, version(0));
        assert_eq!(adoptions.begin(&[abandoned], now), Ok(()));
        adoptions.end(&[abandoned], AdoptionEnd::Failed, now);
        assert_eq!(adoptions.abandon(abandoned, now), PeerReply::Integer(1000));
        assert_eq!(adoptions.begin(&(1..=ENTRIES_MAX + 9).map(version).collect::<Vec<_>>(), now), Ok(()));
        assert_eq!(adoptions.table.lock().entries.len(), ENTRIES_MAX);
        assert_eq!(adoptions.report(version(1), now), PeerReply::Integer(0));
        assert_eq!(adoptions.begin(&[version(1), abandoned], now), Err(abandoned));
        adoptions.sweep(SECOND, now + SECOND);
        assert!(!adoptions.is_abandoned(abandoned) && adoptions.table.lock().entries.is_empty());
    }
}
