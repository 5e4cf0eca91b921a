//! `ringkv restore --follow`: applies each increment that appears in a store. It waits while the store is away or has a bad file.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::points::{Backups, END_OF_TIME, Point};
use super::route::Route;
use super::standby::{Position, Standby};
use crate::cli::transfer::backup::names::show_time;
use crate::cli::transfer::backup::store::Store;
use crate::cli::transfer::client::Target;
use crate::cli::transfer::progress::{self, Progress, Warnings};
use crate::cli::transfer::signals::watch_signals;
use crate::cli::transfer::{failure, reason_of};
use crate::cli::{Failure, print};

const PAUSE_MIN: Duration = Duration::from_millis(250);
/// Between two looks at the store, the pause is so many times as long as one that has found nothing.
const PAUSE_FACTOR: u32 = 4;
/// Other backups are looked for after so many looks at the present one that have found nothing.
const LOOKS_BEFORE_SEARCH: u32 = 8;

pub(super) fn run(target: &Target, store: &Store, with_setup: bool) -> Result<(), Failure> {
    // A wrong store shows before the cluster is locked.
    store.list()?;
    let is_stopping = Arc::new(AtomicBool::new(false));
    watch_signals(Arc::clone(&is_stopping), "Applying").map_err(failure)?;
    let mut standby = Standby::lock(target, None, with_setup)?;
    let (warnings, mut progress) = (Warnings::default(), Progress::new());
    let (mut idle_looks, mut last_obstacle) = (0, String::new());
    while !is_stopping.load(Ordering::Relaxed) {
        let began = Instant::now();
        let searches = idle_looks % LOOKS_BEFORE_SEARCH == LOOKS_BEFORE_SEARCH - 1;
        match next_route(store, &standby.position, searches, with_setup, &warnings) {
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
    print("The cluster stays a standby. To make it serve, repeat the command without --follow\n")
}

/// The files that bring the standby to a later moment, if there are any.
fn next_route(
    store: &Store,
    position: &Position,
    searches: bool,
    with_setup: bool,
    warnings: &Warnings,
) -> Result<Option<Route>, Failure> {
    let route = match position.start() {
        Some(mut route) if !searches => {
            route.extend(store, &route.backup.clone(), END_OF_TIME)?;
            route
        }
        start => {
            let backups = Backups::list(store)?;
            let series = if let Some(series) = position.series() { Some(series) } else { backups.newest_series()? };
            if backups.of(None).last().is_some_and(|newest| Some(newest.name.series) != series) {
                warnings.add("the newest backups are of another cluster, or of one that has lost its data; the standby does not follow them");
            }
            // The first increment of a base may continue the chain before it, which saves loading the base.
            let is_ahead = |point: &Point| {
                start.as_ref().is_none_or(|start| point.increment.is_some() && point.time() > start.time())
            };
            let points = backups.last_points(&backups.of(series), END_OF_TIME)?;
            let Some(point) = points.into_iter().filter(is_ahead).max_by_key(Point::time) else { return Ok(None) };
            position.route_to(&backups, &point, with_setup)?
        }
    };
    if (route.base.is_some() || !route.increments.is_empty()) && position.is_completed_by(&route) {
        return Ok(Some(route));
    }
    route.obstacle.map_or(Ok(None), |obstacle| Err(failure(obstacle)))
}
