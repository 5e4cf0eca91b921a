//! Flush markers: the versions up to which FLUSHALL or FLUSHDB has dropped everything.
//!
//! A flush acts like one write to all keys: its marker is stamped above the clocks of enough nodes that every acknowledged write
//! is older, and a node that applies the marker drops older records and refuses older writes. Like any write, a flush must not
//! pass over an update that has read what the flush drops (see `store/updates/promise.rs`), so a slot in which a larger ballot was
//! promised refuses the marker. And a flush must take effect only once, so its marker cannot be stamped again once a client may
//! have seen the effect. Therefore a node that reports its clock for a flush promises nothing to updates until the marker
//! arrives; only if that takes too long can the marker meet a slot that refuses it.
//!
//! A marker is *committed* once enough nodes have applied it in all their slots that every update meets one of them. Updates with
//! larger ballots have then all seen it, so every node may apply it, whatever was promised. A marker whose coordinator failed
//! before that has only *started*: it is passed on as well and applied in the slots that allow it; in the others each older key
//! is refreshed, that is, written again as a quorum shows it.
//!
//! FLUSHDB is the same for the keys of one database. A key is gone up to the larger of the two markers that apply to it.

use crate::database::Database;
use crate::version::Version;

/// The marker of one flush.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FlushMarker {
    /// The database that it flushes; `None` for all.
    pub database: Option<Database>,
    /// Records up to this version are gone.
    pub version: Version,
}

impl FlushMarker {
    /// Whether it removes this version of a key.
    #[must_use]
    pub fn covers(self, key: &[u8], version: Version) -> bool {
        version <= self.version && self.database.is_none_or(|database| database == Database::of(key))
    }
}

impl From<Version> for FlushMarker {
    /// The marker of a FLUSHALL.
    fn from(version: Version) -> Self {
        Self { database: None, version }
    }
}

/// The newest marker of FLUSHALL, and the newest of each database that was flushed since. The default version stands for none.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MarkerSet {
    all: Version,
    /// Sorted, and each above `all`.
    databases: Vec<(Database, Version)>,
}

impl MarkerSet {
    /// The version up to which all keys are gone.
    #[must_use]
    pub fn of_all(&self) -> Version {
        self.all
    }

    /// The version up to which a key is gone.
    #[must_use]
    #[inline]
    pub fn of_key(&self, key: &[u8]) -> Version {
        if self.databases.is_empty() { self.all } else { self.of_database(Database::of(key)) }
    }

    #[inline(never)]
    fn of_database(&self, database: Database) -> Version {
        let place = self.databases.binary_search_by_key(&database, |(known, _)| *known);
        place.map_or(self.all, |place| self.databases[place].1)
    }

    /// Whether `marker` removes nothing that these do not.
    #[must_use]
    #[inline]
    pub fn includes(&self, marker: FlushMarker) -> bool {
        marker.version <= marker.database.map_or(self.all, |database| self.of_database(database))
    }

    /// Whether a single database has a marker.
    #[must_use]
    pub fn has_databases(&self) -> bool {
        !self.databases.is_empty()
    }

    /// The largest version of all markers.
    #[must_use]
    pub fn newest(&self) -> Version {
        self.databases.iter().fold(self.all, |newest, (_, version)| newest.max(*version))
    }

    /// The marker of all keys, and then those of databases.
    pub fn iter(&self) -> impl Iterator<Item = FlushMarker> {
        let of_database =
            |&(database, version): &(Database, Version)| FlushMarker { database: Some(database), version };
        std::iter::once(self.all.into()).chain(self.databases.iter().map(of_database))
    }

    /// Adds a marker. Returns whether it was not included.
    pub fn insert(&mut self, marker: FlushMarker) -> bool {
        if self.includes(marker) {
            return false;
        }
        match marker.database {
            None => {
                self.all = marker.version;
                self.databases.retain(|(_, version)| *version > marker.version);
            }
            Some(database) => match self.databases.binary_search_by_key(&database, |(known, _)| *known) {
                Ok(place) => self.databases[place].1 = marker.version,
                Err(place) => self.databases.insert(place, (database, marker.version)),
            },
        }
        true
    }

    /// The form between nodes: the version of all keys, and ` number:version` for each database.
    #[must_use]
    pub fn to_text(&self) -> Vec<u8> {
        let mut text = self.all.to_text().to_vec();
        for (database, version) in &self.databases {
            text.extend_from_slice(format!(" {}:{version}", database.number()).as_bytes());
        }
        text
    }

    /// Reads what [`Self::to_text`] has written; `None` for anything else.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        let mut words = std::str::from_utf8(text).ok()?.split(' ');
        let mut markers = Self::from(Version::parse(words.next()?.as_bytes())?);
        for word in words {
            let (number, version) = word.split_once(':')?;
            let database = Some(Database::new(number.parse().ok()?)?);
            markers.insert(FlushMarker { database, version: Version::parse(version.as_bytes())? });
        }
        Some(markers)
    }
}

impl From<Version> for MarkerSet {
    /// The marker of a FLUSHALL alone.
    fn from(all: Version) -> Self {
        Self { all, databases: Vec::new() }
    }
}

impl Extend<FlushMarker> for MarkerSet {
    fn extend<T: IntoIterator<Item = FlushMarker>>(&mut self, markers: T) {
        for marker in markers {
            self.insert(marker);
        }
    }
}

/// The newest flush markers that a node knows.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FlushMarkers {
    /// Those of flushes that have started, committed or not.
    pub started: MarkerSet,
    /// The committed ones.
    pub committed: MarkerSet,
}

impl FlushMarkers {
    /// Records a marker. Returns whether that is news.
    pub fn advance(&mut self, marker: FlushMarker, is_committed: bool) -> bool {
        let is_new = self.started.insert(marker);
        is_committed && self.committed.insert(marker) || is_new
    }

    /// Reads both sets from their texts.
    #[must_use]
    pub fn parse(started: &[u8], committed: &[u8]) -> Option<Self> {
        Some(Self { started: MarkerSet::parse(started)?, committed: MarkerSet::parse(committed)? })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ring::NodeNumber;
    use crate::version::{Hlc, Incarnation};

    fn marker((database, hlc): (Option<u16>, u64)) -> FlushMarker {
        let version = Version::new(Hlc(hlc), NodeNumber(1), Incarnation::FIRST);
        FlushMarker { database: database.and_then(Database::new), version }
    }

    proptest! {
        #[test]
        fn a_key_is_gone_up_to_the_largest_marker_that_covers_it(
            drawn in prop::collection::vec((prop::option::of(0..4_u16), 1..20_u64), 0..12),
        ) {
            let markers: Vec<_> = drawn.into_iter().map(marker).collect();
            let (mut forth, mut back) = (MarkerSet::default(), MarkerSet::default());
            forth.extend(markers.iter().copied());
            back.extend(markers.iter().copied().rev());
            prop_assert_eq!(&forth, &back);
            for key in Database::all().map(|database| database.qualify(b"k")) {
                let covering = markers.iter().filter(|marker| marker.covers(&key, Version::default()));
                prop_assert_eq!(forth.of_key(&key), covering.map(|marker| marker.version).max().unwrap_or_default());
            }
            prop_assert_eq!(MarkerSet::parse(&forth.to_text()), Some(back));
        }
    }

    #[test]
    fn a_malformed_set_is_refused() {
        let version = marker((None, 5)).version;
        for rest in
            [" ".to_owned(), " 1".to_owned(), " 1:x".to_owned(), format!(" 256:{version}"), format!(" -1:{version}")]
        {
            assert_eq!(MarkerSet::parse(format!("{version}{rest}").as_bytes()), None, "{rest}");
        }
    }
}
