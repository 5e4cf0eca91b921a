//! A cluster of real nodes (coordinator, replica, store, catch-up) in one process, on a simulated network with faults.
//!
//! Only the sessions are missing: a test uses a node's coordinator as the commands do. All waits are in tokio's paused time, so a
//! minute of the cluster takes milliseconds, and nothing depends on the speed of the machine.

pub(crate) mod disks;
pub(crate) mod members;
mod reply;
mod setup;
pub(crate) mod transfers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use ringkv::codec::Protocol;
use ringkv::command::{reply_of, run_in_order};
use ringkv::config::{AppendFsync, ClusterConfig};
use ringkv::coordinator::{
    ConsistentHashingKvStore, Operation, OperationKind, QuorumError, Traits, Update, UpdateEngine, run_eviction,
    run_field_expiry,
};
use ringkv::database::Database;
use ringkv::node::history::cluster_id;
use ringkv::node::{Node, janitor, membership};
use ringkv::peer::{
    InMemoryCommunicator, InMemoryNetwork, LinkOptions, LinkState, LocalNode, NodeCommunicator, PeerReply, PeerRequest,
    Release,
};
use ringkv::replica::{FastPaths, HintStatus, Replica};
use ringkv::ring::{NodeNumber, Slot};
use ringkv::time::{SimulatedClock, UnixMs, WallClock};
use ringkv::topology::{Quorum, Topology, TopologyFile};
use ringkv::version::Version;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(crate) use reply::ClientReply;
pub(crate) use setup::Setup;
pub(crate) use transfers::{TOTAL, TRANSFER};

/// What all clocks show when a test begins, before their skew.
pub(crate) const EPOCH_MS: i64 = 1_700_000_000_000;

/// The longest wait for a state that must come.
const TIMEOUT: Duration = Duration::from_mins(2);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// One running process of a node.
#[derive(Clone)]
pub(crate) struct ClusterNode {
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

    pub(crate) fn local(&self) -> &Node {
        &self.coordinator.node
    }

    pub(crate) fn replica(&self) -> &Replica {
        &self.coordinator.replica
    }
}

/// The cluster. Nodes are named by their index.
pub(crate) struct TestCluster {
    pub(crate) network: InMemoryNetwork,
    pub(crate) config: ClusterConfig,
    hint_bytes_max: usize,
    origin: Instant,
    /// The machines' clocks.
    clocks: Vec<SimulatedClock>,
    /// Nodes that know only protocol 5 from their next start on.
    old_release: Mutex<BTreeSet<usize>>,
    fast_paths: FastPaths,
    anti_entropy: Option<Duration>,
    part_keys: &'static [usize],
    nodes: Mutex<Vec<Option<ClusterNode>>>,
    disks: Vec<Arc<disks::TestDisk>>,
    appendfsync: AppendFsync,
    /// The last epoch of each ended process that had a disk.
    saved_states: Mutex<BTreeMap<usize, TopologyFile>>,
}

impl TestCluster {
    pub(crate) fn indices(&self) -> std::ops::Range<usize> {
        0..self.state().next_number.into()
    }

    /// Whether all replicas become equal even if no client reads their keys.
    pub(crate) fn converges(&self) -> bool {
        self.anti_entropy.is_some()
    }

    /// Starts a process of `node` with what its disk holds, in place of the one that ran, if any.
    pub(crate) fn start(&self, node: usize) {
        self.crash(node);
        if self.has_left(node) {
            return;
        }
        let wall = WallClock::Simulated(self.clocks[node].clone());
        let replica = Replica::new(self.config.clone(), index(node), wall);
        let release = if self.is_old_release(node) { Release::Third } else { Release::CURRENT };
        let replica =
            replica.with_hint_bytes_max(self.hint_bytes_max).with_release(release).with_fast_paths(self.fast_paths);
        replica.limits.part_keys.store(self.part_keys[node % self.part_keys.len()], Ordering::Relaxed);
        let local = Arc::new(self.disks[node].open(replica, self.state_at_start(node), self.appendfsync));
        let replica = &local.replica;
        let options = LinkOptions::new(self.config.request_timeout(), replica.wall.clone());
        let others: Vec<NodeNumber> = replica.topology.numbers().collect();
        let linked: Arc<dyn LocalNode> = local.clone();
        let peers = Arc::new(InMemoryCommunicator::new(&self.network, index(node), &others, &options, &linked));
        let died = CancellationToken::new();
        peers.start(&TaskTracker::new(), &died);
        let peers: Arc<dyn NodeCommunicator> = peers;

        spawn_until(&died, janitor::run(Arc::clone(&local)));
        spawn_until(&died, cluster_id::run(Arc::clone(&local), Arc::clone(&peers)));
        spawn_until(&died, membership::run(Arc::clone(&local), Arc::clone(&peers), self.anti_entropy, None));
        let coordinator = Arc::new(ConsistentHashingKvStore::new(local, peers));
        let updates = Arc::new(UpdateEngine::new(Arc::clone(&coordinator), Arc::new(transfers::TestCommands)));
        spawn_until(&died, Arc::clone(&updates).run());
        spawn_until(&died, run_eviction(Arc::clone(&updates)));
        spawn_until(&died, run_field_expiry(Arc::clone(&updates)));
        let reads = Arc::clone(&coordinator);
        spawn_until(&died, async move { reads.run_read_repair().await });
        self.nodes.lock().expect("no test panics with it")[node] = Some(ClusterNode { coordinator, updates, died });
        tokio::spawn(Arc::clone(&self.disks[node]).run(self.node(node)));
    }

    /// Ends the process of `node` like a `kill -9`; its memory is gone.
    pub(crate) fn crash(&self, node: usize) {
        if let Some(gone) = self.nodes.lock().expect("no test panics with it")[node].take() {
            self.network.crash(index(node));
            gone.died.cancel();
            if gone.local().persistence.disk().is_some() {
                self.saved_states.lock().unwrap().insert(node, members::topology_file(gone.local()));
            }
        }
    }

    /// From now on the clock of the machine of `node` is this far off.
    pub(crate) fn set_skew_ms(&self, node: usize, skew_ms: i64) {
        self.clocks[node].set(epoch(skew_ms));
    }

    /// Whether `node` knows only protocol 5 from its next start on.
    pub(crate) fn is_old_release(&self, node: usize) -> bool {
        self.old_release.lock().expect("no test panics with it").contains(&node)
    }

    /// From its next start on `node` is of this release, or knows only protocol 5.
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

    /// Sends a batch to `node` and waits for all its replies.
    pub(crate) async fn batch(&self, node: usize, operations: Vec<Operation>) -> Vec<ClientReply> {
        let died = vec![ClientReply::Died; operations.len()];
        let Some(node) = self.find(node) else { return died };
        let outcomes = node.serve(Box::pin(node.coordinator.start(operations, node.replica().wall.now()).wait())).await;
        outcomes.map_or(died, |outcomes| outcomes.into_iter().map(ClientReply::from).collect())
    }

    /// Sends the only operation of a client to `node`, as a session does: coalesced with those of other clients if it may be.
    pub(crate) async fn single(&self, node: usize, operation: Operation) -> ClientReply {
        let Some(process) = self.find(node) else { return ClientReply::Died };
        if !process.coordinator.may_coalesce(&operation) {
            return self.batch(node, vec![operation]).await.remove(0);
        }
        process
            .serve(Box::pin(process.coordinator.submit(operation)))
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

    /// GET, as the command does it: from the local store if the node may answer alone.
    pub(crate) async fn get(&self, node: usize, key: &str) -> ClientReply {
        self.get_with(node, key, |configured| configured).await
    }

    /// The same on a connection that has just updated the key.
    pub(crate) async fn get_after_update(&self, node: usize, key: &str) -> ClientReply {
        self.get_with(node, key, |configured| configured.after_updates(configured)).await
    }

    /// A read that is passed on has the quorum that `choose` makes of the configured one.
    async fn get_with(&self, node: usize, key: &str, choose: fn(Quorum) -> Quorum) -> ClientReply {
        let Some(process) = self.find(node) else { return ClientReply::Died };
        let coordinator = &process.coordinator;
        let found = |lookup: ringkv::store::Lookup<'_>| {
            lookup.live().and_then(|record| Some(text(record.value()?.as_string()?.to_bytes())))
        };
        let here = coordinator.read_local(slot(key), key.as_bytes(), coordinator.replica.wall.now(), found);
        if let Some(value) = here {
            return process.serve(async { value }).await.map_or(ClientReply::Died, ClientReply::Value);
        }
        let pending = coordinator.start_with(
            choose(coordinator.quorum()),
            vec![read(key)].into(),
            coordinator.replica.wall.now(),
        );
        let outcomes = process.serve(Box::pin(pending.wait())).await;
        outcomes.map_or(ClientReply::Died, |mut outcomes| outcomes.remove(0).into())
    }

    pub(crate) async fn set(&self, node: usize, key: &str, value: &str) -> ClientReply {
        self.single(node, write(key, Some(value))).await
    }

    pub(crate) async fn delete(&self, node: usize, key: &str) -> ClientReply {
        self.single(node, write(key, None)).await
    }

    /// Sends updates, which may be refused, to `node`. Each command is its words with single spaces.
    pub(crate) async fn update_all(&self, node: usize, commands: &[&str]) -> Vec<ClientReply> {
        let node = self.node(node);
        match node.serve(node.update(commands.iter().map(|command| update(command)).collect())).await {
            None => vec![ClientReply::Died; commands.len()],
            Some(replies) => replies.iter().map(|reply| ClientReply::of_update(reply)).collect(),
        }
    }

    pub(crate) async fn update(&self, node: usize, command: &str) -> ClientReply {
        self.update_all(node, &[command]).await.remove(0)
    }

    /// A command that only reads, as a node answers it that may not read its keys alone.
    pub(crate) async fn query(&self, node: usize, command: &str) -> ClientReply {
        let (ClusterNode { coordinator, updates, died }, query) = (self.node(node), update(command));
        let answer = async {
            let reads: Vec<Operation> = query.keys.iter().map(|key| read(&text(key))).collect();
            let outcomes = coordinator.start(reads, coordinator.replica.wall.now()).wait().await;
            ClientReply::of_update(&reply_of(
                updates.answer_queries(coordinator.quorum(), vec![(query, &outcomes)]).await.remove(0),
            ))
        };
        died.run_until_cancelled(answer).await.unwrap_or(ClientReply::Died)
    }

    /// FLUSHALL.
    pub(crate) async fn flush(&self, node: usize) -> ClientReply {
        let Some(node) = self.find(node) else { return ClientReply::Died };
        let Some(flushed) = node.serve(node.coordinator.flush_all()).await else { return ClientReply::Died };
        flushed.map_or_else(ClientReply::from, |()| ClientReply::Done { existed: false })
    }

    /// FLUSHDB.
    pub(crate) async fn flush_database(&self, node: usize, database: u8) -> ClientReply {
        let (Some(node), database) = (self.find(node), Database::new(database.into()).unwrap()) else {
            return ClientReply::Died;
        };
        let Some(flushed) = node.serve(node.coordinator.flush_database(database)).await else {
            return ClientReply::Died;
        };
        flushed.map_or_else(ClientReply::from, |()| ClientReply::Done { existed: false })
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
        let node = self.node(node);
        node.local().serve(index(from), request, None, node.replica().wall.now(), &mut Vec::new());
    }

    /// The replicas of a key, in order.
    pub(crate) fn replicas_of(&self, key: &str) -> Vec<usize> {
        let of = |topology: &Topology| topology.replicas(slot(key)).iter().map(|node| node.as_usize()).collect();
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

/// An update in its words. DEL becomes the update that nodes use for it. GETDEL is proposed like DEL, but its reply tells more.
pub(crate) fn update(command: &str) -> Update {
    let key = command.strip_prefix("DEL ");
    let command = key.map_or_else(|| command.to_owned(), |key| format!("PEXPIREAT {key} 0"));
    let words = command.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
    let order = Update::parse(words, Protocol::Resp2, &transfers::TestCommands).expect("a test's updates are offered");
    if key.is_some() || command.starts_with("GETDEL ") {
        Update { traits: Traits::PROPOSE_LOCALLY, ..order }
    } else {
        order
    }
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

fn spawn_until(died: &CancellationToken, work: impl Future<Output = ()> + Send + 'static) {
    let died = died.clone();
    tokio::spawn(async move { died.run_until_cancelled(work).await });
}
