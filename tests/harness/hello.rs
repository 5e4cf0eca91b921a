//! The handshake with which a test poses as a node.

use ringkv_base::config::ClusterConfig;
use ringkv_base::flush::FlushMarkers;
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::WallClock;
use ringkv_base::topology::Topology;
use ringkv_base::version::Incarnation;
use ringkv_peer::{Hello, History, Horizons, Release, SyncState};

/// The `Hello` of a node of `config` that has just started without data.
pub(crate) fn hello_of(config: &ClusterConfig, node: NodeNumber) -> Hello {
    let now = WallClock::System.now();
    Hello {
        cluster: config.name.clone(),
        cluster_id: None,
        history: History { began: now, ..History::default() },
        horizons: Horizons::default(),
        node: config.nodes[usize::from(node.0)].id.clone(),
        release: Release::CURRENT,
        fingerprint: Topology::from_config(config).ring.fingerprint().0,
        topology: None,
        settings: config.peer_settings().into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
        incarnation: Incarnation::new(now.0),
        sync_state: SyncState::Empty,
        flush_markers: FlushMarkers::default(),
        secret: config.secret.as_ref().map(|secret| secret.reveal().as_bytes().to_vec()),
    }
}
