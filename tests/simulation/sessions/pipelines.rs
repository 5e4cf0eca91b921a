//! A random pipeline gets the replies that its commands get one by one from a single node.

use super::{Stop, Trial, require, unless_fault};
use crate::support::cluster::TestCluster;

/// In these, `$a` and `$b` stand for any of the trial's keys, `$v` for a new value, and `$all` for a pattern of all its keys.
const COMMANDS: &[&str] = &[
    "SET $a $v",
    "SET $a $v",
    "SET $a $v NX",
    "MSET $a $v $b $v",
    "APPEND $a $v",
    "GETDEL $a",
    "DEL $a",
    "DEL $a $b",
    "RENAME $a $b",
    "COPY $a $b REPLACE",
    "RPUSH $a $v",
    "LMOVE $a $b LEFT RIGHT",
    "RPUSH $a $v;BLPOP $b $a 1",
    "HSET $a field $v",
    "GET $a",
    "GET $a",
    "MGET $a $b",
    "EXISTS $a $b",
    "STRLEN $a",
    "TYPE $a",
    "LRANGE $a 0 -1",
    "HGET $a field",
    "MULTI;SET $a $v;GET $b;EXEC",
    "WATCH $a;SET $a $v;MULTI;DEL $b;EXEC",
    r#"EVAL "return redis.pcall('APPEND', KEYS[1], ARGV[1])" 1 $a $v"#,
    r#"EVAL "redis.call('SET', ARGV[1], ARGV[2]) return redis.call('EXISTS', KEYS[1])" 1 $a $b $v"#,
];
/// A listing reads one copy of each key, so it may miss a key during a fault.
const LISTINGS: &[&str] = &[
    r#"EVAL "return #redis.call('KEYS', ARGV[1])" 1 $a $all"#,
    r#"SETNX $a $v;EVAL "return #redis.call('KEYS', ARGV[1])" 1 $a $all"#,
    r#"SET $b $v;EVAL "return #redis.call('KEYS', ARGV[1])" 1 $a $all"#,
];

pub(super) async fn compare(trial: &mut Trial<'_>, reference: &TestCluster) -> Result<(), Stop> {
    let mut reference = reference.connect(0);
    let mut client = match trial.rng.happens(30) {
        true => {
            let mut client = trial.connect_with_pushes().await?;
            trial.expect(&mut client, "CLIENT TRACKING ON", "+OK").await?;
            reference.call("HELLO 3").await;
            client
        }
        false => trial.connect(trial.node),
    };
    let key_count = 1 + trial.rng.index(3);
    for _ in 0..3 {
        let commands: Vec<String> = (0..trial.rng.within(1..8)).flat_map(|_| draw(trial, key_count)).collect();
        let replies = trial.pipeline(&mut client, &commands).await;
        for (command, reply) in commands.iter().zip(replies) {
            let reply = unless_fault(reply)?;
            let expected = reference.pipeline(&[command]).await.remove(0).expect("the reference has no faults");
            require(reply == expected, || {
                format!("a pipeline differs from its commands one by one:\n{command}: {reply:?}, not {expected:?}")
            })?;
        }
    }
    Ok(())
}

/// One command, or a few that belong together. The first key and the third have the same slot.
fn draw(trial: &mut Trial<'_>, key_count: usize) -> Vec<String> {
    let name = trial.name;
    let keys = [format!("{{x:{name}}}x"), format!("{{y:{name}}}y"), format!("{{x:{name}}}z")];
    let templates = if trial.is_healthy() && trial.rng.happens(5) { LISTINGS } else { COMMANDS };
    let rng = &mut trial.rng;
    let commands = rng
        .pick(templates)
        .replace("$all", &format!("*:{name}}}?"))
        .replace("$a", &keys[rng.index(key_count)])
        .replace("$b", &keys[rng.index(key_count)])
        .replace("$v", &rng.within(0..10_000).to_string());
    commands.split(';').map(String::from).collect()
}
