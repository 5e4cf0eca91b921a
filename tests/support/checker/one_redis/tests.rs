//! Histories that the checker has to accept and to refuse.

use super::{Command, Moment, Operation, Order, Outcome, check, check_within};

/// Each line has a connection, the events of the request and the reply, the command, and the reply in RESP with spaces as line ends.
fn history(lines: &[&str]) -> Vec<Operation> {
    let operation = |line: &&str| {
        let (request, reply) = line.split_once(" = ").unwrap();
        let words: Vec<&str> = request.splitn(4, ' ').collect();
        let moment = |word: &str| Moment { event: word.parse().unwrap(), millis: 0 };
        Operation {
            connection: words[0].parse().unwrap(),
            node: 0,
            command: Command::parse(words[3]),
            outcome: Outcome::of(Some(&reply.replace(' ', "\r\n"))),
            sent: moment(words[1]),
            ended: moment(words[2]),
        }
    };
    lines.iter().map(operation).collect()
}

fn accepts(lines: &[&str]) -> bool {
    check(&history(lines), Order::Total).is_ok()
}

#[test]
fn a_read_may_miss_only_a_write_that_is_under_way() {
    assert!(accepts(&["0 1 4 SET a x = +OK", "1 2 3 GET a = _"]));
    assert!(!accepts(&["0 1 2 SET a x = +OK", "1 3 4 GET a = _"]));
    assert!(!accepts(&["0 1 9 SET a x = +OK", "1 2 3 GET a = +x", "2 4 5 GET a = _"]));
}

#[test]
fn writes_of_several_keys_leave_no_mixture() {
    let leaves = |read| accepts(&["0 1 3 MSET a x b x = +OK", "1 2 4 MSET a y b y = +OK", "2 5 6 GET a = +x", read]);
    assert!(leaves("2 7 8 GET b = +x"));
    assert!(!leaves("2 7 8 GET b = +y"));
    assert!(!accepts(&["0 1 2 MSET a x b x = +OK", "0 3 5 DEL a b = :1", "1 4 6 UNLINK a b = :1"]));
}

#[test]
fn a_read_of_several_keys_is_of_one_moment() {
    let sees = |read| accepts(&["0 1 2 SET a x = +OK", "0 3 6 RENAME a b = +OK", read]);
    assert!(sees("1 4 5 MGET a b = *2 +x _"));
    assert!(sees("1 4 5 MGET a b = *2 _ +x"));
    assert!(!sees("1 4 5 EXISTS a b = :2"));
    assert!(!sees("1 4 5 EVAL_RO GET a, GET b = *2 _ _"));
}

#[test]
fn no_command_of_a_pipeline_may_change_its_place() {
    let may_swap = |pipeline: &[&str]| {
        let lines = [pipeline, &["1 2 3 MGET a b = *2 _ +y"]].concat();
        assert_eq!(check(&history(&lines), Order::PerKey), Ok(()));
        accepts(&lines)
    };
    assert!(!may_swap(&["0 1 8 SET a x = +OK", "0 1 9 SET b y NX = +OK"]));
    assert!(!may_swap(&["0 1 8 EVAL SET a x = *1 +OK", "0 1 9 EVAL SET b y = *1 +OK"]));
    assert!(!may_swap(&["0 1 8 SET a x = +OK", "0 1 9 APPEND b y = :1"]));
    assert!(!may_swap(&["0 1 7 SET a x = +OK", "0 1 8 GET c = _", "0 1 9 SET b y = +OK"]));
    assert!(!may_swap(&["0 1 8 EVAL SET a x = *1 +OK", "0 1 9 EVAL APPEND b y = *1 :1"]));
    assert!(!may_swap(&["0 1 8 MULTI SET a x = *1 +OK", "0 1 9 MULTI SET b y = *1 +OK"]));
}

#[test]
fn commands_that_share_a_key_always_keep_their_order() {
    let history = history(&["0 1 2 MSET a x b x = +OK", "0 1 3 MSET c y b y = +OK", "1 4 5 GET b = +x"]);
    assert!(check(&history, Order::Total).is_err());
    assert!(check(&history, Order::PerKey).is_err());
}

#[test]
fn an_unknown_outcome_takes_effect_once_at_any_later_time_or_never() {
    let sees = |read| accepts(&["0 1 2 INCR n = -INDETERMINATE", "0 1 3 GET n = _", read]);
    assert!(sees("1 4 5 GET n = _"));
    assert!(sees("1 4 5 GET n = +1"));
    assert!(!sees("1 4 5 GET n = +2"));
    assert!(!accepts(&["0 1 2 GET n = +1", "0 1 3 INCR n = -INDETERMINATE"]));
    assert!(!accepts(&["0 1 2 MSET a x b x = -INDETERMINATE", "1 3 4 MGET a b = *2 +x _"]));
    assert!(accepts(&["0 1 2 APPEND a x = -INDETERMINATE", "0 3 4 APPEND a y = -INDETERMINATE", "1 5 6 GET a = +yx"]));
}

#[test]
fn a_refused_write_has_no_effect() {
    assert!(accepts(&["0 1 2 SET a x = -NOQUORUM", "1 3 4 GET a = _"]));
    assert!(!accepts(&["0 1 2 SET a x = -NOQUORUM", "1 3 4 GET a = +x"]));
}

#[test]
fn a_watch_guards_the_next_transaction() {
    let after_write = |rest: &[&str]| accepts(&[&["0 1 2 WATCH a = +OK", "1 3 4 SET a x = +OK"], rest].concat());
    assert!(!after_write(&["0 5 6 MULTI INCR n = *1 :1"]));
    assert!(after_write(&["0 5 6 MULTI INCR n = _", "0 7 8 MULTI INCR n = *1 :1"]));
    assert!(!after_write(&["1 5 6 DEL a = :1", "0 7 8 MULTI INCR n = *1 :1"]));
    assert!(!after_write(&["0 5 6 MULTI INCR n = _", "0 7 8 MULTI INCR n = _"]));
}

#[test]
fn an_element_is_popped_once() {
    let beside_pop = |other| accepts(&["0 1 8 BLPOP l 1 = *2 +l +x", "1 2 3 RPUSH l x = :1", other]);
    assert!(beside_pop("1 4 5 LMOVE l m LEFT RIGHT = _"));
    assert!(!beside_pop("1 4 5 LMOVE l m LEFT RIGHT = +x"));
}

#[test]
fn fields_come_in_any_order_but_keep_their_values() {
    let sees = |read| accepts(&["0 1 2 MULTI HSET h f x, HSET h g y = *2 :1 :1", read]);
    assert!(sees("0 3 4 HGETALL h = *4 +g +y +f +x"));
    assert!(!sees("0 3 4 HGETALL h = *4 +g +x +f +y"));
}

#[test]
fn an_exhausted_search_fails() {
    let history = history(&["0 1 2 INCR n = :1", "0 3 4 INCR n = :2"]);
    assert!(check_within(&history, Order::Total, 2).unwrap_err().contains("given up"));
}

#[test]
fn a_report_has_only_the_commands_that_matter() {
    let history = history(&[
        "0 1 2 INCR n = :1",
        "0 3 8 MSET a x b x = +OK",
        "1 4 5 GET b = _",
        "1 6 7 MGET a b = *2 +x _",
        "1 9 10 DEL a = :1",
    ]);
    let report = check(&history, Order::Total).unwrap_err();
    assert!(report.starts_with("a read of several keys fits no moment"), "{report}");
    assert!(report.ends_with(&format!("star\n  {}\n* {}", history[1], history[3])), "{report}");
}
