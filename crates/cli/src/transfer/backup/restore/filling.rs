//! Gives a cluster all keys of one moment, and lets it serve. The cluster notes that, so the command may be repeated.

use ringkv_base::time::UnixMs;

use super::arguments::{Choice, Filling, IfUsed};
use super::check::{self, Check};
use super::position::Position;
use super::standby::Standby;
use crate::transfer::backup::moments::Routes;
use crate::transfer::backup::moments::route::Route;
use crate::transfer::backup::names::{Name, show_time};
use crate::transfer::backup::store::Store;
use crate::transfer::backup::{info_field, report, state};
use crate::transfer::client::{Client, Target};
use crate::transfer::eviction::EvictionCounts;
use crate::transfer::progress::Warnings;
use crate::transfer::summary::keys;
use crate::transfer::{consent, failure, reason_of, scan, with_advice};
use crate::{Failure, print};

const REPEAT: &str = "To continue, repeat the command.";
const HAS_KEYS: &str = "the cluster has keys, so nothing is restored; to replace them, add --flush-target, to put only some back, \
                        use `ringkv undo`, and to add to them, use `ringkv import`";
const IS_STANDBY: &str = "the cluster is a standby, so nothing is restored; to let it serve, use `ringkv takeover`";
const UNCHANGED: &str = "Nothing was deleted or restored.";

/// What the cluster has noted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Noted<'a> {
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

/// What the cluster says of the restores before this one.
pub(super) struct Earlier {
    has_begun: bool,
    /// The backup of a restore that has not ended.
    pub(super) unfinished: Option<String>,
    pub(super) is_locked: bool,
}

impl Earlier {
    pub(super) fn of(cluster: &mut Client) -> Result<Self, Failure> {
        Ok(Self {
            has_begun: info_field(cluster, "persistence", "restore_state")?.is_some(),
            unfinished: info_field(cluster, "persistence", "restore_name")?,
            is_locked: info_field(cluster, "persistence", "restore_locked")?.is_some(),
        })
    }

    /// A restore that runs to its end would have noted its backup.
    pub(super) fn is_standby(&self) -> bool {
        self.is_locked && self.unfinished.is_none()
    }

    pub(super) fn noted(&self) -> Noted<'_> {
        match &self.unfinished {
            Some(name) => Noted::Running(name),
            None if self.has_begun => Noted::Done,
            None => Noted::Nothing,
        }
    }
}

/// Gives a standby the chosen moment, and lets it serve.
pub(super) fn take_over(target: &Target, store: &Store, choice: &Choice, filling: Filling) -> Result<(), Failure> {
    let restore = Restore { target, store, at: choice.at, filling, warnings: Warnings::default() };
    let backup = restore.run(&mut target.connect()?, choice.name.as_deref(), true)?;
    if let Err(failure) = store.note_takeover(&backup) {
        Warnings::last(format!("the former cluster will not learn of this takeover: {}", reason_of(&failure)));
    }
    restore.require_whole_setup()
}

/// Fills a cluster that is empty or may be emptied, or goes on with a restore that was interrupted.
pub(super) fn fill(
    target: &Target,
    store: &Store,
    earlier: &Earlier,
    choice: &Choice,
    filling: Filling,
) -> Result<(), Failure> {
    if earlier.is_standby() {
        return Err(failure(IS_STANDBY));
    }
    let mut cluster = target.connect()?;
    let name = choice.name.as_deref();
    let restore = Restore { target, store, at: choice.at, filling, warnings: Warnings::default() };
    if earlier.is_locked || filling.if_used == IfUsed::Flush {
        return restore.run(&mut cluster, name, earlier.is_locked).and_then(|_| restore.require_whole_setup());
    }
    let has_keys = scan::count_keys(&mut cluster)? > 0;
    let noted = earlier.noted();
    match (next_step(noted, has_keys, filling.if_used == IfUsed::Skip), noted) {
        (Step::Restore, _) => restore.run(&mut cluster, name, false).and_then(|_| restore.require_whole_setup()),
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
        if may_delete {
            consent::show_plan(&plan(cluster, &route, is_locked)?, self.filling.has_agreed)?;
        }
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

    /// A job sees only the exit code, and applications would fail without their users.
    fn require_whole_setup(&self) -> Result<(), Failure> {
        if self.warnings.is_incomplete() {
            return Err(failure(
                "the cluster serves with all keys, but lacks the users, settings or rules that the warnings name. \
                 Add them by hand. With --only-data, a restore leaves them out on purpose.",
            ));
        }
        Ok(())
    }

    /// Writes a route under the lock, and lets the cluster serve. Returns whether it has evicted keys since it has
    /// loaded a base.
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

/// What a restore or a takeover is about to destroy.
fn plan(cluster: &mut Client, route: &Route, is_locked: bool) -> Result<String, Failure> {
    let moment = show_time(route.time());
    if is_locked {
        return Ok(format!("The cluster is going to serve with the moment {moment}, and without any later write."));
    }
    let present = keys(scan::count_keys(cluster)?);
    Ok(format!("This deletes {present} at {}, and restores the moment {moment}.", cluster.address()))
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
