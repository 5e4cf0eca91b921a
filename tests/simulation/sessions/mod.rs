//! Clients that try what happens above the coordinator. Each of their *trials* has a few connections and keys of its own,
//! so it knows what the replies must be. Those of streams and backups also share keys, and note what they were told.

mod backups;
mod moments;
mod pipelines;
mod pops;
mod pushes;
mod quorums;
mod streams;
mod tables;

use std::sync::{Arc, OnceLock};

use crate::checker::Violation;
use crate::simulation::Simulation;
use crate::support::cluster::client::Client;
use crate::support::cluster::{Setup, TestCluster};
use crate::support::rng::SeededRng;

pub(crate) use streams::create_groups;

const CLOSED: &str = "the connection is closed";

/// The errors that faults may cause.
const FAULT_ERRORS: [&str; 4] = ["-NOQUORUM", "-INDETERMINATE", "-TRYAGAIN", "-LOADING"];

/// What the trials of a seed share.
pub(crate) struct Sessions {
    /// A cluster of one node without faults, which says what the replies to a pipeline are.
    reference: Arc<TestCluster>,
    caches: pushes::Caches,
    changes: tables::Changes,
    streams: streams::Streams,
    moments: moments::Moments,
    first_violation: OnceLock<Violation>,
}

struct Trial<'a> {
    simulation: &'a Simulation,
    cluster: &'a TestCluster,
    rng: SeededRng,
    /// The node of its first connection.
    node: usize,
    /// No other trial has it.
    name: &'a str,
}

/// Why a trial ends early.
enum Stop {
    /// A request has met a fault, so later replies cannot be foreseen.
    Fault(String),
    Violation(Violation),
}

impl Stop {
    /// Whether the request may have taken effect, or may yet do so.
    fn leaves_doubt(&self) -> bool {
        matches!(self, Self::Fault(error) if error == CLOSED || error.contains("-INDETERMINATE"))
    }
}

impl Sessions {
    pub(crate) async fn new() -> Self {
        Self {
            reference: Setup::new(1, (1, 1, 1)).without_anti_entropy().start().await,
            caches: pushes::Caches::default(),
            changes: tables::Changes::default(),
            streams: streams::Streams::default(),
            moments: moments::Moments::default(),
            first_violation: OnceLock::new(),
        }
    }

    /// Runs a random trial.
    pub(crate) async fn ask(&self, simulation: &Simulation, rng: SeededRng, node: usize, name: &str) {
        let trial = &mut Trial { simulation, cluster: &simulation.cluster, rng, node, name };
        let result = match simulation.scenario.theme.takes_backups() {
            true => match trial.rng.index(15) {
                12.. => self.moments.continue_chain(trial).await,
                0 => self.moments.check_backup(trial).await.map(drop),
                1..=5 => self.moments.write_in_steps(trial).await,
                6..=7 => self.streams.produce(trial).await,
                _ => self.streams.consume(trial).await,
            },
            false => match trial.rng.index(12) {
                0..=4 => pipelines::compare(trial, &self.reference).await,
                5..=6 => pops::wait_in_line(trial).await,
                7 => quorums::write_to_all(trial).await,
                8 => self.caches.outdate_one(trial).await,
                9 => pushes::listen_to_events(trial).await,
                _ => self.changes.make_one(trial).await,
            },
        };
        let violation = match result {
            Err(Stop::Violation(violation)) => violation,
            Err(Stop::Fault(error)) if trial.is_healthy() => {
                format!("a healthy cluster has replied with an error:\n{error}")
            }
            Ok(()) | Err(Stop::Fault(_)) => return,
        };
        self.first_violation.get_or_init(|| format!("{violation}\nin the trial {name}"));
    }

    /// Checks what has to be true after the last fault. It may restart nodes.
    pub(crate) async fn check(&self, simulation: &Simulation) -> Result<(), Violation> {
        self.first_violation.get().cloned().map_or(Ok(()), Err)?;
        if simulation.scenario.theme.takes_backups() {
            let cluster = &*simulation.cluster;
            let trial =
                &mut Trial { simulation, cluster, rng: SeededRng::new(0), node: cluster.running()[0], name: "last" };
            return match self.moments.check_backup(trial).await {
                Ok(backup) => self.streams.check(&backup),
                Err(Stop::Fault(error)) => Err(format!("a backup fails although all is well:\n{error}")),
                Err(Stop::Violation(violation)) => Err(violation),
            };
        }
        self.caches.check().await?;
        self.changes.check(simulation).await
    }
}

impl Trial<'_> {
    fn is_healthy(&self) -> bool {
        self.simulation.scenario.theme.is_healthy()
    }

    fn log(&self, line: &str) {
        self.simulation.history.log(format!("{}: {line}", self.name));
    }

    fn connect(&self, node: usize) -> Client {
        self.log(&format!("connects to {node}"));
        self.cluster.connect(node)
    }

    fn connect_anywhere(&mut self) -> Client {
        let node = self.rng.index(self.cluster.indices().len());
        self.connect(node)
    }

    /// A client of the trial's node that speaks RESP3.
    async fn connect_with_pushes(&self) -> Result<Client, Stop> {
        let mut client = self.connect(self.node);
        unless_fault(client.pipeline(&["HELLO 3"]).await.remove(0))?;
        Ok(client)
    }

    async fn pipeline(&self, client: &mut Client, commands: &[String]) -> Vec<Option<String>> {
        self.log(&format!("sends {commands:?}"));
        let replies = client.pipeline(commands).await;
        self.log(&format!("gets {replies:?}"));
        replies
    }

    async fn call(&self, client: &mut Client, command: &str) -> Result<String, Stop> {
        unless_fault(self.pipeline(client, &[command.to_owned()]).await.remove(0))
    }

    /// Sends a command whose reply is known.
    async fn expect(&self, client: &mut Client, command: &str, expected: &str) -> Result<(), Stop> {
        let reply = self.call(client, command).await?;
        require(reply == expected, || format!("a reply is wrong:\n{command}: {reply:?}, not {expected:?}"))
    }
}

fn unless_fault(reply: Option<String>) -> Result<String, Stop> {
    match reply {
        None => Err(Stop::Fault(CLOSED.to_owned())),
        Some(error) if FAULT_ERRORS.iter().any(|code| error.contains(code)) => Err(Stop::Fault(error)),
        Some(reply) => Ok(reply),
    }
}

fn text(bytes: impl AsRef<[u8]>) -> String {
    String::from_utf8_lossy(bytes.as_ref()).into_owned()
}

fn require(holds: bool, violation: impl FnOnce() -> Violation) -> Result<(), Stop> {
    if holds { Ok(()) } else { Err(Stop::Violation(violation())) }
}
