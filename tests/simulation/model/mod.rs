//! Clients that expect of a cluster what one Redis would give them. Each of their *trials* has a few connections and keys of its
//! own, so it can be judged alone.

mod blocked_clients;
mod caches;
mod commands;
mod histories;
mod node_reads;
mod notifications;
mod searches;
mod trial;
mod workers;

use std::sync::{Arc, OnceLock};

use crate::checker::Violation;
use crate::checker::one_redis::{Command, Form};
use crate::support::cluster::TestCluster;
use crate::support::history::History;
use crate::support::rng::SeededRng;

use commands::CommandMix;
use trial::Trial;

/// What the clients of a theme do, and what they are promised.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Workload {
    /// With R = 2, all commands and pipelines have one order.
    AllCommands,
    /// The same without pipelines, for commands of one key and for transactions and scripts that write.
    SimpleCommands,
    /// With R = 1, all commands that write have one order.
    Writes,
    /// With R = 1, a node shows what it has acknowledged.
    NodeReads,
    /// With R = 2, whoever is told of a change finds it at any node.
    Notifications,
    /// With R = 2, a client's cache keeps no old value.
    Caches,
    /// With R = 2, blocked clients are served in their order, and before later commands.
    BlockedClients,
    /// With any R, each job reaches one blocked client within a few round trips.
    Workers,
    /// With any R, a search is a strict read of each key.
    Searches,
}

/// The cluster in which trials run, and what they may expect of it.
pub(crate) struct Environment {
    pub(crate) cluster: Arc<TestCluster>,
    pub(crate) history: Arc<History>,
    /// How the report of a violation describes it.
    pub(crate) description: String,
    /// Whether messages only take their time, so that no request may fail.
    pub(crate) is_healthy: bool,
    /// Whether keyspace events are on.
    pub(crate) has_events: bool,
    /// Whether keys may vanish for lack of memory.
    pub(crate) evicts: bool,
}

/// What the trials of a seed share.
pub(crate) struct Model {
    environment: Environment,
    workload: Workload,
    mix: CommandMix,
    histories: histories::Histories,
    caches: caches::Caches,
    searches: Option<searches::Searches>,
    first_violation: OnceLock<Violation>,
}

impl Workload {
    fn read_quorum(self) -> u16 {
        if matches!(self, Self::Writes | Self::NodeReads | Self::Workers | Self::Searches) { 1 } else { 2 }
    }

    fn admits(self, command: &Command) -> bool {
        match self {
            Self::AllCommands
            | Self::Notifications
            | Self::Caches
            | Self::BlockedClients
            | Self::Workers
            | Self::Searches => true,
            Self::SimpleCommands if command.form == Form::Plain => command.keys().len() == 1,
            Self::SimpleCommands | Self::Writes => command.may_write(),
            Self::NodeReads => !command.is_watch(),
        }
    }
}

impl Model {
    pub(crate) fn new(environment: Environment, workload: Workload, rng: &mut SeededRng) -> Arc<Self> {
        Arc::new(Self {
            environment,
            workload,
            mix: CommandMix::draw(workload, rng),
            histories: histories::Histories::default(),
            caches: caches::Caches::default(),
            searches: (workload == Workload::Searches).then(|| searches::Searches::new(rng.happens(30))),
            first_violation: OnceLock::new(),
        })
    }

    /// Makes what all trials share.
    pub(crate) async fn prepare(&self) {
        if let Some(searches) = &self.searches {
            searches.create_index(&self.environment.cluster).await;
        }
    }

    /// Runs a trial, whose name no other has.
    pub(crate) async fn ask(self: &Arc<Self>, mut rng: SeededRng, node: usize, name: String) {
        let trial = Trial::new(Arc::clone(self), name);
        let rng = &mut rng;
        // A trial ends early at an error, which its connection reports if no fault explains it.
        let _: Option<()> = match self.workload {
            Workload::AllCommands | Workload::SimpleCommands | Workload::Writes => {
                self.histories.add(&trial, rng).await
            }
            Workload::NodeReads if rng.happens(25) => node_reads::count_together(&trial, rng, node).await,
            Workload::NodeReads => node_reads::take_turns(&trial, rng, node).await,
            Workload::Notifications => notifications::read_when_told(&trial, rng, node).await,
            Workload::BlockedClients => blocked_clients::take_jobs(&trial, rng).await,
            Workload::Workers => workers::serve_jobs(&trial, rng).await,
            Workload::Caches => self.caches.add(&trial, rng, node).await,
            Workload::Searches => self.searches.as_ref().expect("it is made for them").add(&trial, rng).await,
        };
    }

    /// Checks all trials after the last fault.
    pub(crate) async fn check(&self) -> Result<(), Violation> {
        let cluster = &*self.environment.cluster;
        let is_settled = |node| cluster.node(node).replica().store.undecided_transactions().is_empty();
        cluster.wait_until("all transactions are decided", |_| cluster.running().into_iter().all(is_settled)).await;
        let histories = self.histories.check().await;
        let caches = self.caches.check().await;
        let searches = if let Some(searches) = &self.searches { searches.check(cluster).await } else { Ok(()) };
        self.first_violation.get().cloned().map_or(histories.and(caches).and(searches), Err)
    }
}
