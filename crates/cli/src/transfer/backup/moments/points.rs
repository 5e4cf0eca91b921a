//! The moments in a store, and which of them is restored.

use ringkv_base::time::UnixMs;

use crate::Failure;
use crate::transfer::backup::names::{IncrementName, Name, Series, show_time};
use crate::transfer::backup::retention::{DAY_MS, Stored, fuller, is_sharp, total};
use crate::transfer::backup::store::Store;
use crate::transfer::failure;
use crate::transfer::progress::Warnings;

pub(in crate::transfer::backup) const END_OF_TIME: UnixMs = UnixMs(u64::MAX);
/// A moment that is so much earlier than the wanted time is not what the user expects.
pub(in crate::transfer::backup) const GAP_MS: u64 = 60_000;

/// A moment that can be restored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::transfer::backup) struct Point {
    pub(in crate::transfer::backup) base: Name,
    /// The last increment, unless it is the moment of the base.
    pub(in crate::transfer::backup) increment: Option<IncrementName>,
}

impl Point {
    pub(in crate::transfer::backup) fn time(&self) -> UnixMs {
        self.increment.map_or(self.base.time, |increment| increment.time)
    }
}

/// The whole backups in a store, the oldest first.
pub(in crate::transfer::backup) struct Backups<'a> {
    pub(in crate::transfer::backup) store: &'a Store,
    pub(in crate::transfer::backup) all: Vec<Stored>,
}

impl<'a> Backups<'a> {
    pub(in crate::transfer::backup) fn list(store: &'a Store) -> Result<Self, Failure> {
        let mut all = store.list()?;
        all.retain(Stored::is_whole);
        if all.is_empty() {
            return Err(failure(format!(
                "{store} has no backup of `ringkv backup`; for any other file, use `ringkv import`"
            )));
        }
        Ok(Self { store, all })
    }

    /// The good ones, of one cluster or of all.
    pub(in crate::transfer::backup) fn of(&self, series: Option<Series>) -> Vec<&Stored> {
        self.all
            .iter()
            .filter(|stored| stored.is_good() && series.is_none_or(|series| stored.name.series == series))
            .collect()
    }

    /// The one with this name, or else as [`Self::of`]. There is at least one.
    pub(in crate::transfer::backup) fn candidates(
        &self,
        name: Option<&str>,
        series: Option<Series>,
    ) -> Result<Vec<&Stored>, Failure> {
        let named = |name| self.all.iter().filter(|stored| stored.name.to_string() == name).collect();
        Some(name.map_or_else(|| self.of(series), named)).filter(|found| !found.is_empty()).ok_or_else(|| {
            let names: Vec<String> = self.all.iter().map(|stored| stored.name.to_string()).collect();
            failure(format!("{} has no such backup; give --name one of {}", self.store, names.join(", ")))
        })
    }

    /// The newest series that has had keys. A cluster that has lost its data begins another one.
    pub(in crate::transfer::backup) fn newest_series(&self) -> Result<Option<Series>, Failure> {
        let good = self.of(None);
        for Stored { name, keys, .. } in good.iter().rev() {
            if keys.as_ref().is_none_or(|keys| total(keys) > 0)
                || self.store.last_increment(name, END_OF_TIME)?.is_some_and(|last| last.keys > 0)
            {
                return Ok(Some(name.series));
            }
        }
        Ok(good.last().map(|stored| stored.name.series))
    }

    /// The last moment up to a time of each of these backups that may have the latest one.
    pub(in crate::transfer::backup) fn last_points(
        &self,
        backups: &[&Stored],
        until: UnixMs,
    ) -> Result<Vec<Point>, Failure> {
        let mut points: Vec<Point> = Vec::new();
        for Stored { name, .. } in backups.iter().rev().filter(|stored| stored.name.time <= until) {
            points.push(Point { base: name.clone(), increment: self.store.last_increment(name, until)? });
            // A chain goes on while the next base is read, and beside backups that others add.
            if name.time.0 + DAY_MS < points[0].base.time.0
                || points.iter().filter(|point| point.increment.is_some()).count() > 1
            {
                break;
            }
        }
        Ok(points)
    }

    /// The time of the first moment of a series that is not before `time`, if one is stored.
    pub(in crate::transfer::backup) fn first_time_from(
        &self,
        series: Series,
        time: UnixMs,
    ) -> Result<Option<UnixMs>, Failure> {
        let all = self.of(Some(series));
        let (earlier, later) = all.split_at(all.partition_point(|stored| stored.name.time < time));
        let mut first = later.first().map(|stored| stored.name.time);
        // A chain goes on while the next base is read, and beside backups that others add.
        for Point { base, .. } in self.last_points(earlier, time)? {
            let increments = self.store.increments(&base, time..=first.unwrap_or(END_OF_TIME))?;
            first = increments.first().map(|increment| increment.time).or(first);
        }
        Ok(first)
    }

    /// The moment for `--name` and `--at`. A standby stays with its `series`.
    pub(in crate::transfer::backup) fn choose(
        &self,
        name: Option<&str>,
        at: Option<UnixMs>,
        series: Option<Series>,
        warnings: &Warnings,
    ) -> Result<Point, Failure> {
        let series = match (at, series) {
            (Some(_), _) => None,
            (None, None) if name.is_none() => self.newest_series()?,
            (None, series) => series,
        };
        let candidates = self.candidates(name, series)?;
        let last =
            |until| self.last_points(&candidates, until).map(|points| points.into_iter().max_by_key(Point::time));
        let newest = last(END_OF_TIME)?.expect("there is a candidate");
        let Some(at) = at else {
            self.warn_of_drop(&newest, warnings);
            return Ok(newest);
        };
        let point = last(at)?.filter(|_| at.0 <= newest.time().0 + GAP_MS).ok_or_else(|| {
let [at, first, last] = [at, candidates[0].name.time, newest.time()].map(show_time);
failure(format!("{at} is outside of what is kept; name a time from {first} to {last}, which --list shows, or leave --at out for the last"))
})?;
        if point.time().0 + GAP_MS < at.0 {
            warnings.add(format!("no moment was stored between {} and {}", show_time(point.time()), show_time(at)));
        }
        Ok(point)
    }

    fn warn_of_drop(&self, point: &Point, warnings: &Warnings) {
        let (earlier, rest) = self.all.split_at(self.all.partition_point(|stored| stored.name < point.base));
        let chosen = &rest[0];
        let is_regained = |stored: &Stored| point.increment.is_some_and(|last| stored.is_regained(chosen, last.keys));
        for stored in fuller(earlier, chosen).into_iter().filter(|stored| !is_regained(stored)) {
            warnings.add(format!("the data has dropped sharply from {stored} to {chosen}. To have the former, restore into an empty cluster with --name {}", stored.name));
        }
        if let Some((before, IncrementName { keys, .. })) = chosen.keys.as_ref().map(total).zip(point.increment)
            && is_sharp(before, keys)
        {
            warnings.add(format!(
                "the keys have dropped sharply from {before} to {keys}; --list shows when, and --at goes back"
            ));
        }
    }
}
