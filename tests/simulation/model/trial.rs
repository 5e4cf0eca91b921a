//! A trial and its connections, which record all that they send and get.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::timeout;

use super::{Environment, Model};
use crate::checker::Violation;
use crate::checker::one_redis::{Command, LONG, Moment, Operation, Outcome, Reply};
use crate::clients::PADDING;
use crate::support::cluster::client::Client;
use crate::support::equality;
use crate::support::rng::SeededRng;

/// Nodes give up on a request long before this time.
const REPLY_TIMEOUT: Duration = Duration::from_mins(5);

pub(super) struct Trial {
    model: Arc<Model>,
    pub(super) name: String,
    connections: AtomicUsize,
    operations: Mutex<Vec<Operation>>,
}

pub(super) struct Connection {
    pub(super) client: Client,
    trial: Arc<Trial>,
    number: usize,
    node: usize,
}

impl Trial {
    pub(super) fn new(model: Arc<Model>, name: String) -> Arc<Self> {
        Arc::new(Self { model, name, connections: AtomicUsize::new(0), operations: Mutex::default() })
    }

    pub(super) fn model(&self) -> &Model {
        &self.model
    }

    pub(super) fn environment(&self) -> &Environment {
        &self.model.environment
    }

    /// A random node; `None` while none runs.
    pub(super) fn any_node(&self, rng: &mut SeededRng) -> Option<usize> {
        let running = self.environment().cluster.running();
        if running.is_empty() { None } else { Some(rng.pick(&running)) }
    }

    pub(super) fn is_healthy(&self) -> bool {
        self.environment().is_healthy
    }

    /// A connection with the read quorum of the workload.
    pub(super) async fn connect(self: &Arc<Self>, node: usize) -> Option<Connection> {
        self.connect_with(node, self.model().workload.read_quorum()).await
    }

    pub(super) async fn connect_anywhere(self: &Arc<Self>, rng: &mut SeededRng) -> Option<Connection> {
        self.connect(self.any_node(rng)?).await
    }

    async fn connect_with(self: &Arc<Self>, node: usize, read_quorum: u16) -> Option<Connection> {
        let cluster = &self.environment().cluster;
        let number = self.connections.fetch_add(1, Ordering::Relaxed);
        let mut connection = Connection { client: cluster.connect(node), trial: Arc::clone(self), number, node };
        if cluster.config.effective_read_quorum() < read_quorum.min(cluster.config.replication_factor) {
            connection.prepare(&format!("QUORUM READ {read_quorum}")).await?;
        }
        Some(connection)
    }

    /// Reads with R = 2 after the last fault, once the replicas are equal.
    pub(super) async fn read_finally(self: &Arc<Self>, read: &Command) -> Result<Reply, Violation> {
        let cluster = &self.environment().cluster;
        let key = read.keys()[0];
        equality::until_equal(cluster, &[key.to_owned()]).await?;
        let reply = async { self.connect_with(cluster.replicas_of(key)[0], 2).await?.call(read).await };
        reply.await.ok_or_else(|| self.violation("a read fails although all is well", &read.to_string()))
    }

    /// The operations that have ended, in the order in which they were sent.
    pub(super) fn operations(&self) -> Vec<Operation> {
        let mut operations = self.operations.lock().unwrap().clone();
        operations.sort_by_key(|operation| operation.sent.event);
        operations
    }

    /// Lets the seed fail.
    pub(super) fn fail(&self, check: &str, detail: &str) {
        self.model().first_violation.get_or_init(|| self.violation(check, detail));
    }

    pub(super) fn violation(&self, check: &str, detail: &str) -> Violation {
        let lines: Vec<String> = self.operations().iter().map(Operation::to_string).collect();
        self.with_context(&format!("{check}:\n{detail}\n{}", lines.join("\n")))
    }

    /// Adds the scenario and the replicas of the keys that a violation names.
    pub(super) fn with_context(&self, violation: &str) -> Violation {
        let operations = self.operations();
        let mut keys: Vec<&str> = operations.iter().flat_map(|operation| operation.command.keys()).collect();
        keys.retain(|key| violation.contains(key));
        keys.sort_unstable();
        keys.dedup();
        let Environment { cluster, description, .. } = self.environment();
        let places: Vec<_> = keys.iter().map(|key| format!("{key} is on {:?}", cluster.replicas_of(key))).collect();
        format!("{violation}\n{}\ntrial {} of {description}", places.join(", "), self.name)
    }
}

impl Connection {
    /// Sends a request about the connection itself. Returns `None` if that is closed.
    pub(super) async fn prepare(&mut self, request: &str) -> Option<()> {
        self.send(request);
        let reply = self.frame().await;
        if reply.as_ref().map_or(self.trial.is_healthy(), |reply| reply.starts_with('-')) {
            self.trial.fail("a connection cannot be prepared", &format!("{request}: {reply:?}"));
        }
        reply.map(drop)
    }

    /// The reply to a command, unless it has met a fault.
    pub(super) async fn call(&mut self, command: &Command) -> Option<Reply> {
        match self.pipeline(std::slice::from_ref(command)).await.remove(0) {
            Outcome::Replied(reply) => Some(reply),
            Outcome::Refused(_) | Outcome::Unknown(_) => None,
        }
    }

    pub(super) async fn pipeline(&mut self, commands: &[Command]) -> Vec<Outcome> {
        let texts: Vec<String> = commands.iter().map(Command::to_string).collect();
        let sent = self.log(&format!("sends {}", texts.join("; ")));
        let requests = commands.iter().flat_map(Command::requests);
        self.client.send(&requests.map(|request| request.replace(LONG, PADDING)).collect::<Vec<_>>());
        let mut outcomes = Vec::new();
        for command in commands {
            outcomes.push(self.receive(command.clone(), sent).await);
        }
        outcomes
    }

    /// Sends a request that the search for an order does not know.
    pub(super) fn send(&mut self, request: &str) {
        self.log(&format!("sends {request}"));
        self.client.send(&[request]);
    }

    /// The reply to such a request.
    pub(super) async fn reply(&mut self) -> Option<String> {
        let reply = self.frame().await;
        self.log(&format!("gets {reply:?}"));
        reply
    }

    /// The next message or invalidation, on one line.
    pub(super) async fn push(&mut self) -> Option<String> {
        let push = self.client.push().await?.replace("\r\n", " ");
        self.log(&format!("is told {push}"));
        Some(push)
    }

    async fn receive(&mut self, command: Command, sent: Moment) -> Outcome {
        let mut frame = None;
        for _ in command.requests() {
            frame = self.frame().await;
        }
        let outcome = Outcome::of(frame.map(|frame| frame.replace(PADDING, LONG)).as_deref());
        let ended = self.log(&format!("gets {command} = {outcome}"));
        let operation =
            Operation { connection: self.number, node: self.node, command, outcome: outcome.clone(), sent, ended };
        if self.trial.is_healthy() && !operation.has_reply() {
            self.trial.fail("a healthy cluster has replied with an error", &format!("{operation}\nafter"));
        }
        self.trial.operations.lock().unwrap().push(operation);
        outcome
    }

    async fn frame(&mut self) -> Option<String> {
        let frame = timeout(REPLY_TIMEOUT, self.client.reply()).await;
        frame.unwrap_or_else(|_| panic!("{}: connection {} never gets a reply", self.trial.name, self.number))
    }

    fn log(&self, line: &str) -> Moment {
        let history = &self.trial.environment().history;
        let event = history.log_event(format!("{}: {self} {line}", self.trial.name));
        Moment { event, millis: history.millis(event) }
    }
}

impl fmt::Display for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "connection {} at node {}", self.number, self.node)
    }
}
