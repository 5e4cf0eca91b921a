//! `ringkv restore --list`: a table of moments that is short enough to find a mistake in.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use ringkv_base::time::UnixMs;
use ringkv_base::util::sort;

use super::points::{Backups, END_OF_TIME};
use crate::Failure;
use crate::output::aligned;
use crate::transfer::backup::names::{Name, show_time};
use crate::transfer::backup::retention::total;
use crate::transfer::progress::Progress;

/// So many moments are shown on each side of `--at`, or at the end.
const NEIGHBOURS: usize = 15;
/// So many of the largest drops are shown, each with the moment before it.
const DROPS: usize = 5;

struct Row<'a> {
    time: UnixMs,
    keys: Option<u64>,
    /// Set for the moment of a whole backup.
    base: Option<&'a Name>,
}

pub(super) fn text(backups: &Backups<'_>, name: Option<&str>, at: Option<UnixMs>) -> Result<String, Failure> {
    let (mut rows, mut progress) = (Vec::new(), Progress::new());
    for stored in backups.candidates(name, None)? {
        progress.show(|| format!("Listing {}", stored.name));
        rows.push(Row { time: stored.name.time, keys: stored.keys.as_ref().map(total), base: Some(&stored.name) });
        let increments = backups.store.increments(&stored.name, stored.name.time..=END_OF_TIME)?;
        rows.extend(increments.iter().map(|name| Row { time: name.time, keys: Some(name.keys), base: None }));
    }
    sort::by_key(&mut rows, |row| row.time);
    Ok(table(&rows, at))
}

/// By how many keys a row differs from the one before.
fn change(rows: &[Row<'_>], index: usize) -> Option<i64> {
    rows[index].keys?.checked_signed_diff(rows[index.checked_sub(1)?].keys?)
}

fn shown(rows: &[Row<'_>], at: Option<UnixMs>) -> BTreeSet<usize> {
    let middle = rows.partition_point(|row| at.is_none_or(|at| row.time <= at));
    let mut shown: BTreeSet<usize> = (middle.saturating_sub(NEIGHBOURS)..rows.len().min(middle + NEIGHBOURS)).collect();
    if at.is_none() {
        let mut drops: Vec<_> = (0..rows.len())
            .filter_map(|index| Some((change(rows, index).filter(|&change| change < 0)?, Reverse(index))))
            .collect();
        sort::ascending(&mut drops);
        let bases = (0..rows.len()).filter(|&index| rows[index].base.is_some());
        shown.extend(
            drops
                .iter()
                .take(DROPS)
                .map(|(_, index)| index.0)
                .chain(bases)
                .flat_map(|index| [index.saturating_sub(1), index]),
        );
    }
    shown
}

fn table(rows: &[Row<'_>], at: Option<UnixMs>) -> String {
    let shown = shown(rows, at);
    let mut lines = vec![["time", "whole backup", "keys", "change"].map(String::from)];
    let mut next = 0;
    for index in shown.iter().copied().chain([rows.len()]) {
        if index > next {
            lines.push([format!("  ({} more)", index - next), String::new(), String::new(), String::new()]);
        }
        next = index + 1;
        lines.extend(rows.get(index).map(|Row { time, keys, base }| {
            let change = change(rows, index).filter(|&change| change != 0).map(|change| format!("{change:+}"));
            [Some(show_time(*time)), base.map(Name::to_string), keys.map(|keys| keys.to_string()), change]
                .map(Option::unwrap_or_default)
        }));
    }
    let advice = if at.is_none() && shown.len() < rows.len() {
        "The largest drops are among these. Add --at TIME to see all moments around a time.\n"
    } else {
        ""
    };
    aligned(&lines, 2) + advice
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_moment_before_a_flush_is_found_among_those_of_a_day() {
        let keys = |second| if second < 3600 { 5000 } else { 0 } + second % 7;
        let rows: Vec<_> = (0..86_400)
            .map(|second| Row { time: UnixMs(second * 1000), keys: Some(keys(second)), base: None })
            .collect();
        let text = table(&rows, None);
        assert!(text.lines().count() < 40 && text.contains("T00:59:59.000Z") && text.contains("-4999"), "{text}");
        assert_eq!(shown(&rows, Some(UnixMs(100_000))), (86..116).collect());
    }
}
