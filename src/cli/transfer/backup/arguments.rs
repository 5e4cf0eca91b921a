//! The arguments of backup and restore.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::{ArgGroup, Args};

use crate::cli::transfer::arguments::{ClusterArguments, DEFAULT_PAUSE_MS};

/// Arguments of `ringkv backup`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("target").required(true).args(["to", "remote"]))]
pub struct BackupArguments {
    /// The directory for the backup; it is created. Without --keep, it must not hold a backup already
    #[arg(long, value_name = "DIR")]
    pub(super) to: Option<PathBuf>,
    /// A place that the program rclone reaches, such as :s3:BUCKET/PATH. It takes the credentials from its environment or its file
    #[arg(long, value_name = "REMOTE:PATH", requires = "keep")]
    pub(super) remote: Option<String>,
    /// For scheduled backups: add one that is named after its time, check it, delete all but so many, and tell the cluster.
    /// The last backup before a sharp drop stays as well
    #[arg(long, value_name = "COUNT")]
    pub(super) keep: Option<NonZeroUsize>,
    /// How long writers may wait while the snapshot begins. With 0, the keys are read at different moments
    #[arg(long, value_name = "MILLISECONDS", default_value = DEFAULT_PAUSE_MS)]
    pub(super) max_pause: u32,
    /// Exit with 0 also if the keys could not be read at one moment, so that the file may have parts of transactions
    #[arg(long)]
    pub(super) allow_inconsistent: bool,
    /// Save what the nodes that answer hold, before `recover --dead`. The file may lack acknowledged writes
    #[arg(long, conflicts_with_all = ["keep", "max_pause"])]
    pub(super) without_quorum: bool,
    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
}

/// Arguments of `ringkv restore`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("source").required(true).args(["from", "remote"]))]
pub struct RestoreArguments {
    /// The directory that was given to `backup --keep`
    #[arg(long, value_name = "DIR")]
    pub(super) from: Option<PathBuf>,
    /// The remote that was given to it
    #[arg(long, value_name = "REMOTE:PATH")]
    pub(super) remote: Option<String>,
    /// Which of the backups there [default: the newest good one that has keys]
    #[arg(long)]
    pub(super) name: Option<String>,
    /// For jobs: do nothing and exit with 0 if the cluster has keys, or was restored before
    #[arg(long)]
    pub(super) if_new: bool,
    /// Begin only when the cluster has so many members, and waits for no change
    #[arg(long, value_name = "COUNT", default_value = "1")]
    pub(super) nodes: usize,
    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
}
