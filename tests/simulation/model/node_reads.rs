//! With R = 1, a node never shows an older state of a key than it has acknowledged to any of its connections.
//!
//! The connections of a trial are made before its first write, and a crash closes them, so they belong to one incarnation.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::task::JoinSet;
use tokio::time::sleep;

use super::commands::read_of;
use super::trial::{Connection, Trial};
use crate::checker::one_redis::{Command, Operation, Outcome, Redis, Reply, Value};
use crate::support::rng::SeededRng;

const CHECK: &str = "a node shows less than it has acknowledged";
const FIRST_VALUES: &str = "MULTI MSET $a $v $b $v, HSET $h f $v, SADD $s $v, RPUSH $l $v";
const COMMANDS: usize = 12;
const INCREMENTS_PER_CONNECTION: usize = 3;

/// What a node may show.
#[derive(Default)]
struct Expectation {
    latest: Redis,
    /// The values of each key that other nodes have replaced since this one last changed it.
    replaced: BTreeMap<String, Vec<Value>>,
}

/// One command follows the other, so the state is known. Writes go to `node` or elsewhere, and reads to `node`.
pub(super) async fn take_turns(trial: &Arc<Trial>, rng: &mut SeededRng, node: usize) -> Option<()> {
    let mut reader = trial.connect(node).await?;
    let mut writer = trial.connect(node).await?;
    let mut other_writer = trial.connect_anywhere(rng).await?;
    let mut expectation = Expectation::default();
    let mut generator = trial.model().mix.generator(&trial.name, rng.fork());
    // A replica that has no record of a key asks the others, which would hide that it is behind.
    if rng.happens(70) {
        expectation.write(trial, &mut writer, &generator.fill(FIRST_VALUES)[0]).await?;
        sleep(rng.millis(0..200)).await;
    }
    for command in generator.draw(COMMANDS) {
        if !command.may_write() {
            expectation.read(trial, &mut reader, &command).await;
        } else if rng.happens(25) {
            for (key, before) in expectation.write(trial, &mut other_writer, &command).await? {
                expectation.replaced.entry(key).or_default().push(before);
            }
        } else {
            for (key, _) in expectation.write(trial, &mut writer, &command).await? {
                expectation.replaced.remove(&key);
                if rng.happens(60) {
                    expectation.read(trial, &mut reader, &read_of(&key)).await;
                }
            }
        }
        // Links may break in the meantime, and the node must not forget too early what it has acknowledged.
        if !trial.is_healthy() && rng.happens(5) {
            sleep(rng.millis(0..1_000)).await;
        }
    }
    Some(())
}

impl Expectation {
    /// Returns the keys that have changed, with their former values.
    async fn write(&mut self, trial: &Trial, writer: &mut Connection, write: &Command) -> Option<Vec<(String, Value)>> {
        let reply = writer.call(write).await?;
        let before = self.latest.clone();
        let expected = self.latest.run(write);
        if !expected.allows(&reply) {
            trial.fail("a write has missed an earlier one", &format!("{write} = {reply}, not {expected}"));
        }
        let changed = write.keys().into_iter().filter(|key| before.value(key) != self.latest.value(key));
        Some(changed.map(|key| (key.to_owned(), before.value(key).to_vec())).collect())
    }

    async fn read(&self, trial: &Trial, reader: &mut Connection, read: &Command) {
        let Some(reply) = reader.call(read).await else { return };
        if !self.states(&read.keys()).iter_mut().any(|state| state.run(read).allows(&reply)) {
            trial.fail(CHECK, &format!("{read} = {reply}, not {}", self.latest.clone().run(read)));
        }
    }

    /// All combinations of the values that these keys may show.
    fn states(&self, keys: &[&str]) -> Vec<Redis> {
        let mut states = vec![self.latest.clone()];
        for &key in keys {
            for mut state in states.clone() {
                for value in self.replaced.get(key).into_iter().flatten() {
                    state.store(key, value.clone());
                    states.push(state.clone());
                }
            }
        }
        states
    }
}

/// Clients of `node` and of other nodes raise one counter at the same time, and read it by second connections.
pub(super) async fn count_together(trial: &Arc<Trial>, rng: &mut SeededRng, node: usize) -> Option<()> {
    let mut clients = Vec::new();
    for node in [node, node, trial.any_node(rng)?] {
        clients.push((trial.connect(node).await?, trial.connect(node).await?));
    }
    let mut generator = trial.model().mix.generator(&trial.name, rng.fork());
    let mut tasks = JoinSet::new();
    for (mut writer, mut reader) in clients {
        let write = generator.fill(rng.pick(&["INCR $n", "EVAL INCR $n", "MULTI INCR $n, SET $a $v"]));
        let read = generator.fill(rng.pick(&["GET $n", "GET $n", "MGET $n $a", "EVAL_RO GET $n", "MULTI GET $n"]));
        tasks.spawn(async move {
            for _ in 0..INCREMENTS_PER_CONNECTION {
                writer.pipeline(&write).await;
                reader.pipeline(&read).await;
            }
        });
    }
    tasks.join_all().await;
    check_counts(trial);
    Some(())
}

fn check_counts(trial: &Trial) {
    let counted = |operation: Operation| match &operation.outcome {
        Outcome::Replied(reply) => Some((count_in(reply), operation)),
        Outcome::Refused(_) | Outcome::Unknown(_) => None,
    };
    let counts = trial.operations().into_iter().filter_map(counted);
    let (writes, reads): (Vec<_>, Vec<_>) = counts.partition(|(_, operation)| operation.command.may_write());
    for (shown, read) in &reads {
        for (acknowledged, write) in &writes {
            if write.node == read.node && write.ended.event < read.sent.event && shown < acknowledged {
                trial.fail(CHECK, &format!("{write}\n{read}\namong"));
            }
        }
    }
}

fn count_in(reply: &Reply) -> usize {
    match reply {
        Reply::Nil => 0,
        Reply::Array(replies) => count_in(&replies[0]),
        count => count.to_string().parse().unwrap_or_else(|_| panic!("{count} is no count")),
    }
}
