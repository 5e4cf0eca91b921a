//! Compares what Redis 8 and Valkey 9 have added with the server that has it. The cases are in `newer/SERVER.txt`.

use super::case;
use super::reference::Mode;
use super::runner::Comparison;
use crate::harness::Requirement;

fn assert_replies_match(name: &str, program: Requirement, cases: &str) {
    let cases = case::parse(name, cases).unwrap();
    assert!(!cases.is_empty(), "there are no cases for {name}");
    for nodes in [1, 3, 5] {
        for protocol in [2, 3] {
            Comparison::start(name, Mode::from_environment(), program, nodes, protocol).assert_replies_match(&cases);
        }
    }
}

#[test]
fn what_is_new_answers_as_redis_8() {
    assert_replies_match("redis-8", Requirement::Redis8, include_str!("newer/redis-8.txt"));
}

#[test]
fn what_is_new_answers_as_valkey_9() {
    assert_replies_match("valkey-9", Requirement::Valkey9, include_str!("newer/valkey-9.txt"));
}
