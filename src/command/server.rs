//! The parts of a node that commands work with.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio_util::sync::CancellationToken;

use crate::config::{NodeConfig, ServerConfig};
use crate::coordinator::ConsistentHashingKvStore;
use crate::script::ScriptCache;
use crate::time::UnixMs;
use crate::tls::Tls;

use super::admin::runtime_config::RuntimeConfig;
use super::client::client_registry::Clients;
use super::client::pause::Pause;
use super::internal::rejected_peers::RejectedPeers;
use super::metrics::Metrics;

/// Counters for INFO. Sessions add to them; otherwise they are only read and reset.
#[derive(Debug, Default)]
pub struct Statistics {
    /// Connections accepted.
    pub connections: AtomicU64,
    /// Connections refused because of `max_clients` or protected mode.
    pub rejected_connections: AtomicU64,
    /// Commands served, including those of peers.
    pub commands: AtomicU64,
    /// Bytes received from clients and peers.
    pub input_bytes: AtomicU64,
    /// Bytes sent to clients and peers.
    pub output_bytes: AtomicU64,
    /// Connections closed because of a protocol error.
    pub protocol_errors: AtomicU64,
}

impl Statistics {
    /// Adds `amount` to one of the counters.
    pub fn add(counter: &AtomicU64, amount: usize) {
        counter.fetch_add(amount as u64, Ordering::Relaxed);
    }

    /// Resets all counters.
    pub(super) fn reset(&self) {
        let Self { connections, rejected_connections, commands, input_bytes, output_bytes, protocol_errors } = self;
        for counter in [connections, rejected_connections, commands, input_bytes, output_bytes, protocol_errors] {
            counter.store(0, Ordering::Relaxed);
        }
    }
}

/// One node, from a command's point of view.
pub struct Server {
    /// Reads and writes the keys of the whole cluster.
    pub store: Arc<ConsistentHashingKvStore>,
    /// Its name and addresses.
    pub node: NodeConfig,
    /// The settings that each node has for itself.
    pub settings: ServerConfig,
    /// Those of them that can change at run time.
    pub runtime_config: RuntimeConfig,
    /// The file that describes the cluster, as an absolute path; `None` for a node without one.
    pub config_file: Option<PathBuf>,
    /// The certificates, if the node has a TLS port.
    pub tls: Option<Arc<Tls>>,
    /// The connected clients.
    pub clients: Clients,
    /// The pause of the clients (CLIENT PAUSE).
    pub pause: Pause,
    /// Cancelled by SHUTDOWN, which makes the owner of the node stop it.
    pub shutdown: CancellationToken,
    /// Recently refused handshakes, for the log.
    pub rejected_peers: RejectedPeers,
    /// Counters for INFO.
    pub statistics: Statistics,
    /// The scripts that this node knows.
    pub scripts: ScriptCache,
    /// Metrics of the commands.
    pub metrics: Metrics,
    /// When the process started.
    pub started_at: UnixMs,
    /// 40 hexadecimal digits, different for each process.
    pub run_id: String,
    /// The TCP port that clients connect to.
    pub port: u16,
}
