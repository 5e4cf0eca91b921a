//! The errors that end a node's process.

use std::path::PathBuf;

use ringkv_base::tls::TlsError;
use ringkv_cluster::disk::OpenError;
use ringkv_cluster::node::SecretFileError;
use ringkv_command::{SettingsFileError, TableFileError, UsersError};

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
    /// The certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The users cannot be loaded.
    #[error(transparent)]
    Users(#[from] UsersError),
    /// The libraries of functions or the definitions of indexes cannot be loaded.
    #[error(transparent)]
    Table(#[from] TableFileError),
    /// The settings of the cluster cannot be loaded.
    #[error(transparent)]
    Settings(#[from] SettingsFileError),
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
