//! Settings that CONFIG SET changes while the node runs.
//!
//! They begin with the configured values. Each is loaded where it is needed, for example when a client connects, and
//! none on the path of a GET or SET.

pub(super) mod open_files;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use ringkv_base::config::{ClientView, OutputLimit, QuorumErrors, ServerConfig};

use super::settings_table::SettingsTable;
use crate::admin::acl::Users;
use crate::admin::restore_lock::RestoreLock;

/// The settings that can change at run time.
#[derive(Debug)]
pub struct RuntimeConfig {
    settings: Mutex<ServerConfig>,
    /// Held from the reading of the settings to their replacement, so that no change is lost. Readers do not wait for it.
    changing: Mutex<()>,
    /// The users, one of whose passwords is the setting `requirepass`.
    pub users: Arc<Users>,
    /// The values that were set for all nodes.
    pub(in crate::admin) of_cluster: Arc<SettingsTable>,
    /// Whether that table keeps clients from the keys.
    pub restore_lock: RestoreLock,
}

impl RuntimeConfig {
    /// Creates the settings with their configured values.
    #[must_use]
    pub fn new(config: &ServerConfig) -> Self {
        let cluster_enabled = config.cluster_enabled || config.client_view == ClientView::Cluster;
        Self {
            settings: Mutex::new(ServerConfig { cluster_enabled, ..config.clone() }),
            changing: Mutex::default(),
            users: Arc::new(Users::new(config.requirepass.as_ref())),
            of_cluster: Arc::default(),
            restore_lock: RestoreLock::default(),
        }
    }

    /// How many clients may be connected.
    #[must_use]
    pub fn max_clients(&self) -> usize {
        self.settings.lock().max_clients
    }

    /// The maximum size of a value from a client that connects now.
    #[must_use]
    pub fn max_value_bytes(&self) -> usize {
        self.settings.lock().max_value_bytes
    }

    /// How long a client may be silent; `None` means forever.
    #[must_use]
    pub fn idle_timeout(&self) -> Option<Duration> {
        Some(self.settings.lock().timeout).filter(|&seconds| seconds > 0).map(Duration::from_secs)
    }

    /// The idle time after which TCP keepalive probes are sent to a client that connects now; `None` means never.
    #[must_use]
    pub fn tcp_keepalive(&self) -> Option<Duration> {
        Some(self.settings.lock().tcp_keepalive).filter(|&seconds| seconds > 0).map(Duration::from_secs)
    }

    /// The amount of unread replies at which a client is closed.
    #[must_use]
    pub fn output_limit(&self) -> OutputLimit {
        self.settings.lock().client_output_buffer_limit.normal()
    }

    /// The amount of unread messages and replies at which a subscriber is closed.
    #[must_use]
    pub fn subscriber_output_limit(&self) -> OutputLimit {
        self.settings.lock().client_output_buffer_limit.pubsub()
    }

    /// The bytes of waiting requests beyond which a client is closed.
    pub fn query_buffer_limit(&self) -> u64 {
        self.settings.lock().client_query_buffer_limit
    }

    /// What a client that has not chosen otherwise gets for lack of a quorum.
    pub fn quorum_errors(&self) -> QuorumErrors {
        self.settings.lock().quorum_errors
    }

    /// The setting `protected-mode`, which has an effect only while there is no password.
    pub(crate) fn protected_mode(&self) -> bool {
        self.settings.lock().protected_mode
    }

    /// Whether INFO presents the node as one of a Redis Cluster.
    pub(crate) fn cluster_enabled(&self) -> bool {
        self.settings.lock().cluster_enabled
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

    /// Makes other changes wait until the guard is dropped.
    pub(in crate::admin) fn begin_change(&self) -> MutexGuard<'_, ()> {
        self.changing.lock()
    }

    /// The settings as they were last set.
    pub(in crate::admin) fn settings(&self) -> ServerConfig {
        self.settings.lock().clone()
    }

    pub(in crate::admin) fn replace(&self, settings: ServerConfig) {
        *self.settings.lock() = settings;
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::config::Secret;

    use super::*;

    #[test]
    fn a_node_is_protected_unless_it_has_a_password_or_is_told_not_to_be() {
        let live = RuntimeConfig::new(&ServerConfig::default());
        assert!(live.is_protected());
        live.users.set_requirepass(Some(&Secret::new("sesame".to_owned())));
        assert!(!live.is_protected() && live.has_password());
        live.users.set_requirepass(None);
        assert!(live.is_protected());
        live.replace(ServerConfig { protected_mode: false, ..live.settings() });
        assert!(!live.is_protected());
    }

    #[test]
    fn zero_seconds_are_never() {
        let live = RuntimeConfig::new(&ServerConfig::default());
        assert_eq!((live.idle_timeout(), live.tcp_keepalive()), (None, Some(Duration::from_mins(5))));
        live.replace(ServerConfig { timeout: 5, tcp_keepalive: 0, ..live.settings() });
        assert_eq!((live.idle_timeout(), live.tcp_keepalive()), (Some(Duration::from_secs(5)), None));
    }

    #[test]
    fn debug_output_hides_the_password() {
        let config = ServerConfig { requirepass: Some(Secret::new("sesame".to_owned())), ..ServerConfig::default() };
        assert!(!format!("{config:?} {:?}", RuntimeConfig::new(&config)).contains("sesame"));
    }
}
