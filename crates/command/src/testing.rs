//! A node without sockets and without running peers, for tests that dispatch the commands of one client one by one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use ringkv_base::codec::{DecodeLimits, RequestDecoder, Requests};
use ringkv_base::config::{ClusterConfig, NodeConfig, Secret, ServerConfig};
use ringkv_base::ring::{NodeId, NodeNumber, Slot};
use ringkv_base::time::{UnixMs, WallClock};
use ringkv_base::version::Incarnation;
use ringkv_cluster::coordinator::Outcomes;
use ringkv_cluster::node::Node;
use ringkv_cluster::replica::{FastPaths, Replica};
use ringkv_peer::{Exchange, LinkState, LinkStatus, NodeCommunicator, PeerMessage};
use tokio_util::codec::Decoder;

use crate::Commands;

use super::{
    Client, DeferredCommand, DeferredContext, Flow, Invocation, KillToken, RequestBatch, RuntimeConfig, Server,
    ServerOptions, SessionState,
};
use crate::request::dispatch::dispatch;

/// The time of commands, unless a test sets another.
pub(super) const NOW: UnixMs = UnixMs(1_700_000_000_123);
/// The duration of every batch.
pub(super) const BATCH_TIME: Duration = Duration::from_micros(5);
/// The uptime of the node at that time: a day, an hour, a minute and a second.
const UPTIME_MS: u64 = 90_061_000;

/// Links that tests set to up or down. They cannot transfer messages.
#[derive(Debug)]
pub(super) struct Links(Vec<AtomicBool>);

impl Links {
    /// Sets whether the link to `node` is up.
    pub(super) fn set(&self, node: NodeNumber, up: bool) {
        self.0[node.as_usize()].store(up, Ordering::Relaxed);
    }
}

impl NodeCommunicator for Links {
    fn exchange(&self, _: NodeNumber, _: PeerMessage) -> Exchange {
        unreachable!("no command tried here needs a peer")
    }

    fn link_state(&self, to: NodeNumber) -> LinkState {
        if self.0[to.as_usize()].load(Ordering::Relaxed) { LinkState::Up } else { LinkState::Down }
    }

    fn incarnation(&self, _: NodeNumber) -> Incarnation {
        Incarnation::FIRST
    }

    fn status(&self, to: NodeNumber) -> Option<LinkStatus> {
        Some(LinkStatus {
            state: self.link_state(to),
            health: self.health(to),
            age: Duration::from_millis(1500),
            address: format!("127.0.0.1:{}", 7001 + to.0),
            last_error: String::new(),
            requests_in_flight: 3,
            oldest_request_age: None,
            last_reply_age: None,
            clock_offset_ms: -7,
            round_trip: Duration::ZERO,
            recent_round_trip: Duration::ZERO,
        })
    }
}

/// A node and one client of it.
pub(super) struct TestBench {
    pub(super) server: Server,
    pub(super) peers: Arc<Links>,
    pub(super) client: Arc<Client>,
    pub(super) state: SessionState,
    /// The time of its commands, at first [`NOW`].
    pub(super) now: UnixMs,
}

impl TestBench {
    /// A cluster of one node, which serves every command alone.
    pub(super) fn single_node() -> Self {
        Self::new(ClusterConfig::single_node())
    }

    /// The one node of a cluster, bound to `addr`.
    pub(super) fn bound_to(addr: &str) -> Self {
        let mut cluster = ClusterConfig::single_node();
        addr.clone_into(&mut cluster.nodes[0].addr);
        Self::new(cluster)
    }

    /// The first node of a cluster of three with N=3, W=2 and a secret; its links are down.
    pub(super) fn three_nodes() -> Self {
        Self::new(three_nodes())
    }

    fn new(cluster: ClusterConfig) -> Self {
        let peers = Arc::new(Links(cluster.nodes.iter().map(|_| AtomicBool::new(false)).collect()));
        // Otherwise a script or a transaction would have to leave the thread whenever the machine is slow.
        let fast_paths = FastPaths { quick_run_max: Duration::from_mins(1), ..FastPaths::ALL };
        let replica = Replica::new(cluster, NodeNumber(0), WallClock::System).with_fast_paths(fast_paths);
        let server = server_of(replica, Arc::<Links>::clone(&peers));
        let client = connect(&server);
        let state = SessionState::new(&server);
        Self { server, peers, client, state, now: NOW }
    }

    /// Another client that has just connected.
    pub(super) fn connect(&self) -> Arc<Client> {
        connect(&self.server)
    }

    /// The reply to a request in its inline form.
    pub(super) fn ask(&mut self, request: &str) -> String {
        self.ask_with_flow(request).0
    }

    /// The reply to a request in its inline form, even if the command is deferred.
    pub(super) async fn ask_and_wait(&mut self, request: &str) -> String {
        String::from_utf8(self.ask_bytes_and_wait(request).await).expect("a test's answers are text")
    }

    /// As [`Self::ask_and_wait`], for a reply that need not be text.
    pub(super) async fn ask_bytes_and_wait(&mut self, request: &str) -> Vec<u8> {
        let mut batch = RequestBatch::default();
        let flow = self.dispatch(request, &mut batch);
        super::serve_joined(&self.server, &self.client, &mut self.state, &mut batch).await;
        batch.finish(Outcomes::new(), Vec::new());
        batch.timer.finish(BATCH_TIME, &self.server.metrics);
        if let Flow::Defer(command) = flow {
            batch.out.extend(self.run_deferred(*command).await);
        }
        batch.out
    }

    /// The reply to a deferred command.
    pub(super) async fn run_deferred(&mut self, command: DeferredCommand) -> Vec<u8> {
        let (mut batch, quorum) = (RequestBatch::default(), self.state.quorum);
        let Self { server, client, state, .. } = self;
        command.run(DeferredContext { server, client, state, quorum, batch: &mut batch }).await;
        batch.out
    }

    /// The reply to a request in its inline form, which need not be text.
    pub(super) fn ask_bytes(&mut self, request: &str) -> Vec<u8> {
        let mut batch = RequestBatch::default();
        self.dispatch(request, &mut batch);
        batch.finish(Outcomes::new(), Vec::new());
        batch.out
    }

    /// The reply to a request in its inline form, and what the session does next.
    pub(super) fn ask_with_flow(&mut self, request: &str) -> (String, Flow) {
        let mut batch = RequestBatch::default();
        let flow = self.dispatch(request, &mut batch);
        (self.reply_text(batch), flow)
    }

    /// The replies to requests that arrive together and share a batch.
    pub(super) fn ask_pipelined(&mut self, requests: &[&str]) -> String {
        let mut batch = RequestBatch::default();
        for request in requests {
            assert_eq!(self.dispatch(request, &mut batch), Flow::Next, "{request}");
        }
        self.reply_text(batch)
    }

    /// The replies of a batch that needed no peer; it took [`BATCH_TIME`].
    fn reply_text(&self, mut batch: RequestBatch) -> String {
        batch.finish(Outcomes::new(), Vec::new());
        batch.timer.finish(BATCH_TIME, &self.server.metrics);
        String::from_utf8(batch.out).expect("a test's answers are text")
    }

    pub(super) fn dispatch(&mut self, request: &str, batch: &mut RequestBatch) -> Flow {
        self.dispatch_first(&self::request(request), batch)
    }

    /// Dispatches the first of these requests.
    pub(super) fn dispatch_first(&mut self, requests: &Requests, batch: &mut RequestBatch) -> Flow {
        let request = &requests.first();
        let slot = Slot::of_key(request.args().nth(1).unwrap_or_default());
        dispatch(
            &self.server,
            &self.client,
            &mut self.state,
            Invocation { request, slot, resume_at: 0 },
            self.now,
            batch,
        )
    }
}

/// A cluster of three with N=3, W=2 and a secret.
fn three_nodes() -> ClusterConfig {
    let node = |number| NodeConfig {
        id: NodeId::from(format!("node-{number}").as_str()),
        addr: format!("127.0.0.1:700{number}"),
        announce: None,
    };
    ClusterConfig {
        nodes: [1, 2, 3].map(node).into(),
        replication_factor: 3,
        write_quorum: 2,
        secret: Some(Secret::new("between us".to_owned())),
        ..ClusterConfig::single_node()
    }
}

/// The server around a replica, without any background work.
fn server_of(replica: Replica, peers: Arc<dyn NodeCommunicator>) -> Server {
    let node_config = replica.config.nodes[replica.number.as_usize()].clone();
    let node = Arc::new(Node::new(replica));
    let settings = ServerConfig::default();
    let runtime_config = RuntimeConfig::new(&settings);
    let options = ServerOptions { node_config, settings, config_file: None, tls: None, port: 7001 };
    Server {
        started_at: UnixMs(NOW.0 - UPTIME_MS),
        run_id: "0123456789".repeat(4),
        ..Server::new(node, peers, Arc::new(Commands::default()), runtime_config, options)
    }
}

/// Checks the replies to these requests, in order, on a new node without any keys.
pub(super) fn assert_replies(cases: &[(&str, &str)]) {
    let mut bench = TestBench::single_node();
    for (request, answer) in cases {
        assert_eq!(bench.ask(request), *answer, "{request}");
    }
}

/// A request in its inline form.
pub(super) fn request(line: &str) -> Requests {
    let mut input = BytesMut::from(format!("{line}\r\n").as_str());
    let decoded = RequestDecoder::new(DecodeLimits::default()).decode(&mut input);
    decoded.expect("a well-formed request").expect("a whole request")
}

/// Connects a client. Each has its own port, by which tests can distinguish them.
fn connect(server: &Server) -> Arc<Client> {
    let address = format!("127.0.0.1:{}", 50_001 + server.clients.count());
    let local_address = "127.0.0.1:7001".to_owned();
    let stop = KillToken::default();
    server.clients.connect(address, local_address, NOW, usize::MAX, &stop).expect("there is room for every client")
}
