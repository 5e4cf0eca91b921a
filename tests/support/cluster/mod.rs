//! A cluster of whole nodes in one process, on a simulated network with faults.
//!
//! The nodes come from the product's constructor, and clients and peers talk to real sessions. Tests of single rules may also
//! call a node's coordinator or update engine. All waits are in tokio's paused time, so a minute of the cluster takes
//! milliseconds, and nothing depends on the speed of the machine.

pub(crate) mod client;
pub(crate) mod disks;
pub(crate) mod members;
mod refusals;
mod reply;
mod setup;
pub(crate) mod transfers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use ringkv::command::{Commands, Server, ServerOptions, reply_of, run_in_order};
use ringkv::config::{ClusterConfig, DiskConfig, ServerConfig};
use ringkv::coordinator::{
    ConsistentHashingKvStore, Executor, Operation, OperationKind, QuorumError, Update, UpdateEngine,
};
use ringkv::database::Database;
use ringkv::node::Node;
use ringkv::peer::{
    InMemoryNetwork, LinkOptions, LinkState, LocalNode, PeerReply, PeerRequest, Release, RespCommunicator,
    TransactionRequest,
};
use ringkv::replica::{FastPaths, HintStatus, Replica};
use ringkv::ring::{NodeNumber, Slot};
use ringkv::server::{Instance, InstanceOptions};
use ringkv::session::inject_request;
use ringkv::time::{SimulatedClock, UnixMs, WallClock};
use ringkv::topology::{ClusterState, Topology};
use ringkv::version::{Hlc, Version};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(crate) use reply::ClientReply;
pub(crate) use setup::Setup;

/// What all clocks show when a test begins, before their skew.
pub(crate) const EPOCH_MS: i64 = 1_700_000_000_000;

/// The longest wait for a state that must come.
const TIMEOUT: Duration = Duration::from_mins(2);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// One running process of a node.
#[derive(Clone)]
pub(crate) struct ClusterNode {
    instance: Arc<Instance>,
    pub(crate) coordinator: Arc<ConsistentHashingKvStore>,
    pub(crate) updates: Arc<UpdateEngine>,
    /// Cancelled when the process ends.
    died: CancellationToken,
}

impl ClusterNode {
    /// The replies to the updates of one pipeline.
    pub(crate) async fn update(&self, updates: Vec<Update>) -> Vec<Bytes> {
        run_in_order(&self.updates, updates).await.into_iter().map(reply_of).collect()
    }

    pub(crate) fn server(&self) -> Arc<Server> {
        Arc::clone(&self.instance.server)
    }

    pub(crate) fn local(&self) -> &Node {
        &self.coordinator.node
    }

    pub(crate) fn replica(&self) -> &Replica {
        &self.coordinator.replica
    }
}

/// The cluster. Nodes are named by their index.
pub(crate) struct TestCluster {
    pub(crate) quorum_errors: Arc<std::sync::Mutex<Vec<client::QuorumErrorReply>>>,
    pub(crate) network: InMemoryNetwork,
    pub(crate) config: ClusterConfig,
    pub(crate) settings: ServerConfig,
    origin: Instant,
    /// The machines' clocks.
    clocks: Vec<SimulatedClock>,
    /// Nodes that act as the release before this one from their next start on.
    old_release: Mutex<BTreeSet<usize>>,
    fast_paths: FastPaths,
    executor: fn(Commands) -> Arc<dyn Executor>,
    /// The node that refuses the plain writes of its peers from its next start on.
    refusing: Mutex<Option<usize>>,
    part_keys: &'static [usize],
    large_value_bytes: usize,
    allowance_bytes_min: Option<usize>,
    keeps_skews: bool,
    snapshot_part_bytes: u64,
    nodes: Mutex<Vec<Option<ClusterNode>>>,
    disks: Vec<Arc<disks::TestDisk>>,
    disk_config: DiskConfig,
    /// The last epoch of each ended process that had a disk.
    saved_states: Mutex<BTreeMap<usize, Arc<ClusterState>>>,
    stopping: Mutex<Vec<usize>>,
}

/// Otherwise the nodes would run on beside the further clusters of the same test, and make these slow.
impl Drop for TestCluster {
    fn drop(&mut self) {
        for node in self.nodes.get_mut().into_iter().flatten().flatten() {
            node.instance.abort();
            node.died.cancel();
        }
    }
}

impl TestCluster {
    pub(crate) fn indices(&self) -> std::ops::Range<usize> {
        0..self.state().next_number.into()
    }

    /// Whether all replicas become equal even if no client reads their keys.
    pub(crate) fn converges(&self) -> bool {
        self.settings.anti_entropy_interval().is_some()
    }

    /// Starts a process of `node` with what its disk holds, in place of the one that ran, if any.
    pub(crate) fn start(&self, node: usize) {
        self.crash(node);
        if self.has_left(node) {
            return;
        }
        let (instance, writer) = Instance::new(self.options_of(node), |local, _, link_options| {
            let members =
                local.replica.topology.numbers().map(|peer| (peer, format!("in-memory:{}", peer.0))).collect();
            let link_options = LinkOptions { endpoint: Some(self.network.join(index(node))), ..link_options.clone() };
            let local: Arc<dyn LocalNode> = local.clone();
            Ok(RespCommunicator::new(index(node), members, &link_options, &local))
        })
        .unwrap();
        let process = ClusterNode {
            coordinator: Arc::clone(&instance.server.coordinator),
            updates: Arc::clone(&instance.server.updates),
            instance: Arc::new(instance),
            died: CancellationToken::new(),
        };
        process.replica().limits.large_value_bytes.store(self.large_value_bytes, Ordering::Relaxed);
        process.replica().limits.part_keys.store(self.part_keys[node % self.part_keys.len()], Ordering::Relaxed);
        if let Some(bytes) = self.allowance_bytes_min {
            process.local().memory.set_allowance_min(bytes);
        }
        if self.keeps_skews {
            process.replica().tolerate_clock_drift();
        }
        let instance = Arc::downgrade(&process.instance);
        let refuses_writes = *self.refusing.lock().unwrap() == Some(node);
        self.network.listen(index(node), move || {
            let socket = instance.upgrade()?.connect();
            Some(if refuses_writes { refusals::refusing_writes(socket) } else { socket })
        });
        process.instance.start();
        self.disks[node].start(&process, writer, self.snapshot_part_bytes);
        self.nodes.lock().expect("no test panics with it")[node] = Some(process);
    }

    fn options_of(&self, node: usize) -> InstanceOptions {
        InstanceOptions {
            cluster: self.config.clone(),
            number: index(node),
            clock: WallClock::Simulated(self.clocks[node].clone()),
            release: if self.is_old_release(node) { Release::PREVIOUS } else { Release::CURRENT },
            fast_paths: self.fast_paths,
            executor: self.executor,
            joined: self.place_after_joining(node),
            directory: self.disks[node].open(&self.disk_config),
            server: ServerOptions {
                node_config: members::config_of(node),
                settings: self.settings.clone(),
                config_file: None,
                tls: None,
                port: 0,
            },
        }
    }

    /// Stops the process of `node` in order, as SIGTERM does. If the future is dropped, the process ends at once.
    pub(crate) async fn shut_down(&self, node: usize) {
        struct StopOnDrop<'a>(&'a TestCluster, usize);
        impl Drop for StopOnDrop<'_> {
            fn drop(&mut self) {
                self.0.stop(self.1);
                self.0.stopping.lock().unwrap().retain(|&node| node != self.1);
            }
        }
        let _stop = StopOnDrop(self, node);
        self.stopping.lock().unwrap().push(node);
        self.network.listen(index(node), || None);
        self.node(node).instance.stop().await;
    }

    /// Whether `node` is in the middle of [`Self::shut_down`].
    pub(crate) fn is_stopping(&self, node: usize) -> bool {
        self.stopping.lock().unwrap().contains(&node)
    }

    /// From its next start on, no node refuses the plain writes of its peers.
    pub(crate) fn end_refusals(&self) {
        *self.refusing.lock().unwrap() = None;
    }

    /// Ends the process of `node` like a `kill -9`; its memory is gone.
    pub(crate) fn crash(&self, node: usize) {
        if let Some(gone) = self.nodes.lock().expect("no test panics with it")[node].take() {
            self.network.crash(index(node));
            gone.instance.abort();
            gone.died.cancel();
            if gone.local().persistence.disk().is_some() {
                self.saved_states.lock().unwrap().insert(node, gone.local().membership.state());
            }
        }
    }

    /// From now on the clock of the machine of `node` is this far off.
    pub(crate) fn set_skew_ms(&self, node: usize, skew_ms: i64) {
        self.clocks[node].set(epoch(skew_ms));
    }

    /// Whether `node` acts as the release before this one from its next start on.
    pub(crate) fn is_old_release(&self, node: usize) -> bool {
        self.old_release.lock().expect("no test panics with it").contains(&node)
    }

    /// From its next start on `node` is of this release, or of the one before.
    pub(crate) fn set_old_release(&self, node: usize, is_old: bool) {
        let mut earlier = self.old_release.lock().expect("no test panics with it");
        if is_old {
            earlier.insert(node)
        } else {
            earlier.remove(&node)
        };
    }

    pub(crate) fn is_running(&self, node: usize) -> bool {
        self.nodes.lock().expect("no test panics with it")[node].is_some()
    }

    pub(crate) fn find(&self, node: usize) -> Option<ClusterNode> {
        self.nodes.lock().expect("no test panics with it")[node].clone()
    }

    pub(crate) fn node(&self, node: usize) -> ClusterNode {
        self.find(node).expect("it runs")
    }

    pub(crate) fn running(&self) -> Vec<usize> {
        self.indices().filter(|&node| self.is_running(node)).collect()
    }

    /// Gives the coordinator of `node` a batch, and waits for all its replies.
    pub(crate) async fn batch(&self, node: usize, operations: Vec<Operation>) -> Vec<ClientReply> {
        let died = vec![ClientReply::Died; operations.len()];
        let Some(node) = self.find(node) else { return died };
        let outcomes = node.serve(Box::pin(node.coordinator.start(operations, node.replica().wall.now()).wait())).await;
        outcomes.map_or(died, |outcomes| outcomes.into_iter().map(ClientReply::from).collect())
    }

    /// Gives it a single operation, which is coalesced with others if it may be.
    pub(crate) async fn single(&self, node: usize, operation: Operation) -> ClientReply {
        let Some(process) = self.find(node) else { return ClientReply::Died };
        if !process.coordinator.may_coalesce(&operation) {
            return self.batch(node, vec![operation]).await.remove(0);
        }
        process
            .serve(Box::pin(async { process.coordinator.submit(operation).await.0 }))
            .await
            .map_or(ClientReply::Died, ClientReply::from)
    }

    /// Several clients send `node` an operation each, at the same time.
    pub(crate) async fn concurrent(self: &Arc<Self>, node: usize, operations: Vec<Operation>) -> Vec<ClientReply> {
        let ask = |operation| {
            let cluster = Arc::clone(self);
            tokio::spawn(async move { cluster.single(node, operation).await })
        };
        let asked: Vec<_> = operations.into_iter().map(ask).collect();
        let mut replies = Vec::with_capacity(asked.len());
        for reply in asked {
            replies.push(reply.await.expect("nobody who asks panics"));
        }
        replies
    }

    /// A plain write by the coordinator, also where SET would be an update.
    pub(crate) async fn set(&self, node: usize, key: &str, value: &str) -> ClientReply {
        self.single(node, write(key, Some(value))).await
    }

    /// The plain write of a tombstone.
    pub(crate) async fn delete(&self, node: usize, key: &str) -> ClientReply {
        self.single(node, write(key, None)).await
    }

    /// DBSIZE.
    pub(crate) async fn count(&self, node: usize) -> Result<u64, QuorumError> {
        self.node(node).coordinator.count_keys(Database::DEFAULT).await
    }

    /// The version that `node` holds of a key. Does not count as a read.
    pub(crate) fn version_at(&self, node: usize, key: &str) -> Option<Version> {
        self.node(node).replica().store.version_of(slot(key), key.as_bytes())
    }

    /// The hints that `from` keeps for `to`.
    pub(crate) fn hints(&self, from: usize, to: usize) -> HintStatus {
        self.node(from).coordinator.hint_status(index(to))
    }

    /// Waits until no running node has hints for `node`.
    pub(crate) async fn until_hints_delivered(&self, node: usize) {
        self.wait_until("all hints are delivered", |cluster| {
            cluster.running().into_iter().all(|other| other == node || cluster.hints(other, node).count == 0)
        })
        .await;
    }

    /// The value that `node` itself holds of a key. Counts as a read there.
    pub(crate) fn value_at(&self, node: usize, key: &str) -> Option<String> {
        let node = self.node(node);
        let replica = node.replica();
        replica.store.read(slot(key), key.as_bytes(), replica.wall.now(), |lookup| {
            lookup.live().and_then(|record| record.string().map(text))
        })
    }

    /// Hands `node` a request as if it came from the peer `from`, and ignores the reply.
    pub(crate) fn deliver(&self, from: usize, node: usize, request: PeerRequest<'_>) {
        self.ask(from, node, request);
    }

    /// The reply of `node` to such a request.
    #[expect(clippy::needless_pass_by_value, reason = "callers make the request in place")]
    pub(crate) fn ask(&self, from: usize, node: usize, request: PeerRequest<'_>) -> Vec<u8> {
        inject_request(Arc::clone(&self.node(node).instance.server), index(from), &request)
    }

    /// The replicas of a key, in order.
    pub(crate) fn replicas_of(&self, key: &str) -> Vec<usize> {
        self.replicas_of_slot(Slot::of_key(&self.key_of(key)))
    }

    /// The key that the rules for hash tags give a name.
    pub(crate) fn key_of(&self, name: &str) -> Bytes {
        let node = self.running().first().map(|&node| self.node(node));
        let rules = node.as_ref().map_or(&self.config.hash_tags, |node| &node.replica().topology.tagging.rules);
        rules.key_of(ringkv::database::Database::DEFAULT, name.as_bytes())
    }

    pub(crate) fn replicas_of_slot(&self, slot: Slot) -> Vec<usize> {
        let of = |topology: &Topology| topology.replicas(slot).iter().map(|node| node.as_usize()).collect();
        match self.running().first() {
            Some(&node) => of(&self.node(node).replica().topology),
            None => of(&Topology::from_config(&self.config)),
        }
    }

    /// A key whose replicas are these, in order.
    pub(crate) fn key_on(&self, replicas: &[usize]) -> String {
        let ring = self.config.ring();
        (0..100_000)
            .map(|number| format!("key-{number}"))
            .find(|key| ring.preference_list(slot(key)).iter().map(|node| node.as_usize()).eq(replicas.iter().copied()))
            .expect("some key has these replicas")
    }

    /// A key whose replicas are these, in any order.
    pub(crate) fn key_kept_by(&self, nodes: &[usize]) -> String {
        let is_kept_by_all = |key: &String| self.replicas_of(key).iter().all(|node| nodes.contains(node));
        (0..100_000).map(|number| format!("key-{number}")).find(is_kept_by_all).expect("some key has these replicas")
    }

    pub(crate) fn is_linked(&self, from: usize, to: usize) -> bool {
        self.node(from).coordinator.peers.link_state(index(to)) == LinkState::Up
    }

    pub(crate) fn is_syncing(&self, node: usize) -> bool {
        self.node(node).replica().syncing.count() > 0
    }

    /// How long ago the test began.
    pub(crate) fn elapsed_ms(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_millis()).expect("minutes")
    }

    pub(crate) async fn sleep_ms(&self, millis: u64) {
        tokio::time::sleep(Duration::from_millis(millis)).await;
    }

    pub(crate) async fn wait_until(&self, what: &str, is_true: impl Fn(&Self) -> bool) {
        let began = Instant::now();
        while !is_true(self) {
            assert!(began.elapsed() < TIMEOUT, "not within {TIMEOUT:?}: {what}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until all running nodes are linked.
    pub(crate) async fn until_linked(&self) {
        self.wait_until("all running nodes are linked", |cluster| {
            let running = cluster.running();
            running.iter().all(|&from| running.iter().all(|&to| from == to || cluster.is_linked(from, to)))
        })
        .await;
    }

    /// Has all running nodes dial each other now, and not after their random pauses.
    pub(crate) fn dial_all(&self) {
        for from in self.running() {
            self.indices().for_each(|to| self.node(from).coordinator.peers.dial_now(index(to)));
        }
    }

    /// Waits until all running nodes are linked and in sync, and know that of each other.
    pub(crate) async fn until_in_sync(&self) {
        self.until_linked().await;
        self.wait_until("all running nodes have caught up", |cluster| {
            cluster.running().into_iter().all(|node| !cluster.is_syncing(node))
        })
        .await;
        // The heartbeat of an idle link carries the news, every half timeout.
        tokio::time::sleep(self.config.request_timeout()).await;
    }

    /// Waits until all other running nodes have found their links to `node` broken.
    pub(crate) async fn until_unlinked(&self, node: usize) {
        self.wait_until("the node is missed", |cluster| {
            cluster.running().into_iter().all(|other| other == node || !cluster.is_linked(other, node))
        })
        .await;
    }

    /// From now on the messages of `from` to these nodes take so long.
    pub(crate) fn delay(&self, from: usize, to: &[usize], millis: u64) {
        for &to in to {
            self.network.set_delay(index(from), index(to), Duration::from_millis(millis));
        }
    }

    /// A version that `node` could stamp now.
    pub(crate) fn next_version(&self, node: usize) -> Version {
        let node = self.node(node);
        let replica = node.replica();
        Version::new(replica.clock.tick(replica.wall.now()), replica.number, replica.incarnation())
    }

    /// Makes `proposer` that of a key for half a `request_timeout`.
    pub(crate) fn assign(&self, key: &str, proposer: usize) {
        let id = Version::new(Hlc(1), index(proposer), self.node(proposer).replica().incarnation());
        for node in self.running() {
            self.deliver(
                usize::from(node == 0),
                node,
                PeerRequest::Transaction(TransactionRequest::Assign { id, keys: vec![key.as_bytes()] }),
            );
        }
    }

    /// Cuts `node` off from all others.
    pub(crate) fn isolate(&self, node: usize) {
        self.indices().filter(|&other| other != node).for_each(|other| self.network.cut(index(node), index(other)));
    }
}

pub(crate) fn read(key: &str) -> Operation {
    Operation { slot: slot(key), key: bytes(key), kind: OperationKind::Read }
}

/// SET, or DEL without a value.
pub(crate) fn write(key: &str, value: Option<&str>) -> Operation {
    let kind = OperationKind::Write { value: value.map(bytes), expires_at: None };
    Operation { slot: slot(key), key: bytes(key), kind }
}

/// The same operation in another database.
pub(crate) fn in_database(database: u8, operation: Operation) -> Operation {
    Operation { key: Database::new(database.into()).unwrap().qualify(&operation.key), ..operation }
}

/// What a clock that is off by `skew_ms` shows at the beginning.
fn epoch(skew_ms: i64) -> UnixMs {
    UnixMs(u64::try_from(EPOCH_MS + skew_ms).expect("no clock before 1970"))
}

pub(crate) fn index(node: usize) -> NodeNumber {
    NodeNumber(u16::try_from(node).expect("a small cluster"))
}

pub(crate) fn slot(key: &str) -> Slot {
    Slot::of_key(key.as_bytes())
}

pub(crate) fn encoded(reply: &PeerReply) -> Vec<u8> {
    let mut out = Vec::new();
    reply.encode(&mut out);
    out
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn text(value: impl AsRef<[u8]>) -> String {
    String::from_utf8_lossy(value.as_ref()).into_owned()
}
