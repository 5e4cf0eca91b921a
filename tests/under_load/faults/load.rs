//! Clients that write, overwrite, delete and read while nodes fail, and know what must be there afterwards.
//!
//! Each client has keys of its own, one generation after the other, so its last reply about a key says what must be read. Values
//! are numbers that only grow: a smaller one in a read means that a write was lost or an old value came back.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, AsyncTypedCommands, Client, RedisError, RedisResult};
use tokio::task::JoinHandle;

use crate::harness::{TIMEOUT, poll};

/// How long a client waits for the reply of a node with a fault before it asks another one.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(4);
/// Keys of a generation.
const KEYS: usize = 20;
/// Generations before the first is written again. This bounds what has to be read back.
const GENERATIONS: usize = 300;
/// How often each key of a generation is written.
const WRITES_PER_KEY: usize = 3;
/// A client's pause after a failure.
const PAUSE: Duration = Duration::from_millis(20);

/// When a request was made.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FaultPhase {
    Before,
    During,
    After,
}

/// State that the test shares with its clients.
pub(crate) struct LoadControl {
    ports: Vec<u16>,
    /// Whether reads have a quorum: each must return what was acknowledged last.
    has_read_quorum: bool,
    is_over: AtomicBool,
    phase: AtomicUsize,
    served: AtomicUsize,
    /// Nodes that are dead, hang, or cannot reach a write quorum: their clients' requests may fail.
    may_fail: Vec<AtomicBool>,
    /// How often failures were allowed, for requests that began before and ended after.
    fault_counts: Vec<AtomicUsize>,
}

impl LoadControl {
    fn phase(&self) -> usize {
        self.phase.load(Ordering::Acquire)
    }

    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }

    fn may_fail(&self, node: usize) -> bool {
        self.may_fail[node].load(Ordering::Acquire)
    }

    fn fault_count(&self, node: usize) -> usize {
        self.fault_counts[node].load(Ordering::Acquire)
    }
}

/// A write or delete of unknown outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct UncertainWrite {
    value: Option<usize>,
    /// Whether its node may still apply it, even after later writes of the same client.
    may_come_late: bool,
}

/// A key, and what a read of it may return.
#[derive(Debug)]
pub(crate) struct KeyModel {
    pub(crate) key: String,
    /// What was acknowledged last; `None`: deleted, or never written.
    pub(crate) acknowledged: Option<usize>,
    uncertain: Vec<UncertainWrite>,
}

impl KeyModel {
    fn new(key: String) -> Self {
        Self { key, acknowledged: None, uncertain: Vec::new() }
    }

    fn acknowledge(&mut self, value: Option<usize>) {
        self.acknowledged = value;
        self.uncertain.retain(|write| write.may_come_late);
    }

    /// Whether a read may return `value`: if so, nothing was lost and nothing came back.
    pub(crate) fn allows(&self, value: Option<usize>) -> bool {
        value == self.acknowledged || self.uncertain.iter().any(|write| write.value == value)
    }
}

/// One client, and what it has recorded.
pub(crate) struct FaultClient {
    client: usize,
    preferred_node: usize,
    written: usize,
    pub(crate) keys: Vec<KeyModel>,
    /// Microseconds that the requests to living nodes took, failed or not, by phase.
    pub(crate) latencies: [Vec<u32>; 3],
    /// Failures at nodes that were dead, hung or cut off.
    pub(crate) allowed_failures: usize,
    /// Failures at living nodes while a write quorum was within reach: there must be none.
    pub(crate) failures: Vec<String>,
    /// Reads that returned a wrong value.
    pub(crate) wrong_reads: Vec<String>,
}

/// All clients.
pub(crate) struct FaultLoad {
    pub(crate) control: Arc<LoadControl>,
    clients: Vec<JoinHandle<FaultClient>>,
}

impl FaultLoad {
    /// Starts `clients_per_node` clients of each node.
    pub(crate) fn start(ports: &[u16], clients_per_node: usize, has_read_quorum: bool) -> Self {
        let control = Arc::new(LoadControl {
            ports: ports.to_vec(),
            has_read_quorum,
            is_over: AtomicBool::new(false),
            phase: AtomicUsize::new(FaultPhase::Before as usize),
            served: AtomicUsize::new(0),
            may_fail: ports.iter().map(|_| AtomicBool::new(false)).collect(),
            fault_counts: ports.iter().map(|_| AtomicUsize::new(0)).collect(),
        });
        let new_client = |client| FaultClient::new(client, client % ports.len());
        let clients = (0..ports.len() * clients_per_node)
            .map(|client| tokio::spawn(new_client(client).run(Arc::clone(&control))));
        Self { clients: clients.collect(), control }
    }

    pub(crate) fn set_phase(&self, phase: FaultPhase) {
        self.control.phase.store(phase as usize, Ordering::Release);
    }

    /// Allows requests to this node to fail from now on. Its clients stay connected as long as it answers.
    pub(crate) fn allow_failures(&self, node: usize) {
        self.control.fault_counts[node].fetch_add(1, Ordering::AcqRel);
        self.control.may_fail[node].store(true, Ordering::Release);
    }

    /// Requests to this node must succeed again. Its clients return to it.
    pub(crate) fn forbid_failures(&self, node: usize) {
        self.control.may_fail[node].store(false, Ordering::Release);
    }

    /// Waits until all clients together have been served `count` more requests.
    pub(crate) fn run_for(&self, count: usize) {
        let until = self.control.served.load(Ordering::Acquire) + count;
        poll("the clients are served", TIMEOUT, || {
            (self.control.served.load(Ordering::Acquire) >= until).then_some(())
        });
    }

    pub(crate) async fn end(self) -> Vec<FaultClient> {
        self.control.is_over.store(true, Ordering::Release);
        let mut clients = Vec::new();
        for client in self.clients {
            clients.push(client.await.expect("a client does not panic"));
        }
        clients
    }
}

/// A connection, with the index of its node.
struct NodeConnection {
    node: usize,
    connection: MultiplexedConnection,
}

impl NodeConnection {
    async fn open(ports: &[u16], node: usize) -> RedisResult<Self> {
        Ok(Self { node, connection: connect_with(ports[node], TIMEOUT).await? })
    }
}

/// A connection that gives up on a reply after [`REPLY_TIMEOUT`].
pub(crate) async fn connect(port: u16) -> RedisResult<MultiplexedConnection> {
    connect_with(port, REPLY_TIMEOUT).await
}

/// A connection that gives up on a reply after this time.
pub(crate) async fn connect_with(port: u16, reply_timeout: Duration) -> RedisResult<MultiplexedConnection> {
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(REPLY_TIMEOUT))
        .set_response_timeout(Some(reply_timeout));
    let client = Client::open(format!("redis://127.0.0.1:{port}"))?;
    client.get_multiplexed_async_connection_with_config(&config).await
}

impl FaultClient {
    fn new(client: usize, preferred_node: usize) -> Self {
        Self {
            client,
            preferred_node,
            written: 0,
            keys: Vec::new(),
            latencies: Default::default(),
            allowed_failures: 0,
            failures: Vec::new(),
            wrong_reads: Vec::new(),
        }
    }

    async fn run(mut self, control: Arc<LoadControl>) -> Self {
        let mut session = None;
        let mut generation = 0;
        while !control.is_over() {
            let first = generation * KEYS;
            if first == self.keys.len() {
                let key = |number| format!("{}:{generation}:{number}", self.client);
                self.keys.extend((0..KEYS).map(|number| KeyModel::new(key(number))));
            }
            for step in 0..KEYS * WRITES_PER_KEY {
                self.write(&control, &mut session, first + step % KEYS).await;
            }
            // Half of the keys are deleted, and half of those are written again.
            for number in 0..KEYS {
                if number % 2 == 0 {
                    self.set(&control, &mut session, first + number, None).await;
                }
                if number % 4 == 0 {
                    self.write(&control, &mut session, first + number).await;
                }
                self.read(&control, &mut session, first + number).await;
            }
            generation = (generation + 1) % GENERATIONS;
        }
        self
    }

    async fn write(&mut self, control: &LoadControl, session: &mut Option<NodeConnection>, key: usize) {
        self.written += 1;
        self.set(control, session, key, Some(self.written)).await;
    }

    /// Writes or deletes a key, once. For every other key, the same pipeline reads it and must return what it has written.
    async fn set(
        &mut self,
        control: &LoadControl,
        session: &mut Option<NodeConnection>,
        key: usize,
        value: Option<usize>,
    ) {
        let name = self.keys[key].key.clone();
        let result = self.request(control, session, async |connection| match value {
            Some(number) if key.is_multiple_of(2) => {
                let mut pipeline = redis::pipe();
                let (read,) = pipeline.set(&name, number).ignore().get(&name).query_async(connection).await?;
                Ok(read)
            }
            Some(number) => connection.set(name, number).await.map(|()| Some(number)),
            None => connection.del(name).await.map(|_| None),
        });
        let result = result.await;
        let model = &mut self.keys[key];
        match result {
            Some(Ok(read)) => {
                if read != value {
                    self.wrong_reads.push(format!("read {read:?} behind the write of {value:?}: {model:?}"));
                }
                model.acknowledge(value);
            }
            // Nothing was written, or the write was reverted: its value must never be read.
            Some(Err(error)) if error.code() == Some("NOQUORUM") => {}
            // A node that hangs may apply the write when it continues; one whose connection broke is dead.
            Some(Err(error)) => model.uncertain.push(UncertainWrite { value, may_come_late: error.is_timeout() }),
            None => {}
        }
    }

    async fn read(&mut self, control: &LoadControl, session: &mut Option<NodeConnection>, key: usize) {
        let name = self.keys[key].key.clone();
        let result = self.request(control, session, async |connection| connection.get(name).await).await;
        let Some(Ok(read)) = result else { return };
        let value = read.map(|text| text.parse().expect("only numbers are written"));
        if control.has_read_quorum && !self.keys[key].allows(value) {
            self.wrong_reads.push(format!("read {value:?} of {:?}", self.keys[key]));
        }
    }

    /// Sends a request to the preferred node, or to the next one within reach. `None` if it could not be sent.
    async fn request<T>(
        &mut self,
        control: &LoadControl,
        session: &mut Option<NodeConnection>,
        ask: impl AsyncFnOnce(&mut MultiplexedConnection) -> RedisResult<T>,
    ) -> Option<RedisResult<T>> {
        self.choose_node(control, session).await;
        let Some(NodeConnection { node, connection }) = session else {
            tokio::time::sleep(PAUSE).await;
            return None;
        };
        let node = *node;
        let (was_allowed, faults_before) = (control.may_fail(node), control.fault_count(node));
        let phase = control.phase();
        let began = Instant::now();
        let give_up = async {
            tokio::time::sleep(REPLY_TIMEOUT).await;
            while !control.may_fail(node) {
                tokio::time::sleep(PAUSE).await;
            }
        };
        let result = tokio::select! {
            result = ask(connection) => result,
            () = give_up => Err(std::io::Error::from(std::io::ErrorKind::TimedOut).into()),
        };
        let took = began.elapsed();
        if was_allowed || control.may_fail(node) || control.fault_count(node) > faults_before {
            if result.is_err() {
                self.allowed_failures += 1;
                tokio::time::sleep(PAUSE).await;
            }
        } else {
            self.record_healthy(&result, node, phase, took);
        }
        match &result {
            Ok(_) => drop(control.served.fetch_add(1, Ordering::AcqRel)),
            Err(error) if is_disconnect(error) => *session = None,
            Err(_) => {}
        }
        Some(result)
    }

    /// Records a request to a node that is alive and can reach a write quorum, so it must not fail.
    fn record_healthy<T>(&mut self, result: &RedisResult<T>, node: usize, phase: usize, took: Duration) {
        self.latencies[phase].push(u32::try_from(took.as_micros()).unwrap_or(u32::MAX));
        if let Err(error) = result {
            self.failures.push(format!("node-{} after {took:?}: {error}", node + 1));
        }
    }

    /// Connects to the preferred node, or to the next one while that may fail. Another node is kept until the preferred one
    /// serves again.
    async fn choose_node(&self, control: &LoadControl, session: &mut Option<NodeConnection>) {
        let stays = session
            .as_ref()
            .is_some_and(|session| session.node == self.preferred_node || control.may_fail(self.preferred_node));
        if stays {
            return;
        }
        let nodes = control.ports.len();
        let wanted = (0..nodes).map(|step| (self.preferred_node + step) % nodes).find(|&node| !control.may_fail(node));
        *session = NodeConnection::open(&control.ports, wanted.unwrap_or(self.preferred_node)).await.ok();
    }
}

/// Whether the connection cannot be used any more.
pub(crate) fn is_disconnect(error: &RedisError) -> bool {
    error.is_io_error() || error.is_timeout() || error.is_connection_dropped()
}
