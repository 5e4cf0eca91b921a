//! Which attempts have taken effect: a plain function of the entries that a quorum has shown.
//!
//! The walk goes back in time from the version that each key holds. The newest attempt that is not above that version has taken
//! effect, and the walk goes on from its base. Attempts that it steps over have lost.
//!
//! A plain write has no base, so an attempt right below it counts as having taken effect just before it. Another quorum may show
//! another such attempt. So whoever acts on a walk writes its result as a [`Verdict`], which later walks follow.

use std::cmp::Reverse;

use foldhash::HashMap;

use super::entry::{Entry, KeyUse, Verdict};
use super::excerpt::Doubt;
use crate::mutation::{Mutation, is_on};
use crate::version::{Hlc, Version};

/// The recent history of some keys.
pub struct History<'a, 'e> {
    keys: HashMap<&'a [u8], KeyHistory<'a>>,
    /// The attempts that have taken effect, by the ids of their requests, each with the reply.
    receipts: HashMap<Version, (&'a Entry<'e>, &'a [u8])>,
    forgotten: Hlc,
}

#[derive(Default)]
struct KeyHistory<'a> {
    /// The version that the walk has reached.
    cursor: Version,
    /// The uses with a verdict that it has passed.
    verdicts: Vec<KeyUse<'a>>,
    /// The ballots that have taken effect, newest first.
    winners: Vec<Version>,
    /// The versions on which an update or a read relies.
    relied_on: Vec<Version>,
}

/// What has become of a request in doubt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate<'a, 'e> {
    /// The update has taken effect in this attempt, with this reply.
    Done(&'a Entry<'e>, &'a [u8]),
    /// The plain write has taken effect.
    Written,
    /// Nothing relies on it.
    NoEffect,
    /// The entries of its time, or its reply, were not kept.
    Forgotten,
}

impl KeyHistory<'_> {
    fn allows(&self, entry: &Entry<'_>, key: &KeyUse<'_>) -> bool {
        // Only a write shuts out the update of one key. A transaction is shut out by the settling of its intent.
        let excludes =
            |later: &KeyUse<'_>| (later.is_written || entry.keys.len() > 1) && later.verdict.excludes(entry.ballot);
        let is_stepped_over = key.is_written && entry.ballot > self.cursor && !is_on(Mutation::LostAttemptCounts);
        !is_stepped_over && !self.verdicts.iter().any(excludes)
    }
}

impl<'a, 'e> History<'a, 'e> {
    /// Walks back from the versions that these keys hold. Entries up to `forgotten` may be missing.
    pub fn new(held: impl Iterator<Item = (&'a [u8], Version)>, entries: &'a [Entry<'e>], forgotten: Hlc) -> Self {
        let start = |(name, cursor)| (name, KeyHistory { cursor, relied_on: vec![cursor], ..KeyHistory::default() });
        let mut history = Self { keys: held.map(start).collect(), receipts: HashMap::default(), forgotten };
        let mut newest_first: Vec<_> = entries.iter().filter(|entry| entry.ballot.hlc() > forgotten).collect();
        newest_first.sort_by_key(|entry| Reverse(entry.ballot));
        for entry in newest_first {
            let is_allowed = |key: &KeyUse<'_>| history.keys.get(key.name).is_none_or(|known| known.allows(entry, key));
            if entry.is_mark || entry.keys.iter().all(is_allowed) {
                history.pass(entry);
            }
        }
        // One replica may have had room for a reply for which another had none.
        for entry in entries {
            for receipt in &entry.receipts {
                if let Some(known @ (_, [])) = history.receipts.get_mut(&receipt.id)
                    && known.0.ballot == entry.ballot
                {
                    *known = (entry, receipt.reply);
                }
            }
        }
        history
    }

    /// Notes a mark, or an attempt that has taken effect.
    fn pass(&mut self, entry: &'a Entry<'e>) {
        self.receipts.extend(entry.receipts.iter().map(|receipt| (receipt.id, (entry, receipt.reply))));
        for key in &entry.keys {
            let Some(known) = self.keys.get_mut(key.name) else { continue };
            if entry.is_mark || !is_on(Mutation::AdoptedWriteIsRepeated) {
                known.relied_on.push(key.base);
            }
            if !entry.is_mark {
                known.winners.push(entry.ballot);
            }
            if key.is_written {
                known.cursor = key.base;
            }
            if key.verdict != Verdict::default() && !is_on(Mutation::VerdictIsIgnored) {
                known.verdicts.push(*key);
            }
        }
    }

    /// The encoded verdict for one of the keys, whose entries were asked for from `since` on.
    #[must_use]
    pub fn verdict(&self, key: &[u8], since: Version) -> Vec<u8> {
        let since = since.max(Version::of_writer(self.forgotten.next(), 0));
        Verdict::encode(since, self.keys[key].winners.iter().rev().copied())
    }

    /// What has become of a request of one of the keys.
    #[must_use]
    pub fn fate(&self, key: &[u8], doubt: Doubt) -> Fate<'a, 'e> {
        match self.receipts.get(&doubt.id) {
            Some((_, [])) => Fate::Forgotten,
            Some((entry, reply)) => Fate::Done(entry, reply),
            None if doubt.is_plain_write && is_on(Mutation::DoubtfulWriteIsAcked) => Fate::Written,
            None if doubt.is_plain_write && self.keys[key].relied_on.contains(&doubt.id) => Fate::Written,
            None if doubt.id.hlc() <= self.forgotten && !is_on(Mutation::ForgottenHasNoEffect) => Fate::Forgotten,
            None => Fate::NoEffect,
        }
    }
}

#[cfg(test)]
mod tests {
    use smallvec::smallvec;

    use super::super::entry::Receipt;
    use super::*;

    fn at(time: u64) -> Version {
        Version::of_writer(Hlc(time), 1)
    }

    /// An attempt for the request whose id is just below its ballot. Each byte of `keys` is a key.
    fn attempt(ballot: u64, keys: &[u8], base: u64) -> Entry<'_> {
        let keys = keys.chunks(1).map(|name| KeyUse::written(name, at(base))).collect();
        Entry {
            ballot: at(ballot),
            keys,
            receipts: smallvec![Receipt { id: at(ballot - 1), reply: b"+" }],
            ..Entry::default()
        }
    }

    fn history<'a, 'e>(held: &[u64], entries: &'a [Entry<'e>], forgotten: u64) -> History<'a, 'e> {
        History::new(b"ab".chunks(1).zip(held.iter().copied().map(at)), entries, Hlc(forgotten))
    }

    fn winners(held: &[u64], entries: &[Entry<'_>]) -> Vec<u64> {
        let history = history(held, entries, 0);
        let is_done = |ballot: &u64| {
            matches!(history.fate(b"a", Doubt { id: at(ballot - 1), is_plain_write: false }), Fate::Done(..))
        };
        entries.iter().map(|entry| entry.ballot.hlc().0).filter(is_done).collect()
    }

    #[test]
    fn attempts_that_the_bases_step_over_have_lost() {
        let entries = [attempt(20, b"a", 10), attempt(30, b"a", 20), attempt(40, b"a", 20), attempt(50, b"a", 40)];
        assert_eq!(winners(&[40], &entries), [20, 40]);
    }

    #[test]
    fn a_verdict_decides_between_attempts_below_a_plain_write() {
        let verdict = history(&[35], &[attempt(20, b"a", 10)], 0).verdict(b"a", at(19));
        let mut entries = [attempt(20, b"a", 10), attempt(30, b"a", 10), attempt(40, b"a", 35)];
        assert_eq!(winners(&[40], &entries), [30, 40]);
        entries[2].keys[0].verdict = Verdict(&verdict);
        assert_eq!(winners(&[40], &entries), [20, 40]);
    }

    #[test]
    fn a_transaction_has_lost_if_one_of_its_keys_lacks_it() {
        let entries = [attempt(20, b"ab", 10)];
        assert_eq!(winners(&[25, 20], &entries), [20]);
        assert_eq!(winners(&[25, 10], &entries), [0; 0]);
    }

    #[test]
    fn a_plain_write_has_taken_effect_if_a_winner_or_a_read_relies_on_it() {
        let entries = [Entry::mark(b"a", at(12)), attempt(20, b"a", 15), attempt(30, b"a", 14)];
        let history = history(&[35], &entries, 5);
        let fates = [35, 15, 14, 12, 6, 5].map(|id| history.fate(b"a", Doubt { id: at(id), is_plain_write: true }));
        assert_eq!(
            fates,
            [Fate::Written, Fate::NoEffect, Fate::Written, Fate::Written, Fate::NoEffect, Fate::Forgotten]
        );
    }

    #[test]
    fn an_entry_is_read_back_whole_or_not_at_all() {
        let bytes = attempt(20, b"ab", 10).to_vec();
        assert_eq!(Entry::decode(&bytes), Some(attempt(20, b"ab", 10)));
        assert!((0..bytes.len()).all(|length| Entry::decode(&bytes[..length]).is_none()));
    }
}
