//! Clients that use the same keys in plain requests, updates of one key and transactions, and that read what they have
//! counted. All that they are told has to fit one order.

use std::sync::{Mutex, OnceLock};

use crate::checker::serializability::{Access, INITIAL, is_strictly_serializable};
use crate::jobs::Jobs;
use crate::simulation::Simulation;
use crate::support::cluster::ClientReply;
use crate::support::cluster::transfers::read_and_write;
use crate::support::rng::SeededRng;

/// The keys whose values are written once each.
pub(crate) const REGISTERS: [&str; 3] = ["red", "green", "blue"];
/// The keys that only grow.
pub(crate) const COUNTERS: [&str; 3] = ["apples", "pears", "plums"];

/// What clients were told.
#[derive(Default)]
pub(crate) struct SharedKeys {
    accesses: Mutex<Vec<Access>>,
    /// The first read that has missed the update before it.
    missed_update: OnceLock<String>,
    first_error: OnceLock<String>,
    jobs: Jobs,
}

/// One client's request at one node.
struct Request<'a> {
    told: &'a SharedKeys,
    simulation: &'a Simulation,
    node: usize,
}

impl SharedKeys {
    /// Sends a random request to `node`. No other request has the same `value`.
    pub(crate) async fn ask(&self, simulation: &Simulation, rng: &mut SeededRng, node: usize, value: &str) {
        if simulation.scenario.theme.has_groups() && rng.happens(50) {
            return self.jobs.add(simulation, rng, node, value).await;
        }
        let request = Request { told: self, simulation, node };
        let (first, step) = (rng.index(3), 1 + rng.index(2));
        let [key, other] = [first, (first + step) % 3].map(|place| REGISTERS[place]);
        let [counter, other_counter] = [first, (first + step) % 3].map(|place| COUNTERS[place]);
        // Like a script, such a transaction finds out about its second key only when it runs.
        let declared = if rng.happens(25) { 1 } else { 2 };
        match rng.index(12) {
            0..=1 => request.set(key, value).await,
            2 => {
                request.set(key, value).await;
                request.get(other).await;
            }
            3 => {
                request.set(key, value).await;
                request.set(other, value).await;
            }
            4 => request.get(key).await,
            5 => request.read_and_write(1, &[key], &[key], value).await,
            6 => request.read_and_write(declared, &[key, other], &[], value).await,
            7 => request.read_and_write(3, &REGISTERS, &[], value).await,
            8 => request.read_and_write(declared, &[key, other], &[other], value).await,
            9 => request.read_and_write(declared, &[key, other], &[key, other], value).await,
            10 => request.count_and_read(&[counter]).await,
            _ => request.count_and_read(&[counter, other_counter]).await,
        }
    }

    /// Reads all registers once more, and checks what was promised.
    pub(crate) async fn check(&self, simulation: &Simulation) -> Result<(), String> {
        if let Some(error) = self.first_error.get().filter(|_| simulation.scenario.theme.is_healthy()) {
            return Err(format!("a healthy cluster has replied with an error:\n{error}"));
        }
        if let Some(read) = self.missed_update.get() {
            return Err(format!("a read has missed the update before it:\n{read}"));
        }
        if simulation.scenario.theme.has_groups() {
            self.jobs.check(simulation).await?;
        }
        let request = Request { told: self, simulation, node: simulation.cluster.running()[0] };
        request.read_and_write(3, &REGISTERS, &[], "-").await;
        is_strictly_serializable(&self.accesses.lock().unwrap())
    }
}

impl Request<'_> {
    /// Logs a request, and returns its reply with the events of its start and its end.
    async fn send(&self, words: &str, reply: impl AsyncFnOnce() -> ClientReply) -> (ClientReply, u64, u64) {
        let Simulation { cluster, history, .. } = self.simulation;
        let invoked = history.log_event(format!("node {} is asked: {words}", self.node));
        let reply = if cluster.is_running(self.node) { reply().await } else { ClientReply::Died };
        let line = format!("node {} replies to {invoked}, {words}: {reply:?}", self.node);
        if !matches!(reply, ClientReply::Value(_) | ClientReply::Done { .. }) {
            self.told.first_error.get_or_init(|| line.clone());
        }
        (reply, invoked, history.log_event(line))
    }

    /// Notes a request that was to read these keys and to give those `value`.
    fn note(&self, (reply, invoked, returned): (ClientReply, u64, u64), keys: (&[&str], &[&str]), value: &str) {
        let (found, returned) = match reply {
            ClientReply::Value(found) => (found.unwrap_or_else(|| INITIAL.to_owned()), Some(returned)),
            ClientReply::Done { .. } => (String::new(), Some(returned)),
            ClientReply::Indeterminate(_) | ClientReply::Died => (String::new(), None),
            ClientReply::NotWritten(_) | ClientReply::Reverted(_) | ClientReply::ReadFailed(_) => return,
        };
        let reads = keys.0.iter().zip(found.split_whitespace()).map(|(&key, value)| (key.into(), value.into()));
        let writes = keys.1.iter().map(|&key| (key.into(), value.into())).collect();
        self.told.accesses.lock().unwrap().push(Access { invoked, returned, reads: reads.collect(), writes });
    }

    async fn set(&self, key: &str, value: &str) {
        let words = format!("SET {key} {value}");
        let set = async || self.simulation.cluster.call(self.node, &words).await.of_write();
        self.note(self.send(&words, set).await, (&[], &[key]), value);
    }

    /// A read of one replica may show any old value, but it keeps writes from being reverted like every other.
    async fn get(&self, key: &str) {
        let sent = self.send(&format!("GET {key}"), async || self.simulation.cluster.get(self.node, key).await).await;
        let (_, _, read_quorum) = self.simulation.scenario.quorum;
        if read_quorum > 1 {
            self.note(sent, (&[key], &[]), "");
        }
    }

    async fn read_and_write(&self, declared: usize, reads: &[&str], writes: &[&str], value: &str) {
        let marked = |key: &&str| if writes.contains(key) { format!("{key}!") } else { (*key).to_owned() };
        let keys: Vec<String> = reads.iter().map(marked).collect();
        let words = read_and_write(declared, value, &keys.join(" "));
        let sent = self.send(&words, async || self.simulation.cluster.call(self.node, &words).await).await;
        self.note(sent, (reads, writes), value);
    }

    /// Increments counters in one transaction, and then reads the last one on the same connection.
    async fn count_and_read(&self, counters: &[&str]) {
        let mut client = self.simulation.cluster.connect(self.node);
        let key = counters[counters.len() - 1];
        let words = format!("INCR {}", counters.join(" "));
        let (ClientReply::Value(count), ..) = self.send(&words, async || client.count_up(counters).await).await else {
            return;
        };
        let read = async || client.call(&format!("GET {key}")).await.of_read();
        let number = |digits: Option<String>| digits.map_or(0, |digits| digits.parse::<u64>().unwrap());
        if let (ClientReply::Value(found), invoked, _) = self.send(&format!("GET {key}"), read).await
            && number(found) < number(count)
        {
            self.told.missed_update.get_or_init(|| format!("GET {key} at node {}, event {invoked}", self.node));
        }
    }
}
