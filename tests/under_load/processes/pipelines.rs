//! Pipelines whose commands build on each other: they travel together, and are answered as if each had been sent alone.

use super::*;

const KEYS: [&str; 4] = ["a", "b", "c", "{a}d"];
/// Uses a key that it does not declare.
const COUNT_OTHER: &str = "redis.call('APPEND', KEYS[1], 'x') return redis.call('INCR', ARGV[1])";

/// One command of any kind, or a transaction.
fn random_commands(random: &mut fastrand::Rng) -> Vec<Vec<&'static str>> {
    let [key, other] = [(); 2].map(|()| KEYS[random.usize(..KEYS.len())]);
    match random.u8(..14) {
        0 => vec![vec!["SET", key, "1"]],
        1 => vec![vec!["SETEX", key, "900", "2"]],
        2 | 3 => vec![vec!["GET", key]],
        4 => vec![vec!["TYPE", key]],
        5 => vec![vec!["INCR", key]],
        6 => vec![vec!["DEL", key, other]],
        7 => vec![vec!["LPUSH", key, other]],
        8 => vec![vec!["LMOVE", key, other, "LEFT", "RIGHT"]],
        9 => vec![vec!["LRANGE", key, "0", "-1"]],
        10 => vec![vec!["MGET", key, other]],
        11 => vec![vec!["EVAL", COUNT_OTHER, "1", key, other]],
        12 => vec![vec!["EVAL", "return #redis.call('KEYS', '*')", "1", key]],
        _ => vec![vec!["MULTI"], vec!["DEL", key], vec!["RPUSH", other, "e"], vec!["EXEC"]],
    }
}

#[test]
fn a_pipeline_of_any_commands_is_answered_as_by_a_single_node() {
    let single = Cluster::start(&Layout::of(1));
    let (mut reference, mut random) = (single.node(0).client(), fastrand::Rng::with_seed(1));
    for nodes in [3, 5] {
        let cluster = Cluster::start(&Layout::of(nodes));
        for round in 0..30 {
            let mut commands = vec![[&["DEL"], &KEYS[..]].concat()];
            commands.extend((0..25).flat_map(|_| random_commands(&mut random)));
            let mut client = cluster.node(round % nodes).client();
            client.send(commands.iter().flat_map(|words| command(words)).collect::<Vec<_>>());
            for (place, words) in commands.iter().enumerate() {
                let (reply, expected) = (client.reply(), reference.ask(words));
                assert!(
                    place == 0 || reply == expected,
                    "{nodes} nodes: {reply:?}, {expected:?} after {:?}",
                    &commands[..=place]
                );
            }
        }
    }
}

#[test]
fn whoever_pops_an_id_finds_the_job_that_was_written_before_it() {
    let cluster = Cluster::start(&Layout::of(5));
    let (mut producer, mut consumer) = (cluster.node(0).client(), cluster.node(3).client());
    // On a busy machine the third replica may be later than a push waits for.
    assert_eq!(ask(&mut consumer, "QUORUM READ 2"), Reply::ok());
    for number in 0..200 {
        let (job, id) = (format!("job:{}", number % 50), number.to_string());
        consumer.send(command(&["BRPOP", "queue", "0"]));
        producer.send([command(&["HSET", &job, "id", &id]), command(&["LPUSH", "queue", &id])].concat());
        consumer.reply();
        assert_eq!(consumer.ask(&["HGET", &job, "id"]), Reply::bulk(&id));
        assert!(matches!([producer.reply(), producer.reply()], [Reply::Integer(_), Reply::Integer(1)]));
    }
}
