//! The arguments of `ringkv pod`. The hook sees the variables of its container but not the arguments, so each has a variable.

use std::path::PathBuf;

use clap::{Args, ValueEnum, value_parser};

/// Arguments of `ringkv pod`.
#[derive(Args, Clone, Debug)]
pub(crate) struct PodArguments {
    /// What to do
    pub(super) action: Action,
    /// How long a node goes on serving before it stops, so that clients can move to other nodes
    #[arg(long, value_name = "SECONDS", env = "RINGKV_POD_DRAIN", default_value = "5", value_parser = value_parser!(u64).range(0..=3600))]
    pub(super) drain: u64,
    /// How long `stop` waits at most
    #[arg(long, value_name = "SECONDS", env = "RINGKV_POD_WAIT", default_value = "86400")]
    pub(super) wait: u32,
    /// The label of the Kubernetes nodes that names their zones, over which the copies of each key are then spread
    #[arg(long, value_name = "LABEL", env = "RINGKV_POD_ZONE_LABEL")]
    pub(super) zone_label: Option<String>,
    /// The container's limit of memory. A node whose `maxmemory` is 0 takes a share of it
    #[arg(long, value_name = "BYTES", env = "RINGKV_POD_MEMORY_LIMIT")]
    pub(super) memory_limit: Option<u64>,
    /// That share
    #[arg(long, value_name = "PERCENT", env = "RINGKV_POD_MEMORY_PERCENT", default_value = "70", value_parser = value_parser!(u64).range(1..=100))]
    pub(super) memory_percent: u64,
    /// The host of the API server
    #[arg(long, value_name = "HOST", env = "KUBERNETES_SERVICE_HOST")]
    pub(super) api_host: String,
    /// Its port
    #[arg(long, value_name = "PORT", env = "KUBERNETES_SERVICE_PORT", default_value = "443")]
    pub(super) api_port: u16,
    /// The directory with the files `token`, `ca.crt` and `namespace` of the pod's service account
    #[arg(
        long,
        value_name = "DIR",
        env = "RINGKV_POD_ACCOUNT",
        default_value = "/var/run/secrets/kubernetes.io/serviceaccount"
    )]
    pub(super) account: PathBuf,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
pub(super) enum Action {
    /// Serve: as a node of --config, as the member that --dir belongs to, or as a new member
    Run,
    /// For the preStop hook: wait until the node has left if its pod is scaled away, and until no quorum needs it
    Stop,
}
