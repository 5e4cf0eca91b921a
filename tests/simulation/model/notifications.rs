//! With R = 2, a client that is told of a change finds it at once, at every node.
//!
//! The key of a trial is written only once, so there is no doubt about which change is meant.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::commands::read_of;
use super::trial::{Connection, Trial};
use crate::checker::one_redis::{Command, Outcome, Redis, Reply};
use crate::support::rng::SeededRng;

/// What has not been told after this time is taken to be lost, which only faults excuse.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The change is that of the first key.
const WRITES: &[&str] = &[
    "SET $a $v",
    "SET $a $v",
    "SET $a $v NX",
    "INCR $n",
    "HSET $h f $v",
    "MSET $a $v $b $v",
    "MULTI SET $a $v, SET $b $v",
    "EVAL SET $a $v",
];
const WRITES_IN_TRANSACTIONS: &[&str] =
    &["MULTI SET $a $v", "MULTI SET $a $v, SET $b $v", "EVAL HSET $h f $v", "EVAL SET $a $v, INCR $n"];

/// How a client is told.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Way {
    PipelinedMessage,
    MessageInTransaction,
    PipelinedPush,
    PushInTransaction,
    Event,
    Invalidation,
    BroadcastInvalidation,
}

pub(super) async fn read_when_told(trial: &Arc<Trial>, rng: &mut SeededRng, node: usize) -> Option<()> {
    let way = Way::draw(trial, rng);
    let template = rng.pick(way.writes());
    let write = trial.model().mix.generator(&trial.name, rng.fork()).fill(template).remove(0);
    let key = write.keys()[0];
    let mut readers = Vec::new();
    for node in trial.environment().cluster.running() {
        readers.push(trial.connect(node).await?);
    }
    let mut writer = trial.connect_anywhere(rng).await?;
    let mut listener = trial.connect(node).await?;
    way.subscribe(&mut listener, &trial.name, key).await?;

    let writing = async {
        sleep(rng.millis(0..60)).await;
        writer.pipeline(&way.commands(&write, &trial.name)).await.remove(0)
    };
    let reading = async {
        let told = way.listen(&mut listener, &trial.name).await;
        if told.is_none() && trial.is_healthy() {
            trial.fail(&format!("a client is not told of a change ({way:?})"), &format!("it listens at node {node}"));
        }
        // An invalidation of all keys is not about this change.
        told.filter(|told| told.contains(&trial.name))?;
        Some(read_by_all(readers, key).await)
    };
    let (outcome, replies) = tokio::join!(biased; writing, reading);
    // A pipeline goes on after a write that has failed.
    if matches!(way, Way::PipelinedMessage | Way::PipelinedPush) && !matches!(outcome, Outcome::Replied(_)) {
        return None;
    }
    let mut redis = Redis::default();
    redis.run(&write);
    let expected = redis.run(&read_of(key));
    if !replies?.iter().all(|reply| expected.allows(reply)) {
        let detail = format!("the last reads were sent when a client of node {node} was told");
        trial.fail(&format!("a client is told of a change and does not find it ({way:?})"), &detail);
    }
    Some(())
}

/// The replies of those that meet no fault.
async fn read_by_all(readers: Vec<Connection>, key: &str) -> Vec<Reply> {
    let mut tasks = JoinSet::new();
    for mut reader in readers {
        let read = read_of(key);
        tasks.spawn(async move { reader.call(&read).await });
    }
    tasks.join_all().await.into_iter().flatten().collect()
}

impl Way {
    fn draw(trial: &Trial, rng: &mut SeededRng) -> Self {
        let mut ways =
            vec![Self::PipelinedMessage, Self::MessageInTransaction, Self::PipelinedPush, Self::PushInTransaction];
        if trial.environment().has_events {
            ways.extend([Self::Event; 2]);
        }
        // Under faults, an attempt that is reverted may cause an invalidation. `caches.rs` checks what holds even then.
        if trial.is_healthy() {
            ways.extend([Self::Invalidation, Self::BroadcastInvalidation]);
        }
        rng.pick(&ways)
    }

    fn writes(self) -> &'static [&'static str] {
        if matches!(self, Self::MessageInTransaction | Self::PushInTransaction) {
            WRITES_IN_TRANSACTIONS
        } else {
            WRITES
        }
    }

    /// `name` is that of the channel or the list.
    async fn subscribe(self, listener: &mut Connection, name: &str, key: &str) -> Option<()> {
        match self {
            Self::PipelinedMessage | Self::MessageInTransaction => listener.prepare(&format!("SUBSCRIBE {name}")).await,
            Self::PipelinedPush | Self::PushInTransaction => Some(()),
            Self::Event => listener.prepare(&format!("SUBSCRIBE __keyspace@0__:{key}")).await,
            Self::Invalidation => {
                listener.prepare("HELLO 3").await?;
                listener.prepare("CLIENT TRACKING ON").await?;
                listener.call(&Command::parse(&format!("EXISTS {key}"))).await.map(drop)
            }
            Self::BroadcastInvalidation => {
                listener.prepare("HELLO 3").await?;
                listener.prepare(&format!("CLIENT TRACKING ON BCAST PREFIX {key}")).await
            }
        }
    }

    fn commands(self, write: &Command, name: &str) -> Vec<Command> {
        match self {
            Self::PipelinedMessage => vec![write.clone(), Command::parse(&format!("PUBLISH {name} done"))],
            Self::MessageInTransaction => vec![Command::parse(&format!("{write}, PUBLISH {name} done"))],
            Self::PipelinedPush => vec![write.clone(), Command::parse(&format!("RPUSH {name} done"))],
            Self::PushInTransaction => vec![Command::parse(&format!("{write}, RPUSH {name} done"))],
            Self::Event | Self::Invalidation | Self::BroadcastInvalidation => vec![write.clone()],
        }
    }

    async fn listen(self, listener: &mut Connection, name: &str) -> Option<String> {
        if !matches!(self, Self::PipelinedPush | Self::PushInTransaction) {
            return timeout(TIMEOUT, listener.push()).await.ok()?;
        }
        let popped = listener.call(&Command::parse(&format!("BLPOP {name} {}", TIMEOUT.as_secs()))).await?;
        (popped != Reply::Nil).then(|| popped.to_string())
    }
}
