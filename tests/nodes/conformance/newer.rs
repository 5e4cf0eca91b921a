//! Compares what ringkv has of later releases with Redis 8 and Valkey 9. The cases are in `newer/SERVER.txt`.

use super::case;
use super::reference::Mode;
use super::runner::Comparison;
use crate::harness::{Layout, Requirement};

fn assert_replies_match(name: &str, program: Requirement, settings: &str, cases: &str) {
    let cases = case::parse(name, cases).unwrap();
    assert!(!cases.is_empty(), "there are no cases for {name}");
    for nodes in [1, 3, 5] {
        for protocol in [2, 3] {
            let layout = Layout { settings: settings.to_owned(), ..Layout::of(nodes) };
            Comparison::start_with(name, Mode::from_environment(), program, layout, protocol)
                .assert_replies_match(&cases);
        }
    }
}

#[test]
fn what_is_new_answers_as_redis_8() {
    assert_replies_match("redis-8", Requirement::Redis8, "", include_str!("newer/redis-8.txt"));
}

#[test]
fn what_is_new_answers_as_valkey_9() {
    assert_replies_match("valkey-9", Requirement::Valkey9, "", include_str!("newer/valkey-9.txt"));
}

#[test]
fn a_node_with_the_version_7_4_answers_as_redis_8() {
    assert_replies_match(
        "redis-7.4",
        Requirement::Redis8,
        "redis_version = '7.4'",
        include_str!("newer/redis-7.4.txt"),
    );
}
