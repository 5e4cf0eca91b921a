//! The node as a process: builds and connects the parts, accepts connections, and shuts down.

mod accept;
mod log;
mod membership;
mod memory;
mod own_address;
mod rates;
mod rebalance;
mod signals;
mod stop;
mod supervisor;
#[cfg(test)]
mod tests;
mod workers;

use std::future::Future;
use std::hash::BuildHasher;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use crate::cli::ServeOptions;
use crate::command::{
    Barriers, Clients, Commands, KillToken, Libraries, LibrariesError, Metrics, Pause, QueryBuffers, RejectedPeers,
    RuntimeConfig, Server, Statistics, UsersError, apply_settings, replicate_functions, replicate_users,
    start_notifications, track_remote_keys, wake_clients,
};
use crate::config::{DiskConfig, ServerConfig};
use crate::coordinator::{ConsistentHashingKvStore, UpdateEngine, run_eviction, run_field_expiry};
use crate::disk::{LockedDirectory, OpenError, Writer, warn_of_redis_files};
use crate::http;
use crate::node::addresses::announce::Announcer;
use crate::node::history::cluster_id;
use crate::node::{self, DiskThread, Node, SecretFileError, janitor};
use crate::peer::{LinkOptions, LocalNode, RespCommunicator};
use crate::replica::Replica;
use crate::ring::NodeNumber;
use crate::script::ScriptCache;
use crate::task;
use crate::time::WallClock;
use crate::tls::{Tls, TlsError};
use crate::topology::TopologyFile;

use accept::{Listeners, SentinelPort};
use signals::{IgnoredSignals, StopSignals};
use supervisor::Supervisor;
use workers::Workers;

/// Why the node could not start or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The address cannot be bound: taken, or not of this machine.
    #[error("cannot listen on {address}: {source}; {advice}")]
    Bind {
        /// The address as configured.
        address: String,
        /// The error of the system.
        source: std::io::Error,
        /// What to do about it.
        advice: &'static str,
    },
    /// A member runs a release that this one does not talk to.
    #[error("not started, and the directory is unchanged: {0}")]
    Member(#[from] crate::peer::HandshakeError),
    /// The certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The users cannot be loaded.
    #[error(transparent)]
    Users(#[from] UsersError),
    /// The libraries of functions cannot be loaded.
    #[error(transparent)]
    Libraries(#[from] LibrariesError),
    /// The secret in the node's directory cannot be loaded.
    #[error(transparent)]
    Secret(#[from] SecretFileError),
    /// The node's directory cannot be used.
    #[error("cannot use the directory {}: {source}", dir.display())]
    Directory {
        /// The directory.
        dir: PathBuf,
        /// Why not.
        source: Box<OpenError>,
    },
    /// The topology in the node's directory cannot be used.
    #[error("{0}")]
    Topology(String),
    /// The node has stopped without the snapshot that it should have written.
    #[error("stopped without saving: {0}")]
    NotSaved(String),
    /// The log filter is invalid.
    #[error("cannot understand the log filter '{filter}': {reason}")]
    LogFilter {
        /// The filter as given.
        filter: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The runtime or the signal handlers could not be set up.
    #[error("cannot set up the process: {0}")]
    Setup(#[from] std::io::Error),
}

/// Serves one node until SIGTERM, SIGINT or SHUTDOWN, then ends within a few seconds.
///
/// # Errors
/// [`ServeError`] if it cannot start.
pub fn run(options: ServeOptions) -> Result<(), ServeError> {
    // Dropped last, so that the last log lines are written.
    let _log = log::start(options.log.as_deref())?;
    memory::disable_huge_pages();
    // More threads are started when there is work for them.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(async {
        // The handlers come first: a signal that arrives during the start stops the node in order, too.
        let stop = StopSignals::new()?;
        tokio::spawn(task::boxed(IgnoredSignals::new()?.log()));
        let supervisor = Supervisor::new(options.server.supervised);
        let node = RunningNode::start(options).await?;
        tokio::select! {
            () = stop.received() => {}
            () = supervisor.report(&node.server) => {}
            () = membership::until_left(&node.server) => {}
            () = node.server.shutdown.cancelled() => tracing::info!("stopping"),
        }
        supervisor.report_stop();
        node.stop().await.map_or(Ok(()), Err)
    });
    // Background work on the blocking pool (freeing flushed records) need not be waited for.
    runtime.shutdown_background();
    result
}

/// A running node.
pub struct RunningNode {
    /// What all sessions share.
    pub server: Arc<Server>,
    /// The address that it listens on.
    pub address: SocketAddr,
    /// The listener and the sessions. They end first, since running commands still need the links.
    sessions: TaskTracker,
    /// Closes all ports, and the connections to those of HTTP and Sentinel.
    stop_listeners: KillToken,
    stop_sessions: KillToken,
    /// The links and background work, which end last.
    tasks: TaskTracker,
    stop_tasks: CancellationToken,
    /// It ends when nothing changes the store any more.
    disk_thread: Option<DiskThread>,
}

impl RunningNode {
    /// Builds the parts and starts them. Must be called within a runtime.
    ///
    /// # Errors
    /// [`ServeError::Bind`] if the address cannot be bound.
    pub async fn start(options: ServeOptions) -> Result<Self, ServeError> {
        let ServeOptions { cluster, node: index, server: mut settings, config_file, joined, seeds, .. } = options;
        let (mut own, saved) = match joined {
            Some(joined) => (joined.node, Some(joined.topology)),
            None => (cluster.nodes[index.as_usize()].clone(), membership::saved_topology(&cluster, index, &settings)?),
        };
        let tls = settings.tls().map(Tls::new).transpose()?.map(Arc::new);
        if let Some(disk) = settings.disk() {
            let tls = if settings.tls_replication { tls.clone() } else { None };
            crate::peer::check_members(&disk.dir, &cluster, saved.as_ref(), index, tls).await?;
        }
        let runtime_config = RuntimeConfig::new(&settings);
        let listeners = Listeners::of_node(&own, &settings).await?;
        let address = listeners.local_addr()?;
        let http_listener = bind_http(&mut settings).await?;
        let wall = WallClock::System;
        let replica = Replica::new(cluster, index, wall.clone()).with_hint_bytes_max(settings.hint_bytes_max);
        let (local, writer) = restore(replica, saved, settings.disk())?;
        let (replica, local) = (Arc::clone(&local.replica), Arc::new(local));
        // Users and libraries are read only from a directory that has been locked and accepted.
        let has_peers = replica.topology.members().len() > 1;
        runtime_config.users.load(&replica.config, settings.disk().map(|disk| disk.dir).as_deref(), has_peers)?;
        let libraries = Arc::<Libraries>::default();
        settings.disk().map(|disk| libraries.load(&disk.dir)).transpose()?;
        let password_change = password_change(&local, &settings)?;
        local.memory.set_limit(settings.maxmemory);
        own_address::start(&local, &mut own, address, &settings, &seeds)?;
        let link_options = LinkOptions {
            tls: tls.clone().filter(|_| settings.tls_replication),
            users: Some(runtime_config.users.clone()),
            ..LinkOptions::new(replica.config.request_timeout(), wall.clone())
        };
        let peers = Arc::new(communicator(&local, &link_options));
        let directory = settings.disk().map(|disk| disk.dir);
        let announcer = Announcer::new(Arc::clone(&local), peers.clone(), link_options, seeds, directory);
        let disk_thread = writer.map(|writer| DiskThread::spawn(Arc::clone(&local), writer)).transpose()?;
        let coordinator = Arc::new(ConsistentHashingKvStore::new(Arc::clone(&local), peers.clone()));
        let clients = Clients::new(index);
        let server = Arc::new_cyclic(|server| Server {
            replica: Arc::clone(&replica),
            updates: Arc::new(UpdateEngine::new(
                Arc::clone(&coordinator),
                Arc::new(Commands::of_server(Weak::clone(server))),
            )),
            coordinator,
            node: local,
            node_config: own,
            started_at: wall.now(),
            run_id: run_id(&replica),
            port: address.port(),
            runtime_config,
            settings,
            config_file,
            tls,
            clients,
            query_buffers: QueryBuffers::default(),
            pause: Pause::default(),
            barriers: Barriers::default(),
            shutdown: CancellationToken::new(),
            rejected_peers: RejectedPeers::default(),
            sentinel: OnceLock::new(),
            statistics: Statistics::default(),
            scripts: ScriptCache::default(),
            libraries,
            metrics: Metrics::default(),
        });
        server.runtime_config.reserve_open_files(server.coordinator.replica.topology.members().len() - 1)?;
        apply_settings(&server);
        let sentinel_port = SentinelPort::open(&server).await?;
        log_startup(&server, address);
        let node = Self {
            server,
            address,
            sessions: TaskTracker::new(),
            stop_listeners: KillToken::default(),
            stop_sessions: KillToken::default(),
            tasks: TaskTracker::new(),
            stop_tasks: CancellationToken::new(),
            disk_thread,
        };
        peers.start(&node.tasks, &node.stop_tasks);
        node.start_tasks(listeners);
        node.spawn_background(announcer.run());
        if let Some(work) = password_change {
            node.spawn_background(work);
        }
        node.sessions.spawn(task::boxed(sentinel_port.serve(node.stop_listeners.clone())));
        if let Some(listener) = http_listener {
            let server = Arc::clone(&node.server);
            node.sessions.spawn(task::boxed(http::serve(
                server,
                listener,
                node.sessions.clone(),
                node.stop_listeners.clone(),
            )));
        }
        // Testcontainers and other tools wait for these words of Redis, some of them with the star.
        tracing::info!("* Ready to accept connections");
        Ok(node)
    }

    fn start_tasks(&self, listeners: Listeners) {
        let (workers, incoming) = Workers::new(self.server.settings.worker_threads, self.sessions.clone());
        self.spawn_background(start_notifications(&self.server));
        self.spawn_background(replicate_functions(Arc::clone(&self.server)));
        self.spawn_background(incoming.serve());
        let server = Arc::clone(&self.server);
        let (stop, stop_sessions) = (self.stop_listeners.clone(), self.stop_sessions.clone());
        self.sessions.spawn(task::boxed(accept::run(server, listeners, self.sessions.clone(), stop, stop_sessions)));
        let coordinator = &self.server.coordinator;

        self.spawn_background(janitor::run(Arc::clone(&coordinator.node)));
        self.spawn_background(cluster_id::run(Arc::clone(&coordinator.node), Arc::clone(&coordinator.peers)));
        self.spawn_background(wake_clients(Arc::clone(&self.server)));
        self.spawn_background(Arc::clone(&self.server.updates).run());
        self.spawn_background(run_eviction(Arc::clone(&self.server.updates)));
        self.spawn_background(run_field_expiry(Arc::clone(&self.server.updates)));
        let server = Arc::clone(&self.server);
        self.spawn_background(async move { server.coordinator.run_read_repair().await });
        let interval = self.server.settings.anti_entropy_interval();
        let directory = self.server.settings.disk().map(|disk| disk.dir);
        self.spawn_background(node::membership::run(
            Arc::clone(&coordinator.node),
            Arc::clone(&coordinator.peers),
            interval,
            directory,
        ));
        self.spawn_background(membership::reserve_files_for_new_members(Arc::clone(&self.server)));
        self.spawn_background(rates::sample(Arc::clone(&self.server), workers));
        if let Some(tls) = &self.server.tls {
            self.spawn_background(Arc::clone(tls).watch_files());
        }
        self.spawn_background(replicate_users(Arc::clone(&self.server)));
        self.spawn_background(track_remote_keys(Arc::clone(&self.server)));
        self.spawn_background(accept::close_idle(Arc::clone(&self.server)));
    }

    /// Runs `work` until the node stops. A panic is logged, since it would go unnoticed for long.
    fn spawn_background(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.supervise(AbortOnDropHandle::new(tokio::spawn(task::boxed(work))));
    }

    fn supervise(&self, work: AbortOnDropHandle<()>) {
        let stop = self.stop_tasks.clone();
        self.tasks.spawn(task::boxed(async move {
            if let Some(Err(error)) = stop.run_until_cancelled(work).await {
                tracing::error!(%error, "background work has ended, which is a bug; restart this node");
            }
        }));
    }
}

/// The node around `replica`, with what its directory holds, which is locked from now on.
fn restore(
    replica: Replica,
    saved: Option<TopologyFile>,
    disk: Option<DiskConfig>,
) -> Result<(Node, Option<Writer>), ServeError> {
    let (dir, began) = (disk.as_ref().map(|disk| disk.dir.clone()).unwrap_or_default(), Instant::now());
    let refuse = |source| ServeError::Directory { dir: dir.clone(), source: Box::new(source) };
    let directory = match disk {
        Some(config) => Some((Box::new(LockedDirectory::open(&dir).map_err(refuse)?) as _, config)),
        None => None,
    };
    let (node, writer) = Node::restore(replica, saved, directory).map_err(refuse)?;
    if writer.is_some() {
        let keys = node.replica.store.counts().live_keys;
        tracing::info!(dir = %dir.display(), keys, seconds = began.elapsed().as_secs_f64(), "loaded");
        if keys == 0 {
            warn_of_redis_files(&dir, node.replica.topology.name(node.replica.number));
        }
    }
    Ok((node, writer))
}

/// Restores the secret of a node with a directory, and returns the work that follows a change of its password.
fn password_change(
    node: &Arc<Node>,
    settings: &ServerConfig,
) -> Result<Option<impl Future<Output = ()> + use<>>, SecretFileError> {
    let Some(dir) = settings.dir.clone() else { return Ok(None) };
    let kept = node.password_change.restore(&dir, &node.membership.state())?;
    let (node, password) = (Arc::clone(node), settings.requirepass.clone());
    Ok(Some(async move { node.password_change.run(dir, kept, password, || node.membership.state()).await }))
}

/// Opens the HTTP port if there is one, and puts a port that the system has chosen into the setting.
async fn bind_http(settings: &mut ServerConfig) -> Result<Option<TcpListener>, ServeError> {
    let Some(address) = &mut settings.http else { return Ok(None) };
    let advice = "give `http` (--http) a free port and an address of this machine";
    let listener = TcpListener::bind(address.as_str()).await;
    let listener = listener.map_err(|source| ServeError::Bind { address: address.clone(), source, advice })?;
    if let Some(host) = address.strip_suffix(":0") {
        *address = format!("{host}:{}", listener.local_addr()?.port());
    }
    Ok(Some(listener))
}

/// The links to all other nodes.
fn communicator(local: &Arc<Node>, options: &LinkOptions) -> RespCommunicator {
    let replica = &local.replica;
    let others = replica.topology.members().iter().filter(|member| member.number != replica.number);
    let dialled: Vec<(NodeNumber, String)> =
        others.map(|member| (member.number, member.address(options.tls.is_some()).to_owned())).collect();
    let node: Arc<dyn LocalNode> = local.clone();
    RespCommunicator::new(replica.number, dialled, options, &node)
}

/// The run id of this process: 40 hexadecimal digits, as in Redis.
fn run_id(replica: &Replica) -> String {
    let seed = foldhash::fast::RandomState::default();
    let part = |salt: u64| seed.hash_one((salt, replica.incarnation().get(), std::process::id()));
    format!("{:016x}{:016x}{:08x}", part(0), part(1), part(2) >> 32)
}

/// Logs in one line what has started.
fn log_startup(server: &Server, address: SocketAddr) {
    let replica = &server.coordinator.replica;
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        node = %replica.topology.name(replica.number),
        %address,
        http = server.settings.http.as_deref().map(tracing::field::display),
        unixsocket = server.settings.unixsocket.as_ref().map(|path| tracing::field::display(path.display())),
        ring = %replica.topology.ring.fingerprint(),
        threads = server.settings.worker_threads,
        "ringkv started"
    );
}
