//! `ringkv restore`: fills an empty cluster from a scheduled backup. The cluster notes that, so the command may be repeated.

use std::path::Path;

use super::names::Name;
use super::retention::{Stored, fuller, newest_good};
use super::store::Store;
use super::{RestoreArguments, info_field, report};
use crate::cli::membership::{SURVEY_TIMEOUT, block_on};
use crate::cli::status::{no_reply_reason, survey};
use crate::cli::transfer::client::{Backoff, Client, Target};
use crate::cli::transfer::eviction::EvictionCounts;
use crate::cli::transfer::files::Files;
use crate::cli::transfer::loader::{Loader, Mode};
use crate::cli::transfer::progress::Warnings;
use crate::cli::transfer::{failure, import, scan, with_advice};
use crate::cli::{Failure, print};
use crate::health::node_report::NodeState;
use crate::health::verdict::{Verdict, assess};

/// What the cluster has noted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Noted<'a> {
    Nothing,
    /// The restore of this backup has begun.
    Running(&'a str),
    Done,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step<'a> {
    /// The backup with this name, or else the newest.
    Restore(Option<&'a str>),
    /// There is nothing to do, and the cluster may serve.
    Skip,
    Refuse,
}

fn next_step<'a>(noted: Noted<'a>, has_keys: bool, name: Option<&'a str>, if_new: bool) -> Step<'a> {
    match noted {
        Noted::Running(begun) if has_keys && name.is_none_or(|name| name == begun) => Step::Restore(Some(begun)),
        Noted::Running(_) if has_keys => Step::Refuse,
        _ if if_new && (has_keys || noted == Noted::Done) => Step::Skip,
        _ if has_keys => Step::Refuse,
        _ => Step::Restore(name),
    }
}

pub(in crate::cli) fn restore(arguments: &RestoreArguments, config: Option<&Path>) -> Result<(), Failure> {
    let store = Store::new(arguments.from.as_deref(), arguments.remote.as_deref())?;
    let target = arguments.cluster.target(config)?;
    wait_for_members(&target, arguments.nodes)?;
    let mut cluster = target.connect()?;
    let state = info_field(&mut cluster, "persistence", "restore_state")?;
    let begun = info_field(&mut cluster, "persistence", "restore_name")?;
    let noted = begun.as_deref().map_or(if state.is_some() { Noted::Done } else { Noted::Nothing }, Noted::Running);
    let has_keys = scan::databases(&mut cluster)?.iter().any(|&(_, keys)| keys > 0);
    match (next_step(noted, has_keys, arguments.name.as_deref(), arguments.if_new), noted) {
        (Step::Restore(name), _) => fill(&mut cluster, &target, &store, name),
        (Step::Skip, _) => {
            report(&mut cluster, &[b"RESTORED"])?;
            print("Nothing is restored, since the cluster has keys or was restored before\n")
        }
        (Step::Refuse, Noted::Running(begun)) => Err(failure(format!(
            "the cluster has a part of {begun}; go on with that backup, or begin again with empty nodes"
        ))),
        (Step::Refuse, _) => {
            Err(failure("the cluster has keys, so nothing is restored; to add those of a backup, use `ringkv import`"))
        }
    }
}

/// Waits until the cluster has `count` members and its quorums. A backup may not fit into fewer nodes.
fn wait_for_members(Target { addresses, access, retry_period, .. }: &Target, count: usize) -> Result<(), Failure> {
    let mut backoff = Backoff::new(*retry_period);
    loop {
        let found = block_on(async { Ok(survey(addresses, access, SURVEY_TIMEOUT).await) })?;
        let reason = match assess(&found) {
            None if found.first_refusal().is_some() => return Err(failure(no_reply_reason(&found))),
            None => no_reply_reason(&found),
            Some(cluster) if cluster.rows.len() < count => {
                format!("the cluster has {} of {count} members", cluster.rows.len())
            }
            Some(cluster)
                if matches!(cluster.verdict, Verdict::Unavailable(_))
                    || cluster.rows.iter().any(|row| row.state == NodeState::Syncing)
                    || found.reports.values().any(|report| report.is_changing) =>
            {
                cluster.verdict.reason().to_owned()
            }
            Some(_) => return Ok(()),
        };
        backoff.pause(&reason)?;
    }
}

fn choose(store: &Store, name: Option<&str>, warnings: &Warnings) -> Result<Name, Failure> {
    let mut all = store.list()?;
    all.retain(Stored::is_whole);
    let is_named = |stored: &Stored| Some(&*stored.name.to_string()) == name;
    match if name.is_some() { all.iter().position(is_named) } else { newest_good(&all) } {
        Some(position) => {
            let chosen = &all[position];
            for stored in fuller(&all[..position], chosen) {
                warnings.add(format!(
                    "the data has dropped sharply from {stored} to {chosen}. To have the former, restore into an empty cluster with --name {}",
                    stored.name
                ));
            }
            Ok(chosen.name.clone())
        }
        None if all.is_empty() => Err(failure(format!(
            "{store} has no backup of `ringkv backup --keep`; for any other one, use `ringkv import`"
        ))),
        None => {
            let names: Vec<String> = all.iter().map(|stored| stored.name.to_string()).collect();
            Err(failure(format!("{store} has no such backup; give --name one of {}", names.join(", "))))
        }
    }
}

fn fill(cluster: &mut Client, target: &Target, store: &Store, name: Option<&str>) -> Result<(), Failure> {
    let warnings = Warnings::default();
    let name = choose(store, name, &warnings)?;
    print(&format!("Restoring {name}\n"))?;
    let (path, _stage) = store.fetch(&name)?;
    let (files, mut loader) = (Files::find(&path, &warnings)?, Loader::new(target.connect()?, Mode::Keep, false)?);
    let total = import::check(&files, loader.limits.databases, false)
        .map_err(|failure| with_advice(failure, "Nothing of it was restored. Choose another backup with --name."))?;
    let evictions = EvictionCounts::of(target)?;
    report(cluster, &[b"RESTORING", name.to_string().as_bytes()])?;
    import::load(&files, &mut loader, 0, total)
        .map_err(|failure| with_advice(failure, "To continue, repeat the command."))?;
    // A repetition would only evict other keys.
    report(cluster, &[b"RESTORED"])?;
    print(&loader.report())?;
    warnings.repeat();
    evictions.check(target)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_empty_cluster_or_an_interrupted_restore_is_filled() {
        for (noted, has_keys, name, if_new, step) in [
            (Noted::Nothing, false, None, true, Step::Restore(None)),
            (Noted::Nothing, true, None, true, Step::Skip),
            (Noted::Nothing, true, Some("a"), false, Step::Refuse),
            (Noted::Done, false, None, true, Step::Skip),
            (Noted::Done, false, Some("a"), false, Step::Restore(Some("a"))),
            (Noted::Done, true, None, false, Step::Refuse),
            (Noted::Running("a"), true, None, true, Step::Restore(Some("a"))),
            (Noted::Running("a"), true, Some("b"), true, Step::Refuse),
            (Noted::Running("a"), false, Some("b"), true, Step::Restore(Some("b"))),
        ] {
            assert_eq!(next_step(noted, has_keys, name, if_new), step, "{noted:?} {has_keys} {name:?} {if_new}");
        }
    }
}
