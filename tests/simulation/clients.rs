//! Simulated clients, which send requests to random nodes, at random times or when a fault has just happened.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::simulation::Simulation;
use crate::support::cluster::ClientReply;
use crate::support::cluster::transfers::{OPEN_TRANSFER, TRANSFER, total_of};
use crate::support::history::Action;
use crate::support::rng::SeededRng;
use crate::theme::Mix;

/// One read of this many is a batch. This needs no random number.
const READS_BETWEEN_BATCHES: u64 = 3;
/// Where values are long, one of this many is short all the same.
const WRITES_BETWEEN_SHORT_VALUES: u64 = 4;
/// What makes a value long. Reports leave it out.
pub(crate) const PADDING: &str = match str::from_utf8(&[b'_'; 4096]) {
    Ok(padding) => padding,
    Err(_) => unreachable!(),
};

/// The timeout of a client that does not hang up.
const PATIENT: Duration = Duration::from_hours(1);

/// The command of an action.
fn command_of(simulation: &Simulation, key: &str, action: &Action) -> String {
    match action {
        Action::Read => format!("GET {key}"),
        Action::Write(Some(value)) => format!("SET {key} {value}"),
        Action::Write(None) if simulation.has_plain_deletes => format!("SET {key} expired PXAT 1"),
        Action::Write(None) => format!("DEL {key}"),
        Action::Swap(Some(value)) => format!("SET {key} {value} GET"),
        Action::Swap(None) => format!("GETDEL {key}"),
        Action::Append(value) => format!("APPEND {key} .{value}"),
    }
}

/// Sends actions as one pipeline, and records them. After `timeout` the client hangs up.
async fn send(
    simulation: &Simulation,
    (client, node): (usize, usize),
    actions: Vec<(String, Action)>,
    timeout: Duration,
) {
    let commands: Vec<String> = actions.iter().map(|(key, action)| command_of(simulation, key, action)).collect();
    let ask = async {
        let replies = tokio::time::timeout(timeout, simulation.cluster.call_all(node, &commands)).await;
        assert!(replies.is_ok() || timeout < PATIENT, "node {node} never replies to {commands:?}");
        let replies = replies.unwrap_or_else(|_| vec![ClientReply::Died; commands.len()]);
        let outcomes = replies.into_iter().zip(&actions).map(|(reply, (_, action))| match action {
            Action::Read => reply.of_read(),
            Action::Write(_) => reply.of_write(),
            Action::Swap(_) | Action::Append(_) => reply,
        });
        outcomes.collect()
    };
    simulation.history.record_all((client, node), actions.clone(), ask).await;
}

pub(crate) struct SimClient {
    simulation: Arc<Simulation>,
    rng: SeededRng,
    number: usize,
    written: u64,
    read: u64,
}

impl SimClient {
    pub(crate) fn new(simulation: Arc<Simulation>, rng: SeededRng, number: usize) -> Self {
        Self { simulation, rng, number, written: 0, read: 0 }
    }

    pub(crate) async fn run(mut self) {
        let simulation = Arc::clone(&self.simulation);
        let interval_ms = self.rng.pick(simulation.scenario.theme.request_intervals_ms);
        for _ in 0..simulation.scenario.requests {
            let pause = self.rng.millis(0..interval_ms);
            // After the pause, or when a fault has just happened.
            let _ = tokio::time::timeout(pause, simulation.client_wakeup.notified()).await;
            let node = self.node();
            if simulation.cluster.is_running(node) {
                self.ask(node).await;
            }
        }
    }

    /// Any node, and the special one more often.
    fn node(&mut self) -> usize {
        match self.simulation.scenario.special_node {
            Some(special_node) if self.rng.happens(self.simulation.scenario.special_node_percent) => special_node,
            _ => self.rng.index(self.simulation.cluster.indices().len()),
        }
    }

    async fn ask(&mut self, node: usize) {
        let Mix { reads, flushes, pipelines, short_lived, transfers, .. } = self.simulation.scenario.theme.mix;
        if let Some(sessions) = &self.simulation.sessions {
            self.written += 1;
            let name = format!("c{}v{}", self.number, self.written);
            return sessions.ask(&self.simulation, self.rng.fork(), node, &name).await;
        }
        if let Some(model) = &self.simulation.model {
            self.written += 1;
            let name = format!("c{}t{:02}", self.number, self.written);
            return model.ask(self.rng.fork(), node, name).await;
        }
        if let Some(shared_keys) = &self.simulation.shared_keys {
            self.written += 1;
            let value = self.unique_value();
            return shared_keys.ask(&self.simulation, &mut self.rng, node, &value).await;
        }
        if let Some(collections) = &self.simulation.collections
            && self.rng.happens(80)
        {
            return collections.ask(&self.simulation, &mut self.rng, node).await;
        }
        if transfers > 0 && self.rng.happens(transfers) {
            return self.transfer(node).await;
        }
        match self.rng.within(0..100) {
            drawn if drawn < reads => self.read(node).await,
            drawn if drawn < reads + flushes => self.flush(node).await,
            drawn if drawn < reads + flushes + pipelines => self.write_several(node).await,
            drawn if drawn < reads + flushes + pipelines + short_lived => self.write_then_delete(node).await,
            _ => self.write(node).await,
        }
    }

    /// Moves an amount between two accounts, or adds all up: the total never changes, whatever becomes of a transfer.
    async fn transfer(&mut self, node: usize) {
        let simulation = Arc::clone(&self.simulation);
        let accounts = &simulation.accounts;
        let command = match self.rng.happens(25) {
            true => total_of(&accounts.join(" ")),
            false => {
                let (from, step) = (self.rng.index(accounts.len()), 1 + self.rng.index(accounts.len() - 1));
                let to = (from + step) % accounts.len();
                let (from, to, amount) = (&accounts[from], &accounts[to], self.rng.within(1..100).cast_signed());
                match if simulation.has_watchers { amount % 5 } else { 0 } {
                    1 => return self.watch_and_add(node, &[(from, -amount), (to, amount)]).await,
                    // This would undo half of a transfer that it had not noticed.
                    2 => return self.watch_and_add(node, &[(from, 0)]).await,
                    3 => format!("{OPEN_TRANSFER} {from} {to} {amount}"),
                    _ => format!("{TRANSFER} {from} {to} {amount}"),
                }
            }
        };
        let timeout = self.timeout();
        simulation.history.log(format!("client {} asks {node}: {command}", self.number));
        let reply = tokio::time::timeout(timeout, simulation.cluster.call(node, &command)).await;
        let reply = reply.unwrap_or(ClientReply::Died);
        simulation.history.log(format!("client {} gets of {node}: {reply:?}", self.number));
        if matches!(&reply, ClientReply::Value(Some(total)) if total != ":0") {
            simulation.wrong_total.get_or_init(|| format!("{command}: {reply:?}"));
        }
    }

    async fn watch_and_add(&self, node: usize, amounts: &[(&str, i64)]) {
        let Simulation { cluster, history, .. } = &*self.simulation;
        history.log(format!("client {} watches at {node}: {amounts:?}", self.number));
        let reply = cluster.connect(node).watch_and_add(amounts).await;
        history.log(format!("client {} gets of {node}: {reply:?}", self.number));
    }

    async fn read(&mut self, node: usize) {
        let simulation = Arc::clone(&self.simulation);
        let key = self.key();
        self.read += 1;
        if self.read.is_multiple_of(READS_BETWEEN_BATCHES) {
            return self.read_several(node, key).await;
        }
        simulation.history.record((self.number, node), &key, Action::Read, simulation.cluster.get(node, &key)).await;
    }

    /// Reads every key in one pipeline, and one of them twice.
    async fn read_several(&mut self, node: usize, key: String) {
        let simulation = Arc::clone(&self.simulation);
        let keys: Vec<String> = simulation.keys.iter().cloned().chain([key]).collect();
        let actions = keys.into_iter().map(|key| (key, Action::Read)).collect();
        send(&simulation, (self.number, node), actions, PATIENT).await;
    }

    async fn write(&mut self, node: usize) {
        let simulation = Arc::clone(&self.simulation);
        let (key, value) = (self.key(), self.value());
        let updates = simulation.scenario.theme.mix.updates;
        let action = match value {
            value if updates == 0 || !self.rng.happens(updates) => Action::Write(value),
            Some(value) if self.rng.happens(60) => Action::Append(value),
            value => Action::Swap(value),
        };
        send(&simulation, (self.number, node), vec![(key, action)], self.timeout()).await;
    }

    /// Writes a value and deletes it at another node.
    async fn write_then_delete(&mut self, node: usize) {
        let simulation = Arc::clone(&self.simulation);
        let (key, other) = (self.key(), self.rng.index(usize::from(simulation.scenario.nodes)));
        self.written += 1;
        let value = Some(self.unique_value());
        for (node, value) in [(node, value), (other, None)] {
            send(&simulation, (self.number, node), vec![(key.clone(), Action::Write(value))], PATIENT).await;
        }
    }

    /// One pipeline, perhaps with reads of the other keys, or several clients at the same time.
    async fn write_several(&mut self, node: usize) {
        let simulation = Arc::clone(&self.simulation);
        let count = self.rng.within(2..5);
        let writes: Vec<_> = (0..count).map(|_| (self.key(), self.value())).collect();
        if self.rng.happens(50) {
            return self.write_concurrently(node, writes).await;
        }
        let unwritten = simulation.keys.iter().filter(|key| writes.iter().all(|(written, _)| written != *key));
        let reads: Vec<String> = if count.is_multiple_of(2) { unwritten.cloned().collect() } else { Vec::new() };
        let written = writes.into_iter().map(|(key, value)| (key, Action::Write(value)));
        let actions = written.chain(reads.into_iter().map(|key| (key, Action::Read))).collect();
        send(&simulation, (self.number, node), actions, PATIENT).await;
    }

    /// As several clients would: each gets its own reply.
    async fn write_concurrently(&mut self, node: usize, writes: Vec<(String, Option<String>)>) {
        let number = self.number;
        let ask = |(key, value): (String, Option<String>)| {
            let simulation = Arc::clone(&self.simulation);
            tokio::spawn(async move {
                send(&simulation, (number, node), vec![(key, Action::Write(value))], PATIENT).await;
            })
        };
        let asked: Vec<_> = writes.into_iter().map(ask).collect();
        for asked in asked {
            asked.await.expect("nobody who asks panics");
        }
    }

    /// FLUSHALL or FLUSHDB: as if every key were deleted.
    async fn flush(&mut self, node: usize) {
        let simulation = Arc::clone(&self.simulation);
        let actions: Vec<_> = simulation.keys.iter().map(|key| (key.clone(), Action::Write(None))).collect();
        let count = actions.len();
        let ask = async {
            let flushed = match simulation.has_two_databases {
                true => simulation.cluster.flush_database(node, 0).await,
                false => simulation.cluster.flush(node).await,
            };
            if !flushed.is_done() && !matches!(flushed, ClientReply::NotWritten(_)) {
                simulation.has_undecided_flush.store(true, Ordering::Relaxed);
            }
            vec![flushed; count]
        };
        simulation.history.record_all((self.number, node), actions, ask).await;
    }

    fn key(&mut self) -> String {
        self.simulation.keys[self.rng.index(self.simulation.keys.len())].clone()
    }

    /// A value that no other request writes, or none.
    fn value(&mut self) -> Option<String> {
        self.written += 1;
        let deletes = self.rng.happens(self.simulation.scenario.theme.mix.deletes);
        (!deletes).then(|| self.unique_value())
    }

    fn unique_value(&self) -> String {
        let is_long = self.simulation.has_long_values && !self.written.is_multiple_of(WRITES_BETWEEN_SHORT_VALUES);
        format!("c{}v{}{}", self.number, self.written, if is_long { PADDING } else { "" })
    }

    fn timeout(&mut self) -> Duration {
        let hangs_up = self.rng.happens(self.simulation.scenario.theme.mix.hang_ups);
        if hangs_up { self.rng.millis(0..200) } else { PATIENT }
    }
}
