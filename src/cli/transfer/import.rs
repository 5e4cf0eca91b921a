//! `ringkv import`: chooses the way, and imports RDB files.

use std::path::Path;

use super::client::Target;
use super::eviction::EvictionCounts;
use super::files::Files;
use super::loader::Loader;
use super::progress::{Progress, Warnings, bar};
use super::summary::{Omissions, keys};
use super::{ImportArguments, dry_run, servers, with_advice};
use crate::cli::{Failure, print};
use crate::rdb::Item;

pub(in crate::cli) fn import(arguments: &ImportArguments, config: Option<&Path>) -> Result<(), Failure> {
    let (target, warnings) = (arguments.cluster.target(config)?, Warnings::default());
    let outcome = match &arguments.path {
        _ if arguments.dry_run => dry_run::run(arguments, &target, &warnings),
        Some(path) => from_files(&Files::find(path, &warnings)?, arguments, &target),
        None => servers::import(arguments, &target, &warnings),
    };
    warnings.repeat();
    outcome
}

fn from_files(files: &Files<'_>, arguments: &ImportArguments, target: &Target) -> Result<(), Failure> {
    let mut loader = Loader::new(target.connect()?, arguments.mode(), arguments.skip_unsupported)?;
    let total = check(files, loader.limits.databases, arguments.skip_unsupported)
        .map_err(|failure| with_advice(failure, "Nothing was imported."))?;
    let skipped = arguments.resume_after;
    if skipped > total {
        return Err(Failure::usage_error(format!(
            "ringkv: --resume-after {skipped}: the source has only {}",
            keys(total)
        )));
    }
    let evictions = EvictionCounts::of(target)?;
    let outcome = load(files, &mut loader, skipped, total).map_err(|failure| {
        with_advice(
            failure,
            &format!("To continue, repeat the command with --resume-after {}", skipped + loader.done()),
        )
    });
    outcome.and(print(&loader.report())).and_then(|()| evictions.check(target))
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

pub(super) fn load(files: &Files<'_>, loader: &mut Loader, skipped: u64, total: u64) -> Result<(), Failure> {
    let (mut progress, mut to_skip) = (Progress::new(), skipped);
    files.for_each_item(&mut |item| {
        let done = skipped + loader.done();
        progress.show(|| format!("Importing {} {} done", bar(done, total), keys(done)));
        if to_skip > 0 && matches!(item, Item::Entry(_)) {
            to_skip -= 1;
            return Ok(());
        }
        loader.add(item)
    })?;
    loader.flush()
}
