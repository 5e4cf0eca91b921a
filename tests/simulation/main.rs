//! Random simulations: whole clusters under faults. The replies that clients get are checked against what was promised.
//!
//! A seed determines everything: the theme, the cluster's size and quorums, its clocks, the requests of clients, and the faults
//! (delays, loss, repetition, reordering, links cut both ways or one way, crashes that lose all memory, nodes that are slow or
//! hang). A failing seed prints its history; `RINGKV_SIM_SEED=n` replays it. `RINGKV_SIM_THEMES=word,word` limits seeds to the
//! themes whose names contain such a word, and so gives them other scenarios. `scripts/sim.sh` runs thousands of seeds, and
//! `scripts/mutations.sh` breaks rules to show that it is noticed.
//!
//! The in-memory communicator in paused time was chosen over a simulated TCP stack: one exchange is one message, so loss,
//! repetition and reordering hit the quorum rules themselves, where TCP would mask them.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod blocking_scenarios;
mod busy_counters;
mod bystanders;
mod chains;
#[path = "../support/checker/mod.rs"]
mod checker;
mod claiming_scenarios;
mod clients;
mod cold_scenarios;
mod collections;
mod combinations;
mod declining_scenarios;
mod disk_scenarios;
mod distant_nodes;
mod downloads;
mod exclusion_scenarios;
mod exec_scenarios;
mod fault_injector;
mod field_scenarios;
mod fixed_scenarios;
mod heavy_neighbours;
mod intact_log_scenarios;
mod jobs;
mod large_transaction_scenarios;
mod ledger_scenarios;
mod logs;
mod member_scenarios;
mod model;
mod mutations;
mod overlap_scenarios;
mod overlapping_intents;
mod phases;
mod power_cuts;
mod quiet;
mod quorum_scenarios;
mod recorded_delta_scenarios;
mod reference_scenarios;
mod round_scenarios;
mod round_trips;
mod rule_changes;
mod rule_scenarios;
mod runner;
mod scenario;
mod schedules;
mod search_scenarios;
mod sessions;
mod settling_scenarios;
mod shared_key_scenarios;
mod shared_keys;
mod simulation;
mod starvation_scenarios;
mod strict_scenarios;
mod subscriber_scenarios;
#[path = "../support/mod.rs"]
mod support;
mod table_scenarios;
mod theme;
mod tombstone_scenarios;
mod unsynced_transactions;
mod update_scenarios;
mod uploads;
mod waits;
mod watch_scenarios;

use std::sync::LazyLock;

use runner::{Search, SeedResult};

/// The allocator of the product, with which seeds take less time.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Seeds of an ordinary test run.
const SEEDS: u64 = 400;
/// The themes of shared keys get one further seed for so many of these.
const SEEDS_PER_SHARED_KEYS_SEED: u64 = 4;
/// The same for the themes of sessions.
const SEEDS_PER_SESSIONS_SEED: u64 = 4;
/// The same for the themes of the model.
const SEEDS_PER_MODEL_SEED: u64 = 4;
/// The same for the themes of faulty links.
const SEEDS_PER_FAULTY_LINKS_SEED: u64 = 10;
/// The same for the contests, in which waits are judged.
const SEEDS_PER_WAITS_SEED: u64 = 4;
/// The same for the clients of distant nodes.
const SEEDS_PER_DISTANT_NODES_SEED: u64 = 10;
/// The same for the search over all features.
const SEEDS_PER_COMBINATIONS_SEED: u64 = 32;
/// The seeds of the search of schedules, unless `RINGKV_SCHEDULE_SEEDS` gives their number.
const SCHEDULE_SEEDS: u64 = 60;
/// The seeds of each family of themes that run twice, unless `RINGKV_SIM_REPEATS` asks for more.
const REPEATED_SEEDS: u64 = 8;

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

/// The first seed of the search of schedules, and how many it runs.
fn schedule_seeds() -> (u64, u64) {
    (env_number("RINGKV_SIM_FIRST").unwrap_or(0), env_number("RINGKV_SCHEDULE_SEEDS").unwrap_or(SCHEDULE_SEEDS))
}

fn requested_themes() -> &'static [&'static str] {
    static WORDS: LazyLock<Vec<&str>> = LazyLock::new(|| {
        let list = std::env::var("RINGKV_SIM_THEMES").unwrap_or_default();
        list.leak().split(',').filter(|word| !word.is_empty()).collect()
    });
    &WORDS
}

/// Applies these themes and the mutation of the environment to this thread.
fn prepare(themes: &'static [&'static str]) {
    theme::select_themes(themes);
    mutations::set_from_environment();
}

#[test]
fn promises_hold_under_random_faults() {
    if let Some(seed) = env_number("RINGKV_SIM_SEED") {
        return replay(Search::Faults, seed);
    }
    let (first, requested) = (env_number("RINGKV_SIM_FIRST").unwrap_or(0), env_number("RINGKV_SIM_SEEDS"));
    let run_seeds = |themes: &'static [&'static str], count| {
        let (progress, prepare) = (runner::print_progress(count), || prepare(themes));
        let failure = runner::first_failure(Search::Faults, first, count, prepare, |done| {
            if requested.is_some() {
                progress(done);
            }
        });
        if let Some(SeedResult { seed, history, verdict }) = failure {
            let variables = format!("RINGKV_SIM_THEMES='{}' RINGKV_SIM_SEED={seed}", themes.join(","));
            let (violation, replay) =
                (verdict.unwrap_err(), format!("{variables} cargo test --test simulation promises"));
            panic!(
                "seed {seed}: {violation}\n\nall of it, with the numbers of events:\n{history}\nreplay it: {replay}"
            );
        }
    };
    let count = requested.unwrap_or(SEEDS);
    run_seeds(requested_themes(), count);
    if requested_themes().is_empty() {
        run_seeds(&[theme::SHARED_KEYS], count.div_ceil(SEEDS_PER_SHARED_KEYS_SEED));
        run_seeds(&[theme::SESSIONS], count.div_ceil(SEEDS_PER_SESSIONS_SEED));
        run_seeds(&[theme::MODEL], count.div_ceil(SEEDS_PER_MODEL_SEED));
        run_seeds(&[theme::FAULTY_LINKS], count.div_ceil(SEEDS_PER_FAULTY_LINKS_SEED));
    }
}

#[test]
fn small_histories_hold_under_random_schedules() {
    search_or_replay(Search::Schedules, schedule_seeds(), "small_histories");
}

#[test]
fn waits_hold_under_random_rivals() {
    search_or_replay(Search::Waits, share_of_seeds(SEEDS_PER_WAITS_SEED), "waits_hold");
}

#[test]
fn busy_keys_hold_under_random_distances() {
    let avoids_broken_links = env_number("RINGKV_SIM_AVOIDS_BROKEN_LINKS") != Some(0);
    search_or_replay(
        Search::DistantNodes { avoids_broken_links },
        share_of_seeds(SEEDS_PER_DISTANT_NODES_SEED),
        "busy_keys",
    );
}

#[test]
fn busy_counters_hold_under_random_distances() {
    search_or_replay(Search::BusyCounters, share_of_seeds(SEEDS_PER_DISTANT_NODES_SEED), "busy_counters_hold");
}

#[test]
fn bystanders_hold_under_random_neighbours() {
    search_or_replay(Search::HeavyNeighbours, share_of_seeds(SEEDS_PER_DISTANT_NODES_SEED), "bystanders_hold");
}

#[test]
fn rule_changes_hold_under_random_failures() {
    search_or_replay(
        Search::RuleChanges,
        share_of_seeds(SEEDS_PER_DISTANT_NODES_SEED),
        "rule_changes_hold_under_random_failures",
    );
}

#[test]
fn rule_changes_hold_under_random_schedules() {
    search_or_replay(
        Search::SchedulesOfRuleChanges,
        share_of_seeds(SEEDS_PER_DISTANT_NODES_SEED),
        "rule_changes_hold_under_random_schedules",
    );
}

#[test]
fn saved_values_hold_under_random_power_cuts() {
    let divisor = SEEDS / power_cuts::SEEDS_OF_EACH_KIND;
    search_or_replay(Search::PowerCuts, share_of_seeds(divisor), "saved_values_hold");
}

#[test]
fn features_hold_under_random_combinations() {
    let features = std::env::var("RINGKV_SIM_FEATURES").ok().map(|list| list.parse().unwrap());
    let search = Search::Combinations(features);
    if let Some(seed) = env_number("RINGKV_SIM_SEED") {
        return replay(search, seed);
    }
    let (first, count) = share_of_seeds(SEEDS_PER_COMBINATIONS_SEED);
    let progress = runner::print_progress(count);
    if let Some(failure) = runner::first_failure(search, first, count, mutations::set_from_environment, progress) {
        mutations::set_from_environment();
        // Shrinking runs the seed once for each of its features, which can take minutes.
        runner::print(&format!("seed {} fails, and is being shrunk: {:?}", failure.seed, failure.verdict));
        let (needed, SeedResult { seed, history, verdict }) = combinations::shrink(failure, features);
        let replay =
            format!("RINGKV_SIM_FEATURES={needed} RINGKV_SIM_SEED={seed} cargo test --test simulation features_hold");
        panic!(
            "seed {seed}, shrunk to {needed}: {}\nits history:\n{history}\nreplay it: {replay}",
            verdict.unwrap_err()
        );
    }
    if features.is_none() {
        runner::print(&combinations::describe_pairs(first..first + count));
    }
}

/// The first seed, and one seed for so many of those of the random faults, unless `RINGKV_SEARCH_SEEDS` gives their number.
fn share_of_seeds(divisor: u64) -> (u64, u64) {
    let share = env_number("RINGKV_SIM_SEEDS").unwrap_or(SEEDS) / divisor;
    (env_number("RINGKV_SIM_FIRST").unwrap_or(0), env_number("RINGKV_SEARCH_SEEDS").unwrap_or(share))
}

/// Runs these seeds, or the one of `RINGKV_SIM_SEED`. The `filter` selects the calling test.
fn search_or_replay(search: Search, (first, count): (u64, u64), filter: &str) {
    if let Some(seed) = env_number("RINGKV_SIM_SEED") {
        return replay(search, seed);
    }
    let progress = runner::print_progress(count);
    let failure = runner::first_failure(search, first, count, mutations::set_from_environment, progress);
    if let Some(SeedResult { seed, history, verdict }) = failure {
        let replay = format!("RINGKV_SIM_SEED={seed} cargo test --test simulation {filter}");
        panic!("seed {seed}: {}\nits history:\n{history}\nreplay it: {replay}", verdict.unwrap_err());
    }
}

/// Prints the whole history of one seed, whether or not it fails, and what `RUST_LOG` asks for of the nodes' logs.
fn replay(search: Search, seed: u64) {
    logs::show();
    prepare(requested_themes());
    let result = runner::run(search, seed);
    runner::print(&result.history);
    if let Err(violation) = result.verdict {
        panic!("seed {seed}: {violation}");
    }
}

#[test]
fn a_seed_is_reproducible() {
    for themes in [&[][..], &[theme::SHARED_KEYS], &[theme::SESSIONS], &[theme::MODEL]] {
        theme::select_themes(themes);
        for seed in 0..env_number("RINGKV_SIM_REPEATS").unwrap_or(REPEATED_SEEDS) {
            let [once, again] = [seed; 2].map(|seed| runner::run(Search::Faults, seed).history);
            let difference = once.lines().zip(again.lines()).find(|(once, again)| once != again);
            assert!(once == again, "seed {seed} of {themes:?}: {difference:#?}");
        }
    }
}
