//! The entries that a node knows, and the rules by which they are merged.
//!
//! Each name has its latest change, and the higher version wins. A deletion is kept as a change, and a flush as the
//! version below which nothing counts. So changes may arrive in any order and any number of times, and a node that was
//! away brings back no entry.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use ringkv_base::version::Version;

use super::offer::{Change, Content, Named, Offer};

/// How many deletions are kept once every member has them. These still overrule an old copy of a node's directory.
pub(crate) const DELETIONS_MAX: usize = 4096;

/// The entries of a node.
#[derive(Debug)]
pub(crate) struct Entries<T: Named> {
    /// The version of the latest flush. No change has a lower one.
    flushed: Version,
    /// The deletions below this version are forgotten, and are not learned again from a node that still has them.
    forgotten_below: Version,
    /// The latest change of each name; a deletion has no entry.
    changes: BTreeMap<String, (Version, Option<Arc<T>>)>,
    pub(crate) lookup: T::Lookup,
}

/// What one command does.
pub(crate) struct Edit<T> {
    /// Whether all entries are deleted first.
    pub(crate) flushes: bool,
    /// The new entry of each of these names, or none.
    pub(crate) changes: Vec<(String, Option<T>)>,
}

impl<T: Named> Default for Entries<T> {
    fn default() -> Self {
        Self {
            flushed: Version::default(),
            forgotten_below: Version::default(),
            changes: BTreeMap::new(),
            lookup: T::Lookup::default(),
        }
    }
}

impl<T: Named> Entries<T> {
    /// The entries with their names and versions, sorted by name.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, Version, &Arc<T>)> {
        self.changes.iter().filter_map(|(name, (version, entry))| Some((name, *version, entry.as_ref()?)))
    }

    pub(crate) fn get(&self, name: &str) -> Option<(Version, &Arc<T>)> {
        let (version, entry) = self.changes.get(name)?;
        Some((*version, entry.as_ref()?))
    }

    /// The version of the latest change of a name, which may be its deletion.
    pub(crate) fn version_of(&self, name: &str) -> Option<Version> {
        self.changes.get(name).map(|(version, _)| *version)
    }

    /// Whether the table has the change of `name` with this version, or one that overrules it.
    pub(crate) fn has(&self, name: &str, version: Version) -> bool {
        version < self.flushed || self.changes.get(name).is_some_and(|(known, _)| *known >= version)
    }

    /// The version of the latest change or flush.
    pub(crate) fn newest(&self) -> Version {
        self.changes.values().map(|(version, _)| *version).fold(self.flushed, Version::max)
    }

    /// Carries out an edit, as far as no later one has overruled it.
    pub(crate) fn apply(&mut self, Edit { flushes, changes }: Edit<T>, version: Version) {
        let change = |(name, entry): (String, Option<T>)| Change {
            name,
            version,
            content: entry.map_or(Content::Deleted, |entry| Content::Whole(Arc::new(entry))),
        };
        let flushed = if flushes { version } else { self.flushed };
        self.merge(&Offer { flushed, changes: changes.into_iter().map(change).collect() });
    }

    /// Takes what is new in an offer. Returns whether there was anything.
    pub(crate) fn merge(&mut self, offer: &Offer<T>) -> bool {
        let mut has_changed = offer.flushed > self.flushed;
        if has_changed {
            self.flushed = offer.flushed;
            self.changes.retain(|_, (version, _)| *version >= offer.flushed);
        }
        for Change { name, version, content } in &offer.changes {
            let entry = match content {
                Content::Omitted => continue,
                Content::Deleted if *version < self.forgotten_below && !self.changes.contains_key(name) => continue,
                Content::Deleted => None,
                Content::Whole(entry) => Some(Arc::clone(entry)),
            };
            if !self.has(name, *version) {
                self.changes.insert(name.clone(), (*version, entry));
                has_changed = true;
            }
        }
        if has_changed {
            self.lookup = T::lookup(self.iter().collect());
        }
        has_changed
    }

    /// Keeps [`DELETIONS_MAX`] deletions. Every member must have all of them, or it would bring their entries back.
    pub(crate) fn forget_oldest_deletions(&mut self) {
        let deletions = self.changes.values().filter(|(_, entry)| entry.is_none());
        let mut versions: Vec<Version> = deletions.map(|(version, _)| *version).collect();
        if let Some(excess) = versions.len().checked_sub(DELETIONS_MAX) {
            let oldest_kept = *versions.select_nth_unstable(excess).1;
            self.changes.retain(|_, (version, entry)| entry.is_some() || *version >= oldest_kept);
            self.forgotten_below = oldest_kept;
        }
    }

    /// All changes, with those entries in full that a peer lacks by its own offer; with none if it has made none yet.
    pub(crate) fn offer(&self, theirs: Option<&Offer<T>>) -> Offer<T> {
        let known: HashMap<&String, Version> =
            theirs.iter().flat_map(|offer| &offer.changes).map(|change| (&change.name, change.version)).collect();
        let changes = self.changes.iter().map(|(name, &(version, ref entry))| {
            let is_lacked = theirs.is_some() && known.get(name).is_none_or(|known| *known < version);
            let content = match entry {
                None => Content::Deleted,
                Some(entry) if is_lacked => Content::Whole(Arc::clone(entry)),
                Some(_) => Content::Omitted,
            };
            Change { name: name.clone(), version, content }
        });
        Offer { flushed: self.flushed, changes: changes.collect() }
    }
}
