//! Fixed scenarios for rules of sessions, which the simulated clusters do not have.
//!
//! Their nodes are whole servers with sockets. Each has a runtime of its own, and these take turns on the test's thread.
//! So a mutation reaches all of them, and the test acts between two steps of the protocol.

use std::io::Write as _;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use ringkv::cli::ServeOptions;
use ringkv::config::ServerConfig;
use ringkv::server::RunningNode;
use ringkv::store::StoredRecord;
use ringkv::value::List;
use tokio::runtime::{Builder, Runtime};

use crate::ports::Ports;
use crate::support::cluster::{Setup, index, slot};

const TIMEOUT: Duration = Duration::from_secs(20);

/// Two nodes, both of which have to accept a write.
struct Pair {
    nodes: [(RunningNode, Runtime); 2],
    _ports: Ports,
}

impl Pair {
    fn start() -> Self {
        let (ports, mut cluster) = (Ports::reserve(2), Setup::new(2, (2, 2, 1)).config);
        cluster.request_timeout_ms = 10_000;
        for (node, port) in cluster.nodes.iter_mut().zip(&ports.numbers) {
            node.addr = format!("127.0.0.1:{port}");
        }
        let nodes = [0, 1].map(|number| {
            let (cluster, server) = (cluster.clone(), ServerConfig { worker_threads: 1, ..ServerConfig::default() });
            let options = ServeOptions {
                cluster,
                node: index(number),
                server,
                config_file: None,
                log: None,
                joined: None,
                seeds: Vec::new(),
            };
            let runtime = Builder::new_current_thread().enable_all().build().unwrap();
            (runtime.block_on(RunningNode::start(options)).unwrap(), runtime)
        });
        Self { nodes, _ports: ports }
    }

    /// Lets the nodes take turns until the condition holds for them.
    fn run_until(&self, what: &str, is_true: impl Fn([&RunningNode; 2]) -> bool) -> Result<(), String> {
        let began = Instant::now();
        for (_, runtime) in self.nodes.iter().cycle().take_while(|_| began.elapsed() < TIMEOUT) {
            runtime.block_on(async { tokio::time::sleep(Duration::from_millis(1)).await });
            if is_true(self.nodes.each_ref().map(|(node, _)| node)) {
                return Ok(());
            }
        }
        Err(format!("not within {TIMEOUT:?}: {what}"))
    }

    fn send(&self, node: usize, request: &str) -> TcpStream {
        let mut client = TcpStream::connect(self.nodes[node].0.address).unwrap();
        client.write_all(format!("{request}\r\n").as_bytes()).unwrap();
        client
    }
}

fn job_count(node: &RunningNode) -> usize {
    let replica = &node.server.coordinator.replica;
    replica.store.read(slot("jobs"), b"jobs", replica.wall.now(), |found| {
        List::open(found.live().and_then(StoredRecord::value)).unwrap().len()
    })
}

/// A consumer leaves when one node has popped its element and the other has not.
pub(crate) fn client_leaves_during_its_pop() -> Result<(), String> {
    let pair = Pair::start();
    let is_in_sync = |node: &RunningNode| node.server.coordinator.replica.syncing.count() == 0;
    pair.run_until("the nodes are in sync", |nodes| nodes.into_iter().all(is_in_sync)).unwrap();
    let consumer = pair.send(0, "WAIT 1 0\r\nBLPOP jobs 0");
    pair.run_until("the consumer waits", |[first, _]| first.server.clients.blocked.count() == 1).unwrap();
    let _producer = pair.send(1, "WAIT 1 0\r\nRPUSH jobs a b");
    pair.run_until("the pop has begun", |nodes| nodes.map(job_count).contains(&1)).unwrap();
    drop(consumer);
    pair.run_until("the element is put back", |nodes| nodes.map(job_count) == [2, 2])
}
