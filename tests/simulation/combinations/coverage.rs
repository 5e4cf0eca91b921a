//! What the search covers: the pairs of its features, and all settings and all work of an operator.

use std::collections::BTreeSet;
use std::ops::Range;
use std::process::Command;

use ringkv::config::Setting;

use super::features::{Feature, Features};
use super::plan::Plan;

/// So many seeds have every pair of features that is possible.
const SEEDS_FOR_ALL_PAIRS: u64 = 20_000;

/// The settings that no seed draws, with the reasons. A name that ends in `*` is a prefix.
const EXCEPTED_SETTINGS: &[(&str, &[&str])] = &[
    ("the simulation gives a node its directory, or none", &["dir", "in_memory"]),
    (
        "sockets, ports, threads and the process are not simulated",
        &[
            "max_clients",
            "tcp_keepalive",
            "protected_mode",
            "unixsocket*",
            "worker_threads",
            "supervised",
            "http*",
            "sentinel_*",
            "tls_*",
        ],
    ),
    ("it only decides who is admitted", &["requirepass", "acl_pubsub_default", "name", "secret"]),
    (
        "it only changes what is shown or logged",
        &["slowlog_*", "latency_monitor_threshold", "loglevel", "cluster_enabled", "client_view", "quorum_errors"],
    ),
    (
        "it refuses or closes the clients that exceed it, and no workload does",
        &["databases", "max_value_bytes", "timeout", "client_*", "maxmemory_clients", "transaction_*", "script_*"],
    ),
    (
        "it holds for the whole process, in which other seeds run at the same time",
        &["hash_max_*", "set_max_*", "zset_max_*", "stream_node_*", "hll_sparse_max_bytes", "list_*", "redis_version"],
    ),
    ("it is a remedy for a mistake of the operator, who makes none here", &["ignore_cluster_settings"]),
    (
        "it only paces or places the work, and the themes of members draw it",
        &["virtual_nodes", "move_rate", "request_timeout_ms", "max_clock_drift_ms", "hint_ttl_ms"],
    ),
    ("other values give up a promise that the judges check", &["anti_entropy_interval_ms"]),
    ("it only repeats a warning", &["sync_timeout_ms"]),
];

/// The commands of `ringkv` that the search draws.
const DRAWN_COMMANDS: &[(&str, Feature)] = &[
    ("join", Feature::Join),
    ("replace", Feature::Replace),
    ("leave", Feature::Leave),
    ("set", Feature::ChangeOfSettings),
    ("tags", Feature::ChangeOfRules),
    ("backup", Feature::Backup),
    ("restore", Feature::Restore),
];

/// The other commands, with the reasons.
const EXCEPTED_COMMANDS: &[(&str, &[&str])] = &[
    ("it changes no cluster", &["check", "ring", "status", "top", "init", "completions", "man", "help"]),
    ("it only starts a node, and joins or leaves for it", &["pod"]),
    ("it needs a real Redis, and is a client that reads or writes", &["import", "verify", "export"]),
    ("it is a client that reads files, and sends only transactions and scripts", &["undo"]),
    ("it ends a restore, which is drawn", &["takeover"]),
    ("it gives up acknowledged writes, and the themes of members draw it", &["recover"]),
    ("it is used only for a change that waits for memory, and the themes of members draw it", &["cancel"]),
];

fn pairs_of(seeds: Range<u64>) -> BTreeSet<(Feature, Feature)> {
    let mut met = [[false; Feature::ALL.len()]; Feature::ALL.len()];
    for seed in seeds {
        let features: Vec<_> = Features::draw(seed).iter().collect();
        for &one in &features {
            for &other in &features {
                met[one as usize][other as usize] = true;
            }
        }
    }
    let all = Feature::ALL.iter().flat_map(|&one| Feature::ALL.iter().map(move |&other| (one, other)));
    all.filter(|&(one, other)| one < other && met[one as usize][other as usize]).collect()
}

/// How many of the possible pairs of features these seeds have, and some that they lack.
pub(crate) fn describe_pairs(seeds: Range<u64>) -> String {
    let possible = pairs_of(0..SEEDS_FOR_ALL_PAIRS);
    let covered = pairs_of(seeds);
    let missing: Vec<_> =
        possible.difference(&covered).take(12).map(|(one, other)| format!("{one:?}+{other:?}")).collect();
    let counts = format!("these seeds cover {} of the {} possible pairs of features", covered.len(), possible.len());
    if missing.is_empty() { counts } else { format!("{counts}; among the others are {}", missing.join(", ")) }
}

fn is_excepted(name: &str, exceptions: &[(&str, &[&str])]) -> bool {
    let matches =
        |pattern: &&str| pattern.strip_suffix('*').map_or(*pattern == name, |prefix| name.starts_with(prefix));
    exceptions.iter().any(|(_, patterns)| patterns.iter().any(matches))
}

/// `scripts/sim.sh` also runs it for the seeds that it has tried.
#[test]
fn a_thousand_seeds_have_every_pair_of_features() {
    if let Some((first, count)) = crate::env_number("RINGKV_SIM_FIRST").zip(crate::env_number("RINGKV_SEARCH_SEEDS")) {
        crate::runner::print(&describe_pairs(first..first + count));
    }
    assert_eq!(pairs_of(0..1000), pairs_of(0..SEEDS_FOR_ALL_PAIRS));
}

#[test]
fn each_setting_is_drawn_or_excepted() {
    let mut drawn = BTreeSet::new();
    for plan in (0..1000).map(|seed| Plan { seed, features: Features::draw(seed) }) {
        drawn.extend(plan.settings().into_iter().chain(plan.changed_settings()).map(|(key, _)| key));
    }
    for Setting { key, .. } in Setting::all() {
        let is_excepted = is_excepted(key, EXCEPTED_SETTINGS);
        assert!(drawn.contains(key) != is_excepted, "either draw {key} in plan.rs, or except it here with a reason");
    }
}

#[test]
fn each_command_of_the_operator_is_drawn_or_excepted() {
    let help = Command::new(env!("CARGO_BIN_EXE_ringkv")).arg("--help").output().unwrap().stdout;
    let help = String::from_utf8(help).unwrap();
    let lines = help.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    let commands: Vec<_> = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next()).collect();
    for command in commands.iter().filter(|command| !command.is_empty()) {
        let is_drawn = DRAWN_COMMANDS.iter().any(|(name, _)| name == command);
        let is_excepted = is_excepted(command, EXCEPTED_COMMANDS);
        assert!(is_drawn != is_excepted, "either draw `ringkv {command}`, or except it here with a reason");
    }
    for (name, feature) in DRAWN_COMMANDS {
        assert!(commands.contains(name), "{feature:?} stands for `ringkv {name}`, which the help does not list");
    }
}
