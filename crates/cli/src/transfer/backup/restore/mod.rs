//! `ringkv restore`: fills a cluster from a backup. The cluster notes that, so the command may be repeated.
//!
//! `check/` first finds out whether the cluster can take the backup. Then the cluster is locked, so that no client sees or changes
//! a part of it. `--match` takes another way, that of `partial/`.

mod arguments;
mod check;
mod follow;
mod partial;
mod position;
mod rules;
mod settings;
mod standby;

pub(crate) use arguments::RestoreArguments;
pub use rules::command_to_restore_rules;

use std::path::Path;

use ringkv_base::time::UnixMs;

use super::members::wait_for_members;
use super::moments::Routes;
use super::moments::points::Backups;
use super::moments::reached::Reached;
use super::moments::route::Route;
use super::names::{Name, Series, show_time};
use super::pattern::Pattern;
use super::store::Store;
use super::{info_field, list, report, state};
use crate::transfer::capture::Capture;
use crate::transfer::client::{Client, Target};
use crate::transfer::eviction::EvictionCounts;
use crate::transfer::progress::Warnings;
use crate::transfer::summary::keys;
use crate::transfer::{failure, reason_of, scan, with_advice};
use crate::{Failure, print};
use arguments::{Choice, Filling, IfUsed, Mode, PutBack};
use check::Check;
use position::Position;
use standby::Standby;

const REPEAT: &str = "To continue, repeat the command.";
const HAS_KEYS: &str = "the cluster has keys, so nothing is restored; to replace them, add --flush-target, to put only some back, \
                        add --match, and to add to them, use `ringkv import`";
const UNCHANGED: &str = "Nothing was deleted or restored.";

/// What the cluster has noted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Noted<'a> {
    Nothing,
    /// The restore of this backup has begun.
    Running(&'a str),
    Done,
}

/// What a restore does with a cluster that serves, if it may not delete keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Restore,
    /// There is nothing to do, and the cluster may serve.
    Skip,
    Refuse,
}

fn next_step(noted: Noted<'_>, has_keys: bool, if_new: bool) -> Step {
    match noted {
        Noted::Running(_) if has_keys => Step::Refuse,
        _ if if_new && (has_keys || noted == Noted::Done) => Step::Skip,
        _ if has_keys => Step::Refuse,
        _ => Step::Restore,
    }
}

pub(crate) fn restore(arguments: &RestoreArguments, config: Option<&Path>) -> Result<(), Failure> {
    let mode = arguments.mode()?;
    let store = Store::new(arguments.from.as_deref(), arguments.remote.as_deref())?;
    let target = |members| {
        let target = arguments.cluster.target(config)?;
        wait_for_members(&target, members).map(|()| target)
    };
    match mode {
        Mode::List { choice, pattern } => {
            let pattern = pattern.as_deref().map(Pattern::new);
            print(&list::text(&Backups::list(&store)?, choice.name.as_deref(), choice.at, pattern)?)
        }
        Mode::PutBack(wanted) => put_back(&target(wanted.members)?, &store, &wanted),
        Mode::Follow(filling) => make_standby(&target(filling.members)?, &store, filling),
        Mode::Fill { choice, filling } => fill(&target(filling.members)?, &store, &choice, filling),
    }
}

/// What the cluster says of the restores before this one.
struct Earlier {
    has_begun: bool,
    /// The backup of a restore that has not ended.
    unfinished: Option<String>,
    is_locked: bool,
}

impl Earlier {
    fn of(cluster: &mut Client) -> Result<Self, Failure> {
        Ok(Self {
            has_begun: info_field(cluster, "persistence", "restore_state")?.is_some(),
            unfinished: info_field(cluster, "persistence", "restore_name")?,
            is_locked: info_field(cluster, "persistence", "restore_locked")?.is_some(),
        })
    }

    fn noted(&self) -> Noted<'_> {
        match &self.unfinished {
            Some(name) => Noted::Running(name),
            None if self.has_begun => Noted::Done,
            None => Noted::Nothing,
        }
    }
}

fn put_back(target: &Target, store: &Store, wanted: &PutBack) -> Result<(), Failure> {
    if Earlier::of(&mut target.connect()?)?.is_locked {
        return Err(failure("the cluster is a standby, or a restore is under way; --match needs one that serves"));
    }
    let routes = Routes { store, with_setup: false, warnings: &Warnings::default() };
    let route = routes.find(wanted.choice.name.as_deref(), wanted.choice.at, &Reached::default())?;
    let onward = wanted.changed_until.map(|until| routes.find(None, Some(until), &Reached::after(&route)));
    partial::run(target, Pattern::new(&wanted.pattern), (&route, onward.transpose()?.as_ref()), wanted.consent)
}

fn make_standby(target: &Target, store: &Store, filling: Filling) -> Result<(), Failure> {
    let mut cluster = target.connect()?;
    let earlier = Earlier::of(&mut cluster)?;
    let has_served =
        !earlier.is_locked && (scan::count_keys(&mut cluster)? > 0 || has_taken_over(&mut cluster, store)?);
    if has_served && filling.if_used == IfUsed::Skip {
        return print("The cluster is not made a standby, since it has keys or has taken over\n");
    }
    check_may_follow(&mut cluster, store, earlier.noted(), has_served, filling.if_used == IfUsed::Flush)?;
    follow::run(target, store, filling, earlier.is_locked)
}

fn fill(target: &Target, store: &Store, choice: &Choice, filling: Filling) -> Result<(), Failure> {
    let mut cluster = target.connect()?;
    let earlier = Earlier::of(&mut cluster)?;
    let name = choice.name.as_deref();
    let restore = Restore { target, store, at: choice.at, filling, warnings: Warnings::default() };
    if earlier.is_locked || filling.if_used == IfUsed::Flush {
        let backup = restore.run(&mut cluster, name, earlier.is_locked)?;
        // A restore that runs to its end would have noted its backup, so this was a standby.
        if earlier.is_locked
            && earlier.unfinished.is_none()
            && let Err(failure) = store.note_takeover(&backup)
        {
            Warnings::last(format!("the former cluster will not learn of this takeover: {}", reason_of(&failure)));
        }
        return Ok(());
    }
    let has_keys = scan::count_keys(&mut cluster)? > 0;
    let noted = earlier.noted();
    match (next_step(noted, has_keys, filling.if_used == IfUsed::Skip), noted) {
        (Step::Restore, _) => restore.run(&mut cluster, name, false).map(drop),
        (Step::Skip, _) => {
            report(&mut cluster, &[b"RESTORED"])?;
            print("Nothing is restored, since the cluster has keys or was restored before\n")
        }
        (Step::Refuse, Noted::Running(begun)) => Err(failure(format!(
            "the cluster serves with a part of {begun}; to begin again and delete all its keys, add --flush-target"
        ))),
        (Step::Refuse, _) => Err(failure(HAS_KEYS)),
    }
}

/// The time of the moment that the cluster got from the last restore that has locked it.
pub(super) fn restored_time(cluster: &mut Client) -> Result<Option<UnixMs>, Failure> {
    Ok(Position::of(cluster)?.reached.applied.map(|applied| UnixMs(applied.time)))
}

/// Whether a cluster that serves was restored from these backups.
fn has_taken_over(cluster: &mut Client, store: &Store) -> Result<bool, Failure> {
    let former = Position::of(cluster)?.reached.series();
    Ok(store.list()?.iter().any(|stored| Some(stored.name.series) == former))
}

/// Whether the newest backup in the store is one of this cluster.
fn has_own_backup_last(cluster: &mut Client, store: &Store) -> Result<bool, Failure> {
    let (capture, id) = Capture::chain(cluster)?;
    capture.close(cluster);
    Ok(store.list()?.last().is_some_and(|newest| newest.name.series == Series::Cluster(id)))
}

/// A follower that was forgotten must not lock a cluster that has taken over, even if that is empty for a moment.
fn check_may_follow(
    cluster: &mut Client,
    store: &Store,
    noted: Noted<'_>,
    has_served: bool,
    may_flush: bool,
) -> Result<(), Failure> {
    let has_directory = info_field(cluster, "persistence", "disk_state")?.is_some_and(|state| state != "none");
    let reason = match noted {
        Noted::Running(_) => "a restore is under way, or was interrupted; let that finish",
        _ if has_served && !may_flush => {
            "it has keys, or has taken over from these backups; to delete all that it has, add --flush-target"
        }
        _ if has_served && has_own_backup_last(cluster, store)? => {
            "the newest backup there is its own; name the backups of the cluster that serves now"
        }
        _ if has_directory && info_field(cluster, "persistence", "aof_enabled")?.is_some_and(|flag| flag == "0") => {
            "its nodes would lose increments in a crash; run `ringkv set appendonly=yes`"
        }
        _ => return Ok(()),
    };
    Err(failure(format!("the cluster cannot be a standby, since {reason}")))
}

/// A restore that runs to its end.
struct Restore<'a> {
    target: &'a Target,
    store: &'a Store,
    at: Option<UnixMs>,
    filling: Filling,
    warnings: Warnings,
}

impl Restore<'_> {
    /// Returns the backup that it has restored.
    fn run(&self, cluster: &mut Client, name: Option<&str>, is_locked: bool) -> Result<Name, Failure> {
        let position = if is_locked { Position::of(cluster)? } else { Position::default() };
        let route = self.route(name, &position)?;
        let backup = route.backup.clone();
        let may_delete = is_locked || self.filling.if_used == IfUsed::Flush;
        if !may_delete {
            check::require_none_is_lost(cluster, &route).map_err(|failure| with_advice(failure, UNCHANGED))?;
        }
        let mut check = Check::new(self.target, self.filling, &self.warnings)?;
        check.run(cluster, &route, &position).map_err(|failure| with_advice(failure, UNCHANGED))?;
        let evictions = EvictionCounts::of(self.target)?;
        let mut standby = Standby::lock(self.target, Some(&route.backup), self.filling.with_setup)?;
        // Clients may have written while the backup was being checked.
        if !may_delete && scan::count_keys(standby.parts().0)? > 0 {
            return standby.unlock().and(Err(failure(HAS_KEYS)));
        }
        let has_evicted = self.replace(standby, name, (route, &position), &mut check)?;
        if self.filling.with_setup {
            print(&state::left_out())?;
        }
        self.warnings.repeat();
        evictions.check(self.target)?;
        if has_evicted {
            return Err(failure(
                "the cluster lacks keys that it has evicted as a standby. To have all, raise maxmemory and restore with --flush-target.",
            ));
        }
        Ok(backup)
    }

    /// Writes a route under the lock, and lets the cluster serve. Returns whether it has evicted keys since it has loaded a base.
    fn replace(
        &self,
        mut standby: Standby,
        name: Option<&str>,
        (mut route, position): (Route, &Position),
        check: &mut Check<'_>,
    ) -> Result<bool, Failure> {
        if route.base.is_none() {
            // A follower has gone on until now.
            if standby.position != *position {
                route = self.route(name, &standby.position)?;
            }
            // Only the holder of the lock can ask what the keys take that the route replaces.
            let (cluster, position) = standby.parts();
            check.run(cluster, &route, position).map_err(|failure| with_advice(failure, UNCHANGED))?;
        }
        print(&format!("Restoring the moment {} of {}\n", show_time(route.time()), route.backup))?;
        standby.apply(&route, &self.warnings).map_err(|failure| with_advice(failure, REPEAT))?;
        let has_evicted = standby.position.has_evicted;
        standby.release(&self.warnings).map_err(|failure| with_advice(failure, REPEAT))?;
        let count = scan::count_keys(&mut self.target.with_members()?.connect()?)?;
        print(&format!("The cluster serves, with {}\n", keys(count))).map(|()| has_evicted)
    }

    fn route(&self, name: Option<&str>, position: &Position) -> Result<Route, Failure> {
        let routes = Routes { store: self.store, with_setup: self.filling.with_setup, warnings: &self.warnings };
        routes.find(name, self.at, &position.reached)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_empty_cluster_is_filled() {
        for (noted, has_keys, if_new, step) in [
            (Noted::Nothing, false, true, Step::Restore),
            (Noted::Nothing, true, true, Step::Skip),
            (Noted::Nothing, true, false, Step::Refuse),
            (Noted::Done, false, true, Step::Skip),
            (Noted::Done, false, false, Step::Restore),
            (Noted::Done, true, false, Step::Refuse),
            (Noted::Running("a"), true, true, Step::Refuse),
            (Noted::Running("a"), false, true, Step::Restore),
        ] {
            assert_eq!(next_step(noted, has_keys, if_new), step, "{noted:?} {has_keys} {if_new}");
        }
    }
}
