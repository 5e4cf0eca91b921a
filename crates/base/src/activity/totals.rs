//! Counters that only grow, and the figures that follow from two readings of them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::report::{Figures, Phases};
use super::{micros, ratio};
use crate::util::phases::{Phase, PhaseTimes};

/// The buckets of latencies follow the exponent and the first three bits of a float, so each is at most an eighth wide.
const BUCKET_SHIFT: u32 = f32::MANTISSA_DIGITS - 1 - 3;
const FIRST_BUCKET: u32 = 1_f32.to_bits() >> BUCKET_SHIFT;
/// The last one ends at 2^40 nanoseconds, which is 18 minutes.
const BUCKETS: usize = 40 * 8;

/// How long the commands of clients have waited for their replies. The histograms of commands do not serve for that, since they divide
/// the time of a pipeline among its commands.
pub struct Latencies {
    buckets: [AtomicU64; BUCKETS],
    micros: [AtomicU64; Phase::ALL.len()],
}

impl Default for Latencies {
    fn default() -> Self {
        Self { buckets: [const { AtomicU64::new(0) }; BUCKETS], micros: Default::default() }
    }
}

impl Latencies {
    /// Adds so many commands that have all taken this time. What they have not spent in `waits` was work.
    #[inline]
    #[expect(clippy::cast_precision_loss, clippy::cast_possible_truncation, reason = "three bits are needed")]
    pub fn add(&self, commands: u64, took: Duration, waits: Option<&PhaseTimes>) {
        let nanos = took.as_nanos() as u64;
        let bucket = (((nanos | 1).cast_signed() as f32).to_bits() >> BUCKET_SHIFT) - FIRST_BUCKET;
        self.buckets[(bucket as usize).min(BUCKETS - 1)].fetch_add(commands, Ordering::Relaxed);
        let mut work = (nanos * commands + 500) / 1000;
        if let Some(waits) = waits {
            for phase in Phase::ALL {
                if phase != Phase::Work && waits.micros(phase) > 0 {
                    self.micros[phase as usize].fetch_add(waits.micros(phase) * commands, Ordering::Relaxed);
                    work = work.saturating_sub(waits.micros(phase) * commands);
                }
            }
        }
        self.micros[Phase::Work as usize].fetch_add(work, Ordering::Relaxed);
    }

    /// The microseconds of all commands in this phase.
    pub fn micros(&self, phase: Phase) -> u64 {
        self.micros[phase as usize].load(Ordering::Relaxed)
    }

    pub(super) fn read(&self) -> LatencyTotals {
        let buckets = self.buckets.iter().map(|count| count.load(Ordering::Relaxed)).collect();
        LatencyTotals { buckets, micros: Phase::ALL.map(|phase| self.micros(phase)) }
    }
}

#[derive(Clone, Default)]
pub(super) struct LatencyTotals {
    buckets: Vec<u64>,
    micros: [u64; Phase::ALL.len()],
}

/// The counters that other parts of a node keep.
#[derive(Clone, Default)]
pub struct Totals {
    /// Error replies, by their first word.
    pub errors: BTreeMap<String, u64>,
    /// The connections that INFO counts as `rejected_connections`.
    pub refused_connections: u64,
    /// Lookups that found their key.
    pub hits: u64,
    /// Lookups of missing keys.
    pub misses: u64,
    /// Keys removed to free memory.
    pub evictions: u64,
    /// Reads of values that had been moved to disk.
    pub cold_reads: u64,
    /// The CPU time of the whole process.
    pub processor_time: Duration,
    /// The bytes that the process has written to disks.
    pub disk_bytes: u64,
}

/// The figures of a node that are no rates.
#[derive(Clone, Copy, Default)]
pub struct Levels {
    /// The resident memory of the process.
    pub memory_bytes: u64,
    /// The number of live keys in its store.
    pub keys: u64,
    /// The number of slots of which it is a replica.
    pub slots: u64,
    /// The number of open connections, without those of other nodes.
    pub clients: u64,
    /// The delay that its disk often causes.
    pub disk_delay: Duration,
}

/// All counters at one moment.
#[derive(Clone, Default)]
pub(super) struct Reading {
    pub(super) commands: u64,
    pub(super) latencies: LatencyTotals,
    pub(super) totals: Totals,
}

/// A counter that has fallen was reset.
fn growth(now: u64, before: u64) -> u64 {
    now.checked_sub(before).unwrap_or(now)
}

/// With two decimals.
pub(super) fn per_second(count: u64, time: Duration) -> f64 {
    (1e8 * ratio(count, micros(time))).round() / 100.0
}

impl Reading {
    /// The figures of the `time` since an earlier reading.
    pub(super) fn figures_since(&self, before: &Self, time: Duration, levels: Levels) -> Figures {
        let rate = |of: fn(&Totals) -> u64| per_second(growth(of(&self.totals), of(&before.totals)), time);
        let earlier = before.latencies.buckets.iter().chain(std::iter::repeat(&0));
        let buckets: Vec<u64> = self.latencies.buckets.iter().zip(earlier).map(|(now, then)| now - then).collect();
        let timed: u64 = buckets.iter().sum();
        Figures {
            commands_per_second: per_second(growth(self.commands, before.commands), time),
            errors_per_second: per_second(self.errors_since(before).values().sum(), time),
            hits_per_second: rate(|totals| totals.hits),
            misses_per_second: rate(|totals| totals.misses),
            evictions_per_second: rate(|totals| totals.evictions),
            cold_reads_per_second: rate(|totals| totals.cold_reads),
            mean_usec: self.phases_since(before).total().checked_div(timed).unwrap_or(0),
            p99_usec: p99_micros(&buckets, timed),
            processor_percent: rate(|totals| micros(totals.processor_time) / 10_000),
            disk_bytes_per_second: (growth(self.totals.disk_bytes, before.totals.disk_bytes) * 1000)
                .checked_div(micros(time) / 1000)
                .unwrap_or(0),
            disk_delay_usec: micros(levels.disk_delay),
            memory_bytes: levels.memory_bytes,
            keys: levels.keys,
            slots: levels.slots,
            clients: levels.clients,
        }
    }

    pub(super) fn phases_since(&self, before: &Self) -> Phases {
        Phases::of(|phase| growth(self.latencies.micros[phase as usize], before.latencies.micros[phase as usize]))
    }

    pub(super) fn refusals_since(&self, before: &Self) -> u64 {
        growth(self.totals.refused_connections, before.totals.refused_connections)
    }

    pub(super) fn errors_since(&self, before: &Self) -> BTreeMap<String, u64> {
        let earlier = |code: &String| before.totals.errors.get(code).copied().unwrap_or(0);
        let grown = self.totals.errors.iter().map(|(code, &count)| (code.clone(), growth(count, earlier(code))));
        grown.filter(|&(_, count)| count > 0).collect()
    }
}

/// The end of the bucket up to which 99 of 100 commands lie.
fn p99_micros(buckets: &[u64], total: u64) -> u64 {
    let mut left = total;
    let found = (FIRST_BUCKET + 1..).zip(buckets).find(|&(_, count)| {
        left -= count;
        left <= total / 100
    });
    found.map_or(0, |(next, _)| micros(Duration::from_secs_f32(f32::from_bits(next << BUCKET_SHIFT) / 1e9)))
}
