//! The requests of a trial, drawn from all ways to read and to write.
//!
//! In a template, `$a` and `$b` are the two keys, and each `$v` is a new value. A connection sends the parts between semicolons
//! in steps of their own, and commands with `&` between them as one pipeline.

use std::collections::VecDeque;

use crate::checker::one_redis::Command;
use crate::support::rng::SeededRng;

/// The templates that take the same way through a node.
type Way = &'static [&'static str];

const PLAIN_WRITES: Way = &["SET $a $v"];
const UPDATES: Way = &["INCR $a", "INCR $a", "DEL $a", "SET $a $v NX", "APPEND $a $v", "EVAL INCR $a"];
const READS: Way = &[
    "GET $a",
    "MGET $a $b",
    "MGET $a $b",
    "EVAL GET $a, GET $b",
    "EXISTS $a $b",
    "MULTI GET $a, GET $b",
    "EVAL_RO GET $a, GET $b",
];
const WRITES_OF_BOTH: Way = &[
    "MSET $a $v $b $v",
    "MSETNX $a $v $b $v",
    "DEL $a $b",
    "RENAME $a $b",
    "MULTI INCR $a, INCR $b",
    "EVAL_OPEN INCR $a, INCR $b",
];
const READS_WITH_WRITES: Way = &[
    "EVAL GET $a, SET $b $v",
    "EVAL_OPEN INCR $b, GET $a",
    "MULTI GET $a, INCR $b",
    "COPY $a $b REPLACE",
    "WATCH $a & GET $a; MULTI SET $b $v",
];
const SEQUENCES: Way = &[
    "SET $a $v & GET $b",
    "SET $a $v & SET $a $v",
    "SET $a $v & INCR $a",
    "INCR $a & SET $b $v",
    "WATCH $a; GET $a; MULTI SET $a $v",
];
/// Plain writes have a protocol of their own, which all other ways have to meet.
const ON_STRINGS: &[Way] = &[
    PLAIN_WRITES,
    PLAIN_WRITES,
    PLAIN_WRITES,
    UPDATES,
    UPDATES,
    READS,
    WRITES_OF_BOTH,
    READS_WITH_WRITES,
    READS_WITH_WRITES,
    SEQUENCES,
];
/// Updates that follow each other at one proposer, and the writes that may come between them.
const ON_BUSY_KEYS: &[Way] = &[
    &["INCR $a"],
    &["INCR $a"],
    &["MULTI INCR $a, INCR $b", "MULTI INCR $a, INCR $b", "EVAL_OPEN INCR $a, INCR $b", "MULTI GET $a, INCR $b"],
    PLAIN_WRITES,
];
const ON_LISTS: &[Way] = &[
    &["RPUSH $a $v", "RPUSH $a $v", "MULTI RPUSH $a $v, RPUSH $b $v"],
    &["BLPOP $a 0.05", "BLPOP $a 0.5", "BLPOP $a $b 0.05"],
    &["LPOP $a", "LMOVE $a $b LEFT RIGHT", "DEL $a", "EVAL LRANGE $a 0 -1, RPUSH $b $v"],
];

/// The pipelines that one connection sends, one after the other.
pub(super) type Request = VecDeque<Vec<Command>>;

/// What the clients of a trial send.
pub(super) struct Workload {
    /// The writes that give some keys a value beforehand.
    pub(super) initial: Vec<Command>,
    pub(super) requests: Vec<Request>,
    /// A read of each key that the requests use.
    pub(super) reads: Vec<Command>,
}

impl Workload {
    pub(super) fn draw(trial: u32, may_have_tag: bool, is_busy: bool, rng: &mut SeededRng) -> Self {
        let (ways, write, read) = match rng.happens(12) {
            _ if is_busy => (ON_BUSY_KEYS, "SET $a $v", "GET $a"),
            true => (ON_LISTS, "RPUSH $a $v", "LRANGE $a 0 -1"),
            false => (ON_STRINGS, "SET $a $v", "GET $a"),
        };
        let suffix =
            if (rng.happens(60) || is_busy) && may_have_tag { format!("{{{trial}}}") } else { trial.to_string() };
        let keys = ["a", "b"].map(|letter| format!("{letter}:{suffix}"));
        let mut value = 0;
        let mut fill = |template: &str, first: usize| {
            let mut text = template.replace("$a", &keys[first]).replace("$b", &keys[1 - first]);
            while text.contains("$v") {
                // The increments of a trial never turn one value into another.
                value += 10;
                text = text.replacen("$v", &value.to_string(), 1);
            }
            text
        };
        let mut requests = Vec::<Request>::new();
        for _ in 0..rng.pick(&[2, 3, 3, 4, 4]) + usize::from(is_busy) {
            let way = rng.pick(ways);
            let text = fill(rng.pick(way), rng.happens(15).into());
            requests.push(text.split("; ").map(|part| part.split(" & ").map(Command::parse).collect()).collect());
        }
        let mut workload = Self { initial: Vec::new(), requests, reads: Vec::new() };
        for (position, key) in keys.iter().enumerate() {
            if workload.requests.iter().flatten().flatten().any(|command| command.keys().contains(&key.as_str())) {
                workload.reads.push(Command::parse(&fill(read, position)));
                workload.initial.extend(rng.happens(50).then(|| Command::parse(&fill(write, position))));
            }
        }
        workload
    }
}
