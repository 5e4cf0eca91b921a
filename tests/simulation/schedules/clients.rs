//! The connections of a trial, what they have sent and got, and the verdict on that.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::checker::Violation;
use crate::checker::one_redis::{self, Command, Moment, Operation, Order, Outcome};
use crate::support::cluster::TestCluster;
use crate::support::equality;
use crate::support::history::History;
use crate::support::rng::SeededRng;

/// Nodes give up on a request long before this time.
const REPLY_TIMEOUT: Duration = Duration::from_mins(2);
/// No request has more pipelines, with those that prepare it.
const PIPELINES_MAX: usize = 5;

/// Takes the pipelines of a connection. Each is sent when the one before has its replies.
pub(super) type Connection = mpsc::Sender<Vec<Command>>;

pub(super) struct Clients {
    cluster: Arc<TestCluster>,
    /// A read of each key.
    reads: Vec<Command>,
    log: Arc<Log>,
    connections: usize,
    tasks: JoinSet<()>,
}

#[derive(Default)]
struct Log {
    history: History,
    operations: Mutex<Vec<Operation>>,
}

impl Log {
    fn add(&self, line: String) -> Moment {
        tracing::debug!("{line}");
        let event = self.history.log_event(line);
        Moment { event, millis: self.history.millis(event) }
    }
}

impl Clients {
    pub(super) fn new(cluster: &Arc<TestCluster>, reads: Vec<Command>) -> Self {
        let clients =
            Self { cluster: Arc::clone(cluster), reads, log: Arc::default(), connections: 0, tasks: JoinSet::new() };
        for key in clients.keys() {
            clients.log(format!("{key} is on {:?}", cluster.replicas_of(&key)));
        }
        clients
    }

    pub(super) fn log(&self, line: String) {
        self.log.add(line);
    }

    /// Opens a strict connection to any node that runs.
    pub(super) fn connect(&mut self, rng: &mut SeededRng) -> Connection {
        let node = rng.pick(&self.cluster.running());
        let connection = self.connections;
        self.connections += 1;
        let mut client = self.cluster.connect(node);
        let config = &self.cluster.config;
        let own_quorum = (config.effective_read_quorum() == 1).then(|| format!("QUORUM READ {}", config.write_quorum));
        let log = Arc::clone(&self.log);
        let (sender, mut pipelines) = mpsc::channel::<Vec<Command>>(PIPELINES_MAX);
        self.tasks.spawn(async move {
            if let Some(request) = own_quorum {
                // The node may crash before it replies. Then the commands get no reply either.
                let reply = client.pipeline(&[request]).await.remove(0);
                assert!(matches!(reply.as_deref(), None | Some("+OK")), "{reply:?}");
            }
            while let Some(commands) = pipelines.recv().await {
                let texts: Vec<_> = commands.iter().map(Command::to_string).collect();
                let sent = log.add(format!("connection {connection} at node {node} sends {}", texts.join(" & ")));
                client.send(&commands.iter().flat_map(Command::requests).collect::<Vec<_>>());
                for command in commands {
                    let mut frame = None;
                    for _ in command.requests() {
                        frame = client.reply().await;
                    }
                    let outcome = Outcome::of(frame.as_deref());
                    let ended = log.add(format!("connection {connection} gets {command} = {outcome}"));
                    log.operations.lock().unwrap().push(Operation { connection, node, command, outcome, sent, ended });
                }
            }
        });
        sender
    }

    /// Sends a command on a connection of its own.
    pub(super) fn send(&mut self, command: Command, rng: &mut SeededRng) {
        self.connect(rng).try_send(vec![command]).unwrap();
    }

    /// Begins a read of each key, at any nodes.
    pub(super) fn read_keys(&mut self, rng: &mut SeededRng) {
        for read in self.reads.clone() {
            self.send(read, rng);
        }
    }

    /// Assigns all keys to a running replica of the first one.
    pub(super) fn assign_keys(&self, rng: &mut SeededRng) {
        let keys = self.keys();
        let mut replicas = self.cluster.replicas_of(&keys[0]);
        replicas.retain(|&node| self.cluster.is_running(node));
        let proposer = rng.pick(&replicas);
        self.log(format!("the keys are assigned to {proposer}"));
        for key in &keys {
            self.cluster.assign(key, proposer);
        }
    }

    /// Whether all connections have ended.
    pub(super) fn are_done(&mut self) -> bool {
        while let Some(ended) = self.tasks.try_join_next() {
            ended.unwrap();
        }
        self.tasks.is_empty()
    }

    /// Waits until all connections have ended.
    pub(super) async fn finish(&mut self) -> Result<(), Violation> {
        let ended = timeout(REPLY_TIMEOUT, std::mem::take(&mut self.tasks).join_all()).await;
        ended.map(drop).map_err(|_| self.violation("a request never ends:"))
    }

    /// Checks that one Redis could have given all replies, and that each error has an excuse.
    pub(super) fn check(&self, may_fail: impl Fn(&Operation) -> bool) -> Result<(), Violation> {
        let mut operations = self.log.operations.lock().unwrap().clone();
        operations.sort_by_key(|operation| operation.sent.event);
        one_redis::check(&operations, Order::Total).map_err(|violation| self.violation(&violation))?;
        match operations.iter().find(|operation| !operation.has_reply() && !may_fail(operation)) {
            Some(failed) => Err(self.violation(&format!("a request fails although its quorum is up:\n{failed}"))),
            None => Ok(()),
        }
    }

    /// Reads the keys once more when their replicas are equal, and checks the whole history.
    pub(super) async fn check_when_equal(&mut self, rng: &mut SeededRng) -> Result<(), Violation> {
        equality::until_equal(&self.cluster, &self.keys()).await.map_err(|violation| self.violation(&violation))?;
        let earlier = self.connections;
        self.read_keys(rng);
        self.finish().await?;
        self.check(|operation| operation.connection < earlier)
    }

    fn keys(&self) -> Vec<String> {
        self.reads.iter().flat_map(Command::keys).map(str::to_owned).collect()
    }

    fn violation(&self, what: &str) -> Violation {
        format!("{what}\n\nthe steps of its trial:\n{}", self.log.history.render())
    }
}
