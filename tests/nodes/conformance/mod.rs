//! Compares ringkv with redis-server 8.8 or its recording (`reference.rs`): both get the same commands, and the replies are compared byte
//! for byte, in RESP2 and in RESP3, for a single node and for clusters of three and five nodes, which take turns.
//!
//! The cases are in `conformance/*.txt` (`conformance/case.rs` describes their format), together with each reply in which ringkv
//! differs on purpose, and the reason. `conformance/newer.rs` has the additions of Redis 8 and Valkey 9.

mod case;
pub(crate) mod frame;
mod newer;
mod random;
mod random_collections;
mod random_strings;
pub(crate) mod reference;
mod reference_server;
mod runner;
mod scripts;
mod trimming;

use std::fs;
use std::path::{Path, PathBuf};

use crate::harness::{Cluster, Layout, Reply, Requirement};
use case::TestCase;
use reference::{Mode, Reference};
use reference_server::ReferenceServer;
use runner::Comparison;

/// Fewer cases would mean that a file was not found.
const CASES_MIN: usize = 1300;

/// All cases, file by file. `RINGKV_CASES` limits them to those whose file name or text contains its value.
fn cases() -> Vec<TestCase> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("nodes/conformance");
    let mut files: Vec<PathBuf> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "txt"));
    files.sort();
    let read = |file: &PathBuf| {
        let name = file.file_name().unwrap().to_string_lossy().into_owned();
        case::parse(&name, &fs::read_to_string(file).unwrap()).unwrap_or_else(|error| panic!("{error}"))
    };
    let mut cases: Vec<TestCase> = files.iter().flat_map(read).collect();
    assert!(cases.len() >= CASES_MIN, "{} cases", cases.len());
    if let Ok(filter) = std::env::var("RINGKV_CASES") {
        cases.retain(|case| case.to_string().contains(&filter));
    }
    cases
}

fn assert_replies_match(nodes: usize, protocol: u8) {
    assert_replies_match_in(Layout::of(nodes), protocol);
}

fn assert_replies_match_in(layout: Layout, protocol: u8) {
    let (mut cases, nodes) = (cases(), layout.nodes);
    // Each replica of a key that the client's node does not keep reports its own change, so the number of invalidations is not
    // fixed. `tests/under_load/processes/key_changes.rs` checks that a cache ends up right there.
    cases.retain(|case| {
        nodes <= 3 || !["CLIENT TRACKING ON", "!next"].iter().all(|part| case.to_string().contains(part))
    });
    Comparison::start_with("cases", Mode::from_environment(), Requirement::Redis8, layout, protocol)
        .assert_replies_match(&cases);
}

#[test]
fn a_single_node_answers_as_redis_in_resp2() {
    assert_replies_match(1, 2);
}

#[test]
fn a_single_node_answers_as_redis_in_resp3() {
    assert_replies_match(1, 3);
}

#[test]
fn a_cluster_answers_as_redis_in_resp2() {
    assert_replies_match(3, 2);
}

#[test]
fn a_cluster_answers_as_redis_in_resp3() {
    assert_replies_match(3, 3);
}

#[test]
fn names_that_rules_give_a_hash_tag_answer_as_redis() {
    for (nodes, protocol) in [(1, 3), (5, 2)] {
        assert_replies_match_in(Layout { hash_tags: Layout::rules_for_most_names(), ..Layout::of(nodes) }, protocol);
    }
}

#[test]
fn more_nodes_than_replicas_answer_as_redis() {
    assert_replies_match(5, 3);
}

#[test]
fn a_single_node_answers_random_sequences_as_redis() {
    random::assert_random_replies_match("random-strings", 1, random_strings::THEMES);
}

#[test]
fn a_cluster_answers_random_sequences_as_redis() {
    random::assert_random_replies_match("random-strings", 3, random_strings::THEMES);
}

#[test]
fn a_single_node_answers_random_sequences_on_collections_as_redis() {
    random::assert_random_replies_match("random-collections", 1, random_collections::THEMES);
}

#[test]
fn a_cluster_answers_random_sequences_on_collections_as_redis() {
    random::assert_random_replies_match("random-collections", 3, random_collections::THEMES);
}

/// Every command that redis-server lists is served or refused with a reason.
#[test]
fn every_command_of_redis_is_offered_or_has_a_reason() {
    let program = Requirement::Redis8;
    let mut redis = Reference::open("commands", Mode::from_environment(), program, || ReferenceServer::start(program));
    let names = redis.text("COMMAND LIST", |server| runner::commands(server.port)).to_ascii_lowercase();
    assert!(names.split(' ').count() > 300, "{names}");
    let cluster = Cluster::start(&Layout::of(1));
    let mut client = cluster.node(0).client();
    let mut unexplained = Vec::new();
    for name in names.split(' ') {
        let Reply::Array(known) = client.ask(&["COMMAND", "INFO", name]) else { panic!("no answer about {name}") };
        let words: Vec<&str> = name.split('|').collect();
        if known == [Reply::Null] {
            let reply = client.ask(&words);
            // These commands of transactions reply as redis-server does outside of a transaction.
            let is_explained = reply.text().contains(": ringkv ") || ["exec", "discard", "unwatch"].contains(&name);
            if !is_explained {
                unexplained.push(format!("{name}: {}", reply.text()));
            }
            client.ask(&["DISCARD"]);
        }
    }
    assert!(unexplained.is_empty(), "{}", unexplained.join("\n"));
}

#[test]
fn no_case_is_written_twice() {
    let cases = cases();
    let mut seen = std::collections::BTreeMap::new();
    for case in &cases {
        let earlier = seen.insert(case.text.as_str(), &case.place);
        assert!(earlier.is_none(), "{case} stands at {} already", earlier.unwrap());
    }
}
