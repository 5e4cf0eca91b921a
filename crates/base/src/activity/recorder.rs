//! What a node notes while it serves. A quick command only adds to counters; names are noted for samples and for troubles.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use foldhash::HashMap;
use parking_lot::Mutex;
use slab::Slab;
use tokio::time::Instant;

use super::report::{Contention, Failed, Name, Point, Rate, Report, Request, Script, Tables, hit_percent};
use super::tally::{Amounts, Tally};
use super::totals::{Latencies, Levels, Reading, Totals, per_second};
use super::{ROWS_MAX, keep_largest, keep_largest_of_each, micros, text};
use crate::database::{Database, name_of};
use crate::time::UnixMs;

/// Periods begin at the multiples of this by the wall clock, so those of all nodes can be added up.
const PERIOD_SECONDS: u64 = 5;
/// The *window* of rates and tables has so many periods, the present one included.
const WINDOW_PERIODS: usize = 3;
/// Slow requests are kept for a minute, and figures for an hour.
const SLOW_PERIODS: usize = 13;
pub(super) const HISTORY_PERIODS: usize = 720;
/// About so many commands of a period are sampled, however high the load is.
const SAMPLES_PER_PERIOD: u64 = 500;
/// A name with fewer samples is likely there by chance.
const SAMPLES_MIN: u64 = 4;
/// A script can make up any number of error codes.
const FAILURE_KINDS_MAX: usize = 64;
/// Of a request with more keys, only the first so many count.
pub const KEYS_MAX: usize = 16;
/// A shorter wait for a key is the normal wait for the next round.
const WAIT_MIN: Duration = Duration::from_millis(5);

/// The recent activity of one node.
#[derive(Default)]
pub struct Recorder {
    /// How long commands have taken since the node started.
    pub latencies: Latencies,
    /// How many commands clients have sent, and the number of the next one that is sampled.
    commands: AtomicU64,
    next_sample: AtomicU64,
    state: Mutex<State>,
}

struct State {
    /// The present one first. Never empty.
    periods: VecDeque<Period>,
    /// When the present one began by the wall clock, in seconds; 0 until that is known.
    unix_seconds: u64,
    history: VecDeque<Point>,
    /// The slowest requests of each period, with the moments of their ends. The present one first.
    slowest: VecDeque<Vec<(Instant, Request)>>,
    running_scripts: Slab<(Instant, Vec<u8>)>,
    /// How many commands the next sample stands for.
    sample_weight: u64,
    random: fastrand::Rng,
}

struct Period {
    began: Instant,
    at_start: Reading,
    tallies: Tallies,
}

#[derive(Default)]
struct Tallies {
    keys: Tally,
    clients: Tally,
    waits: Tally,
    conflicts: Tally,
    prefixes: Tally,
    scripts: Tally,
    closed_clients: Tally,
    refused_clients: Tally,
    failed: Vec<Failed>,
}

/// Takes the names of a command that is sampled.
pub struct Samples<'a> {
    tallies: &'a mut Tallies,
    weight: u64,
}

/// A slow run of a script, which ends when this is dropped.
pub struct ScriptRun<'a>(&'a Recorder, usize);

impl Default for State {
    fn default() -> Self {
        Self {
            periods: [Period::new(Reading::default())].into(),
            unix_seconds: 0,
            history: VecDeque::new(),
            slowest: [Vec::new()].into(),
            running_scripts: Slab::new(),
            sample_weight: 1,
            random: fastrand::Rng::with_seed(0),
        }
    }
}

impl Period {
    fn new(at_start: Reading) -> Self {
        Self { began: Instant::now(), at_start, tallies: Tallies::default() }
    }
}

impl Samples<'_> {
    pub fn add_client(&mut self, name: &str) {
        self.tallies.clients.add(name.as_bytes(), self.weight);
    }

    pub fn add_keys(&mut self, keys: &[impl AsRef<[u8]>]) {
        for key in keys {
            self.tallies.keys.add(&text::shortened(key.as_ref()), self.weight);
        }
    }
}

impl Drop for ScriptRun<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        let (began, name) = state.running_scripts.remove(self.1);
        state.periods[0].tallies.scripts.add(&name, micros(began.elapsed()));
    }
}

impl Recorder {
    /// Counts the commands of a batch. If it returns true, [`Self::sample`] has to follow.
    #[inline]
    pub fn count_commands(&self, count: usize) -> bool {
        self.commands.fetch_add(count as u64, Ordering::Relaxed) + count as u64
            > self.next_sample.load(Ordering::Relaxed)
    }

    /// Calls `describe` with the position of each sampled command among the `count` that were counted last.
    /// The gaps between samples are random, so they do not keep step with the pattern of a client.
    pub fn sample(&self, count: usize, describe: &mut dyn FnMut(usize, Samples<'_>)) {
        let state = &mut *self.state.lock();
        let (end, mut next) = (self.commands.load(Ordering::Relaxed), self.next_sample.load(Ordering::Relaxed));
        while next < end && count > 0 {
            let later = usize::try_from(end - 1 - next).unwrap_or_default() % count;
            describe(
                count - 1 - later,
                Samples { tallies: &mut state.periods[0].tallies, weight: state.sample_weight },
            );
            next += state.next_gap(end);
        }
        self.next_sample.store(next, Ordering::Relaxed);
    }

    /// Notes that a request has waited for others that have one of its keys.
    #[inline]
    pub fn note_wait<'k>(&self, mut keys: impl Iterator<Item = &'k [u8]>, time: Duration) {
        if time >= WAIT_MIN {
            self.add_keys(|tallies| &mut tallies.waits, &mut keys, micros(time));
        }
    }

    /// Notes that an attempt with these keys has lost to another request.
    pub fn note_conflict<'k>(&self, mut keys: impl Iterator<Item = &'k [u8]>) {
        self.add_keys(|tallies| &mut tallies.conflicts, &mut keys, 1);
    }

    fn add_keys(&self, tally: fn(&mut Tallies) -> &mut Tally, keys: &mut dyn Iterator<Item = &[u8]>, amount: u64) {
        let tallies = &mut self.state.lock().periods[0].tallies;
        of_clients(keys).for_each(|key| tally(tallies).add(&text::shortened(key), amount));
    }

    /// Notes that so many updates are written by a distributed transaction with these keys.
    pub fn note_distributed<'k>(&self, keys: impl Iterator<Item = &'k [u8]>, updates: usize) {
        let mut prefixes = smallvec::SmallVec::<[&[u8]; KEYS_MAX]>::new();
        let tallies = &mut self.state.lock().periods[0].tallies;
        for prefix in of_clients(keys).map(|key| text::prefix(name_of(key))) {
            if !prefixes.contains(&prefix) {
                prefixes.push(prefix);
                tallies.prefixes.add(prefix, updates as u64);
            }
        }
    }

    /// Lists a script as slow and running until the result is dropped.
    pub fn begin_script(&self, name: &[u8]) -> ScriptRun<'_> {
        ScriptRun(self, self.state.lock().running_scripts.insert((Instant::now(), text::kept(name).to_vec())))
    }

    /// Notes that so many requests of a client were refused for lack of memory.
    pub fn note_refused(&self, client: &str, count: u64) {
        self.state.lock().periods[0].tallies.refused_clients.add(client.as_bytes(), count);
    }

    /// Notes that a request has got an error. It is asked for its key and its client only if it is the first of its kind in the period.
    pub fn note_failure(&self, code: String, command: String, names: impl FnOnce() -> (Name, Name)) {
        let rows = &mut self.state.lock().periods[0].tallies.failed;
        let is_new = !rows.iter().any(|row| row.code == code && row.command == command);
        if !is_new || rows.len() < FAILURE_KINDS_MAX {
            let (key, client) = if is_new { names() } else { (None, None) };
            Failed { code, command, key, client, count: 1 }.add_to(rows);
        }
    }

    /// Notes that a client was closed for a limit of memory.
    pub fn note_closed(&self, client: &str) {
        self.state.lock().periods[0].tallies.closed_clients.add(client.as_bytes(), 1);
    }

    /// Notes a slow request that has ended. A period keeps only the slowest one for each command and key.
    pub fn note_slow(&self, request: Request) {
        let slowest = &mut self.state.lock().slowest[0];
        let position = slowest.partition_point(|(_, other)| other.usec >= request.usec);
        if !slowest[..position].iter().any(|(_, other)| other.is_like(&request)) {
            slowest.retain(|(_, other)| !other.is_like(&request));
            slowest.insert(position, (Instant::now(), request));
            slowest.truncate(ROWS_MAX);
        }
    }

    /// Begins the next period if it is due. Call it several times a second.
    pub fn advance(&self, now: UnixMs, measure: impl FnOnce() -> (Totals, Levels)) {
        let unix_seconds = now.0 / 1000 / PERIOD_SECONDS * PERIOD_SECONDS;
        if [0, unix_seconds].contains(&std::mem::replace(&mut self.state.lock().unix_seconds, unix_seconds)) {
            return;
        }
        let (totals, levels) = measure();
        let state = &mut *self.state.lock();
        let (reading, ended) = (self.read(totals), &state.periods[0]);
        let figures = reading.figures_since(&ended.at_start, ended.began.elapsed(), levels);
        // The wall clock may have been set.
        let first = unix_seconds.saturating_sub(PERIOD_SECONDS * (HISTORY_PERIODS as u64 - 1));
        state.history.retain(|(at, _)| (first..unix_seconds).contains(at));
        state.history.push_back((unix_seconds, figures));
        let commands = reading.commands;
        state.periods.push_front(Period::new(reading));
        state.periods.truncate(WINDOW_PERIODS);
        state.slowest.push_front(Vec::new());
        state.slowest.truncate(SLOW_PERIODS);
        self.next_sample.store(commands + state.next_gap(commands) - 1, Ordering::Relaxed);
    }

    /// The figures of each period of the last hour, oldest first.
    pub fn history(&self) -> Vec<Point> {
        self.state.lock().history.iter().copied().collect()
    }

    /// The report of this `node`, without its delays and without what only its connections know.
    pub fn report(&self, node: &str, (totals, levels): (Totals, Levels)) -> Report {
        let state = self.state.lock();
        let (reading, Period { began, at_start, .. }) = (self.read(totals), &state.periods[state.periods.len() - 1]);
        let window = began.elapsed();
        let slowest = state.slowest.iter().take(WINDOW_PERIODS).flatten().max_by_key(|(_, request)| request.usec);
        Report {
            window_usec: micros(window),
            figures: reading.figures_since(at_start, window, levels),
            phases: reading.phases_since(at_start),
            errors: reading.errors_since(at_start),
            refused_connections: reading.refusals_since(at_start),
            points: state.history.iter().rev().take(WINDOW_PERIODS).copied().collect(),
            slowest_in_window: slowest.map(|(_, request)| Request { key: None, client: None, ..request.clone() }),
            best_hit_percent: state
                .history
                .iter()
                .zip(state.history.iter().skip(1))
                .filter_map(|(one, next)| hit_percent([&one.1, &next.1]))
                .reduce(f64::max),
            tables: state.tables(node, window),
            ..Report::default()
        }
    }

    fn read(&self, totals: Totals) -> Reading {
        Reading { commands: self.commands.load(Ordering::Relaxed), latencies: self.latencies.read(), totals }
    }
}

impl State {
    /// Chooses the number of commands up to the next sample, from the load of this period or of the one before.
    fn next_gap(&mut self, commands: u64) -> u64 {
        let at_start = self.periods[0].at_start.commands;
        let before = self.periods.get(1).map_or(0, |period| at_start - period.at_start.commands);
        self.sample_weight = (before.max(commands - at_start) / SAMPLES_PER_PERIOD).max(1);
        self.random.u64(1..2 * self.sample_weight)
    }

    /// One tally of all periods.
    fn sum(&self, tally: fn(&Tallies) -> &Tally) -> HashMap<&[u8], Amounts> {
        let mut all = HashMap::<&[u8], Amounts>::default();
        for (name, amounts) in self.periods.iter().flat_map(|period| &tally(&period.tallies).0) {
            all.entry(name).or_default().add(*amounts);
        }
        all
    }

    fn tables(&self, node: &str, window: Duration) -> Tables {
        let rates = |tally, count_min, name: fn(&[u8]) -> String| {
            let mut rows: Vec<_> = self.sum(tally).into_iter().filter(|row| row.1.count >= count_min).collect();
            keep_largest(&mut rows, |row| row.1.sum);
            rows.iter().map(|row| Rate { name: Some(name(row.0)), per_second: per_second(row.1.sum, window) }).collect()
        };
        let as_it_is = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
        let mut slowest: Vec<_> = self.slowest.iter().flatten().collect();
        keep_largest_of_each(&mut slowest, |row| row.1.usec, |one, other| one.1.is_like(&other.1));
        let with_age =
            |(at, request): &(Instant, Request)| Request { age_usec: micros(at.elapsed()), ..request.clone() };
        Tables {
            slowest_requests: slowest.into_iter().map(with_age).collect(),
            slow_scripts: self.slow_scripts(node),
            busiest_keys: rates(|tallies| &tallies.keys, SAMPLES_MIN, text::key),
            contended_keys: self.contended_keys(),
            distributed_prefixes: rates(|tallies| &tallies.prefixes, 1, |prefix| text::name(prefix) + "*"),
            busiest_clients: rates(|tallies| &tallies.clients, SAMPLES_MIN, as_it_is),
            closed_clients: rates(|tallies| &tallies.closed_clients, 1, as_it_is),
            refused_clients: rates(|tallies| &tallies.refused_clients, 1, as_it_is),
            failed_requests: Failed::most_frequent(
                self.periods.iter().flat_map(|period| period.tallies.failed.clone()),
            ),
            ..Tables::default()
        }
    }

    fn slow_scripts(&self, node: &str) -> Vec<Script> {
        let mut runs = self.sum(|tallies| &tallies.scripts);
        for (_, (began, name)) in &self.running_scripts {
            runs.entry(name).or_default().add(Amounts::of(micros(began.elapsed())));
        }
        let mut rows: Vec<_> = runs.into_iter().collect();
        keep_largest(&mut rows, |row| row.1.largest);
        let row = |(name, Amounts { count, largest, .. })| Script {
            node: node.to_owned(),
            name: Some(text::name(name)),
            runs: count,
            longest_usec: largest,
        };
        rows.into_iter().map(row).collect()
    }

    fn contended_keys(&self) -> Vec<Contention> {
        let (waits, conflicts) = (self.sum(|tallies| &tallies.waits), self.sum(|tallies| &tallies.conflicts));
        let row = |&key| {
            let [waits, conflicts] = [&waits, &conflicts].map(|tally| tally.get(key).copied().unwrap_or_default());
            (key, Contention { name: None, waits: waits.count, waited_usec: waits.sum, conflicts: conflicts.count })
        };
        let keys = waits.keys().chain(conflicts.keys().filter(|&key| !waits.contains_key(key)));
        let mut rows: Vec<(&[u8], _)> = keys.map(row).collect();
        // After a short pause of the node, any key may seem to have waited once.
        rows.retain(|(_, row)| row.waits + row.conflicts >= SAMPLES_MIN || row.waited_usec >= 50 * micros(WAIT_MIN));
        keep_largest(&mut rows, |(_, row)| row.weight());
        rows.into_iter().map(|(key, row)| Contention { name: Some(text::key(key)), ..row }).collect()
    }
}

fn of_clients<'k>(keys: impl Iterator<Item = &'k [u8]>) -> impl Iterator<Item = &'k [u8]> {
    keys.take(KEYS_MAX).filter(|key| !Database::of(key).is_hidden())
}
