//! `ringkv backup --every`: stores a moment of the cluster in each interval, until it is stopped.
//!
//! Once it has stored its first base, no fault ends it. A further base is read by a second thread while the rounds go on.

mod base;
pub mod chain;
mod inventory;
mod recorder;
mod source;

use std::num::{NonZeroU32, NonZeroUsize};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::names::show_time;
use super::store::{Stage, Store};
use super::{BackupArguments, report_backup};
use crate::transfer::capture::CaptureError;
use crate::transfer::client::{Backoff, Client, Target};
use crate::transfer::progress::{self, Warnings};
use crate::transfer::signals::watch_signals;
use crate::transfer::summary::keys;
use crate::transfer::{failure, reason_of, with_advice};
use crate::{Failure, print};
use base::{begin_chain, report_base};
use recorder::{Recorder, Stored};

/// How often a wait looks for a signal.
const TICK: Duration = Duration::from_millis(50);
/// The pause after a failure doubles between these.
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// The cluster is told of a failure after so many in a row. A single moment may be left out whenever a node fails.
const REPORTED_FAILURES: u32 = 4;
/// It is told of good moments at most so often, since each report is written to the disks of all nodes.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// How often the log shows that all is well, and how soon a further base is tried again.
const LONG_INTERVAL: Duration = Duration::from_mins(10);

/// What all chains of a run share.
struct Options<'a> {
    /// It gains the members that join.
    target: Mutex<Target>,
    store: &'a Store,
    stage: Stage,
    every: Duration,
    base_every: Duration,
    days: NonZeroUsize,
    pause_ms_max: u32,
    warnings: Warnings,
    is_stopping: Arc<AtomicBool>,
    /// Set once the last moment is stored.
    has_ended: AtomicBool,
}

impl Options<'_> {
    fn connect(&self) -> Result<Client, Failure> {
        let mut target = self.target.lock();
        *target = target.with_members()?;
        target.connect()
    }

    fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }
}

pub(super) fn run(
    target: &Target,
    store: &Store,
    (every, days): (NonZeroU32, NonZeroUsize),
    arguments: &BackupArguments,
) -> Result<(), Failure> {
    if arguments.max_pause == 0 {
        return Err(Failure::usage_error("ringkv: --every stores only moments, so --max-pause cannot be 0".to_owned()));
    }
    let seconds = |count: NonZeroU32| Duration::from_secs(count.get().into());
    let options = Options {
        target: Mutex::new(target.clone()),
        store,
        stage: store.stage()?,
        every: seconds(every),
        base_every: seconds(arguments.base_every),
        days,
        pause_ms_max: arguments.max_pause,
        warnings: Warnings::default(),
        is_stopping: Arc::default(),
        has_ended: AtomicBool::new(false),
    };
    watch_signals(Arc::clone(&options.is_stopping), "Storing").map_err(failure)?;
    let recorder = begin_chain(&options).inspect_err(|_| report_failure(&options))?;
    thread::scope(|scope| {
        let now = Instant::now();
        let mut run = Run {
            options: &options,
            scope,
            recorder: Some(recorder),
            next_chain: None,
            base_due_at: now + options.base_every,
            new_chain_at: now,
            failures: 0,
            report_at: now,
            log_at: now,
        };
        let outcome = run.until_stopped();
        options.has_ended.store(true, Ordering::Relaxed);
        outcome
    })
}

/// A cluster that cannot be reached cannot be told. The age of its last backup grows all the same.
fn report_failure(options: &Options<'_>) {
    if let Ok(mut cluster) = options.connect() {
        report_backup(&mut cluster, &[b"FAILED"]);
    }
}

struct Run<'scope, 'env> {
    options: &'env Options<'env>,
    scope: &'scope Scope<'scope, 'env>,
    /// `None` after a chain was lost.
    recorder: Option<Recorder>,
    next_chain: Option<ScopedJoinHandle<'scope, Result<Recorder, Failure>>>,
    base_due_at: Instant,
    /// No lost chain is replaced before then, so that bases take at most half of the time.
    new_chain_at: Instant,
    /// How many attempts in a row have failed.
    failures: u32,
    report_at: Instant,
    log_at: Instant,
}

impl Run<'_, '_> {
    fn until_stopped(&mut self) -> Result<(), Failure> {
        let mut last_attempts = Backoff::new(self.options.target.lock().retry_period);
        loop {
            let (began, is_last) = (Instant::now(), self.options.is_stopping());
            let next = match self.store_moment() {
                Ok(Stored { name, .. }) if is_last => {
                    return print(&format!("Stored the last moment, {}\n", show_time(name.time)));
                }
                Ok(stored) => {
                    self.note_success(&stored);
                    (began + self.options.every).max(Instant::now() + stored.reading_time)
                }
                Err(failure) if is_last => {
                    last_attempts
                        .pause(reason_of(&failure))
                        .map_err(|failure| with_advice(failure, "The last writes are not stored."))?;
                    continue;
                }
                Err(failure) => Instant::now() + self.note_failure(&failure),
            };
            self.wait_until(if self.recorder.is_some() { next } else { next.max(self.new_chain_at) });
        }
    }

    fn store_moment(&mut self) -> Result<Stored, Failure> {
        let (options, began) = (self.options, Instant::now());
        self.renew_chain();
        let mut recorder = match self.recorder.take() {
            Some(recorder) => recorder,
            None => {
                let begun = begin_chain(options);
                self.new_chain_at = Instant::now() + began.elapsed();
                self.base_due_at = Instant::now() + options.base_every;
                begun?
            }
        };
        match recorder.round(options) {
            Err(CaptureError::Lost(reason)) => Err(failure(format!("{reason}; a whole backup comes next"))),
            outcome => {
                self.recorder = Some(recorder);
                Ok(outcome?)
            }
        }
    }

    /// Goes over to the next chain if that has its base.
    fn renew_chain(&mut self) {
        let options = self.options;
        if let Some(thread) = self.next_chain.take_if(|thread| thread.is_finished() || self.recorder.is_none()) {
            self.base_due_at = Instant::now() + options.base_every;
            match (thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)), self.recorder.take()) {
                (Ok(next), Some(earlier)) => self.recorder = Some(next.after(earlier)),
                (Ok(next), None) => self.recorder = Some(next),
                (Err(failure), earlier) => {
                    Warnings::last(format!(
                        "a further whole backup has failed, and is tried again: {}",
                        reason_of(&failure)
                    ));
                    self.recorder = earlier;
                    self.base_due_at = self.base_due_at.min(Instant::now() + LONG_INTERVAL);
                }
            }
        }
    }

    /// Also begins the next chain when it is due, so that its pause falls between two rounds.
    fn wait_until(&mut self, time: Instant) {
        let options = self.options;
        if self.next_chain.is_none() && self.failures == 0 && Instant::now() >= self.base_due_at {
            self.next_chain = Some(self.scope.spawn(move || begin_chain(options)));
        }
        while let Some(left) = time.checked_duration_since(Instant::now())
            && !options.is_stopping()
        {
            // The round meets the same error, and deals with it.
            let has_failed = self.recorder.as_mut().is_some_and(|recorder| recorder.source.poll().is_err());
            if has_failed || self.next_chain.as_ref().is_some_and(ScopedJoinHandle::is_finished) {
                return;
            }
            thread::sleep(left.min(TICK));
        }
    }

    fn note_success(&mut self, Stored { name, reading_time, largest: (bytes, key) }: &Stored) {
        let (now, every) = (Instant::now(), self.options.every);
        let has_recovered = std::mem::take(&mut self.failures) > 0;
        if has_recovered || now >= self.log_at {
            self.log_at = now + LONG_INTERVAL;
            progress::note(format!(
                "Stored the moment {} with {}; there is one every {} s",
                show_time(name.time),
                keys(name.keys),
                every.as_secs()
            ));
            if *reading_time > every / 2 && *bytes > 0 {
                Warnings::last(format!(
                    "its changes took {reading_time:.1?} to read, so moments are further apart. The largest was {key}, with {bytes} bytes"
                ));
            }
        }
        if let Some(recorder) = &mut self.recorder
            && recorder.sharp_drop.take_if(|drop| drop.from.is_regained(&drop.to, name.keys)).is_some()
        {
            report_base(&mut recorder.source.cluster, self.options);
        }
        if let Some(recorder) = self.recorder.as_mut().filter(|_| has_recovered || now >= self.report_at) {
            self.report_at = now + REPORT_INTERVAL;
            report_backup(&mut recorder.source.cluster, &[b"GOOD", every.as_secs().to_string().as_bytes()]);
        }
    }

    /// Returns the pause before the next attempt.
    fn note_failure(&mut self, failure: &Failure) -> Duration {
        Warnings::last(format!("a moment is left out: {}", reason_of(failure)));
        let pause = RETRY_MIN.saturating_mul(2_u32.saturating_pow(self.failures)).min(RETRY_MAX);
        self.failures = self.failures.saturating_add(1);
        if self.failures >= REPORTED_FAILURES {
            report_failure(self.options);
        }
        pause
    }
}
