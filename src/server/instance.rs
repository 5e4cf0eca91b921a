//! The one constructor of a node, for the product and for the simulation.
//!
//! It is given all that belongs to a machine: a clock, a directory and a communicator. Its owner passes it connections,
//! and drives the writer of its files.

use std::sync::{Arc, Weak};

use ringkv_base::config::{ClusterConfig, Secret};
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::WallClock;
use ringkv_base::topology::TopologyFile;
use ringkv_base::util::fsync::SmallFiles;
use ringkv_base::util::task;
use ringkv_cluster::coordinator::{
    Executor, Numbering, confirm_slots, run_eviction, run_field_expiry, run_throttle, trim_ledger,
};
use ringkv_cluster::disk::Writer;
use ringkv_cluster::node::history::cluster_id;
use ringkv_cluster::node::repair::LeftIntents;
use ringkv_cluster::node::{Node, janitor, membership, pace, run_cooling};
use ringkv_cluster::replica::{FastPaths, Replica};
use ringkv_command::{
    ClusterPolicy, Commands, KillToken, RuntimeConfig, Server, ServerOptions, apply_settings, evict_clients,
    expire_captures, follow_rules, load_indexes, load_settings, maintain_indexes, replicate_functions,
    replicate_settings, replicate_users, start_notifications, track_remote_keys, wake_clients,
};
use ringkv_peer::{LinkOptions, MemorySocket, NodeCommunicator, Release};
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::accept;
use super::directory::{NodeDirectory, restore};
use super::error::ServeError;
use crate::session;

/// What an [`Instance`] is made of, beside its communicator.
pub struct InstanceOptions {
    /// The configuration that the cluster began with.
    pub cluster: ClusterConfig,
    /// Which of its members this is.
    pub number: NodeNumber,
    /// The machine's clock.
    pub clock: WallClock,
    /// The release that it acts as. Only tests choose an earlier one.
    pub release: Release,
    /// Only tests switch some of these off.
    pub fast_paths: FastPaths,
    /// Makes the executor of updates. Only tests put anything around the commands.
    pub executor: fn(Commands) -> Arc<dyn Executor>,
    /// The place in its cluster of a node that cluster.toml does not name.
    pub joined: Option<TopologyFile>,
    /// Its directory, if it has one.
    pub directory: Option<NodeDirectory>,
    /// Its own name and settings.
    pub server: ServerOptions,
}

/// One run of a node: its parts, its sessions and its background work.
pub struct Instance {
    /// What all sessions share.
    pub server: Arc<Server>,
    pub(super) link_options: LinkOptions,
    small_files: Option<Arc<dyn SmallFiles>>,
    /// The secret that the directory held at the start.
    kept_secret: Option<Secret>,
    /// The listeners and the sessions. They end first, since running commands still need the links.
    pub(super) sessions: TaskTracker,
    pub(super) stop_sessions: KillToken,
    /// The links and the background work, which end last.
    pub(super) tasks: TaskTracker,
    pub(super) stop_tasks: CancellationToken,
}

impl Instance {
    /// Loads the directory and builds the parts. `connect` makes the communicator, and may note in the options where the node
    /// is reached. The caller has to pass the writer to [`Node::write_to_disk`] every few milliseconds.
    ///
    /// # Errors
    /// If a file of the directory cannot be used, or `connect` fails.
    pub fn new<C: NodeCommunicator>(
        options: InstanceOptions,
        connect: impl FnOnce(&Arc<Node>, &mut ServerOptions, &LinkOptions) -> Result<C, ServeError>,
    ) -> Result<(Self, Option<Writer>), ServeError> {
        let InstanceOptions {
            cluster,
            number,
            clock,
            release,
            fast_paths,
            executor,
            joined,
            directory,
            server: mut options,
        } = options;
        let settings = &options.settings;
        let small_files = directory.as_ref().map(|directory| Arc::clone(&directory.small_files));
        let replica = Replica::new(cluster, number, clock.clone())
            .with_release(release)
            .with_fast_paths(fast_paths)
            .with_hint_bytes_max(settings.hint_bytes_max);
        if cfg!(debug_assertions) && std::env::var_os("RINGKV_TEST_COLD").is_some() {
            replica.store.cold().move_at_once();
        }
        if settings.track_idle_time {
            replica.store.track_idle_times(clock.now());
        }
        let (node, writer) = restore(replica, joined, directory, settings)?;
        let node = Arc::new(node);
        node.memory.set_limit(settings.maxmemory);
        node.memory.set_tombstone_bytes_max(settings.tombstone_bytes_max);

        let runtime_config = RuntimeConfig::new(settings);
        let link_options = LinkOptions {
            tls: if settings.tls_replication { options.tls.clone() } else { None },
            users: Some(runtime_config.users.clone()),
            threads: Arc::clone(&node.threads),
            ..LinkOptions::new(node.replica.config.request_timeout(), clock)
        };
        let peers = Arc::new(connect(&node, &mut options, &link_options)?);
        let server = Arc::new_cyclic(|server| {
            let executor = executor(Commands::of_server(Weak::clone(server)));
            Server::new(node, peers, executor, runtime_config, options)
        });
        apply_settings(&server);
        let instance = Self {
            kept_secret: load_small_files(&server, small_files.as_ref())?,
            server,
            link_options,
            small_files,
            sessions: TaskTracker::new(),
            stop_sessions: KillToken::default(),
            tasks: TaskTracker::new(),
            stop_tasks: CancellationToken::new(),
        };
        Ok((instance, writer))
    }

    /// Starts the links and the background work. Call it once, within a runtime.
    pub fn start(&self) {
        let server = || Arc::clone(&self.server);
        let node = || Arc::clone(&self.server.node);
        let peers = || Arc::clone(&self.server.coordinator.peers);
        let updates = || Arc::clone(&self.server.updates);
        self.spawn_background(self.left_intents().drop_ended());
        peers().start(&self.tasks, &self.stop_tasks);
        self.spawn_background(start_notifications(&self.server));
        let publisher = Arc::clone(&self.server.coordinator);
        self.spawn_background(async move { Numbering(&publisher).run().await });
        self.spawn_background(replicate_functions(server()));
        self.spawn_background(replicate_users(server()));
        self.spawn_background(replicate_settings(server()));
        self.spawn_background(maintain_indexes(server()));
        self.spawn_background(janitor::run(node()));
        self.spawn_background(expire_captures(server()));
        self.spawn_background(cluster_id::run(node(), peers()));
        self.spawn_background(pace::probe::run(node(), peers()));
        self.spawn_background(wake_clients(server()));
        self.spawn_background(updates().run());
        self.spawn_background(trim_ledger(Arc::clone(&self.server.coordinator)));
        self.spawn_background(run_throttle(Arc::clone(&self.server.coordinator)));
        self.spawn_background(confirm_slots(Arc::clone(&self.server.coordinator)));
        self.spawn_background(run_eviction(updates(), Box::new(ClusterPolicy::new(server()))));
        self.spawn_background(run_field_expiry(updates()));
        let coordinator = Arc::clone(&self.server.coordinator);
        self.spawn_background(async move { coordinator.run_read_repair().await });
        let interval = self.server.settings.anti_entropy_interval();
        self.spawn_background(membership::run(node(), peers(), interval, self.small_files.clone()));
        self.spawn_background(track_remote_keys(server()));
        self.spawn_background(follow_rules(server()));
        self.spawn_background(accept::close_idle(server()));
        self.spawn_background(evict_clients(server()));
        self.spawn_background(run_outbox(server()));
        self.spawn_background(run_cooling(node()));
        if let Some(directory) = self.small_files.clone() {
            self.spawn_background(follow_password(server(), directory, self.kept_secret.clone()));
        }
    }

    pub(super) fn left_intents(&self) -> LeftIntents {
        LeftIntents::new(Arc::clone(&self.server.replica), Arc::clone(&self.server.coordinator.peers))
    }

    /// Starts the session of a client or a peer in this process, and returns the other end of its connection.
    #[must_use]
    pub fn connect(&self) -> MemorySocket {
        let (theirs, ours) = MemorySocket::pair();
        let session = session::serve_in_memory(Arc::clone(&self.server), ours, &self.stop_sessions);
        let stop = self.stop_tasks.clone();
        self.sessions.spawn(task::boxed(async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = session => {}
            }
        }));
        theirs
    }

    /// Ends the background work and the sessions of [`Self::connect`] wherever they are, as the end of a process does.
    pub fn abort(&self) {
        self.stop_tasks.cancel();
    }

    /// Runs `work` until the node stops. A panic is logged, since it would go unnoticed for long.
    pub(super) fn spawn_background(&self, work: impl Future<Output = ()> + Send + 'static) {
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

/// Puts the users, the libraries, the indexes, the settings and the secret in force, and returns the secret that the directory holds.
fn load_small_files(server: &Server, directory: Option<&Arc<dyn SmallFiles>>) -> Result<Option<Secret>, ServeError> {
    let Server { node, replica, .. } = server;
    let has_peers = replica.topology.members().len() > 1;
    server.users().load(&replica.config, directory.cloned(), has_peers)?;
    let Some(directory) = directory else { return Ok(None) };
    server.libraries.load(Arc::clone(directory))?;
    load_indexes(server, Arc::clone(directory))?;
    load_settings(server, Arc::clone(directory))?;
    Ok(node.password_change.restore(&**directory, &node.membership.state())?)
}

async fn run_outbox(server: Arc<Server>) {
    server.node.persistence.outbox.run(&server.replica, &*server.coordinator.peers).await;
}

async fn follow_password(server: Arc<Server>, directory: Arc<dyn SmallFiles>, kept: Option<Secret>) {
    let Server { node, settings, .. } = &*server;
    node.password_change.run(directory, kept, settings.requirepass.clone(), || node.membership.state()).await;
}
