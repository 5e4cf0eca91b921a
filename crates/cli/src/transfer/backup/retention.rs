//! Which scheduled backups are deleted, held or restored. Plain functions; all lists have the oldest backup first.
//!
//! A backup displaces only those of its own series. So a cluster that has lost its data, or a backup that is not of one moment,
//! never costs a good backup. Within a series, the last backup before a sharp drop is *held*: it stays beyond `--keep`.

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroUsize;

use super::names::{Name, Series};
use crate::transfer::summary::keys;

/// A database with fewer keys counts only toward the total, since a few locks or queues come and go all the time.
const DATABASE_KEYS_MIN: u64 = 100;
/// A held backup goes once so many later ones like it are held. Otherwise a queue that drains every day would fill the disk.
const SIMILAR_HELD_MAX: usize = 3;
pub(super) const DAY_MS: u64 = 24 * 3600 * 1000;

/// The number of keys in each database.
pub(super) type KeyCounts = BTreeMap<u64, u64>;

/// A backup in a store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Stored {
    pub(super) name: Name,
    /// The size of its file. `None` for what a job that was killed has left.
    pub(super) bytes: Option<u64>,
    /// Releases up to 0.4.0 have not noted these, and have not looked for a drop.
    pub(super) keys: Option<KeyCounts>,
    pub(super) is_held: bool,
    /// Whether its file has another size than it was stored with. Then it takes the place of no other backup.
    pub(super) is_damaged: bool,
}

impl Stored {
    pub(super) fn is_whole(&self) -> bool {
        self.bytes.is_some()
    }

    pub(super) fn is_good(&self) -> bool {
        self.is_whole() && matches!(self.name.series, Series::Cluster(_))
    }

    /// Whether `later` has at most half of its bytes, of its keys, or of those in one database.
    fn drops_to(&self, later: &Self) -> bool {
        let loses_keys = |(before, after): (&KeyCounts, &KeyCounts)| {
            let mut large = before.iter().filter(|&(_, &count)| count >= DATABASE_KEYS_MIN);
            is_sharp(total(before), total(after))
                || large.any(|(database, &count)| is_sharp(count, after.get(database).copied().unwrap_or(0)))
        };
        self.bytes.zip(later.bytes).is_some_and(|(before, after)| is_sharp(before, after))
            || self.keys.as_ref().zip(later.keys.as_ref()).is_some_and(loses_keys)
    }

    /// Whether `later` lacks half of its keys, but a moment of that chain with so many `keys` does not.
    pub(super) fn is_regained(&self, later: &Self, keys: u64) -> bool {
        let totals = self.keys.as_ref().map(total).zip(later.keys.as_ref().map(total));
        totals.is_some_and(|(before, after)| is_sharp(before, after) && !is_sharp(before, keys))
    }
}

pub(super) fn is_sharp(before: u64, after: u64) -> bool {
    before > 0 && after <= before / 2
}

/// A held backup, and a later one that has far less.
pub(super) struct SharpDrop {
    pub(super) from: Stored,
    pub(super) to: Stored,
}

impl fmt::Display for Stored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counted = self.keys.as_ref().map(|counts| keys(total(counts)) + ", ").unwrap_or_default();
        write!(f, "{} ({counted}{} bytes)", self.name, self.bytes.unwrap_or(0))
    }
}

pub(super) fn total(counts: &KeyCounts) -> u64 {
    counts.values().fold(0, |sum, &count| sum.saturating_add(count))
}

/// The position of the `earlier` backup that has to be held because of `new`, which is of the cluster with the series `own`.
///
/// The first backup of a cluster is compared with those of former ones, whose data it may have lost.
pub(super) fn to_hold(earlier: &[Stored], own: Series, new: &Stored) -> Option<usize> {
    let is_first = !earlier.iter().any(|stored| stored.is_good() && stored.name.series == own);
    let is_compared =
        |stored: &Stored| stored.is_good() && !stored.is_damaged && (is_first || stored.name.series == own);
    let position = earlier.iter().rposition(|stored| is_compared(stored) && stored.drops_to(new))?;
    let (last, since) = earlier[position..].split_first()?;
    // A drop is found only once, so that an operator can release its backup.
    let has_found_it = |later: &Stored| is_compared(later) && later.keys.is_some() && last.drops_to(later);
    (!last.is_held && !since.iter().any(has_found_it)).then_some(position)
}

/// The `earlier` backups that are held, or have to be, and have far more than `later`.
pub(super) fn fuller<'a>(earlier: &'a [Stored], later: &Stored) -> Vec<&'a Stored> {
    let held = earlier.iter().filter(|stored| stored.is_held && stored.is_whole() && stored.drops_to(later));
    let missed = to_hold(earlier, later.name.series, later).filter(|_| later.keys.is_none());
    held.chain(missed.map(|position| &earlier[position])).collect()
}

/// Those of the `earlier` backups that `new` displaces. It stays itself even if the clock was set back.
pub(super) fn displaced<'a>(earlier: &'a [Stored], new: &Name, keep: NonZeroUsize) -> Vec<&'a Stored> {
    let mut room = if matches!(new.series, Series::Cluster(_)) { keep.get() - 1 } else { 0 };
    let mut later_held: Vec<&Stored> = Vec::new();
    let goes = |&stored: &&'a Stored| {
        if !stored.is_whole() {
            return true;
        }
        if stored.is_damaged {
            return room == 0 && !stored.is_held;
        }
        let stays_held =
            stored.is_held && later_held.iter().filter(|later| !stored.drops_to(later)).count() < SIMILAR_HELD_MAX;
        later_held.extend(stays_held.then_some(stored));
        let is_recent = room > 0;
        room -= usize::from(is_recent);
        !is_recent && !stays_held
    };
    earlier.iter().rev().filter(|stored| stored.name.series == new.series && stored.name != *new).filter(goes).collect()
}

/// How many backups of the series of `new` have to stay, so that each moment of the last `days` can be restored.
pub(super) fn count_for_days(earlier: &[Stored], new: &Name, days: NonZeroUsize) -> NonZeroUsize {
    let since = new.time.0.saturating_sub((days.get() as u64).saturating_mul(DAY_MS));
    let own =
        earlier.iter().filter(|stored| stored.is_whole() && !stored.is_damaged && stored.name.series == new.series);
    // The first moments of that time belong to the last backup before it.
    NonZeroUsize::MIN.saturating_add(own.filter(|stored| stored.name.time.0 > since).count() + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_new_chains_displace_no_day_of_history() {
        let at = |hour: u64| Name { time: ringkv_base::time::UnixMs(hour * DAY_MS / 24), series: Series::Cluster(1) };
        let earlier = [0, 24, 48, 58, 59].map(|hour| Stored {
            name: at(hour),
            bytes: Some(1),
            keys: None,
            is_held: false,
            is_damaged: false,
        });
        let keep = count_for_days(&earlier, &at(60), NonZeroUsize::MIN);
        assert_eq!(displaced(&earlier, &at(60), keep), [&earlier[0]]);
    }
    use ringkv_base::time::UnixMs;

    const OWN: Series = Series::Cluster(7);

    fn stored(ms: u64, series: Series, is_whole: bool) -> Stored {
        Stored {
            name: Name::new(UnixMs(ms), series).unwrap(),
            bytes: is_whole.then_some(100),
            keys: None,
            is_held: false,
            is_damaged: false,
        }
    }

    /// A backup with so many keys in each database.
    fn sized(ms: u64, bytes: u64, keys: &[u64]) -> Stored {
        let series = if keys == [0] { Series::Empty } else { OWN };
        Stored { bytes: Some(bytes), keys: Some((0..).zip(keys.iter().copied()).collect()), ..stored(ms, series, true) }
    }

    /// The numbers of keys in the backups that are left after backups with these numbers.
    fn left_after(counts: &[u64], keep: usize) -> Vec<u64> {
        let mut all: Vec<Stored> = Vec::new();
        for (ms, &count) in (0..).zip(counts) {
            let new = sized(ms, 100, &[count]);
            if let Some(position) = to_hold(&all, OWN, &new) {
                all[position].is_held = true;
            }
            let gone = displaced(&all, &new.name, NonZeroUsize::new(keep).unwrap());
            all = all.iter().filter(|stored| !gone.contains(stored)).cloned().chain([new]).collect();
        }
        all.iter().map(|stored| total(stored.keys.as_ref().unwrap())).collect()
    }

    #[test]
    fn a_backup_displaces_only_those_of_its_series() {
        let all = [
            stored(1, Series::Cluster(6), true),
            stored(2, OWN, true),
            stored(3, OWN, true),
            stored(4, OWN, false),
            stored(5, Series::Empty, true),
            stored(6, Series::Inconsistent, true),
        ];
        let displaced_by = |ms, series, keep| -> Vec<usize> {
            let gone = displaced(&all, &stored(ms, series, true).name, NonZeroUsize::new(keep).unwrap());
            gone.into_iter().map(|gone| all.iter().position(|one| one == gone).unwrap()).collect()
        };
        assert_eq!(displaced_by(9, OWN, 3), [3]);
        assert_eq!(displaced_by(9, OWN, 2), [3, 1]);
        assert_eq!(displaced_by(0, OWN, 1), [3, 2, 1]);
        assert_eq!(displaced_by(9, Series::Cluster(8), 1), [0; 0]);
        assert_eq!(displaced_by(9, Series::Empty, 3), [4]);
        assert_eq!(displaced_by(9, Series::Inconsistent, 3), [5]);
        assert_eq!(all.iter().rposition(Stored::is_good), Some(2));
    }

    #[test]
    fn the_last_backup_before_a_sharp_drop_stays() {
        assert_eq!(left_after(&[900, 800, 700, 600], 2), [700, 600]);
        assert_eq!(left_after(&[901, 900, 1, 1, 1, 1], 1), [900, 1]);
        // New keys do not make up for the lost ones.
        assert_eq!(left_after(&[901, 900, 1, 500, 1000, 2000], 2), [900, 1000, 2000]);
        assert_eq!(left_after(&[900, 0, 0, 901, 902], 1), [900, 0, 902]);
        assert_eq!(left_after(&[900, 600, 400, 400, 400], 2), [900, 400, 400]);
        assert_eq!(left_after(&[900, 90, 9, 1, 1], 1), [900, 90, 9, 1]);
    }

    #[test]
    fn regular_drops_neither_fill_the_store_nor_displace_a_larger_backup() {
        assert_eq!(left_after(&[vec![900], [50, 1].repeat(100)].concat(), 1), [900, 50, 50, 50, 1]);
    }

    #[test]
    fn a_drop_is_one_of_bytes_of_keys_or_of_a_database() {
        let before = sized(1, 1000, &[900, 100, 9]);
        for (bytes, keys, is_sharp) in [
            (501, [451, 51, 9], false),
            (1000, [900, 100, 0], false),
            (500, [900, 100, 9], true),
            (9000, [1, 0, 0], true),
            (1000, [900, 1, 9], true),
        ] {
            assert_eq!(before.drops_to(&sized(2, bytes, &keys)), is_sharp, "{bytes} {keys:?}");
        }
    }

    #[test]
    fn a_drop_is_found_once_also_among_the_backups_of_earlier_releases() {
        let (counted, new) = ([sized(1, 9000, &[900]), sized(2, 100, &[1])], sized(3, 100, &[1]));
        assert_eq!(to_hold(&counted, OWN, &new), None);
        let uncounted = counted.map(|stored| Stored { keys: None, ..stored });
        assert_eq!(to_hold(&uncounted, OWN, &new), Some(0));
        assert_eq!(fuller(&uncounted[..1], &uncounted[1]), [&uncounted[0]]);
    }

    #[test]
    fn only_a_drop_of_all_keys_is_made_up_for_by_their_number() {
        let before = sized(1, 1000, &[900, 100]);
        assert_eq!([500, 501].map(|keys| before.is_regained(&sized(2, 10, &[1]), keys)), [false, true]);
        assert!(!before.is_regained(&sized(2, 1000, &[900, 1]), 2000));
        assert!(!before.is_regained(&sized(2, 10, &[900, 100]), 2000));
    }

    #[test]
    fn a_new_cluster_is_compared_with_the_former_one() {
        let former = [sized(1, 9000, &[900])];
        assert_eq!(to_hold(&former, Series::Cluster(8), &stored(2, Series::Cluster(8), true)), Some(0));
    }
}
