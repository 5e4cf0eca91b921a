//! `ringkv restore --list`: a table of moments that is short enough to find a mistake in.

mod changes;

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};

use ringkv_base::time::UnixMs;
use ringkv_base::util::sort;

use self::changes::{Change, Group, History, KINDS};
use crate::Failure;
use crate::output::aligned;
use crate::transfer::backup::moments::points::{Backups, END_OF_TIME, Point};
use crate::transfer::backup::moments::route::Route;
use crate::transfer::backup::names::{IncrementName, Name, show_time};
use crate::transfer::backup::retention::{DAY_MS, total};
use crate::transfer::backup::selection::{Selection, pattern_for_prefix};
use crate::transfer::backup::store::Store;
use crate::transfer::progress::{Progress, Warnings};
use crate::transfer::{failure, reason_of, with_advice};

/// So many moments are shown on each side of `--at`, or at the end.
const NEIGHBOURS: usize = 15;
/// So many of the largest drops are shown, and so many of the largest unusual changes, each with the moment before it.
const DROPS: usize = 5;
const UNUSUAL_CHANGES: usize = 10;
/// A change of a group of keys is unusual if it has more keys than this, and so many times those of that group in the
/// median moment.
const UNUSUAL_KEYS: u64 = 100;
const UNUSUAL_FACTOR: u64 = 5;

/// A whole backup and its increments.
struct Chain<'a> {
    base: &'a Name,
    increments: Vec<IncrementName>,
}

struct Row<'a> {
    time: UnixMs,
    keys: Option<u64>,
    /// Set for the moment of a whole backup.
    base: Option<&'a Name>,
    /// Set if they were counted.
    changes: Option<[Change; 3]>,
}

/// Far more keys of a group have changed in one way than is usual for it.
#[derive(Clone, Copy)]
struct Unusual<'r> {
    row: usize,
    kind: usize,
    group: &'r Group,
}

pub(super) fn text(
    backups: &Backups<'_>,
    name: Option<&str>,
    at: Option<UnixMs>,
    pattern: Option<&Selection>,
) -> Result<String, Failure> {
    let mut rows = Vec::new();
    let mut chains = Vec::new();
    let mut progress = Progress::new();
    for stored in backups.candidates(name, None)? {
        let base = &stored.name;
        progress.show(|| format!("Listing {base}"));
        rows.push(Row { time: base.time, keys: stored.keys.as_ref().map(total), base: Some(base), changes: None });
        let increments = backups.store.increments(base, base.time..=END_OF_TIME)?;
        rows.extend(increments.iter().map(|name| Row {
            time: name.time,
            keys: Some(name.keys),
            base: None,
            changes: None,
        }));
        chains.push(Chain { base, increments });
    }
    sort::by_key(&mut rows, |row| row.time);
    let end = at.unwrap_or(END_OF_TIME).min(rows[rows.len() - 1].time);
    let counted = of_last_day(&chains, end);
    let mut history = History::new(pattern);
    // Whole backups alone are not worth reading, unless the user asks for some keys.
    if pattern.is_some() || counted.iter().any(|chain| !chain.increments.is_empty()) {
        count(backups.store, counted, &mut history).or_else(|failure| {
            Warnings::last(format!("not all changes are counted: {}", reason_of(&failure)));
            if pattern.is_some() && history.moments.is_empty() { Err(failure) } else { Ok(()) }
        })?;
    }
    let first_counted = history.moments.first_key_value().map(|(&time, _)| time);
    let has_earlier = first_counted.is_some_and(|time| time > rows[0].time);
    rows.retain_mut(|row| {
        let Some(moment) = history.moments.remove(&row.time) else { return pattern.is_none() };
        row.keys = pattern.map_or(row.keys, |_| Some(moment.keys));
        row.changes = moment.changes;
        true
    });
    let since = show_time(first_counted.unwrap_or(end));
    if let Some(pattern) = pattern.filter(|_| rows.iter().all(|row| row.keys == Some(0))) {
        return Err(with_advice(
            failure(format!("no key matches {pattern} in the moments from {since} on")),
            pattern.advice(),
        ));
    }
    let advice =
        has_earlier.then(|| format!("Changes are counted from {since} on. Add --at TIME for the day before a time.\n"));
    Ok(table(&rows, at, pattern.is_some()) + &advice.unwrap_or_default())
}

/// The chains that have the moments of the 24 hours up to `end`.
fn of_last_day<'c, 'a>(chains: &'c [Chain<'a>], end: UnixMs) -> &'c [Chain<'a>] {
    let begun_by = |time: u64| chains.partition_point(|chain| chain.base.time.0 <= time).saturating_sub(1);
    &chains[begun_by(end.0.saturating_sub(DAY_MS))..=begun_by(end.0)]
}

/// Reads each chain up to the base of the next one.
fn count(store: &Store, chains: &[Chain<'_>], history: &mut History<'_>) -> Result<(), Failure> {
    for (position, Chain { base, increments }) in chains.iter().enumerate() {
        let until = chains.get(position + 1).map_or(END_OF_TIME, |next| next.base.time);
        let increment = increments.iter().rfind(|name| name.time < until).copied();
        let route = Route::from_base(store, &Point { base: (*base).clone(), increment }, false)?;
        history.add(&route)?;
        if let Some(obstacle) = route.obstacle {
            Warnings::last(format!("the moments from this file on cannot be restored: {obstacle}"));
        }
    }
    Ok(())
}

/// By how many keys a row differs from the one before.
fn change(rows: &[Row<'_>], index: usize) -> Option<i64> {
    rows[index].keys?.checked_signed_diff(rows[index.checked_sub(1)?].keys?)
}

/// The unusual changes, the largest first. Each group is compared with itself, since busy keys would hide a change of
/// others.
fn unusual<'r>(rows: &'r [Row<'_>]) -> Vec<Unusual<'r>> {
    let mut found = Vec::new();
    for kind in 0..KINDS.len() {
        let changes =
            || rows.iter().enumerate().filter_map(|(row, Row { changes, .. })| Some((row, &changes.as_ref()?[kind])));
        let middle = changes().count() / 2;
        let median = |mut counts: Vec<u64>| {
            sort::by_key(&mut counts, |&count| Reverse(count));
            counts.get(middle).copied().unwrap_or(0)
        };
        let unlisted = median(changes().map(|(_, change)| change.other_group_max).collect());
        let mut by_beginning: HashMap<(u64, &[u8]), Vec<Unusual<'_>>> = HashMap::new();
        for (row, change) in changes() {
            for group in &change.groups {
                by_beginning.entry((group.database, &group.beginning)).or_default().push(Unusual { row, kind, group });
            }
        }
        for candidates in by_beginning.into_values() {
            let usual = median(candidates.iter().map(|one| one.group.keys).collect()).max(unlisted);
            found
                .extend(candidates.into_iter().filter(|one| one.group.keys > UNUSUAL_KEYS.max(UNUSUAL_FACTOR * usual)));
        }
    }
    sort::by_key(&mut found, |one| (one.row, one.kind, one.group.database, one.group.beginning.len()));
    let of_one_change = found.chunk_by(|one, other| {
        (one.row, one.kind, one.group.database) == (other.row, other.kind, other.group.database)
    });
    let mut found: Vec<_> = of_one_change.flat_map(most_telling).collect();
    sort::by_key(&mut found, |one| (Reverse(one.group.keys), one.row, one.kind));
    found
}

/// Leaves one of the groups that contain each other: the narrower one if it has most of the keys, and else the wider
/// one. The groups are sorted from wide to narrow.
fn most_telling<'r>(groups: &[Unusual<'r>]) -> Vec<Unusual<'r>> {
    let contains = |wide: &Unusual<'_>, narrow: &Unusual<'_>| narrow.group.beginning.starts_with(&wide.group.beginning);
    let mut kept: Vec<Unusual<'r>> = Vec::new();
    for (position, one) in groups.iter().enumerate() {
        let has_most = |narrow: &Unusual<'_>| contains(one, narrow) && 2 * narrow.group.keys > one.group.keys;
        if !groups[position + 1..].iter().any(has_most) && !kept.iter().any(|wide| contains(wide, one)) {
            kept.push(*one);
        }
    }
    kept
}

/// The rows that the table has. With `only_changes`, those around `at` are the nearest ones that have changed a key.
fn shown(rows: &[Row<'_>], at: Option<UnixMs>, only_changes: bool) -> BTreeSet<usize> {
    let with_earlier = |index: usize| [index.saturating_sub(1), index];
    let has_changed = |row: &Row<'_>| row.changes.as_ref().is_none_or(|all| all.iter().any(|change| change.keys > 0));
    let eligible: Vec<usize> = (0..rows.len()).filter(|&index| !only_changes || has_changed(&rows[index])).collect();
    let middle = eligible.partition_point(|&index| at.is_none_or(|at| rows[index].time <= at));
    let near = &eligible[middle.saturating_sub(NEIGHBOURS)..eligible.len().min(middle + NEIGHBOURS)];
    let mut shown: BTreeSet<usize> = near.iter().copied().collect();
    if only_changes {
        shown.extend(near.iter().copied().flat_map(with_earlier));
    }
    if at.is_none() {
        let mut drops: Vec<_> = (0..rows.len())
            .filter_map(|index| Some((change(rows, index).filter(|&change| change < 0)?, Reverse(index))))
            .collect();
        sort::ascending(&mut drops);
        let drops = drops.iter().take(DROPS).map(|(_, index)| index.0);
        let bases = (0..rows.len()).filter(|&index| rows[index].base.is_some());
        let unusual = unusual(rows).into_iter().take(UNUSUAL_CHANGES).map(|one| one.row);
        shown.extend(drops.chain(bases).chain(unusual).flat_map(with_earlier));
    }
    shown
}

/// What is unusual about a row.
fn remark(row: usize, unusual: &[Unusual<'_>]) -> String {
    let describe = |Unusual { kind, group, .. }: &Unusual<'_>| {
        let database = if group.database == 0 { String::new() } else { format!(" of database {}", group.database) };
        format!("{} {} in {}{database}", group.keys, KINDS[*kind], pattern_for_prefix(&group.prefix))
    };
    let parts: Vec<String> = unusual.iter().filter(|one| one.row == row).take(KINDS.len()).map(describe).collect();
    if parts.is_empty() { String::new() } else { format!("  <- unusual: {}", parts.join(", ")) }
}

fn table(rows: &[Row<'_>], at: Option<UnixMs>, only_changes: bool) -> String {
    let shown = shown(rows, at, only_changes);
    let unusual = unusual(rows);
    let kinds = if rows.iter().any(|row| row.changes.is_some()) { &KINDS[..] } else { &[] };
    let headings = ["time", "whole backup", "keys", "change"].iter().chain(kinds);
    let mut lines = vec![headings.map(ToString::to_string).collect::<Vec<_>>()];
    let mut remarks = vec![String::new()];
    let mut next = 0;
    for index in shown.iter().copied().chain([rows.len()]) {
        if index > next {
            lines.push(vec![format!("  ({} more)", index - next)]);
            remarks.push(String::new());
        }
        next = index + 1;
        let Some(Row { time, keys, base, changes }) = rows.get(index) else { break };
        let change = change(rows, index).filter(|&change| change != 0).map(|change| format!("{change:+}"));
        let cells = [Some(show_time(*time)), base.map(Name::to_string), keys.map(|keys| keys.to_string()), change];
        let counts = changes.iter().flatten().map(|change| change.keys.to_string());
        lines.push(cells.into_iter().map(Option::unwrap_or_default).chain(counts).collect());
        remarks.push(remark(index, &unusual));
    }
    let mut text: String =
        aligned(&lines, 2).lines().zip(&remarks).flat_map(|(line, remark)| [line, remark, "\n"]).collect();
    if at.is_none() && shown.len() < rows.len() {
        text += "The largest drops and the most unusual moments are among these. Add --at TIME to see those around a time.\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A row in which so many keys with these prefixes have changed.
    fn row(second: u64, keys: u64, changed: &[(&str, u64)]) -> Row<'static> {
        let group = |&(prefix, keys): &(&str, u64)| Group {
            database: 0,
            beginning: prefix.into(),
            prefix: prefix.into(),
            keys,
        };
        let groups = changed.iter().map(group).collect();
        let change = Change { keys: changed.iter().map(|(_, keys)| keys).sum(), groups, other_group_max: 0 };
        Row {
            time: UnixMs(second * 1000),
            keys: Some(keys),
            base: None,
            changes: Some([Change::default(), change, Change::default()]),
        }
    }

    #[test]
    fn the_moment_before_a_flush_is_found_among_those_of_a_day() {
        let keys = |second| if second < 3600 { 5000 } else { 0 } + second % 7;
        let rows: Vec<_> = (0..86_400).map(|second| row(second, keys(second), &[])).collect();
        let text = table(&rows, None, false);
        assert!(text.lines().count() < 40 && text.contains("T00:59:59.000Z") && text.contains("-4999"), "{text}");
        assert_eq!(shown(&rows, Some(UnixMs(100_000)), false), (86..116).collect());
    }

    #[test]
    fn a_moment_that_overwrites_many_keys_is_marked_beside_busy_ones() {
        let changed =
            |second| [("session:", 50_000 + second % 2000), ("user:", if second == 3600 { 9000 } else { 150 })];
        let rows: Vec<_> = (0..8640).map(|second| row(second, 900_000, &changed(second))).collect();
        let text = table(&rows, None, false);
        assert_eq!(text.matches("<- unusual").count(), 1, "{text}");
        assert!(text.contains("T00:59:59.000Z") && text.contains("9000 changed in 'user:*'"), "{text}");
    }

    #[test]
    fn a_mistake_below_a_common_prefix_is_marked_at_its_own_level() {
        let changed = |second| {
            let users = if second == 8 { 30_000 } else { 0 };
            [("shop:", 1000 + users), ("shop:session:", 1000), ("shop:user:", users)]
        };
        let rows: Vec<_> = (0..12).map(|second| row(second, 90_000, &changed(second))).collect();
        assert!(table(&rows, None, false).contains("<- unusual: 30000 changed in 'shop:user:*'\n"));
    }

    #[test]
    fn the_history_of_a_key_has_each_change_with_the_moment_before() {
        let rows: Vec<_> = (0..1000).map(|second| row(second, 1, &[("k", (second % 400 == 7).into())])).collect();
        assert_eq!(shown(&rows, None, true), [6, 7, 406, 407, 806, 807].into());
    }
}
