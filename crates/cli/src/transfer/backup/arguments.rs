//! The arguments of `ringkv backup`, and those by which other commands name its backups.

use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;

use clap::{ArgGroup, Args};

use super::store::Store;
use crate::Failure;
use crate::transfer::arguments::{ClusterArguments, DEFAULT_PAUSE_MS};

/// Arguments of `ringkv backup`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("target").required(true).args(["to", "remote"]))]
pub(crate) struct BackupArguments {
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
    /// Keep running, and store the changes so often, for `restore --at` and for a standby. --keep then counts days
    #[arg(long, value_name = "SECONDS", requires = "keep", conflicts_with = "allow_inconsistent")]
    pub(super) every: Option<NonZeroU32>,
    /// With --every: how often a whole backup is added, which bounds the work of a restore
    #[arg(
        long,
        value_name = "SECONDS",
        requires = "every",
        conflicts_with = "allow_inconsistent",
        default_value = "86400"
    )]
    pub(super) base_every: NonZeroU32,
    /// How long writers may wait while the snapshot begins. With 0, the keys are read at different moments
    #[arg(long, value_name = "MILLISECONDS", default_value = DEFAULT_PAUSE_MS)]
    pub(super) max_pause: u32,
    /// Exit with 0 also if the keys could not be read at one moment, so that the file may have parts of transactions
    #[arg(long)]
    pub(super) allow_inconsistent: bool,
    /// Save what the nodes that answer hold, before `recover --dead`. The file may lack acknowledged writes
    #[arg(long, conflicts_with_all = ["remote", "keep", "every", "base_every", "max_pause", "allow_inconsistent"])]
    pub(super) without_quorum: bool,
    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
}

/// Where the backups are that a command reads.
#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
pub(super) struct SourceArguments {
    /// The directory that was given to `backup`
    #[arg(long, value_name = "DIR")]
    from: Option<PathBuf>,
    /// The remote that was given to it
    #[arg(long, value_name = "REMOTE:PATH")]
    remote: Option<String>,
}

impl SourceArguments {
    pub(super) fn store(&self) -> Result<Store, Failure> {
        Store::new(self.from.as_deref(), self.remote.as_deref())
    }
}
