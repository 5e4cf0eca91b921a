//! The arguments of `ringkv undo`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{ArgGroup, Args};
use ringkv_base::time::UnixMs;

use crate::transfer::arguments::ClusterArguments;
use crate::transfer::backup::arguments::SourceArguments;
use crate::transfer::backup::names::parse_time;
use crate::transfer::backup::selection::Selection;

/// Arguments of `ringkv undo`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("beside").multiple(true).args(["into", "into_database"]))]
pub(crate) struct UndoArguments {
    #[command(flatten)]
    pub(super) source: SourceArguments,
    #[command(flatten)]
    pub(super) selection: Selection,
    /// Undo only this field of hashes, or this member of sets and sorted sets; may be repeated
    #[arg(long = "field", value_name = "NAME", conflicts_with = "delete_created")]
    pub(super) fields: Vec<OsString>,
    /// A time before the mistake, such as 2027-01-01T09:41:07Z. The last moment up to it is taken [default: the newest]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub(super) at: Option<UnixMs>,
    /// A time after the mistake. The first moment from then on is taken, and later writes stay [default: undo all
    /// writes up to now]
    #[arg(long, value_name = "TIME", value_parser = parse_time, requires = "at", conflicts_with = "name")]
    pub(super) changed_until: Option<UnixMs>,
    /// Which of the backups there [default: the newest good one that has keys]
    #[arg(long)]
    pub(super) name: Option<String>,
    /// Also delete the keys that were created between the two times
    #[arg(long, conflicts_with = "beside")]
    pub(super) delete_created: bool,
    /// Change no key, and bring the old values back under names with this prefix
    #[arg(long, value_name = "PREFIX")]
    pub(super) into: Option<OsString>,
    /// Change no key, and bring the old values back in this database
    #[arg(long, value_name = "NUMBER")]
    pub(super) into_database: Option<u64>,
    /// Only show the plan
    #[arg(long, conflicts_with = "yes")]
    pub(super) dry_run: bool,
    /// Do not ask before the keys are written
    #[arg(long)]
    pub(super) yes: bool,
    /// The file for the names of the keys that could not be mended
    #[arg(long, value_name = "FILE", default_value = "ringkv-not-undone.txt")]
    pub(super) not_undone: PathBuf,
    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
}
