//! The names of scheduled backups, and which of them are deleted or restored. Plain functions.
//!
//! A name is a time and a *series*. A backup displaces only those of its own series. So a cluster that has lost its data, or a
//! backup that is not of one moment, never costs a good backup.

use std::fmt;
use std::num::NonZeroUsize;
use std::time::Duration;

use x509_cert::der::DateTime;

use crate::time::UnixMs;

/// The form of a time, with 0 for any digit. Its order as text is that of the times.
const TIME: &str = "0000-00-00T000000.000Z";
const EMPTY: &str = "empty";
const INCONSISTENT: &str = "inconsistent";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Series {
    /// The good backups of the cluster with this id; 0 if it has none.
    Cluster(u64),
    /// Those without keys.
    Empty,
    /// Those that are not of one moment.
    Inconsistent,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Name {
    time: String,
    pub(super) series: Series,
}

/// A directory with such a name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Stored {
    pub(super) name: Name,
    /// If not, it is what a job that was killed has left.
    pub(super) is_whole: bool,
}

impl Name {
    /// `None` if the clock is beyond the year 9999.
    pub(super) fn new(UnixMs(ms): UnixMs, series: Series) -> Option<Self> {
        let seconds = DateTime::from_unix_duration(Duration::from_secs(ms / 1000)).ok()?.to_string();
        Some(Self { time: seconds.replace(':', "").replace('Z', &format!(".{:03}Z", ms % 1000)), series })
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let (time, series) = text.split_at_checked(TIME.len())?;
        let series = match series.strip_prefix('-')? {
            EMPTY => Series::Empty,
            INCONSISTENT => Series::Inconsistent,
            id => Series::Cluster(id.parse().ok()?),
        };
        let has_form = time.replace(|sign: char| sign.is_ascii_digit(), "0") == TIME;
        Some(Self { time: time.to_owned(), series }).filter(|name| has_form && name.to_string() == text)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.series {
            Series::Cluster(id) => write!(f, "{}-{id}", self.time),
            Series::Empty => write!(f, "{}-{EMPTY}", self.time),
            Series::Inconsistent => write!(f, "{}-{INCONSISTENT}", self.time),
        }
    }
}

/// Those of the `earlier` backups, which are in order, that `new` displaces. It stays itself even if the clock was set back.
pub(super) fn displaced<'a>(earlier: &'a [Stored], new: &Name, keep: NonZeroUsize) -> Vec<&'a Stored> {
    let mut room = if matches!(new.series, Series::Cluster(_)) { keep.get() - 1 } else { 0 };
    let goes = |stored: &&Stored| {
        let stays = stored.is_whole && room > 0;
        room -= usize::from(stays);
        !stays
    };
    earlier.iter().rev().filter(|stored| stored.name.series == new.series && stored.name != *new).filter(goes).collect()
}

/// The backup that is restored unless one is named.
pub(super) fn newest_good(all: &[Stored]) -> Option<&Stored> {
    all.iter().rfind(|stored| stored.is_whole && matches!(stored.name.series, Series::Cluster(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(ms: u64, series: Series, is_whole: bool) -> Stored {
        Stored { name: Name::new(UnixMs(ms), series).unwrap(), is_whole }
    }

    #[test]
    fn only_own_names_are_read() {
        let name = Name::new(UnixMs(1_798_705_800_042), Series::Cluster(7)).unwrap();
        assert_eq!(name.to_string(), "2026-12-31T083000.042Z-7");
        assert_eq!(Name::parse(&name.to_string()), Some(name));
        for other in
            ["", "lost+found", "2026-12-31T083000.042Z-07", "2026-12-31T083000.042Z-7.old", "../../-31T083000.042Z.-7"]
        {
            assert_eq!(Name::parse(other), None, "{other}");
        }
    }

    #[test]
    fn a_backup_displaces_only_those_of_its_series() {
        let own = Series::Cluster(7);
        let all = [
            stored(1, Series::Cluster(6), true),
            stored(2, own, true),
            stored(3, own, true),
            stored(4, own, false),
            stored(5, Series::Empty, true),
            stored(6, Series::Inconsistent, true),
        ];
        let displaced_by = |ms, series, keep| -> Vec<usize> {
            let gone = displaced(&all, &stored(ms, series, true).name, NonZeroUsize::new(keep).unwrap());
            gone.into_iter().map(|gone| all.iter().position(|one| one == gone).unwrap()).collect()
        };
        assert_eq!(displaced_by(9, own, 3), [3]);
        assert_eq!(displaced_by(9, own, 2), [3, 1]);
        assert_eq!(displaced_by(0, own, 1), [3, 2, 1]);
        assert_eq!(displaced_by(9, Series::Cluster(8), 1), [0; 0]);
        assert_eq!(displaced_by(9, Series::Empty, 3), [4]);
        assert_eq!(displaced_by(9, Series::Inconsistent, 3), [5]);
        assert_eq!(newest_good(&all), Some(&all[2]));
    }
}
