//! `ringkv backup --keep`: one more backup of a series. Earlier ones are deleted only when it is stored and checked.

use std::num::NonZeroUsize;

use ringkv_base::time::WallClock;

use super::names::{Name, Series};
use super::retention::{SharpDrop, Stored, displaced, fuller, to_hold};
use super::setup::Setup;
use super::store::{HELD, Stage, Store};
use super::{BackupArguments, file, info_field, report_backup, takeover_note, write_moment};
use crate::transfer::capture::Capture;
use crate::transfer::client::Client;
use crate::transfer::export::{Moment, Written};
use crate::transfer::failure;
use crate::transfer::progress::Warnings;
use crate::{Failure, print};

pub(super) fn run(
    cluster: &mut Client,
    store: &Store,
    keep: NonZeroUsize,
    arguments: &BackupArguments,
) -> Result<(), Failure> {
    let outcome = add(cluster, store, keep, arguments);
    report_backup(cluster, &[if outcome.is_ok() { b"GOOD" } else { b"FAILED" }]);
    if let Ok((own, held)) = &outcome {
        report_held(cluster, held.as_ref());
        takeover_note::look_for(cluster, store, *own);
    }
    outcome.map(drop)
}

/// Tells the cluster what [`keep_staged`] has returned.
pub(super) fn report_held(cluster: &mut Client, held: Option<&SharpDrop>) {
    if let Some(held) = held {
        report_backup(cluster, &[b"SHRUNK", held.from.name.to_string().as_bytes()]);
    }
}

/// Returns the cluster's series, and what [`keep_staged`] has returned.
fn add(
    cluster: &mut Client,
    store: &Store,
    keep: NonZeroUsize,
    arguments: &BackupArguments,
) -> Result<(Series, Option<SharpDrop>), Failure> {
    if let Some(name) = info_field(cluster, "persistence", "restore_name")? {
        return Err(failure(format!("the cluster has only a part of {name}; let `ringkv restore` finish first")));
    }
    let stage = store.stage()?;
    // A wrong target shows before the cluster is read.
    let earlier = store.list()?;
    let (id, began) = (series_id(cluster)?, WallClock::System.now());
    let setup = Setup::read_or_warn(cluster, &Warnings::default())?;
    let written = file::create(stage.path(), setup.as_ref(), |file| write_moment(cluster, arguments.max_pause, file))?;
    let own = Series::Cluster(id);
    let series = match written.summary.keys() {
        _ if written.moment != Moment::AsAsked && !arguments.allow_inconsistent => Series::Inconsistent,
        0 => Series::Empty,
        _ => own,
    };
    let name = Name::new(began, series).ok_or_else(|| failure("the clock of this machine is wrong"))?;
    keep_staged(store, &stage, earlier, (name, own), &written, keep).map(|held| (own, held))
}

/// The id after which the backups are named: that of the cluster, or else that of a single node's directory.
/// Nodes in memory get 0, since with an id for each of their lives no backup would ever displace another.
fn series_id(cluster: &mut Client) -> Result<u64, Failure> {
    if let Some(id) = info_field(cluster, "ring", "cluster_id")?.and_then(|id| id.parse().ok()) {
        return Ok(id);
    } else if info_field(cluster, "persistence", "disk_state")?.is_none_or(|state| state == "none") {
        return Ok(0);
    }
    let (capture, id) = Capture::chain(cluster)?;
    capture.close(cluster);
    Ok(id)
}

/// Stores the backup in `stage`, which is of the cluster with the series `own`, and deletes the `earlier` ones that it displaces.
/// Returns the drop to it from the largest held backup that has far more.
pub(super) fn keep_staged(
    store: &Store,
    stage: &Stage,
    mut earlier: Vec<Stored>,
    (name, own): (Name, Series),
    written: &Written,
    keep: NonZeroUsize,
) -> Result<Option<SharpDrop>, Failure> {
    let bytes = stage.path().join(file::NAME).metadata().map_err(file::unwritable(stage.path()))?.len();
    let new = Stored {
        name,
        bytes: Some(bytes),
        keys: Some(written.keys_by_database.clone()),
        is_held: false,
        is_damaged: false,
    };
    // This comes first, since later runs take a stored backup as proof that its drop was found.
    if let Some(position) = to_hold(&earlier, own, &new) {
        store.hold(&earlier[position].name)?;
        earlier[position].is_held = true;
    }
    store.add(stage, &new.name, &written.keys_by_database, bytes)?;
    print(&format!("Wrote and checked {} with {}", store.locate(&new.name, file::NAME), written.summary))?;
    for Stored { name, .. } in earlier.iter().filter(|stored| stored.is_damaged) {
        Warnings::last(format!(
            "{name} cannot be restored, since its file has changed its size; it does not count for --keep"
        ));
    }
    let gone: Vec<Name> = displaced(&earlier, &new.name, keep).into_iter().map(|stored| stored.name.clone()).collect();
    for name in &gone {
        store.remove(name)?;
        print(&format!("Deleted {name}\n"))?;
    }
    if new.name.series == Series::Inconsistent {
        return Err(failure(
            "the file is kept, but does not count, since its keys are from different moments. Try again, or add --allow-inconsistent.",
        ));
    }
    earlier.retain(|stored| stored.is_held && stored.is_whole() && !gone.contains(&stored.name));
    describe_held(store, &earlier, &new)
}

/// Lists the `held` backups, and warns of those that have far more than `new`. Returns the drop from the largest of these.
fn describe_held(store: &Store, held: &[Stored], new: &Stored) -> Result<Option<SharpDrop>, Failure> {
    for stored in held {
        print(&format!("Kept {stored}, the last backup before a sharp drop\n"))?;
    }
    let fuller = fuller(held, new);
    for stored in &fuller {
        Warnings::last(format!(
            "the data has dropped sharply from {stored} to {new}. If it was lost, restore the former with --name. If not, delete {}",
            store.locate(&stored.name, HELD)
        ));
    }
    Ok(fuller
        .into_iter()
        .max_by_key(|stored| stored.bytes)
        .map(|from| SharpDrop { from: from.clone(), to: new.clone() }))
}
