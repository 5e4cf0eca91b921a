//! A hundred items cost the round trips of one: in a pipeline of any command, in a command with many keys, and in a pipeline of
//! any two kinds of commands in turns.

mod blocking;
mod examples;
mod guesses;
mod messages;
mod scripts;
mod trial;

use ringkv::command::catalog::table;
use ringkv::mutation::Mutation;

use examples::{EXCEPTED, KINDS, examples};
use trial::{Feature, Trials};

pub(crate) use trial::{ROUND_TRIP, distant_cluster};

/// So many round trips are few enough for a hundred items, by the number of nodes.
const ROUND_TRIPS_MAX: [(u16, u32); 2] = [(3, 5), (5, 10)];
/// Beyond that, a hundred may take so many more than ten. Among more keys, some take the longest way.
const GROWTH_MAX: u32 = 2;

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    match mutation {
        Mutation::WriteOvertakesMessage => {
            Some(messages::a_message_of_a_strict_connection_takes_effect_with_the_later_writes_of_its_pipeline)
        }
        Mutation::SeriesGoesOnBehindWaiter => Some(blocking::no_command_overtakes_a_blocking_one_that_has_to_wait),
        _ => None,
    }
}

/// Fails with all examples whose round trips grow with their items, at three or five nodes and with either R.
async fn check(feature: Option<Feature>, examples: &[String]) {
    let mut offenders = Vec::new();
    for (nodes, round_trips_max) in ROUND_TRIPS_MAX {
        for read_quorum in 1..=2 {
            let mut trials = Trials::start(nodes, read_quorum, feature).await;
            for example in examples {
                let commands = example.split(';').count();
                let many = trials.round_trips(example, 100 / commands).await;
                if many <= round_trips_max {
                    continue;
                }
                let few = trials.round_trips(example, 10_usize.div_ceil(commands)).await;
                if many > few + GROWTH_MAX {
                    offenders
                        .push(format!("{nodes} nodes, R = {read_quorum}: {few} for 10, {many} for 100: {example}"));
                }
            }
        }
    }
    assert!(offenders.is_empty(), "too many round trips:\n{}", offenders.join("\n"));
}

/// Each two kinds in turns.
fn pairs() -> Vec<String> {
    let with_later = |(at, one): (usize, &&'static str)| {
        let one = *one;
        KINDS[at..].iter().map(move |other| format!("{one}; {other}"))
    };
    KINDS.iter().enumerate().flat_map(with_later).collect()
}

#[test]
fn each_command_has_an_example_or_a_reason() {
    let commands = examples().flat_map(|example| example.split(';'));
    let shown: Vec<_> = commands
        .map(|command| command.split_whitespace().take(2).collect::<Vec<_>>().join("|").to_lowercase())
        .collect();
    let is_within =
        |name: &str, outer: &str| name == outer || name.split_once('|').is_some_and(|(first, _)| first == outer);
    let excepted = || EXCEPTED.iter().flat_map(|(names, _reason)| names.split(' '));
    let specs = table::visible()
        .flat_map(|spec| if spec.subcommands.is_empty() { std::slice::from_ref(spec) } else { spec.subcommands });
    let mut missing = Vec::new();
    for spec in specs.filter(|spec| spec.short_name() != "help") {
        let is_excepted = excepted().any(|name| is_within(spec.name, name));
        assert!(!is_excepted || spec.keys.is_none(), "{} has keys, and cannot be excepted", spec.name);
        if !is_excepted && !shown.iter().any(|shown| is_within(shown, spec.name)) {
            missing.push(spec.name);
        }
    }
    assert!(missing.is_empty(), "add these to examples.rs: {missing:?}");
}

#[tokio::test(start_paused = true)]
async fn no_command_takes_a_round_trip_for_each_item() {
    check(None, &examples().map(String::from).collect::<Vec<_>>()).await;
}

#[tokio::test(start_paused = true)]
async fn no_two_kinds_of_commands_do_so_in_turns() {
    check(None, &pairs()).await;
}

#[tokio::test(start_paused = true)]
async fn nor_with_keyspace_events() {
    check(Some(Feature::Events), &pairs()).await;
}

#[tokio::test(start_paused = true)]
async fn nor_for_a_client_that_tracks_keys() {
    // In RESP3, a subscription is confirmed by a push.
    let commands = examples().filter(|example| !example.contains("SUBSCRIBE")).map(String::from);
    check(Some(Feature::Tracking), &commands.chain(pairs()).collect::<Vec<_>>()).await;
}

#[tokio::test(start_paused = true)]
async fn pipelines_cost_what_the_manual_says() {
    let mut rows = Vec::new();
    for nodes in [3, 5] {
        let mut trials = Trials::start(nodes, 2, None).await;
        let mut cells = vec![nodes.to_string()];
        for example in ["GET $v", "SET $v 1", "HSET $h field 1"] {
            for count in [2, 100] {
                cells.push(trials.round_trips(example, count).await.to_string());
            }
        }
        rows.push(format!("| {} |", cells.join(" | ")));
    }
    let table = rows.join("\n");
    assert!(include_str!("../../../docs/performance.md").contains(&table), "the manual lacks these rows:\n{table}");
}
