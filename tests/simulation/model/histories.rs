//! A few connections send random commands at the same time. One order has to explain their replies and the final values.
//!
//! The limits of a trial bound the cost of the search for that order.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinSet;

use super::Workload;
use super::commands::read_of;
use super::trial::{Connection, Trial};
use crate::checker::Violation;
use crate::checker::one_redis::{self, Command, Outcome};
use crate::support::rng::SeededRng;

const CONNECTIONS_MAX: u64 = 4;
const COMMANDS_PER_CONNECTION: usize = 6;
const PIPELINE_LENGTH_MAX: usize = 4;
/// Under faults, only so many writes of a trial may be under way or of unknown outcome. A connection ends before it sends more.
const OPEN_WRITES_MAX: usize = 7;

#[derive(Default)]
pub(super) struct Histories(Mutex<Vec<Arc<Trial>>>);

/// The pipelines of a connection, each with the pause before it.
type Plan = Vec<(Duration, Vec<Command>)>;

impl Histories {
    pub(super) async fn add(&self, trial: &Arc<Trial>, rng: &mut SeededRng) -> Option<()> {
        let model = trial.model();
        let mut generator = model.mix.generator(&trial.name, rng.fork());
        let mut connections = Vec::new();
        for _ in 0..rng.within(2..CONNECTIONS_MAX + 1) {
            connections.push(trial.connect_anywhere(rng).await?);
        }
        let has_pipelines = model.workload != Workload::SimpleCommands && rng.happens(70);
        let length_max = if has_pipelines { PIPELINE_LENGTH_MAX } else { 1 };
        let allowance = Arc::new(AtomicUsize::new(if trial.is_healthy() { usize::MAX } else { OPEN_WRITES_MAX }));
        let mut tasks = JoinSet::new();
        for connection in connections {
            let plan = plan(generator.draw(COMMANDS_PER_CONNECTION), length_max, rng);
            tasks.spawn(send(connection, plan, Arc::clone(&allowance)));
        }
        tasks.join_all().await;
        self.0.lock().unwrap().push(Arc::clone(trial));
        Some(())
    }

    pub(super) async fn check(&self) -> Result<(), Violation> {
        let trials = std::mem::take(&mut *self.0.lock().unwrap());
        for trial in trials {
            let operations = trial.operations();
            let keys: BTreeSet<&str> = operations.iter().flat_map(|operation| operation.command.keys()).collect();
            for key in keys {
                trial.read_finally(&read_of(key)).await?;
            }
            one_redis::check(&trial.operations(), one_redis::Order::Total)
                .map_err(|violation| trial.with_context(&violation))?;
        }
        Ok(())
    }
}

fn plan(mut commands: Vec<Command>, length_max: usize, rng: &mut SeededRng) -> Plan {
    let pause_ms_max = rng.pick(&[1, 4, 20]);
    let mut plan = Plan::new();
    while !commands.is_empty() {
        let length = commands.len().min(1 + rng.index(length_max));
        plan.push((rng.millis(0..pause_ms_max), commands.drain(..length).collect()));
    }
    plan
}

/// `allowance` is the number of further writes that the trial may have open.
async fn send(mut connection: Connection, plan: Plan, allowance: Arc<AtomicUsize>) {
    for (pause, commands) in plan {
        tokio::time::sleep(pause).await;
        let writes = commands.iter().filter(|command| command.may_write()).count();
        if allowance.load(Ordering::Relaxed) < writes {
            return;
        }
        allowance.fetch_sub(writes, Ordering::Relaxed);
        let outcomes = connection.pipeline(&commands).await;
        for (command, outcome) in commands.iter().zip(&outcomes) {
            if command.may_write() && !matches!(outcome, Outcome::Unknown(_)) {
                allowance.fetch_add(1, Ordering::Relaxed);
            }
        }
        if outcomes.contains(&Outcome::of(None)) {
            return;
        }
    }
}
