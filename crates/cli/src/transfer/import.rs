//! `ringkv import`: chooses the way, and imports RDB files.

use std::path::Path;

use ringkv_base::rdb::Item;

use super::client::Target;
use super::durability::Durability;
use super::eviction::EvictionCounts;
use super::files::Files;
use super::import_lock::ImportLock;
use super::loader::{Limits, Loader};
use super::progress::{self, Progress, Warnings, bar};
use super::summary::{Omissions, keys};
use super::{ImportArguments, dry_run, servers, with_advice};
use crate::{Failure, print};

pub(crate) fn import(arguments: &ImportArguments, config: Option<&Path>) -> Result<(), Failure> {
    let (target, warnings) = (arguments.cluster.target(config)?, Warnings::default());
    let outcome = match &arguments.path {
        _ if arguments.dry_run => dry_run::run(arguments, &target, &warnings),
        Some(path) => from_files(&Files::find(path, &warnings)?, arguments, &target, &warnings),
        None => servers::import(arguments, &target, &warnings),
    };
    warnings.repeat();
    outcome
}

fn from_files(
    files: &Files<'_>,
    arguments: &ImportArguments,
    target: &Target,
    warnings: &Warnings,
) -> Result<(), Failure> {
    let databases = Limits::of(&mut target.connect()?)?.databases;
    let total = check(files, databases, arguments.skip_unsupported)
        .and_then(|total| arguments.require_complete(warnings).map(|()| total))
        .map_err(|failure| with_advice(failure, "Nothing was imported."))?;
    let skipped = arguments.resume_after;
    if skipped > total {
        return Err(Failure::usage_error(format!(
            "ringkv: --resume-after {skipped}: the source has only {}",
            keys(total)
        )));
    }
    let evictions = EvictionCounts::of(target)?;
    let mut durability = Durability::watch(target)?;
    ImportLock::hold(target, warnings, |lock| {
        let mut loader = Loader::new(lock.target.connect()?, arguments.mode(), arguments.skip_unsupported)?;
        let outcome = load_durably(files, &mut loader, &mut durability, (skipped, total)).map_err(|(failure, done)| {
            with_advice(failure, &format!("To continue, repeat the command with --resume-after {done}"))
        });
        outcome.and_then(|()| lock.release()).and(print(&loader.report()))
    })?;
    evictions.check(target)
}

/// Reads the files before anything is written, since their checksums come last. Returns the number of keys.
fn check(files: &Files<'_>, databases: u64, skips_unsupported: bool) -> Result<u64, Failure> {
    let (mut progress, mut omissions, mut count) = (Progress::new(), Omissions::default(), 0);
    files.for_each_item(&mut |item| {
        omissions.inspect(&item, databases);
        count += u64::from(matches!(item, Item::Entry(_)));
        progress.show(|| format!("Checking: {}", keys(count)));
        Ok(())
    })?;
    omissions.check(skips_unsupported).map(|()| count)
}

/// Writes the keys behind the `skipped` ones, and returns when they are on the disks. A failure comes with the number of the first
/// keys that are.
fn load_durably(
    files: &Files<'_>,
    loader: &mut Loader,
    durability: &mut Durability,
    (skipped, total): (u64, u64),
) -> Result<(), (Failure, u64)> {
    loop {
        let outcome = load(files, loader, skipped, total);
        if outcome.is_err() {
            durability.stop_waiting();
        }
        match (outcome, durability.sync()) {
            (Ok(()), Ok(true)) => return Ok(()),
            (Ok(()), Ok(false)) => {
                progress::note("Nodes have restarted, and may have lost the last writes; reading the files again");
                loader.begin_again();
            }
            (Err(failure), Ok(true)) => return Err((failure, skipped + loader.done())),
            (Err(failure), _) | (Ok(()), Err(failure)) => return Err((failure, skipped)),
        }
    }
}

fn load(files: &Files<'_>, loader: &mut Loader, skipped: u64, total: u64) -> Result<(), Failure> {
    let (mut progress, mut to_skip) = (Progress::new(), skipped);
    files.for_each_item(&mut |item| {
        let done = skipped + loader.done();
        progress.show(|| format!("Importing {} {} done", bar(done, total), keys(done)));
        if to_skip > 0 && matches!(item, Item::Entry(_) | Item::Part(_)) {
            to_skip -= u64::from(matches!(item, Item::Entry(_)));
            return Ok(());
        }
        loader.add(item)
    })?;
    loader.flush()
}
