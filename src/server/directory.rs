//! A node's directory, real or simulated, and the node that is restored from it.

use std::path::Path;
use std::sync::Arc;

use ringkv_base::config::{ClusterConfig, DiskConfig, ServerConfig};
use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::TopologyFile;
use ringkv_base::util::fsync::SmallFiles;
use ringkv_cluster::disk::{Directory, LockedDirectory, OpenError, Writer};
use ringkv_cluster::node::Node;
use ringkv_cluster::replica::Replica;
use ringkv_command::storage_settings;
use tokio::time::Instant;

use super::error::ServeError;

/// A directory that no other node uses meanwhile.
pub struct NodeDirectory {
    /// Its logs and snapshots.
    pub data: Box<dyn Directory>,
    /// Its files of the topology, the users, the functions, the settings and the secret.
    pub small_files: Arc<dyn SmallFiles>,
    /// When logs and snapshots are written.
    pub config: DiskConfig,
}

impl NodeDirectory {
    /// Locks the directory of the file system that `config` names.
    pub(super) fn lock(config: DiskConfig) -> Result<Self, ServeError> {
        let data = LockedDirectory::open(&config.dir).map_err(|error| unusable(&config.dir, error))?;
        Ok(Self { data: Box::new(data), small_files: Arc::new(config.dir.clone()), config })
    }
}

/// The epoch that a node of cluster.toml has saved in its directory, if the cluster has ever changed.
fn saved_topology(
    directory: &dyn SmallFiles,
    cluster: &ClusterConfig,
    node: NodeNumber,
) -> Result<Option<TopologyFile>, ServeError> {
    match TopologyFile::load(directory).map_err(ServeError::Topology)? {
        Some(file) if !file.is_of(cluster, node) => Err(ServeError::Topology(format!(
            "the directory {0} is of another node or cluster; start that node with `ringkv --dir {0}`, or this one with its own directory",
            directory.path().display()
        ))),
        file => Ok(file),
    }
}

/// The node around `replica`, with what its directory holds. The epoch in which it has `joined` outranks the saved one.
pub(super) fn restore(
    replica: Replica,
    joined: Option<TopologyFile>,
    directory: Option<NodeDirectory>,
    settings: &ServerConfig,
) -> Result<(Node, Option<Writer>), ServeError> {
    let began = Instant::now();
    let topology = match (joined, &directory) {
        (None, Some(directory)) => saved_topology(&*directory.small_files, &replica.config, replica.number)?,
        (joined, _) => joined,
    };
    let dir = directory.as_ref().map(|directory| directory.config.dir.clone()).unwrap_or_default();
    let (data, maxmemory) = match directory {
        Some(NodeDirectory { data, small_files, config }) => {
            let storage = storage_settings(small_files, config, settings)?;
            replica.store.cold().set_bytes_max(storage.cold_bytes_max);
            (Some((data, storage.disk().expect("it has a directory"))), storage.maxmemory)
        }
        None if settings.cold_bytes_max > 0 => {
            return Err(std::io::Error::other(
                "`cold_bytes_max` needs a directory; leave out either it, or `in_memory` and `save \"\"`",
            )
            .into());
        }
        None => (None, settings.maxmemory),
    };
    let (node, writer) = Node::restore(replica, topology, data, maxmemory).map_err(|error| unusable(&dir, error))?;
    if writer.is_some() {
        let keys = node.replica.store.counts().live_keys;
        tracing::info!(dir = %dir.display(), keys, seconds = began.elapsed().as_secs_f64(), "loaded");
    }
    Ok((node, writer))
}

fn unusable(dir: &Path, error: OpenError) -> ServeError {
    ServeError::Directory { dir: dir.to_owned(), source: Box::new(error) }
}
