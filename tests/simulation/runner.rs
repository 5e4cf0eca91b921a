//! Runs many seeds on all cores and finds the first that fails.

use std::cell::RefCell;
use std::io::Write as _;
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::sync::{Arc, Mutex, Once};
use std::thread;
use std::time::{Duration, Instant};

use ringkv::mutation;

use crate::checker::Violation;
use crate::combinations::{self, Features};
use crate::simulation::Simulation;
use crate::support::cluster::transfers::with_names_of_scripts;
use crate::support::history::History;
use crate::{schedules, theme, waits};

/// After how many seeds a long run prints a line.
const SEEDS_PER_LINE: u64 = 500;
/// Most seeds take less than a second.
const SEED_TIME_USUAL_MAX: Duration = Duration::from_mins(1);
/// One that takes this much longer has failed. Its thread runs until the process ends.
const SEED_TIME_MAX: Duration = Duration::from_mins(10);
/// A seed of power cuts starts about a hundred clusters, so it gets so many times as long.
const POWER_CUTS_TIME_FACTOR: u32 = 4;

thread_local! {
    /// The panics of the seed that runs on this thread; `None` while none runs.
    static PANICS: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// What a seed runs.
#[derive(Clone, Copy)]
pub(crate) enum Search {
    /// A long history under the random faults of a theme.
    Faults,
    /// Very small histories under random schedules.
    Schedules,
    /// Clients that never stop, and how long they wait.
    Waits,
    /// Clients of the same keys at distant nodes.
    DistantNodes { avoids_broken_links: bool },
    /// Many clients of two counters at distant nodes, one of which may fail.
    BusyCounters,
    /// Bystanders beside large requests, long replies and stuck transactions.
    HeavyNeighbours,
    /// Applications while the rules for hash tags change, and nodes fail.
    RuleChanges,
    /// Very small histories amid such changes.
    SchedulesOfRuleChanges,
    /// A power cut at every step of some maintenance.
    PowerCuts,
    /// Settings, the operator's work, faults and workloads in any combination: these, or else those that the seed draws.
    Combinations(Option<Features>),
}

/// The result of one seed.
pub(crate) struct SeedResult {
    pub(crate) seed: u64,
    /// Everything that happened, in order.
    pub(crate) history: String,
    pub(crate) verdict: Result<(), Violation>,
}

impl SeedResult {
    /// The check that failed, in a few words.
    pub(crate) fn failed_check(&self) -> &str {
        let words = self.verdict.as_ref().err().map_or("", String::as_str);
        words.split_once(":\n").map_or(words, |(check, _)| check)
    }
}

/// Runs one seed on this thread.
fn run_here(search: Search, seed: u64, history: &Arc<History>) -> SeedResult {
    capture_panics();
    PANICS.set(Some(Vec::new()));
    let ended = panic::catch_unwind(AssertUnwindSafe(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime without I/O");
        match search {
            Search::Faults => runtime.block_on(Simulation::run(seed, Arc::clone(history))),
            Search::Waits => runtime.block_on(waits::run(seed, Arc::clone(history))),
            Search::DistantNodes { avoids_broken_links } => {
                runtime.block_on(crate::distant_nodes::run(seed, avoids_broken_links, history))
            }
            Search::BusyCounters => runtime.block_on(crate::busy_counters::run(seed, history)),
            Search::HeavyNeighbours => runtime.block_on(crate::heavy_neighbours::run(seed, history)),
            Search::RuleChanges => runtime.block_on(crate::rule_changes::run(seed, history)),
            Search::SchedulesOfRuleChanges => {
                runtime.block_on(schedules::run_amid_rule_changes(seed, Arc::clone(history)))
            }
            Search::PowerCuts => runtime.block_on(crate::power_cuts::run(seed, history)),
            Search::Combinations(features) => runtime.block_on(combinations::run(seed, features, Arc::clone(history))),
            Search::Schedules => runtime.block_on(schedules::run(seed, Arc::clone(history))),
        }
    }));
    // This includes the panics of tasks that are not joined.
    let panics = PANICS.take().unwrap_or_default();
    let verdict = match (panics.first(), ended) {
        (Some(panic), _) => Err(format!("a panic:\n{panic}")),
        (None, Ok(verdict)) => verdict,
        (None, Err(_)) => Err("a panic".to_owned()),
    };
    let shorten = |text: String| with_names_of_scripts(&text).replace(crate::clients::PADDING, "_");
    SeedResult { seed, history: shorten(history.render()), verdict: verdict.map_err(shorten) }
}

/// Runs one seed with the themes and the mutation of this thread, and names it if it takes so long that it may never end.
pub(crate) fn run(search: Search, seed: u64) -> SeedResult {
    let themes = theme::selection();
    let broken_rule = mutation::get();
    let (sender, result) = mpsc::sync_channel(1);
    let history = Arc::new(History::default());
    let growing = Arc::clone(&history);
    // Sessions keep some state for each thread, which must not pass from one seed to the next.
    thread::spawn(move || {
        theme::select_themes(themes);
        mutation::set(broken_rule);
        sender.send(run_here(search, seed, &growing))
    });
    let factor = if matches!(search, Search::PowerCuts) { POWER_CUTS_TIME_FACTOR } else { 1 };
    let usual_max = SEED_TIME_USUAL_MAX * factor;
    result.recv_timeout(usual_max).unwrap_or_else(|_| {
        print(&format!("seed {seed} has been running for {usual_max:?}:\n{}", history.render()));
        let verdict = Err("it does not end".to_owned());
        result.recv_timeout(SEED_TIME_MAX * factor).unwrap_or_else(|_| SeedResult {
            seed,
            history: history.render(),
            verdict,
        })
    })
}

/// Keeps the panics of simulated nodes for the verdict, and prints all others as usual.
fn capture_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let default_hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let is_kept =
                PANICS.with_borrow_mut(|panics| panics.as_mut().map(|panics| panics.push(info.to_string())).is_some());
            if !is_kept {
                default_hook(info);
            }
        }));
    });
}

/// The first of these seeds that fails, if one does. `prepare` is called on each thread.
pub(crate) fn first_failure(
    search: Search,
    first: u64,
    count: u64,
    prepare: impl Fn() + Sync,
    progress: impl Fn(u64) + Sync,
) -> Option<SeedResult> {
    let next = AtomicU64::new(first);
    let found: Mutex<Option<SeedResult>> = Mutex::new(None);
    let work = || {
        prepare();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            // All seeds below one that failed still run, because the first failing seed is wanted.
            if seed >= first + count
                || found.lock().expect("no holder panics").as_ref().is_some_and(|result| result.seed < seed)
            {
                return;
            }
            let result = run(search, seed);
            progress(seed + 1 - first);
            if result.verdict.is_err() {
                let mut found = found.lock().expect("no holder panics");
                if found.as_ref().is_none_or(|result| result.seed > seed) {
                    *found = Some(result);
                }
            }
        }
    };
    let threads = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    found.into_inner().expect("no holder panics")
}

/// Prints how far a long run has come.
pub(crate) fn print_progress(count: u64) -> impl Fn(u64) + Sync {
    let began = Instant::now();
    move |done| {
        if done.is_multiple_of(SEEDS_PER_LINE) || done == count {
            print(&format!("{done} of {count} seeds, {:.0} s", began.elapsed().as_secs_f64()));
        }
    }
}

/// Prints a line at once, whether or not the test's output is captured.
pub(crate) fn print(line: &str) {
    let mut out = std::io::stdout().lock();
    // Standard output may be closed.
    let _ = writeln!(out, "{line}").and_then(|()| out.flush());
}
