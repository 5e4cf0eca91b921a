//! Clients are told of writes at any node: by invalidations, and by keyspace events.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::timeout;

use super::{Stop, Trial, require, unless_fault};
use crate::checker::Violation;
use crate::support::cluster::client::Client;

/// How long after the last fault a cache may hold an old value.
const INVALIDATION_TIMEOUT: Duration = Duration::from_secs(30);
/// An event that has not come after this time is taken to be lost.
const EVENT_TIMEOUT: Duration = Duration::from_millis(100);

/// The clients that have read a key with tracking, which was written afterwards.
#[derive(Default)]
pub(super) struct Caches(Mutex<Vec<(String, Client)>>);

impl Caches {
    pub(super) async fn outdate_one(&self, trial: &mut Trial<'_>) -> Result<(), Stop> {
        let key = trial.name;
        let mut reader = trial.connect_with_pushes().await?;
        trial.expect(&mut reader, "CLIENT TRACKING ON", "+OK").await?;
        trial.expect(&mut reader, &format!("GET {key}"), "_").await?;
        let mut writer = trial.connect_anywhere();
        let option = trial.rng.pick(&["", "NX"]);
        trial.expect(&mut writer, &format!("SET {key} new {option}"), "+OK").await?;
        self.0.lock().unwrap().push((key.to_owned(), reader));
        Ok(())
    }

    /// Each was told to drop its key or all keys, or has lost its connection.
    pub(super) async fn check(&self) -> Result<(), Violation> {
        let readers = std::mem::take(&mut *self.0.lock().unwrap());
        for (key, mut reader) in readers {
            match timeout(INVALIDATION_TIMEOUT, reader.push()).await {
                Ok(None) => {}
                Ok(Some(push)) if push.ends_with(&key) || push.ends_with('_') => {}
                other => return Err(format!("a cache keeps an old value:\n{key}: {other:?}")),
            }
        }
        Ok(())
    }
}

/// Each write has its event if events are on, and none otherwise. During faults they may be lost.
pub(super) async fn listen_to_events(trial: &mut Trial<'_>) -> Result<(), Stop> {
    let key = trial.name;
    let mut subscriber = trial.connect(trial.node);
    trial.call(&mut subscriber, &format!("SUBSCRIBE __keyspace@0__:{key}")).await?;
    for (command, reply) in [("SET $k a", "+OK"), ("APPEND $k b", ":2"), ("SETNX $k c", ":0"), ("DEL $k", ":1")] {
        let mut writer = trial.connect_anywhere();
        trial.expect(&mut writer, &command.replace("$k", key), reply).await?;
    }
    let mut events = Vec::new();
    while let Ok(message) = timeout(EVENT_TIMEOUT, subscriber.push()).await {
        events.extend(unless_fault(message)?.lines().next_back().map(String::from));
    }
    trial.log(&format!("is told of {events:?}"));
    // The events of different nodes have no order.
    events.sort();
    let expected: &[&str] = if trial.simulation.has_events { &["append", "del", "set"] } else { &[] };
    let are_right = match trial.is_healthy() {
        true => events == expected,
        false => events.iter().all(|event| expected.contains(&event.as_str())),
    };
    require(are_right, || format!("the events of a key are wrong:\n{events:?}"))
}
