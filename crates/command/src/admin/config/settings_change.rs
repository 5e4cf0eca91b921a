//! A change of several settings of a running node, which takes effect whole or not at all.
//!
//! All values go into a copy of the settings first. CONFIG SET and the settings of the cluster both change a node this way.

use std::sync::Arc;

use parking_lot::MutexGuard;
use ringkv_base::config::{
    ClientView, Effect, LoadedConfig, MaxmemoryPolicy, ServerConfig, Setting, Source, TlsConfig,
};
use ringkv_base::tls::Tls;
use ringkv_base::util::task;
use ringkv_cluster::node::{Limits, Node};

use crate::server::Server;

use super::live_settings;
use super::runtime_config::open_files;

pub(in crate::admin) const NO_DIRECTORY: &str =
    "this node keeps its data in memory alone: restart it without --in-memory or save \"\"";
const TOO_MANY_CLIENTS: &str = "The operating system is not able to handle the specified number of clients";
const NO_TLS: &str = "this node has no TLS port: restart it with one (tls_port, --tls-port)";
const NOT_MIXED: &str = "the client_view of this node decides that";

/// A change of the memory settings may look at every key. With more keys than these it runs on a thread of its own.
pub(in crate::admin) const QUICK_KEYS: usize = 10_000;

/// The next settings of a node. Other changes wait until it is applied or dropped.
pub(in crate::admin) struct SettingsChange<'a> {
    server: &'a Server,
    old: ServerConfig,
    new: LoadedConfig,
    effects: Vec<Effect>,
    _only_change: MutexGuard<'a, ()>,
}

/// The rest of a change, which has to look at many keys.
#[must_use]
pub(in crate::admin) struct MemoryChange {
    node: Arc<Node>,
    limit: Option<u64>,
    policy: Option<MaxmemoryPolicy>,
}

impl<'a> SettingsChange<'a> {
    pub(in crate::admin) fn begin(server: &'a Server) -> Self {
        let only_change = server.runtime_config.begin_change();
        let mut new = live_settings::current(server);
        // Rules that nobody has set go on following `appendonly`.
        new.server.save = server.node.persistence.disk().and_then(|disk| disk.config().save);
        Self { server, old: new.server.clone(), new, effects: Vec::new(), _only_change: only_change }
    }

    /// Gives `setting` a value. After an error, the change is as it was.
    pub(in crate::admin) fn set(&mut self, setting: &Setting, value: &[u8]) -> Result<(), String> {
        let mut next = self.new.clone();
        setting.set(&mut next, value, Source::Command)?;
        if let Some(obstacle) = obstacle(self.server, setting) {
            return if setting.show(&next) == setting.show(&self.new) { Ok(()) } else { Err(obstacle.to_owned()) };
        }
        if setting.effect == Effect::OpenFiles {
            let granted = open_files::raise_limit(&next.server, self.peers());
            if granted < next.server.max_clients {
                return Err(format!("{TOO_MANY_CLIENTS}, try with {granted}"));
            }
        }
        self.check_cold_values(&next.server)?;
        self.reserve_files(&mut next.server)?;
        self.new = next;
        self.effects.push(setting.effect);
        Ok(())
    }

    /// Gives `setting` the value that the node's own configuration has.
    pub(in crate::admin) fn reset(&mut self, setting: &Setting) {
        let Server { replica, settings, .. } = self.server;
        if obstacle(self.server, setting).is_some() {
            return;
        }
        let mut next = self.new.clone();
        setting.copy(&LoadedConfig { cluster: replica.config.first().clone(), server: settings.clone() }, &mut next);
        if let Err(reason) = self.check_cold_values(&next.server).and_then(|()| self.reserve_files(&mut next.server)) {
            tracing::error!(reason, "{} keeps its value at this node", setting.key);
            return;
        }
        self.new = next;
        self.effects.push(setting.effect);
    }

    /// Refuses a new `cold_bytes_max` if the node has no disk for it, or if its keys would no longer fit.
    fn check_cold_values(&self, next: &ServerConfig) -> Result<(), String> {
        let (before, store) = (self.new.server.cold_bytes_max, &self.server.replica.store);
        if next.cold_bytes_max > before && self.server.node.persistence.disk().is_none() {
            return Err(NO_DIRECTORY.to_owned());
        }
        let keys = store.footprint();
        let excess = Limits::of(next).excess(keys);
        let excess_before = Limits::of(&self.new.server).excess(keys);
        if next.cold_bytes_max < before && store.cold().has_any() && excess > excess_before {
            let needed = keys.total();
            let room = needed - excess;
            return Err(format!(
                "the keys take {needed} bytes, and this would leave {room}: delete keys or raise maxmemory first"
            ));
        }
        Ok(())
    }

    /// The settings as they will be.
    pub(in crate::admin) fn settings(&self) -> &LoadedConfig {
        &self.new
    }

    pub(in crate::admin) fn has(&self, effect: Effect) -> bool {
        self.effects.contains(&effect)
    }

    /// Fails as [`Self::apply`] would, and changes nothing.
    pub(in crate::admin) fn check(&self) -> Result<(), String> {
        let Some((_, config)) = self.tls() else { return Ok(()) };
        Tls::new(config).map(drop).map_err(|error| error.to_string())
    }

    /// Puts the change in force, except for the classes of events, which need the time of their change. It fails only if
    /// the files of TLS cannot be used.
    pub(in crate::admin) fn apply(self) -> Result<Option<MemoryChange>, String> {
        let Self { server, old, new, .. } = &self;
        if let Some((tls, config)) = self.tls() {
            tls.reconfigure(config).map_err(|error| error.to_string())?;
        }
        if self.has(Effect::Disk)
            && let Some((disk, next)) = server.node.persistence.disk().zip(new.server.disk())
        {
            disk.configure(|config| {
                config.appendonly = next.appendonly;
                config.appendfsync = next.appendfsync;
                config.save = next.save;
            });
        }
        if self.has(Effect::Password) {
            server.users().set_requirepass(new.server.requirepass.as_ref());
        }
        server.runtime_config.replace(new.server.clone());
        // `maxmemory_clients` may be a share of the limit.
        if self.has(Effect::Live) || self.has(Effect::MemoryLimit) {
            server.users().set_pubsub_default(new.cluster.acl_pubsub_default);
            new.cluster.redis_version.report();
            live_settings::hand_out(server, old.clone(), new.server.clone());
        }
        Ok(self.apply_to_memory())
    }

    fn apply_to_memory(&self) -> Option<MemoryChange> {
        let limit = self.has(Effect::MemoryLimit).then_some(self.new.server.maxmemory);
        let mut policy = self.has(Effect::MemoryPolicy).then_some(self.new.cluster.maxmemory_policy);
        if limit.is_none() && policy.is_none() {
            return None;
        }
        // The old policy must not evict while the keys are looked at. But a new one must not evict by the old limit.
        if let Some(policy) = policy.take_if(|policy| limit.is_none() || *policy == MaxmemoryPolicy::NoEviction) {
            self.server.node.memory.set_policy(policy);
        }
        let change = MemoryChange { node: Arc::clone(&self.server.node), limit, policy };
        if self.server.replica.store.counts().keys > QUICK_KEYS {
            return Some(change);
        }
        change.run();
        None
    }

    /// Gets the open files for the `next` settings as a start does, if they need more than the present ones.
    fn reserve_files(&self, next: &mut ServerConfig) -> Result<(), String> {
        let needed =
            |settings: &ServerConfig| settings.max_clients + open_files::reserved_files(settings, self.peers());
        if needed(next) > needed(&self.new.server) { open_files::reserve(next, self.peers()) } else { Ok(()) }
    }

    fn peers(&self) -> usize {
        self.server.replica.topology.members().len() - 1
    }

    /// The settings of TLS, if any of them changes. They are applied together, since a certificate needs its key.
    fn tls(&self) -> Option<(&Tls, TlsConfig)> {
        let tls = self.server.tls.as_deref()?;
        let new = &self.new.server;
        let config = TlsConfig {
            cert_file: new.tls_cert_file.clone().unwrap_or_default(),
            key_file: new.tls_key_file.clone().unwrap_or_default(),
            ca_cert_file: new.tls_ca_cert_file.clone(),
            auth_clients: new.tls_auth_clients,
            ..tls.config()
        };
        self.has(Effect::Tls).then_some((tls, config))
    }
}

impl MemoryChange {
    /// Blocks until it is done.
    pub(in crate::admin) fn run(self) {
        self.node.memory.configure(self.limit, self.policy);
    }

    /// Runs it on a thread of its own, and returns whether that went well.
    pub(in crate::admin) async fn run_aside(self) -> bool {
        task::spawn_blocking(move || self.run()).await.is_ok()
    }
}

/// Why this node cannot change a setting that other nodes can.
pub(in crate::admin) fn obstacle(server: &Server, setting: &Setting) -> Option<&'static str> {
    [
        (Effect::Disk, server.node.persistence.disk().is_some(), NO_DIRECTORY),
        (Effect::Tls, server.tls.is_some(), NO_TLS),
        (Effect::MixedView, server.settings.client_view == ClientView::Mixed, NOT_MIXED),
    ]
    .into_iter()
    .find_map(|(effect, is_possible, reason)| (effect == setting.effect && !is_possible).then_some(reason))
}
