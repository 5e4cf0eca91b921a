//! `ringkv backup --keep`: one more backup of a series. Earlier ones are deleted only when it is stored and checked.

use std::num::NonZeroUsize;

use super::names::{Name, Series, displaced};
use super::store::Store;
use super::{BackupArguments, file, info_field, report, write_moment};
use crate::cli::transfer::client::Client;
use crate::cli::transfer::export::Moment;
use crate::cli::transfer::{failure, progress};
use crate::cli::{Failure, print};
use crate::time::WallClock;

pub(super) fn run(
    cluster: &mut Client,
    store: &Store,
    keep: NonZeroUsize,
    arguments: &BackupArguments,
) -> Result<(), Failure> {
    let outcome = add(cluster, store, keep, arguments);
    if let Err(Failure { message, .. }) = report(cluster, &[if outcome.is_ok() { b"GOOD" } else { b"FAILED" }]) {
        progress::note(format!("{message}; so `ringkv status` and the metrics may not show this backup"));
    }
    outcome
}

fn add(cluster: &mut Client, store: &Store, keep: NonZeroUsize, arguments: &BackupArguments) -> Result<(), Failure> {
    if let Some(name) = info_field(cluster, "persistence", "restore_name")? {
        return Err(failure(format!("the cluster has only a part of {name}; let `ringkv restore` finish first")));
    }
    let stage = store.stage()?;
    // A wrong target shows before the cluster is read.
    let earlier = store.list()?;
    let (id, began) = (info_field(cluster, "ring", "cluster_id")?, WallClock::System.now());
    let written = file::create(stage.path(), |file| write_moment(cluster, arguments.max_pause, file))?;
    let series = match written.summary.keys() {
        _ if written.moment != Moment::AsAsked && !arguments.allow_inconsistent => Series::Inconsistent,
        0 => Series::Empty,
        _ => Series::Cluster(id.and_then(|id| id.parse().ok()).unwrap_or(0)),
    };
    let name = Name::new(began, series).ok_or_else(|| failure("the clock of this machine is wrong"))?;
    store.add(&stage, &name, written.summary.keys())?;
    print(&format!("Wrote and checked {} with {}", store.locate(&name, file::NAME), written.summary))?;
    for stored in displaced(&earlier, &name, keep) {
        store.remove(stored)?;
        print(&format!("Deleted {}\n", stored.name))?;
    }
    match series {
        Series::Inconsistent => Err(failure(
            "the file is kept, but does not count, since its keys are from different moments. Try again, or add --allow-inconsistent.",
        )),
        Series::Cluster(_) | Series::Empty => Ok(()),
    }
}
