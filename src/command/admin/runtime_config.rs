//! Settings that CONFIG SET changes while the node runs.
//!
//! They begin with the configured values. Each is loaded where it is needed, for example when a client connects, and
//! none on the path of a GET or SET. Two settings cannot be changed atomically, and none of them have to be.

mod open_files;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::command::acl::Users;
use crate::config::{ClientView, MaxmemoryClients, OutputLimit, OutputLimits, Secret, ServerConfig};

/// The settings that can change at run time.
#[derive(Debug)]
pub struct RuntimeConfig {
    max_clients: AtomicUsize,
    /// Does not change. It determines how many file descriptors are left for clients.
    worker_threads: usize,
    /// Does not change either: whether the HTTP port needs file descriptors.
    has_http: bool,
    /// The same for the Sentinel port.
    has_sentinel: bool,
    max_value_bytes: AtomicUsize,
    timeout_seconds: AtomicU64,
    tcp_keepalive_seconds: AtomicU64,
    protected_mode: AtomicBool,
    cluster_enabled: AtomicBool,
    output_limits: Mutex<OutputLimits>,
    query_buffer_limit: AtomicU64,
    maxmemory_clients: Mutex<MaxmemoryClients>,
    /// The users, one of whose passwords is the setting `requirepass`.
    pub users: Arc<Users>,
}

/// A change of one setting, already validated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum RuntimeChange {
    /// The setting keeps its value.
    None,
    MaxClients(usize),
    MaxValueBytes(usize),
    TimeoutSeconds(u64),
    TcpKeepaliveSeconds(u64),
    ProtectedMode(bool),
    ClusterEnabled(bool),
    OutputLimits(OutputLimits),
    QueryBufferLimit(u64),
    MaxmemoryClients(MaxmemoryClients),
    Password(Option<Secret>),
}

impl RuntimeConfig {
    /// Creates the settings with their configured values.
    #[must_use]
    pub fn new(config: &ServerConfig) -> Self {
        Self {
            max_clients: config.max_clients.into(),
            worker_threads: config.worker_threads,
            has_http: config.http.is_some(),
            has_sentinel: config.sentinel_port.is_some(),
            max_value_bytes: config.max_value_bytes.into(),
            timeout_seconds: config.timeout.into(),
            tcp_keepalive_seconds: config.tcp_keepalive.into(),
            protected_mode: config.protected_mode.into(),
            cluster_enabled: (config.cluster_enabled || config.client_view == ClientView::Cluster).into(),
            output_limits: Mutex::new(config.client_output_buffer_limit),
            query_buffer_limit: config.client_query_buffer_limit.into(),
            maxmemory_clients: Mutex::new(config.maxmemory_clients),
            users: Arc::new(Users::new(config.requirepass.as_ref())),
        }
    }

    /// How many clients may be connected.
    #[must_use]
    pub fn max_clients(&self) -> usize {
        self.max_clients.load(Ordering::Relaxed)
    }

    /// Lets no more than `count` clients connect from now on.
    fn set_max_clients(&self, count: usize) {
        self.max_clients.store(count, Ordering::Relaxed);
    }

    /// The maximum size of a value from a client that connects now.
    #[must_use]
    pub fn max_value_bytes(&self) -> usize {
        self.max_value_bytes.load(Ordering::Relaxed)
    }

    /// How long a client may be silent; `None` means forever.
    #[must_use]
    pub fn idle_timeout(&self) -> Option<Duration> {
        Some(self.timeout_seconds.load(Ordering::Relaxed)).filter(|&seconds| seconds > 0).map(Duration::from_secs)
    }

    /// The idle time after which TCP keepalive probes are sent to a client that connects now; `None` means never.
    #[must_use]
    pub fn tcp_keepalive(&self) -> Option<Duration> {
        Some(self.tcp_keepalive_seconds.load(Ordering::Relaxed)).filter(|&seconds| seconds > 0).map(Duration::from_secs)
    }

    /// The amount of unread replies at which a client is closed.
    #[must_use]
    pub fn output_limit(&self) -> OutputLimit {
        self.output_limits.lock().normal()
    }

    /// The amount of unread messages and replies at which a subscriber is closed.
    #[must_use]
    pub fn subscriber_output_limit(&self) -> OutputLimit {
        self.output_limits.lock().pubsub()
    }

    /// The output limits of all classes of clients.
    pub(crate) fn output_limits(&self) -> OutputLimits {
        *self.output_limits.lock()
    }

    /// The bytes of waiting requests beyond which a client is closed.
    pub(crate) fn query_buffer_limit(&self) -> u64 {
        self.query_buffer_limit.load(Ordering::Relaxed)
    }

    /// The same for all clients together.
    pub(crate) fn maxmemory_clients(&self) -> MaxmemoryClients {
        *self.maxmemory_clients.lock()
    }

    /// The setting `protected-mode`, which has an effect only while there is no password.
    pub(crate) fn protected_mode(&self) -> bool {
        self.protected_mode.load(Ordering::Relaxed)
    }

    /// Whether INFO presents the node as one of a Redis Cluster.
    pub(crate) fn cluster_enabled(&self) -> bool {
        self.cluster_enabled.load(Ordering::Relaxed)
    }

    /// Whether clients from other machines are refused.
    #[must_use]
    pub fn is_protected(&self) -> bool {
        self.protected_mode() && !self.has_password()
    }

    /// Whether clients have to authenticate.
    #[must_use]
    pub fn has_password(&self) -> bool {
        self.users.requires_login()
    }

    /// Applies a change.
    pub(crate) fn apply(&self, change: RuntimeChange) {
        match change {
            RuntimeChange::None => {}
            RuntimeChange::MaxClients(count) => self.set_max_clients(count),
            RuntimeChange::MaxValueBytes(bytes) => self.max_value_bytes.store(bytes, Ordering::Relaxed),
            RuntimeChange::TimeoutSeconds(seconds) => self.timeout_seconds.store(seconds, Ordering::Relaxed),
            RuntimeChange::TcpKeepaliveSeconds(seconds) => self.tcp_keepalive_seconds.store(seconds, Ordering::Relaxed),
            RuntimeChange::ProtectedMode(on) => self.protected_mode.store(on, Ordering::Relaxed),
            RuntimeChange::ClusterEnabled(on) => self.cluster_enabled.store(on, Ordering::Relaxed),
            RuntimeChange::OutputLimits(limits) => *self.output_limits.lock() = limits,
            RuntimeChange::QueryBufferLimit(bytes) => self.query_buffer_limit.store(bytes, Ordering::Relaxed),
            RuntimeChange::MaxmemoryClients(limit) => *self.maxmemory_clients.lock() = limit,
            RuntimeChange::Password(password) => self.users.set_requirepass(password.as_ref()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_protected_unless_it_has_a_password_or_is_told_not_to_be() {
        let live = RuntimeConfig::new(&ServerConfig::default());
        assert!(live.is_protected());
        live.apply(RuntimeChange::Password(Some(Secret::new("sesame".to_owned()))));
        assert!(!live.is_protected() && live.has_password());
        live.apply(RuntimeChange::Password(None));
        assert!(live.is_protected());
        live.apply(RuntimeChange::ProtectedMode(false));
        assert!(!live.is_protected());
    }

    #[test]
    fn zero_seconds_are_never() {
        let live = RuntimeConfig::new(&ServerConfig::default());
        assert_eq!((live.idle_timeout(), live.tcp_keepalive()), (None, Some(Duration::from_mins(5))));
        live.apply(RuntimeChange::TimeoutSeconds(5));
        live.apply(RuntimeChange::TcpKeepaliveSeconds(0));
        assert_eq!((live.idle_timeout(), live.tcp_keepalive()), (Some(Duration::from_secs(5)), None));
    }

    #[test]
    fn debug_output_hides_the_password() {
        let config = ServerConfig { requirepass: Some(Secret::new("sesame".to_owned())), ..ServerConfig::default() };
        assert!(!format!("{config:?} {:?}", RuntimeConfig::new(&config)).contains("sesame"));
    }
}
