//! Random sequences of commands with few keys and colliding arguments: ringkv has to reply like redis-server in every state that
//! they lead to.
//!
//! A seed gives a sequence, which runs once as a case and once as one pipeline. A failing sequence is shortened: each command
//! that it does not need to fail is left out. The rest can be copied to a file of cases as it is. `RINGKV_CONFORMANCE_SEED=n`
//! runs seed n only, and `RINGKV_CONFORMANCE_SEEDS=n` the first n. Both need redis-server, as does the shortening.

use super::case::{self, TestCase};
use super::reference::Mode;
use super::runner::Comparison;
use crate::harness::Requirement;
use crate::rng::SeededRng;

/// How many seeds run if none is named.
const SEEDS: u64 = 300;
/// How many of them are recorded.
const RECORDED_SEEDS: u64 = 30;
/// A sequence has fewer commands than this.
const LENGTH_MAX: u64 = 14;

/// The commands that sequences are made of.
pub(crate) struct Theme {
    /// Templates of which two begin each sequence, so that other commands find values.
    pub(crate) setup: &'static [&'static str],
    /// Lists of templates, each as likely as the others.
    pub(crate) commands: &'static [&'static [&'static str]],
    /// Replaces a placeholder by a random argument, and leaves other words as they are.
    pub(crate) substitute: fn(&'static str, &mut SeededRng) -> &'static str,
}

/// One sequence in so many has a transaction.
const TRANSACTION_SHARE: u64 = 3;

/// Runs sequences until one fails.
pub(crate) fn assert_random_replies_match(recording: &str, nodes: usize, themes: &[Theme]) {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let (seeds, mode) =
        match (number("RINGKV_CONFORMANCE_SEED"), number("RINGKV_CONFORMANCE_SEEDS"), Mode::from_environment()) {
            (Some(seed), ..) => (seed..seed + 1, Mode::Live),
            (None, Some(count), _) => (0..count, Mode::Live),
            (None, None, Mode::Live) => (0..SEEDS, Mode::Live),
            (None, None, mode) => (0..RECORDED_SEEDS, mode),
        };
    let mut comparisons =
        [2, 3].map(|protocol| Comparison::start(recording, mode, Requirement::Redis8, nodes, protocol));
    for seed in seeds {
        let mut rng = SeededRng::new(seed);
        let comparison = &mut comparisons[rng.index(2)];
        let theme = &themes[rng.index(themes.len())];
        let mut commands = setup(theme, &mut rng);
        commands.extend((0..rng.within(2..LENGTH_MAX)).map(|_| command(theme, &mut rng)));
        if rng.within(0..TRANSACTION_SHARE) == 0 {
            commands.extend(transaction(theme, &mut rng));
        }
        if let Some(failure) = failure(comparison, &commands) {
            let (commands, failure) =
                if mode == Mode::Replay { (commands, failure) } else { shrunk(comparison, commands, failure) };
            panic!("seed {seed}, {nodes} node(s), left of it: {}\n    {failure}", commands.join(" | "));
        }
    }
}

fn setup(theme: &Theme, rng: &mut SeededRng) -> Vec<String> {
    (0..theme.setup.len().min(2)).map(|_| words(theme.setup, theme, rng).join(" ")).collect()
}

/// One of the templates with random arguments.
fn words(templates: &[&'static str], theme: &Theme, rng: &mut SeededRng) -> Vec<&'static str> {
    rng.pick(templates).split(' ').map(|word| (theme.substitute)(word, rng)).collect()
}

fn command(theme: &Theme, rng: &mut SeededRng) -> String {
    let mut words = words(rng.pick(theme.commands), theme, rng);
    // Now and then a word is missing or added. The added word may be taken for a key, so it shares its slot with the others.
    match rng.within(0..40) {
        0 if words.len() > 1 => drop(words.pop()),
        1 => words.push((theme.substitute)("T", rng)),
        _ => {}
    }
    // ringkv takes a start without an end, as Valkey does. `newer/valkey-9.txt` compares that.
    if matches!(words[..], ["BITCOUNT", _, _]) {
        words.push("-1");
    }
    words.join(" ")
}

/// Commands between MULTI and EXEC, and one behind. Commands whose replies are compared loosely are left out, but for times:
/// the reply of EXEC is compared as a whole.
fn transaction(theme: &Theme, rng: &mut SeededRng) -> Vec<String> {
    let mut commands = vec!["MULTI".to_owned()];
    let inside = (0..rng.within(1..LENGTH_MAX)).map(|_| command(theme, rng));
    let inside: Vec<_> = inside.filter(|command| !command.starts_with(['?', '%', '&'])).collect();
    let has_times = inside.iter().any(|command| command.starts_with('~'));
    commands.extend(inside.iter().map(|command| command.trim_start_matches('~').to_owned()));
    commands.push(if has_times { "~EXEC" } else { "EXEC" }.to_owned());
    commands.push(command(theme, rng));
    commands
}

/// The first difference between the replies: one by one, or as a pipeline to one node.
fn failure(comparison: &mut Comparison, commands: &[String]) -> Option<String> {
    let cases: Vec<TestCase> = case::parse("random", &commands.join(" | ")).expect("commands of ours");
    let pipelined = |comparison: &mut Comparison| {
        cases.iter().find_map(|case| comparison.run_pipelined(commands.len(), case).err())
    };
    comparison.run(&cases).failures.pop().or_else(|| pipelined(comparison))
}

/// As few of the commands as still fail.
fn shrunk(comparison: &mut Comparison, mut commands: Vec<String>, mut failure: String) -> (Vec<String>, String) {
    let mut at = 0;
    while at < commands.len() && commands.len() > 1 {
        let mut fewer = commands.clone();
        fewer.remove(at);
        match self::failure(comparison, &fewer) {
            Some(other) => (commands, failure, at) = (fewer, other, 0),
            None => at += 1,
        }
    }
    (commands, failure)
}
