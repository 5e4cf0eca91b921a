//! The recent changes of keys, and which of them a tracking client has made itself.
//!
//! A client's write reaches its node like any other change: before or after its reply, from up to N replicas, and perhaps under
//! one version with the writes of others. So it is recognized by what it has left, and from then on by that version. Whatever is
//! forgotten or in doubt counts as the change of another client, which costs only an invalidation.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::num::NonZeroU64;

use super::key_use::{KeyState, KeyUse};
use crate::version::Version;

/// The keys of a generation. Two generations are kept, in about 3 MB.
const GENERATION_KEYS: usize = 14_000;

/// The number of changes that have been noted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct Moment(u64);

/// Entries by the hashes of their keys.
#[derive(Debug, Default)]
pub(super) struct History {
    hasher: RandomState,
    young: HashMap<u64, Entry>,
    old: HashMap<u64, Entry>,
    now: Moment,
    young_since: Moment,
    /// No change after this has been forgotten.
    old_since: Moment,
}

#[derive(Debug, Default)]
struct Entry {
    newest: KeyState,
    written_at: Moment,
    /// When it last changed without a write, as by an expiry or a revert.
    removed_at: Moment,
    own: Option<OwnWrite>,
}

/// The last write of a key by a tracking client.
#[derive(Debug)]
struct OwnWrite {
    client: u64,
    /// Changes up to this version are the client's, or superseded by them.
    known: Version,
    /// What it has left, until that change has been seen.
    expected: Option<NonZeroU64>,
}

impl OwnWrite {
    fn covers(&mut self, state: Option<KeyState>) -> bool {
        let Some(KeyState { version, content }) = state else {
            self.expected = None;
            return false;
        };
        // Other versions of the same clock reading are not covered: within a group, `known` only stands in for a ballot.
        if version == self.known || version.hlc() < self.known.hlc() {
            return true;
        }
        let is_expected = self.expected.take().is_some_and(|expected| Some(expected) == content);
        if is_expected {
            self.known = version;
        }
        is_expected
    }
}

impl History {
    pub(super) fn now(&self) -> Moment {
        self.now
    }

    /// Notes that a key has changed, to `state` if that was a write.
    pub(super) fn note(&mut self, key: &[u8], state: Option<KeyState>) {
        let now = Moment(self.now.0 + 1);
        let entry = self.entry(key);
        match state {
            Some(state) => (entry.newest, entry.written_at) = (entry.newest.max(state), now),
            None => entry.removed_at = now,
        }
        self.now = now;
    }

    /// Notes a client's write. If its previous one has not been seen yet, that is among those which this one supersedes.
    pub(super) fn expect(&mut self, client: u64, write: &KeyUse) {
        let own = &mut self.entry(&write.key).own;
        let known = match own.take().filter(|previous| previous.client == client) {
            Some(OwnWrite { known, expected: Some(_), .. }) => known.max(write.supersedes),
            Some(OwnWrite { known, .. }) => known,
            None => Version::default(),
        };
        *own = Some(OwnWrite { client, known, expected: write.content });
    }

    /// Notes a client's write whose version is known.
    pub(super) fn attribute(&mut self, client: u64, key: &[u8], version: Version) {
        self.entry(key).own = Some(OwnWrite { client, known: version, expected: None });
    }

    /// The tracking client that has made this change, if any.
    pub(super) fn writer(&mut self, key: &[u8], state: impl FnOnce() -> Option<KeyState>) -> Option<u64> {
        let own = self.find(key)?.own.as_mut()?;
        own.covers(state()).then_some(own.client)
    }

    /// Whether a key may have changed after `since`, other than by the writes of this client.
    pub(super) fn has_news(&mut self, client: u64, key: &[u8], since: Moment) -> bool {
        let is_forgotten = since < self.old_since;
        let state = match self.find(key) {
            _ if is_forgotten => None,
            Some(entry) if entry.removed_at > since => None,
            Some(entry) if entry.written_at > since => Some(entry.newest),
            _ => return false,
        };
        self.writer(key, || state) != Some(client)
    }

    fn find(&mut self, key: &[u8]) -> Option<&mut Entry> {
        let hash = self.hasher.hash_one(key);
        self.young.get_mut(&hash).or_else(|| self.old.get_mut(&hash))
    }

    fn entry(&mut self, key: &[u8]) -> &mut Entry {
        if self.young.len() == GENERATION_KEYS {
            std::mem::swap(&mut self.young, &mut self.old);
            self.young.clear();
            self.old_since = std::mem::replace(&mut self.young_since, self.now);
        }
        let hash = self.hasher.hash_one(key);
        self.young.entry(hash).or_insert_with(|| self.old.remove(&hash).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::super::key_use::Accesses;
    use super::*;
    use crate::version::Hlc;

    fn state((time, content): (u64, u64)) -> KeyState {
        KeyState { version: Version::of_writer(Hlc(time), 0), content: NonZeroU64::new(content) }
    }

    /// Which `changes` count as those of a client that has made `writes`. Both are pairs of a version and a content.
    fn own(writes: &[(u64, u64)], changes: &[(u64, u64)]) -> Vec<bool> {
        let mut history = History::default();
        for KeyState { version: supersedes, content } in writes.iter().copied().map(state) {
            history.expect(1, &KeyUse { key: "k".into(), accesses: Accesses::CHANGED, supersedes, content });
        }
        changes.iter().map(|&change| history.writer(b"k", || Some(state(change))).is_some()).collect()
    }

    #[test]
    fn only_a_clients_own_changes_are_attributed_to_it() {
        assert_eq!(own(&[(1, 7)], &[(2, 7), (2, 7), (3, 7)]), [true, true, false], "two replicas, then another client");
        assert_eq!(own(&[(1, 7)], &[(2, 8), (3, 7)]), [false, false], "it was committed with another's write");
        assert_eq!(own(&[(1, 7), (2, 8)], &[(2, 7), (3, 8), (2, 7), (4, 7)]), [true, true, true, false]);
        assert_eq!(own(&[(1, 0)], &[(2, 0)]), [false], "it has no fingerprint");
    }

    #[test]
    fn a_forgotten_key_may_have_changed() {
        let mut history = History::default();
        let since = history.now();
        history.note(b"k", Some(state((1, 1))));
        assert!(history.has_news(1, b"k", since) && !history.has_news(1, b"other", since));
        (0..2 * GENERATION_KEYS).for_each(|number| history.note(&number.to_be_bytes(), None));
        assert!(history.find(b"k").is_none() && history.has_news(1, b"k", since));
        assert!(!history.has_news(1, b"k", history.now()));
    }
}
