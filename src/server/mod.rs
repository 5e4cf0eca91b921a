//! The node as a process: gives an [`Instance`] its ports, its threads and its directory, and stops it on a signal.

mod accept;
mod directory;
mod disk_space;
mod error;
mod instance;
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

use std::net::SocketAddr;
use std::sync::Arc;

use ringkv_base::config::ServerConfig;
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::WallClock;
use ringkv_base::timeouts::NEW_DIRECTORY_PAUSE;
use ringkv_base::tls::Tls;
use ringkv_base::util::task;
use ringkv_cli::ServeOptions;
use ringkv_cluster::disk::warn_of_redis_files;
use ringkv_cluster::node::addresses::announce::Announcer;
use ringkv_cluster::node::{DiskThread, Node};
use ringkv_cluster::replica::FastPaths;
use ringkv_command::{KillToken, PauseScope, Server, ServerOptions};
use ringkv_peer::{LinkOptions, LocalNode, Release, RespCommunicator};
use tokio::net::TcpListener;

use crate::http;
use crate::sentinel::Monitor;

use accept::{Listeners, SentinelPort};
pub use directory::NodeDirectory;
pub use error::ServeError;
pub use instance::{Instance, InstanceOptions};
use signals::{IgnoredSignals, StopSignals};
use supervisor::Supervisor;
use workers::Workers;

/// Serves one node until SIGTERM, SIGINT or SHUTDOWN, then ends within a few seconds.
///
/// # Errors
/// [`ServeError`] if it cannot start.
pub fn run(mut options: ServeOptions) -> Result<(), ServeError> {
    let level = options.server.loglevel.take().map_or_else(log::level_of_environment, Ok)?;
    // Dropped last, so that the last log lines are written.
    let _log = log::start(&level)?;
    options.server.loglevel = Some(level);
    memory::disable_huge_pages();
    // More threads are started when there is work for them.
    let runtime = workers::new_runtime()?;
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
    instance: Instance,
    sentinel: Arc<Monitor>,
    /// Closes the ports for data and HTTP, and the connections to the latter.
    stop_listeners: KillToken,
    /// It ends when nothing changes the store any more.
    disk_thread: Option<DiskThread>,
}

impl RunningNode {
    /// Opens the ports and the directory, and starts an [`Instance`] on them. Must be called within a runtime.
    ///
    /// # Errors
    /// [`ServeError::Bind`] if the address cannot be bound.
    pub async fn start(options: ServeOptions) -> Result<Self, ServeError> {
        let ServeOptions { cluster, node: index, server: mut settings, config_file, joined, seeds } = options;
        let (node_config, joined) = match joined {
            Some(joined) => (joined.node, Some(joined.topology)),
            None => (cluster.nodes[index.as_usize()].clone(), None),
        };
        let tls = settings.tls().map(Tls::new).transpose()?.map(Arc::new);
        let mut listeners = Listeners::of_node(&node_config, &settings).await?;
        let address = listeners.local_addr()?;
        let http_listener = bind_http(&mut settings).await?;
        let options = InstanceOptions {
            cluster,
            number: index,
            clock: WallClock::System,
            release: Release::CURRENT,
            fast_paths: FastPaths::ALL,
            executor: |commands| Arc::new(commands),
            joined,
            directory: settings.disk().map(NodeDirectory::lock).transpose()?,
            server: ServerOptions { node_config, settings, config_file, tls, port: address.port() },
        };
        let (instance, writer) = listeners.while_loading(|| {
            Instance::new(options, |node, options, link_options| {
                own_address::start(node, &mut options.node_config, address, &options.settings, &seeds)?;
                Ok(communicator(node, link_options))
            })
        })??;
        let server = Arc::clone(&instance.server);
        server.replica.store.cold().reads().end_process_at_failure();
        let disk_thread = writer.map(|writer| DiskThread::spawn(Arc::clone(&server.node), writer)).transpose()?;
        server.runtime_config.reserve_open_files(server.replica.topology.members().len() - 1)?;
        let sentinel_port = SentinelPort::open(&server).await?;
        log_startup(&server, address);
        if server.node.history.may_be_founder_with_new_disk() && address.port() != 0 {
            server.pause.begin(PauseScope::All, NEW_DIRECTORY_PAUSE);
        }
        instance.start();
        let sentinel = Arc::clone(&sentinel_port.monitor);
        let node = Self { server, address, instance, sentinel, stop_listeners: KillToken::default(), disk_thread };
        node.start_tasks(seeds);
        node.serve_ports(listeners, sentinel_port, http_listener);
        // Testcontainers and other tools wait for these words of Redis, some of them with the star.
        tracing::info!("* Ready to accept connections");
        Ok(node)
    }

    /// Starts the background work that is about the machine: its threads, open files, certificates and addresses.
    fn start_tasks(&self, seeds: Vec<String>) {
        let Self { server, instance, .. } = self;
        let (workers, incoming) =
            Workers::new(server.settings.worker_threads, instance.sessions.clone(), Arc::clone(&server.node.threads));
        instance.spawn_background(incoming.serve());
        instance.spawn_background(rates::sample(Arc::clone(server), workers));
        instance.spawn_background(membership::reserve_files_for_new_members(Arc::clone(server)));
        if let Some(directory) = &server.settings.dir {
            instance.spawn_background(disk_space::measure(Arc::clone(server), directory.clone()));
        }
        if let Some(tls) = &server.tls {
            instance.spawn_background(Arc::clone(tls).watch_files());
        }
        let announcer = Announcer::new(
            Arc::clone(&server.node),
            Arc::clone(&server.coordinator.peers),
            instance.link_options.clone(),
            seeds,
            server.settings.dir.clone(),
        );
        instance.spawn_background(announcer.run());
    }

    fn serve_ports(&self, listeners: Listeners, sentinel_port: SentinelPort, http_listener: Option<TcpListener>) {
        let Instance { server, sessions, stop_sessions, .. } = &self.instance;
        let stop = &self.stop_listeners;
        let clients = accept::run(Arc::clone(server), listeners, sessions.clone(), stop.clone(), stop_sessions.clone());
        sessions.spawn(task::boxed(clients));
        // It tells the clients where to go while they are being closed.
        sessions.spawn(task::boxed(sentinel_port.serve(stop_sessions.clone())));
        if let Some(listener) = http_listener {
            sessions.spawn(task::boxed(http::serve(Arc::clone(server), listener, sessions.clone(), stop.clone())));
        }
    }

    /// Hands over to another master, closes the ports, stops the [`Instance`] in order, and waits for the disk.
    ///
    /// Returns the error if its data could not be saved.
    pub async fn stop(self) -> Option<ServeError> {
        self.server.shutdown.cancel();
        stop::hand_over(&self.sentinel).await;
        self.stop_listeners.kill();
        self.instance.stop().await;
        let error = match self.disk_thread {
            Some(thread) => thread.stop().await.err(),
            None => None,
        };
        tracing::info!("stopped");
        error.map(ServeError::NotSaved)
    }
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

/// Logs in one line what has started.
fn log_startup(server: &Server, address: SocketAddr) {
    let replica = &server.coordinator.replica;
    if let Some(dir) = &server.settings.dir
        && replica.store.counts().live_keys == 0
    {
        warn_of_redis_files(dir, replica.topology.name(replica.number));
    }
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
