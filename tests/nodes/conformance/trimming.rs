//! Approximate trimming beside Redis, with entries of many shapes.

use super::reference::{Mode, Reference};
use super::reference_server::ReferenceServer;
use crate::harness::{Cluster, Layout, RawClient, Reply, Requirement, command};
use crate::rng::SeededRng;

/// A node and a Redis that get the same commands for the stream `s`.
struct Pair {
    node: Cluster,
    redis: Reference<ReferenceServer>,
}

impl Pair {
    fn start(recording: &str) -> Self {
        let program = Requirement::Redis8;
        let redis = Reference::open(recording, Mode::from_environment(), program, || ReferenceServer::start(program));
        Self { node: Cluster::start(&Layout::of(1)), redis }
    }

    /// The lengths at the node and in Redis.
    fn lengths(&mut self, lines: &[String]) -> [Vec<i64>; 2] {
        let theirs =
            self.redis.text(&lines.join(" | "), |redis| serde_json::to_string(&lengths(redis.port, lines)).unwrap());
        [lengths(self.node.ports[0], lines), serde_json::from_str(&theirs).unwrap()]
    }
}

/// The lengths of a new stream after each command.
fn lengths(port: u16, lines: &[String]) -> Vec<i64> {
    let mut client = RawClient::connect(port);
    client.ask(&["DEL", "s"]);
    for line in lines {
        client.send([command(&line.split(' ').collect::<Vec<_>>()), command(&["XLEN", "s"])].concat());
    }
    let length = |line| match [client.reply(), client.reply()] {
        [Reply::Bulk(_) | Reply::Integer(_), Reply::Integer(length)] => length,
        replies => panic!("{line}: {replies:?}"),
    };
    lines.iter().map(length).collect()
}

/// The IDs and the fields of 400 entries. The seed decides how many of them are not tiny.
fn entries(rng: &mut SeededRng) -> Vec<(String, String)> {
    let large_percent = rng.pick(&[0, 1, 10, 100]);
    let bytes_max = rng.pick(&[20, 70, 300, 5000]);
    let step_ms = rng.pick(&[1, 500, 1 << 33]);
    let entry = |number: u64| {
        let fields = match rng.happens(large_percent) {
            false => format!("f {}", rng.index(5000)),
            true if rng.happens(50) => format!("f {}", "x".repeat(rng.index(bytes_max))),
            true => format!("event completed jobId {number} returnvalue {}", "x".repeat(rng.index(bytes_max))),
        };
        (format!("{}-{}", number * step_ms, rng.index(200)), fields)
    };
    (1..=400).map(entry).collect()
}

#[test]
fn the_first_trimming_removes_the_blocks_that_redis_removes() {
    let mut pair = Pair::start("first-trimming");
    for seed in 0..20 {
        let rng = &mut SeededRng::new(seed);
        let mut lines: Vec<_> = entries(rng).iter().map(|(id, fields)| format!("XADD s {id} {fields}")).collect();
        lines.push(format!("XTRIM s MAXLEN ~ {}", rng.within(50..300)));
        let [ours, theirs] = pair.lengths(&lines);
        assert_eq!(ours.last(), theirs.last(), "seed {seed}");
    }
}

#[test]
fn trimming_keeps_what_was_asked_for_and_no_more_than_redis() {
    let mut pair = Pair::start("trimming");
    for seed in 0..30 {
        let rng = &mut SeededRng::new(seed);
        let entries = entries(rng);
        let kept = rng.pick(&[1, 20, 150]);
        let mut lines = Vec::new();
        for (number, (id, fields)) in entries.iter().enumerate() {
            lines.push(format!("XADD s MAXLEN ~ {kept} {id} {fields}"));
            match rng.index(600) {
                0 => lines.push(format!("XDEL s {id}")),
                1 => lines.push("XTRIM s MAXLEN 0".to_owned()),
                2..6 => lines.push(format!("XTRIM s MAXLEN {}", rng.index(100))),
                6..10 => lines.push(format!("XTRIM s MINID ~ {}", entries[rng.index(number + 1)].0)),
                _ => {}
            }
        }
        let [ours, theirs] = pair.lengths(&lines);
        let [_, exact] = pair.lengths(&lines.iter().map(|line| line.replace('~', "=")).collect::<Vec<_>>());
        for (at, length) in ours.iter().enumerate() {
            let allowed = exact[at]..=theirs[at];
            assert!(allowed.contains(length), "seed {seed}, command {at}: {length} is not in {allowed:?}");
        }
    }
}
