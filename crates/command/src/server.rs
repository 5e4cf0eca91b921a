//! The parts of a node that commands work with.

use std::hash::BuildHasher;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};

use ringkv_base::config::{ClientView, NodeConfig, ServerConfig};
use ringkv_base::time::UnixMs;
use ringkv_base::tls::Tls;
use ringkv_base::util::script_digest::ScriptDigest;
use ringkv_cluster::coordinator::{ConsistentHashingKvStore, Executor, UpdateEngine};
use ringkv_cluster::node::Node;
use ringkv_cluster::replica::Replica;
use ringkv_lua::ScriptCache;
use ringkv_peer::NodeCommunicator;
use tokio_util::sync::CancellationToken;

use super::admin::report_exchange::ReportExchange;
use crate::admin::acl::Users;
use crate::admin::client::pause::Pause;
use crate::admin::client::registry::Clients;
use crate::admin::config::runtime_config::RuntimeConfig;
use crate::admin::metrics::{Metrics, Statistics};
use crate::request::internal::rejected_peers::RejectedPeers;
use crate::services::capture::OpenCaptures;
use crate::services::pubsub::barrier::Barriers;
use crate::services::scripting::functions::Libraries;
use crate::services::search::indexes::Indexes;

/// One node, from a command's point of view.
pub struct Server {
    /// Reads and writes the keys of the whole cluster.
    pub coordinator: Arc<ConsistentHashingKvStore>,
    /// This node's subscriptions, memory, disk and membership.
    pub node: Arc<Node>,
    /// Carries out the commands that read and write in one step.
    pub updates: Arc<UpdateEngine>,
    /// This node's own copies of keys.
    pub replica: Arc<Replica>,
    /// Its name and addresses.
    pub node_config: NodeConfig,
    /// The settings that each node has for itself.
    pub settings: ServerConfig,
    /// Those of them that can change at run time.
    pub runtime_config: RuntimeConfig,
    /// The file that describes the cluster, as an absolute path; `None` for a node without one.
    pub(crate) config_file: Option<PathBuf>,
    /// The certificates, if the node has a TLS port.
    pub tls: Option<Arc<Tls>>,
    /// The connected clients.
    pub clients: Clients,
    /// The pause of the clients (CLIENT PAUSE).
    pub pause: Pause,
    /// Cancelled when the node begins to stop. SHUTDOWN cancels it to make the owner of the node stop it.
    pub shutdown: CancellationToken,
    /// Recently refused handshakes, for the log.
    pub(crate) rejected_peers: RejectedPeers,
    /// Answers the reports of peers for the Sentinel port. Set when the node starts.
    pub sentinel: OnceLock<Weak<dyn ReportExchange>>,
    /// Counters for INFO.
    pub statistics: Statistics,
    /// The scripts that this node knows.
    pub(crate) scripts: ScriptCache,
    /// The libraries of functions.
    pub libraries: Arc<Libraries>,
    /// The waits of scripts for writes in flight.
    pub(crate) barriers: Barriers,
    /// What this node keeps for backups and exports.
    pub(super) captures: OpenCaptures,
    /// The free space for its directory, as it was last measured.
    pub free_disk_bytes: parking_lot::Mutex<Option<u64>>,
    /// The search indexes.
    pub(super) indexes: Arc<Indexes>,
    /// Metrics of the commands.
    pub metrics: Metrics,
    /// When the process started.
    pub started_at: UnixMs,
    /// 40 hexadecimal digits, different for each process.
    pub run_id: String,
    /// The TCP port that clients connect to.
    pub port: u16,
}

/// What a [`Server`] is started with. Each field becomes the one of the same name.
#[expect(missing_docs, reason = "the fields are described there")]
pub struct ServerOptions {
    pub node_config: NodeConfig,
    pub settings: ServerConfig,
    pub config_file: Option<PathBuf>,
    pub tls: Option<Arc<Tls>>,
    pub port: u16,
}

impl Server {
    /// The server around `node`, without clients and without background work.
    pub fn new(
        node: Arc<Node>,
        peers: Arc<dyn NodeCommunicator>,
        executor: Arc<dyn Executor>,
        runtime_config: RuntimeConfig,
        options: ServerOptions,
    ) -> Self {
        let ServerOptions { node_config, settings, config_file, tls, port } = options;
        node.limit_working_memory();
        let coordinator = Arc::new(ConsistentHashingKvStore::new(Arc::clone(&node), peers));
        let scripts = ScriptCache::new(&coordinator.replica.working_memory);
        Self {
            replica: Arc::clone(&node.replica),
            updates: Arc::new(UpdateEngine::new(Arc::clone(&coordinator), executor)),
            indexes: Arc::new(Indexes::new(Arc::clone(&coordinator))),
            coordinator,
            started_at: node.replica.machine_time(),
            run_id: run_id(&node.replica),
            clients: Clients::new(node.replica.number, node.replica.working_memory.clone()),
            node,
            node_config,
            port,
            runtime_config,
            settings,
            config_file,
            tls,
            pause: Pause::default(),
            barriers: Barriers::default(),
            captures: OpenCaptures::default(),
            free_disk_bytes: None.into(),
            shutdown: CancellationToken::new(),
            rejected_peers: RejectedPeers::default(),
            sentinel: OnceLock::new(),
            statistics: Statistics::default(),
            scripts,
            libraries: Arc::default(),
            metrics: Metrics::default(),
        }
    }

    /// The run id that all nodes show in this view, if they look like one server. Clients such as Nchan compare the ids of their
    /// connections. It rests on what handshakes require to be equal, so no restart and no change of members alters it.
    pub fn shared_run_id(&self, view: ClientView) -> Option<String> {
        let Replica { config, topology, .. } = &*self.replica;
        (view == ClientView::Single && topology.members().len() > 1).then(|| {
            ScriptDigest::of(format!("{} {}", config.name, topology.initial().ring.fingerprint()).as_bytes())
                .to_string()
        })
    }

    /// The users that this node knows.
    #[inline]
    #[must_use]
    pub fn users(&self) -> &Arc<Users> {
        &self.runtime_config.users
    }
}

/// The run id of this process: 40 hexadecimal digits, as in Redis.
fn run_id(replica: &Replica) -> String {
    let seed = foldhash::fast::RandomState::default();
    let part = |salt: u64| seed.hash_one((salt, replica.incarnation().get(), std::process::id()));
    format!("{:016x}{:016x}{:08x}", part(0), part(1), part(2) >> 32)
}
