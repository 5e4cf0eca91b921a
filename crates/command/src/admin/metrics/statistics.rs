//! Calls and times of every command, in memory that all threads share; sessions add to it once per batch.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::catalog::spec::CommandId;
use crate::catalog::table;

use super::histogram::Histogram;

/// The counters of one command. Threads that serve different commands do not share a cache line.
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct CommandCounters {
    calls: AtomicU64,
    nanos: AtomicU64,
    rejected: AtomicU64,
    failed: AtomicU64,
    /// Allocated by the first call: many commands are never called.
    histogram: OnceLock<Histogram>,
}

/// Several calls of one command.
#[derive(Clone, Copy, Default)]
pub(super) struct Calls {
    pub(super) served: u64,
    /// The time of all that were served.
    pub(super) nanos: u64,
    pub(super) failed: u64,
    pub(super) rejected: u64,
}

impl CommandCounters {
    /// Adds `count` calls that took `nanos` each.
    pub(crate) fn add(&self, count: u64, nanos: u64) {
        self.calls.fetch_add(count, Ordering::Relaxed);
        self.nanos.fetch_add(nanos.saturating_mul(count), Ordering::Relaxed);
        self.histogram.get_or_init(Histogram::default).add(nanos, count);
    }

    /// Adds several calls, each with their average time.
    pub(super) fn add_calls(&self, Calls { served, nanos, failed, rejected }: Calls) {
        if let Some(average) = nanos.checked_div(served) {
            self.add(served, average);
        }
        for (counter, count) in [(&self.failed, failed), (&self.rejected, rejected)] {
            if count > 0 {
                counter.fetch_add(count, Ordering::Relaxed);
            }
        }
    }

    pub(super) fn add_rejection(&self) {
        self.rejected.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn add_failure(&self) {
        self.failed.fetch_add(1, Ordering::Relaxed);
    }

    /// Calls that were served, successfully or not.
    pub(crate) fn calls(&self) -> u64 {
        self.calls.load(Ordering::Relaxed)
    }

    /// Time of all calls together, in microseconds.
    pub fn micros(&self) -> u64 {
        self.nanos.load(Ordering::Relaxed) / 1000
    }

    /// Calls that were rejected before they began.
    pub(crate) fn rejected(&self) -> u64 {
        self.rejected.load(Ordering::Relaxed)
    }

    /// Calls that were served and failed.
    pub(crate) fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }

    /// How long the calls took, if there were any.
    pub fn histogram(&self) -> Option<&Histogram> {
        self.histogram.get().filter(|_| self.calls() > 0)
    }

    fn reset(&self) {
        for counter in [&self.calls, &self.nanos, &self.rejected, &self.failed] {
            counter.store(0, Ordering::Relaxed);
        }
        if let Some(histogram) = self.histogram.get() {
            histogram.reset();
        }
    }
}

/// Counters of each command and subcommand, internal ones included.
#[derive(Debug)]
pub struct CommandStatistics(Box<[CommandCounters]>);

impl Default for CommandStatistics {
    fn default() -> Self {
        let last = table::everything().map(|spec| spec.id as usize).max().unwrap_or(0);
        Self((0..=last).map(|_| CommandCounters::default()).collect())
    }
}

impl CommandStatistics {
    /// The counters of `command`.
    pub fn counters(&self, command: CommandId) -> &CommandCounters {
        &self.0[command as usize]
    }

    pub(super) fn reset(&self) {
        for row in &self.0 {
            row.reset();
        }
    }
}
