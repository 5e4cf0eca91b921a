//! `ringkv restore --follow`: applies each increment that appears in a store. It waits while the store is away or has a bad file,
//! and while the cluster cannot take the next moment.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::arguments::{Filling, IfUsed};
use super::check::Check;
use super::filling::{Earlier, Noted};
use super::position::Position;
use super::standby::Standby;
use crate::transfer::backup::info_field;
use crate::transfer::backup::moments::points::{Backups, END_OF_TIME, Point};
use crate::transfer::backup::moments::route::{Rejections, Route};
use crate::transfer::backup::names::{Series, show_time};
use crate::transfer::backup::store::Store;
use crate::transfer::capture::Capture;
use crate::transfer::client::{Client, Target};
use crate::transfer::progress::{self, Progress, Warnings};
use crate::transfer::signals::watch_signals;
use crate::transfer::summary::keys;
use crate::transfer::{consent, failure, reason_of, scan, with_advice};
use crate::{Failure, print};

const PAUSE_MIN: Duration = Duration::from_millis(250);
/// Between two looks at the store, the pause is so many times as long as one that has found nothing.
const PAUSE_FACTOR: u32 = 4;
/// Other backups are looked for after so many looks at the present one that have found nothing.
const LOOKS_BEFORE_SEARCH: u32 = 8;
/// A route that the cluster cannot take is checked again for so many times as long as it took to fetch. Then a later one is looked for.
const REFUSAL_FACTOR: u32 = 100;

/// A route that is not applied yet.
struct Fetched {
    route: Route,
    /// When it is given up if the cluster cannot take it.
    until: Instant,
}

struct Follower<'a> {
    store: &'a Store,
    with_setup: bool,
    warnings: &'a Warnings,
    check: Check<'a>,
    next: Option<Fetched>,
    rejections: Rejections,
}

/// Locks a cluster that may become a standby, and keeps it up to date until a signal comes.
pub(super) fn make_standby(target: &Target, store: &Store, filling: Filling) -> Result<(), Failure> {
    let mut cluster = target.connect()?;
    let earlier = Earlier::of(&mut cluster)?;
    let has_served =
        !earlier.is_locked && (scan::count_keys(&mut cluster)? > 0 || has_taken_over(&mut cluster, store)?);
    if has_served && filling.if_used == IfUsed::Skip {
        return print("The cluster is not made a standby, since it has keys or has taken over\n");
    }
    check_may_follow(&mut cluster, store, earlier.noted(), has_served, filling.if_used == IfUsed::Flush)?;
    if has_served {
        let present = keys(scan::count_keys(&mut cluster)?);
        let plan = format!("This deletes {present} at {}, which then serves no clients.", cluster.address());
        consent::show_plan(&plan, filling.has_agreed)?;
    }
    run(target, store, filling, earlier.is_locked)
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

fn run(target: &Target, store: &Store, filling: Filling, is_locked: bool) -> Result<(), Failure> {
    // A wrong store shows before the cluster is locked.
    store.list()?;
    let is_stopping = Arc::new(AtomicBool::new(false));
    watch_signals(Arc::clone(&is_stopping), "Applying").map_err(failure)?;
    let warnings = Warnings::default();
    let with_setup = filling.with_setup;
    let flushes = filling.if_used == IfUsed::Flush;
    let check = Check::new(target, filling, &warnings)?;
    let mut follower =
        Follower { store, with_setup, warnings: &warnings, check, next: None, rejections: Rejections::default() };
    let mut first = if is_locked { None } else { follower.first_route(&mut target.connect()?)? };
    if flushes && !is_locked && first.is_none() {
        return Err(failure(format!("{store} has no sound backup yet, so the cluster was not made a standby")));
    }
    if is_stopping.load(Ordering::Relaxed) {
        return print("Stopped before the cluster was changed\n");
    }
    let mut standby = Standby::lock(target, None, with_setup)?;
    if !is_locked || flushes {
        standby.forget_files()?;
    }
    let mut progress = Progress::new();
    let (mut idle_looks, mut last_obstacle) = (0, String::new());
    while !is_stopping.load(Ordering::Relaxed) {
        let began = Instant::now();
        let searches = idle_looks % LOOKS_BEFORE_SEARCH == LOOKS_BEFORE_SEARCH - 1;
        match first.take().map_or_else(|| follower.checked_route(&mut standby, searches), |route| Ok(Some(route))) {
            Ok(Some(route)) => {
                if route.base.is_some() {
                    progress::note(format!("Loading {}", route.backup));
                }
                standby.apply(&route, &warnings)?;
                let line = format!("The standby has the moment {}", show_time(route.time()));
                if route.base.is_some() {
                    progress.show_now(line);
                } else {
                    progress.show(|| line);
                }
                (idle_looks, last_obstacle) = (0, String::new());
                continue;
            }
            Err(failure) if failure.message != last_obstacle => {
                standby.check_lock()?;
                Warnings::last(format!("the standby waits: {}", reason_of(&failure)));
                last_obstacle = failure.message;
            }
            Ok(None) | Err(_) => {}
        }
        idle_looks = idle_looks.wrapping_add(1);
        let until = Instant::now() + (began.elapsed() * PAUSE_FACTOR).max(PAUSE_MIN);
        while Instant::now() < until && !is_stopping.load(Ordering::Relaxed) {
            standby.check_lock()?;
            thread::sleep(PAUSE_MIN);
        }
    }
    drop(progress);
    print("The cluster stays a standby. To make it serve, run `ringkv takeover`\n")
}

impl Follower<'_> {
    /// The route for a cluster that is no standby yet. It fails only if the cluster cannot take it.
    fn first_route(&mut self, cluster: &mut Client) -> Result<Option<Route>, Failure> {
        let position = Position::default();
        // The store may not have a sound backup yet. The standby meets that obstacle again, reports it, and waits.
        let Ok(Some(route)) = self.next_route(&position, true) else {
            return Ok(None);
        };
        let checked = self.check.run(cluster, &route, &position);
        checked.map(|()| Some(route)).map_err(|failure| with_advice(failure, "The cluster was not made a standby."))
    }

    /// The next route, if there is one. It fails if the standby cannot take it, which then keeps the moment that it has.
    fn checked_route(&mut self, standby: &mut Standby, searches: bool) -> Result<Option<Route>, Failure> {
        let (cluster, position) = standby.parts();
        let began = Instant::now();
        if self.next.as_ref().is_none_or(|next| next.until <= began) {
            self.next = None;
            let route = self.next_route(position, searches)?;
            self.next = route.map(|route| Fetched { route, until: began + began.elapsed() * REFUSAL_FACTOR });
        }
        if let Some(Fetched { route, .. }) = &self.next {
            self.check.run(cluster, route, position)?;
        }
        Ok(self.next.take().map(|next| next.route))
    }

    /// The files that bring the standby to a later moment, if there are any.
    fn next_route(&self, position: &Position, searches: bool) -> Result<Option<Route>, Failure> {
        let &Self { store, with_setup, warnings, ref rejections, .. } = self;
        let route = match position.reached.start() {
            Some(mut route) if !searches => {
                route.extend(store, &route.backup.clone(), END_OF_TIME, rejections)?;
                route
            }
            start => {
                let backups = Backups::list(store)?;
                let series = if let Some(series) = position.reached.series() {
                    Some(series)
                } else {
                    backups.newest_series()?
                };
                if backups.of(None).last().is_some_and(|newest| Some(newest.name.series) != series) {
                    warnings.add("the newest backups are of another cluster, or of one that has lost its data; the standby does not follow them");
                }
                // The first increment of a base may continue the chain before it, which saves loading the base.
                let is_ahead = |point: &Point| {
                    start.as_ref().is_none_or(|start| point.increment.is_some() && point.time() > start.time())
                };
                let points = backups.last_points(&backups.of(series), END_OF_TIME)?;
                let Some(point) = points.into_iter().filter(is_ahead).max_by_key(Point::time) else { return Ok(None) };
                position.reached.route_to(&backups, &point, with_setup, rejections)?
            }
        };
        if (route.base.is_some() || !route.increments.is_empty()) && position.reached.is_completed_by(&route) {
            return Ok(Some(route));
        }
        route.obstacle.map_or(Ok(None), |obstacle| Err(failure(obstacle)))
    }
}
