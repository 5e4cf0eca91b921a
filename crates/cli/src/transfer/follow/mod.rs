//! `ringkv export --follow`: keeps a running Redis or Valkey equal to the cluster.
//!
//! The cluster has no single order of commands that could be replayed. Its nodes report which keys have changed, and each
//! of these is copied as it is by then. A copy may be repeated, so a lost reply from either side does no harm.

mod destination;
mod follower;
mod large_keys;
mod written_keys;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::capture::{Capture, CaptureError};
use super::client::Client;
use super::consent;
use super::endpoint::Endpoint;
use super::progress::{self, Progress, Warnings};
use super::scan::Scan;
use super::signals::watch_signals;
use super::summary::keys;
use super::{ExportArguments, failure};
use crate::{Failure, print};

use destination::Destination;
use follower::{Follower, Pass};

/// The least time from one pass to the next, so that a busy key is copied once for many writes.
const PASS_INTERVAL: Duration = Duration::from_millis(100);
/// The target is said to have caught up when no key has changed for so long.
const QUIET_TIME: Duration = Duration::from_secs(1);
/// How long keys may go on changing once the changes before the signal are copied.
const LAST_WRITES_TIME: Duration = Duration::from_secs(5);
/// The wait before all keys are copied again.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Returns after a signal, once the target has every write.
pub(super) fn follow(mut cluster: Client, target: &Endpoint, arguments: &ExportArguments) -> Result<(), Failure> {
    if arguments.flush_target {
        consent::show_plan(&format!("This deletes all keys and functions at {}.", target.address), arguments.yes)?;
    }
    let warnings = Warnings::default();
    let mut is_stopping = None;
    loop {
        match copy_and_follow(&mut cluster, target, arguments, &warnings, &mut is_stopping) {
            Ok(()) => break,
            Err(CaptureError::Lost(reason)) if arguments.flush_target => {
                progress::note(format!("{reason}; emptying the target and copying all keys again"));
                thread::sleep(RESTART_DELAY);
            }
            Err(CaptureError::Lost(reason)) => {
                return Err(failure(format!(
                    "{reason}. The target is out of date; export again with --flush-target, which begins anew in such cases"
                )));
            }
            Err(CaptureError::Forbidden(reason)) => {
                return Err(failure(format!("--follow needs +capture +sync: {reason}")));
            }
            Err(error @ (CaptureError::Refused(_) | CaptureError::Failed(_))) => return Err(error.into()),
        }
    }
    warnings.repeat();
    if warnings.is_incomplete() {
        return Err(failure("the target has every write of the cluster, but lacks what the warnings name"));
    }
    print("The target has every write of the cluster\n")
}

/// Follows the cluster through one capture. Signals are watched from the end of the first copy on, and end the process before.
fn copy_and_follow(
    cluster: &mut Client,
    target: &Endpoint,
    arguments: &ExportArguments,
    warnings: &Warnings,
    is_stopping: &mut Option<Arc<AtomicBool>>,
) -> Result<(), CaptureError> {
    let mut destination = Destination::connect(target, cluster.retry_period(), arguments, warnings)?;
    let total = Scan::new(cluster, warnings)?.total();
    let mut capture = Capture::follow(cluster)?;
    let mut run = || {
        // The target is emptied only now that the cluster is known to serve.
        if arguments.flush_target { destination.flush() } else { destination.require_empty() }?;
        let mut follower = Follower::new(cluster, &mut capture, &mut destination);
        let copied = follower.copy_all(total)?;
        let is_stopping = match is_stopping {
            Some(flag) => flag,
            None => is_stopping.insert(stop_flag()?),
        };
        progress::note(format!("Copied {}", keys(copied)));
        progress::note("Following the cluster. To switch over, stop its writers and press Ctrl-C.");
        follow_until(&mut follower, is_stopping)?;
        finish(&mut follower)
    };
    let outcome = run();
    capture.close(cluster);
    outcome
}

fn stop_flag() -> Result<Arc<AtomicBool>, Failure> {
    let flag = Arc::default();
    watch_signals(Arc::clone(&flag), "Exporting")
        .map_err(|error| failure(format!("cannot handle signals: {error}")))?;
    Ok(flag)
}

fn follow_until(follower: &mut Follower<'_>, is_stopping: &AtomicBool) -> Result<(), CaptureError> {
    let mut progress = Progress::new();
    let mut changed_at = Instant::now();
    while !is_stopping.load(Ordering::Relaxed) {
        let began = Instant::now();
        let pass = follower.pass(&mut progress)?;
        if pass < Pass::Waiting {
            changed_at = Instant::now();
        }
        if pass == Pass::Equal && changed_at.elapsed() >= QUIET_TIME {
            progress.show_now(format!("The target has caught up; {} changes copied", follower.changes));
        } else {
            progress.show(|| follower.lag_line());
        }
        if pass != Pass::Behind {
            thread::sleep(PASS_INTERVAL.saturating_sub(began.elapsed()));
        }
    }
    Ok(())
}

/// Copies what is left, until a pass finds nothing.
fn finish(follower: &mut Follower<'_>) -> Result<(), CaptureError> {
    let mut progress = Progress::new();
    follower.is_finishing = true;
    while follower.pass(&mut progress)? == Pass::Behind {}
    let deadline = Instant::now() + LAST_WRITES_TIME;
    loop {
        thread::sleep(PASS_INTERVAL);
        let is_last = Instant::now() >= deadline;
        if follower.pass(&mut progress)? == Pass::Equal && !follower.copy_definitions()? {
            return follower.verify_at_end();
        }
        if is_last {
            return Err(failure("the cluster still takes writes, and the target lacks the last of them").into());
        }
    }
}
