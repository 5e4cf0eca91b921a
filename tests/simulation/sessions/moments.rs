//! A backup is a state that the cluster had at one moment, while the backup began.
//!
//! Each writer changes *items* of its own, one step after the other: strings, a stream with a group, and fields of hashes that
//! all writers share. So at any moment its items have one known state, or one of two while a step is under way or in doubt.
//! There has to be a moment that explains the items of all writers in a backup.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use ringkv::value::stream::StreamId;
use ringkv::value::{Hash, Stream};

use super::backups::{self, Backup};
use super::{Stop, Trial, require, text, unless_fault};
use crate::chains::{self, Tool};
use crate::support::rng::SeededRng;

const NEVER: u64 = u64::MAX;
const SCRIPT: &str = "redis.call('SET', KEYS[1], ARGV[1]) redis.call('DEL', KEYS[2])";

/// The values of one writer's items, whose names begin with that of the writer and a colon.
type Items = BTreeMap<String, String>;

/// What the items of a writer may be from the request of one step until the reply to the next.
#[derive(Debug)]
struct State {
    items: Items,
    from: u64,
    until: u64,
}

#[derive(Default)]
pub(super) struct Moments {
    /// Counts requests and replies, so it also orders those of the same simulated time.
    clock: AtomicU64,
    writers: Mutex<BTreeMap<String, Vec<State>>>,
    chain: tokio::sync::Mutex<Option<Tool>>,
}

impl Moments {
    fn tick(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::Relaxed)
    }

    fn change_states(&self, writer: &str, change: impl FnOnce(&mut Vec<State>)) {
        change(self.writers.lock().unwrap().entry(writer.to_owned()).or_default());
    }

    /// Takes some steps at any nodes, up to the first fault.
    pub(super) async fn write_in_steps(&self, trial: &mut Trial<'_>) -> Result<(), Stop> {
        let writer = trial.name;
        let mut items = Items::new();
        self.change_states(writer, |states| states.push(State { items: Items::new(), from: 0, until: NEVER }));
        for step in 0..3 + trial.rng.index(8) {
            let commands = draw_step(&mut trial.rng, writer, step, &mut items);
            let state = State { items: items.clone(), from: self.tick(), until: NEVER };
            self.change_states(writer, |states| states.push(state));
            let outcome = send(trial, &commands).await;
            self.change_states(writer, |states| match &outcome {
                Ok(()) => states[step].until = self.tick(),
                Err(stop) if stop.leaves_doubt() => {}
                Err(_) => states.truncate(step + 1),
            });
            outcome?;
        }
        Ok(())
    }

    /// Takes a backup, and looks for its moment.
    pub(super) async fn check_backup(&self, trial: &mut Trial<'_>) -> Result<Backup, Stop> {
        let began = self.tick();
        let id = backups::begin(trial).await?;
        let moments = began..self.tick();
        let backup = backups::finish(trial, &id).await?;
        self.explain(&backup, moments).map(|()| backup)
    }

    /// Adds a round to the continuous backup of the seed, unless another trial is doing so. Now and then, a further chain takes over.
    pub(super) async fn continue_chain(&self, trial: &mut Trial<'_>) -> Result<(), Stop> {
        let Ok(mut running) = self.chain.try_lock() else { return Ok(()) };
        let is_new = running.as_ref().is_none_or(|tool| tool.earlier.is_none() && trial.rng.index(5) == 0);
        let mut tool = match running.take_if(|_| !is_new) {
            Some(tool) => tool,
            None => Tool::new(&backups::call(trial, chains::BEGIN).await?),
        };
        let outcome = self.round(trial, &mut tool).await;
        let is_stored = outcome.is_ok() && (is_new || trial.rng.index(5) > 0);
        let mut closings = Vec::from_iter(tool.end_round(is_stored));
        let is_lost = matches!(&outcome, Err(Stop::Fault(error)) if is_new || error.starts_with("-NOCAPTURE"));
        let earlier = tool.earlier.take_if(|_| is_stored || is_lost);
        closings.extend(
            earlier
                .as_deref()
                .into_iter()
                .chain(is_lost.then_some(&tool))
                .map(|tool| format!("CAPTURE CLOSE {}", tool.id)),
        );
        if let Some(moments) = outcome.as_ref().ok().filter(|_| is_stored) {
            self.explain(&tool.stored, moments.clone())?;
            // A standby goes on from the files of the earlier chain.
            if let Some(earlier) = earlier {
                self.explain(&earlier.stored, moments.clone())?;
                tool.stored = earlier.stored;
            }
        }
        if !is_lost {
            tool.earlier = tool.earlier.or(running.take().map(Box::new));
            *running = Some(tool);
        }
        for request in closings {
            backups::call(trial, &request).await?;
        }
        outcome.map(drop)
    }

    /// Returns the times at one of which the snapshot of the round has begun.
    async fn round(&self, trial: &mut Trial<'_>, tool: &mut Tool) -> Result<Range<u64>, Stop> {
        let mut moments = 0..0;
        while let Some(request) = tool.request() {
            tokio::time::sleep(trial.rng.millis(0..20)).await;
            let began = self.tick();
            tool.take(&request, &backups::call(trial, &request).await?);
            if request == chains::MARK {
                moments = began..self.tick();
            }
        }
        Ok(moments)
    }

    /// Fails unless the cluster had this state at one of these times.
    fn explain(&self, backup: &Backup, moments: Range<u64>) -> Result<(), Stop> {
        let mut moments: Vec<u64> = moments.collect();
        for (writer, states) in &*self.writers.lock().unwrap() {
            let items = items_in(backup, writer);
            let explains = |moment: &u64| {
                states.iter().any(|state| (state.from..state.until).contains(moment) && state.items == items)
            };
            require(moments.iter().any(explains), || {
                format!("a backup is not of one moment:\n{writer} had {items:?} at none of {moments:?}: {states:#?}")
            })?;
            moments.retain(explains);
        }
        Ok(())
    }
}

async fn send(trial: &mut Trial<'_>, commands: &[String]) -> Result<(), Stop> {
    let mut client = trial.connect_anywhere();
    for reply in trial.pipeline(&mut client, commands).await {
        let reply = unless_fault(reply)?;
        require(!reply.lines().any(|line| line.starts_with('-')), || format!("a reply is wrong:\n{reply}"))?;
    }
    Ok(())
}

/// Draws one atomic write, applies it to `items`, and returns its commands.
fn draw_step(rng: &mut SeededRng, writer: &str, step: usize, items: &mut Items) -> Vec<String> {
    let first = rng.index(3);
    let [key, other] = [first, (first + 1) % 3].map(|number| format!("{writer}:{number}"));
    let before = items.insert(key.clone(), step.to_string());
    let commands = match rng.index(8) {
        0..=1 => format!("SET {key} {step}"),
        2 => {
            items.insert(key.clone(), format!("{}{step}", before.unwrap_or_default()));
            format!("APPEND {key} {step}")
        }
        3 => {
            items.remove(&key);
            format!("DEL {key}")
        }
        4 => {
            items.insert(other.clone(), step.to_string());
            format!("MSET {key} {step} {other} {step}")
        }
        5 => {
            items.remove(&other);
            format!("EVAL \"{SCRIPT}\" 2 {key} {other} {step}")
        }
        6 => {
            let hash = rng.pick(&["left", "right"]);
            items.insert(format!("{writer}:{hash}"), step.to_string());
            format!("MULTI;SET {key} {step};HSET {hash} {writer}:{hash} {step};EXEC")
        }
        _ => {
            let stream = format!("{writer}:stream");
            let pending = items.entry(stream.clone()).or_default();
            let create = if pending.is_empty() { format!("XGROUP CREATE {stream} g 0;") } else { String::new() };
            pending.push_str(&step.to_string());
            format!(
                "MULTI;SET {key} {step};XADD {stream} * f {step};{create}XREADGROUP GROUP g c STREAMS {stream} >;EXEC"
            )
        }
    };
    commands.split(';').map(String::from).collect()
}

/// The item of a stream is the values of its pending entries.
fn items_in(backup: &Backup, writer: &str) -> Items {
    let prefix = format!("{writer}:");
    let mut items = Items::new();
    for (key, value) in backup {
        let value = value.as_ref();
        if let Ok(hash) = Hash::open(Some(value)) {
            let own = hash.iter().filter(|(field, _)| field.starts_with(prefix.as_bytes()));
            items.extend(own.map(|(field, value)| (text(field), text(value))));
        } else if key.starts_with(&prefix) {
            let item = match Stream::open(Some(value)) {
                Ok(stream) => pending_values(&stream),
                Err(_) => text(value.as_string().unwrap().to_bytes()),
            };
            items.insert(key.clone(), item);
        }
    }
    items
}

fn pending_values(stream: &Stream<'_>) -> String {
    let pending = stream.groups().flat_map(|(_, group, _)| stream.pending(group, StreamId::ALL));
    pending.flat_map(|pending| stream.get(pending.id).unwrap().fields()).map(|(_, value)| text(value)).collect()
}
