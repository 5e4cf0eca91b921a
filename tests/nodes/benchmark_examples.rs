//! No command is left out of the benchmark that times them all.

use crate::harness::{Cluster, Layout, Reply};

const EXAMPLES: &str = include_str!("../../bench/commands.txt");

/// The first two words of each timed command and each name that is excused, as COMMAND LIST writes them.
fn covered_names() -> Vec<String> {
    let mut names = Vec::new();
    for line in EXAMPLES.to_lowercase().lines() {
        match line.split_once(' ') {
            Some(("#" | "fill" | "once", _)) => {}
            Some(("untimed", rest)) => {
                let (excused, _reason) = rest.split_once(": ").expect("an untimed command has a reason");
                names.extend(excused.split(' ').map(str::to_owned));
            }
            _ => {
                for command in line.split("; ") {
                    let words: Vec<&str> = command.split(' ').take(2).collect();
                    names.extend([words[0].to_owned(), words.join("|")]);
                }
            }
        }
    }
    names
}

#[test]
fn each_command_has_an_example_or_a_reason() {
    let cluster = Cluster::start(&Layout::of(1));
    let Reply::Array(commands) = cluster.node(0).client().ask(&["COMMAND", "LIST"]) else { panic!("no list") };
    let covered = covered_names();
    let is_covered = |name: &String| covered.contains(name) || name.ends_with("|help");
    let missing: Vec<String> = commands.iter().map(Reply::text).filter(|name| !is_covered(name)).collect();
    assert!(commands.len() > 300 && missing.is_empty(), "add these to bench/commands.txt: {missing:?}");
}
