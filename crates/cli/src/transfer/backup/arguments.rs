//! The arguments of backup and restore.

use std::ffi::OsString;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;

use clap::{ArgGroup, Args};
use ringkv_base::time::UnixMs;

use super::names::parse_time;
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
    #[arg(long, value_name = "SECONDS", requires = "every", default_value = "86400")]
    pub(super) base_every: NonZeroU32,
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
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(crate) struct RestoreArguments {
    /// The directory that was given to `backup`
    #[arg(long, value_name = "DIR")]
    pub(super) from: Option<PathBuf>,
    /// The remote that was given to it
    #[arg(long, value_name = "REMOTE:PATH")]
    pub(super) remote: Option<String>,
    /// Which of the backups there [default: the newest good one that has keys]
    #[arg(long)]
    pub(super) name: Option<String>,
    /// Take the last moment up to this time, such as 2027-01-01T09:41:07Z or 2027-01-01T10:41:07+01:00
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub(super) at: Option<UnixMs>,
    /// Put only the keys back whose names match, such as 'user:*', while the cluster keeps serving. With --list, count only these
    #[arg(long = "match", value_name = "PATTERN", conflicts_with_all = ["follow", "if_new", "flush_target", "anyway"])]
    pub(super) pattern: Option<OsString>,
    /// With --match: take only the keys that have changed between --at and this time, and were not written again since
    #[arg(long, value_name = "TIME", value_parser = parse_time, requires_all = ["pattern", "at"], conflicts_with_all = ["list", "name"])]
    pub(super) changed_until: Option<UnixMs>,
    /// With --match: only show how many keys would change, and some of their names
    #[arg(long, requires = "pattern", conflicts_with_all = ["list", "yes"])]
    pub(super) dry_run: bool,
    /// With --match: do not ask before the keys are written
    #[arg(long, requires = "pattern", conflicts_with = "list")]
    pub(super) yes: bool,
    /// Restore nothing, and show the times that can be reached, with what has changed in each; with --at, those around it
    #[arg(long, conflicts_with_all = ["follow", "if_new", "flush_target"])]
    pub(super) list: bool,
    /// Keep running, and make the cluster a standby. It serves no keys until a restore without this flag has run
    #[arg(long, conflicts_with_all = ["at", "name"])]
    pub(super) follow: bool,
    /// Delete the keys that the cluster has, once it is checked that the cluster can take the backup. With --follow, this turns a
    /// cluster that has served into a standby
    #[arg(long, conflicts_with = "if_new")]
    pub(super) flush_target: bool,
    /// Even if the backup does not seem to fit into the memory or the disks of the nodes
    #[arg(long, conflicts_with = "list")]
    pub(super) anyway: bool,
    /// Leave the users, the settings and the rules for hash tags of the cluster as they are
    #[arg(long)]
    pub(super) only_data: bool,
    /// For jobs: do nothing and exit with 0 if the cluster has keys, or was restored before
    #[arg(long)]
    pub(super) if_new: bool,
    /// Begin only when the cluster has so many members, and waits for no change
    #[arg(long, value_name = "COUNT", default_value = "1")]
    pub(super) nodes: usize,
    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
}
