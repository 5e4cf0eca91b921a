//! Finds the chosen keys that have changed between two moments, and how many usually do.
//!
//! A first pass over the backup keeps a fingerprint of each chosen key. Only the values of the keys that turn out to
//! have changed are kept, in the spool.

use std::collections::{BTreeMap, HashMap, HashSet};

use parking_lot::Mutex;
use ringkv_base::rdb::{Entry, Item};
use ringkv_base::time::UnixMs;

use super::decision::{Content, Judge};
use super::live::{self, Key};
use super::rule::{self, State};
use super::spool::{Span, Spool};
use crate::Failure;
use crate::transfer::backup::moments::groups::Group;
use crate::transfer::backup::moments::route::Route;
use crate::transfer::backup::names::show_time;
use crate::transfer::backup::selection::Selection;
use crate::transfer::client::Target;
use crate::transfer::progress::{Progress, bar};
use crate::transfer::upload::Joined;

/// The usual changes are counted over up to so many times the duration of the mistake.
const USUAL_WINDOWS: u64 = 10;

/// A key before and after the mistake.
#[derive(Clone, Copy, Default)]
pub(super) struct Change {
    pub(super) before: Option<State<Span>>,
    pub(super) after: Option<State<Span>>,
}

/// What has happened to the chosen keys.
pub(super) struct Changes {
    pub(super) by_key: BTreeMap<Key, Change>,
    pub(super) spool: Spool,
    /// How many keys are chosen at either moment.
    pub(super) chosen: u64,
    /// About how many of them are changed or deleted in such a time, if the backup has earlier moments.
    pub(super) usual: Option<u64>,
}

/// Where the states after the mistake come from.
#[derive(Clone, Copy)]
pub(super) enum After<'a> {
    /// The end of this route, which begins where the first one ends or at a base.
    Moment(&'a Route),
    /// The cluster as it is.
    Now(&'a Target),
}

/// The keys between the passes.
struct Search<'a> {
    selection: &'a Selection,
    judge: &'a Judge,
    /// The fingerprints before the mistake, of the keys that have not been seen after it.
    unmatched: HashMap<Key, State<u64>>,
    changes: Changes,
}

pub(super) fn find(selection: &Selection, judge: &Judge, before: &Route, after: After<'_>) -> Result<Changes, Failure> {
    let changes = Changes { by_key: BTreeMap::new(), spool: Spool::new()?, chosen: 0, usual: None };
    let mut search = Search { selection, judge, unmatched: HashMap::new(), changes };
    search.read_history(before)?;

    // A route without a base has only the keys that were written. Otherwise a key that it lacks is deleted.
    let has_all_keys = match after {
        After::Moment(route) => {
            let is_chosen = |entry: &Entry| selection.has(entry.database, &entry.key);
            for_each_newest(route, &is_chosen, &mut |key, content| search.note_after(key, content.as_ref()))?;
            route.base.is_some()
        }
        After::Now(target) => search.read_cluster(target).map(|()| true)?,
    };
    if has_all_keys {
        for key in search.unmatched.keys().cloned().collect::<Vec<_>>() {
            search.note_after(key, None)?;
        }
    }

    let mut changes = search.changes;
    let Changes { by_key, spool, .. } = &mut changes;
    let mut spans = Vec::new();
    let has_changed = |entry: &Entry| selection.has(entry.database, &entry.key) && by_key.contains_key(&key_of(entry));
    for_each_newest(before, &has_changed, &mut |key, content| {
        spans.push((key, content.map(|content| spool.add(&content)).transpose()?));
        Ok(())
    })?;
    for (key, span) in spans {
        by_key.entry(key).or_default().before = span;
    }
    Ok(changes)
}

impl Search<'_> {
    /// Goes through the moments up to the mistake, and counts the changes of the last ones.
    fn read_history(&mut self, route: &Route) -> Result<(), Failure> {
        let Self { selection, judge, unmatched, changes } = self;
        let window_ms = judge.until.0.saturating_sub(route.time().0).max(1);
        let counted_from = UnixMs(route.time().0.saturating_sub(USUAL_WINDOWS * window_ms));
        let mut last_uncounted = route.time();
        let mut busy = HashSet::new();
        let mut writes = 0_u64;
        let mut progress = Progress::new();
        Group::whole(route).for_each_file(&mut |file| {
            let is_counted = !file.is_base && file.time > counted_from;
            if !is_counted {
                last_uncounted = file.time;
            }
            let mut parts = Joined::default();
            file.read(&mut |item| {
                progress.show(|| format!("Reading the moment {}", show_time(file.time)));
                let (Item::Entry(entry) | Item::Part(entry)) = item else { return Ok(()) };
                if !selection.has(entry.database, &entry.key) {
                    return Ok(());
                }
                let Some(entry) = parts.add(entry)? else { return Ok(()) };
                let key = key_of(&entry);
                let print = content_of(entry, file.time).and_then(|content| judge.print(&content));
                let earlier = unmatched.remove(&key);
                if is_counted && earlier.is_some() && rule::has_changed(earlier.as_ref(), print.as_ref(), file.time) {
                    writes += 1;
                    busy.insert(judge.fingerprints.of_name(key.database, &key.name));
                }
                unmatched.extend(print.map(|print| (key, print)));
                Ok(())
            })
        })?;
        unmatched.retain(|_, print| print.exists_at(route.time()));
        changes.chosen = unmatched.len() as u64;
        let counted_ms = route.time().0 - last_uncounted.0;
        changes.usual =
            (counted_ms > 0).then(|| writes.saturating_mul(window_ms).div_ceil(counted_ms).min(busy.len() as u64));
        Ok(())
    }

    /// Takes the present keys of the cluster as those after the mistake.
    fn read_cluster(&mut self, target: &Target) -> Result<(), Failure> {
        let mut keys = Vec::new();
        live::for_each_name(target, self.selection, &mut |key| keys.push(key))?;
        keys.sort_unstable();
        keys.dedup();
        let search = Mutex::new(self);
        live::in_batches(
            target,
            ("Reading the cluster", &keys),
            |key| (key.database, 0),
            |cluster, batch| {
                live::read(cluster, &batch.iter().collect::<Vec<_>>(), &mut |position, content| {
                    search.lock().note_after(batch[position].clone(), content.as_ref())
                })
            },
        )
    }

    fn note_after(&mut self, key: Key, content: Option<&Content>) -> Result<(), Failure> {
        let before = self.unmatched.remove(&key);
        let after = content.and_then(|content| self.judge.print(content));
        self.changes.chosen += u64::from(before.is_none() && after.is_some());
        // A few fields of a key that was created or deleted would make no sound value.
        let is_comparable = self.judge.fields.is_empty() || before.is_some() && after.is_some();
        if is_comparable && rule::has_changed(before.as_ref(), after.as_ref(), self.judge.until) {
            let after = content.map(|content| self.changes.spool.add(content)).transpose()?;
            self.changes.by_key.insert(key, Change { before: None, after });
        }
        Ok(())
    }
}

/// Visits the state of each wanted key at the end of a route.
fn for_each_newest(
    route: &Route,
    is_wanted: &dyn Fn(&Entry) -> bool,
    visit: &mut dyn FnMut(Key, Option<Content>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let files = Group::whole(route);
    let mut progress = Progress::new();
    let mut done = 0;
    let mut choose = |entry: &Entry| {
        done += u64::from(!entry.has_more);
        progress.show(|| format!("Reading the backup {}", bar(done, files.keys())));
        is_wanted(entry)
    };
    let mut parts = Joined::default();
    files.for_each_newest(&mut choose, &mut |entry| match parts.add(entry)? {
        Some(entry) => visit(key_of(&entry), content_of(entry, route.time())),
        None => Ok(()),
    })
}

fn key_of(entry: &Entry) -> Key {
    Key { database: entry.database, name: entry.key.clone() }
}

/// The state of a key, unless it is deleted or has expired at this time.
fn content_of(entry: Entry, time: UnixMs) -> Option<Content> {
    let value = entry.content.value?.without_expired_fields(time)?;
    Some(State { value, expires_at: entry.expires_at }).filter(|content| content.exists_at(time))
}
