//! `ringkv undo`: undoes one mistake in a cluster that keeps serving.
//!
//! It never makes things worse unasked, and never calls a partial result complete. It is an ordinary client, and the
//! cluster notes nothing, so a run that is repeated simply finds less to do.
//!
//! | file | what is in it |
//! |---|---|
//! | `changes.rs`, `spool.rs` | the keys that have changed between two moments, with both values |
//! | `rule.rs`, `decision.rs`, `members.rs` | what becomes of a key, as plain functions of its three states |
//! | `plan.rs`, `live.rs` | these decisions for the present cluster |
//! | `writer.rs`, `script.rs`, `edit.lua` | the writes, each of which checks the state that it was decided by |

mod arguments;
mod changes;
mod decision;
mod live;
mod members;
mod plan;
mod rule;
mod script;
mod spool;
mod writer;

use std::path::Path;

use parking_lot::Mutex;
use ringkv_base::ring::Slot;
use ringkv_base::time::WallClock;
use ringkv_lua::Library;

use super::info_field;
use super::moments::Routes;
use super::moments::points::Backups;
use super::moments::reached::Reached;
use super::moments::route::Route;
use super::names::show_time;
use super::selection::quoted;
use super::store::Store;
use crate::transfer::client::{Client, Target};
use crate::transfer::durability::Durability;
use crate::transfer::fingerprint::Fingerprints;
use crate::transfer::loader::Limits;
use crate::transfer::name_list::NameList;
use crate::transfer::progress::Warnings;
use crate::transfer::summary::keys;
use crate::transfer::{consent, failure, indexes, libraries, with_advice};
use crate::{Failure, print};
pub(crate) use arguments::UndoArguments;
use changes::{After, Change, Changes};
use decision::{Judge, Remainder};
use live::Key;
use plan::{Action, Plan, Task};
use spool::Spool;
use writer::{Outcome, Writer};

const UNCHANGED: &str = "Nothing was changed.";
const REPEAT: &str = "Some keys may have been put back. To continue, repeat the command.";

pub(crate) fn undo(arguments: &UndoArguments, config: Option<&Path>) -> Result<(), Failure> {
    if arguments.changed_until.is_some() && arguments.changed_until <= arguments.at {
        return Err(Failure::usage_error("ringkv: --changed-until has to be later than --at".to_owned()));
    }
    let store = arguments.source.store()?;
    store.clean_up_on_signal()?;
    let mut durability = Durability::watch(&arguments.cluster.target(config)?)?;
    let target = durability.target().clone();
    if info_field(&mut target.connect()?, "persistence", "restore_locked")?.is_some() {
        return Err(failure("the cluster is a standby, or a restore is under way; an undo needs one that serves"));
    }

    // The backup says what the mistake has changed, and the cluster what has happened since.
    let Prepared { judge, spool, plan, lacking } =
        prepare(arguments, &store, &target).map_err(|failure| with_advice(failure, UNCHANGED))?;
    if arguments.dry_run {
        return print("Nothing was changed, since this is a dry run.\n");
    }

    let mut outcome = Outcome::default();
    if plan.writes() == 0 {
        print("There is nothing to put back.\n")?;
    } else {
        if !arguments.yes {
            consent::ask(&format!("Put back {}?", keys(plan.writes())))?;
        }
        outcome = write(&target, &judge, &spool, &plan).map_err(|failure| with_advice(failure, REPEAT))?;
        if !durability.sync().map_err(|failure| with_advice(failure, REPEAT))? {
            return Err(with_advice(failure("nodes have restarted, and may have lost the last writes"), REPEAT));
        }
        print(&format!("Put back {}\n", keys(outcome.put_back)))?;
    }
    report(&plan, outcome.remainders, lacking, &arguments.not_undone)
}

/// All that is known before the first write.
struct Prepared {
    judge: Judge,
    spool: Spool,
    plan: Plan,
    /// The indexes and libraries that the backup has and the cluster lacks, each with its remedy.
    lacking: Vec<String>,
}

/// Makes the plan, and shows it.
fn prepare(arguments: &UndoArguments, store: &Store, target: &Target) -> Result<Prepared, Failure> {
    let (route, onward) = routes(arguments, store)?;
    let mut fields: Vec<_> = arguments.fields.iter().map(|name| name.as_encoded_bytes().to_vec()).collect();
    fields.sort_unstable();
    fields.dedup();
    let judge = Judge {
        fingerprints: Fingerprints::default(),
        until: onward.as_ref().map_or_else(|| WallClock::System.now(), Route::time),
        fields,
        writes_copies: arguments.into.is_some() || arguments.into_database.is_some(),
    };
    let selection = &arguments.selection;
    let after = onward.as_ref().map_or(After::Now(target), After::Moment);
    let Changes { by_key, spool, chosen, usual } = changes::find(selection, &judge, &route, after)?;
    let since = show_time(route.time());
    let until = onward.as_ref().map_or_else(|| "now".to_owned(), |onward| show_time(onward.time()));
    if chosen == 0 {
        let reason = format!("no key matches {selection}, neither at {since} nor up to {until}");
        return Err(with_advice(failure(reason), selection.advice()));
    }

    let changed = by_key.len();
    let (mut tasks, created): (Vec<Task>, Vec<Task>) =
        by_key.into_iter().partition(|(_, change)| change.before.is_some() || arguments.delete_created);
    if judge.writes_copies {
        tasks = tasks.into_iter().map(|task| as_copy(task, arguments)).collect();
        tasks.sort_by_key(|(key, _)| key.database);
    }
    let mut plan = Plan::new(target, &judge, &spool, &tasks)?;
    if !created.is_empty() && !judge.writes_copies {
        plan.tasks.insert(Action::KeepCreated, created);
    }
    print(&format!(
        "Of {} that match {selection}, {changed} changed between {since} and {until}:\n{plan}",
        keys(chosen)
    ))?;
    if plan.writes() > 0 && !judge.writes_copies {
        tell_of_good_writes(usual)?;
    }
    let lacking = lacking_definitions(&mut target.connect()?, &route)?;
    lacking.iter().for_each(Warnings::last);
    Ok(Prepared { judge, spool, plan, lacking })
}

/// The route to the last moment before the mistake, and from there to the first one after it.
fn routes(arguments: &UndoArguments, store: &Store) -> Result<(Route, Option<Route>), Failure> {
    let routes = Routes { store, with_setup: false, warnings: &Warnings::default() };
    let route = routes.find(arguments.name.as_deref(), arguments.at, &Reached::default())?;
    let Some(until) = arguments.changed_until else { return Ok((route, None)) };
    let end = Backups::list(store)?.first_time_from(route.backup.series, until)?.ok_or_else(|| {
        let advice = "wait for one, or leave --changed-until out to undo all writes up to now";
        failure(format!("no moment has been stored from {} on; {advice}", show_time(until)))
    })?;
    let onward = routes.find(None, Some(end), &Reached::after(&route))?;
    Ok((route, Some(onward)))
}

/// The task of bringing an old value back under another name, as if it had been deleted there.
fn as_copy((key, change): Task, arguments: &UndoArguments) -> Task {
    let prefix = arguments.into.as_ref().map_or(&[][..], |prefix| prefix.as_encoded_bytes());
    let database = arguments.into_database.unwrap_or(key.database);
    (Key { database, name: [prefix, &key.name].concat() }, Change { after: None, ..change })
}

/// A backup does not say who has written a key. All that can be told is how busy the keys `usual`ly are.
fn tell_of_good_writes(usual: Option<u64>) -> Result<(), Failure> {
    let cause = match usual {
        Some(0) => {
            return print(
                "Usually none of them changes in such a time. Any writes of other clients in it are undone too.\n",
            );
        }
        Some(count) => format!("usually about {} of these change in such a time", keys(count)),
        None => "the backup has no earlier moments that show how many of these keys usually change".to_owned(),
    };
    Warnings::last(format!(
        "{cause}. The mistake cannot be told from such writes of other clients, so they are undone too, perhaps only one \
         half of a transaction. Choose more exactly with --match, --exclude or --field, or merge by hand with --into."
    ));
    Ok(())
}

/// Describes each index and library that the cluster had before the mistake and lacks now, as after a flush.
fn lacking_definitions(cluster: &mut Client, route: &Route) -> Result<Vec<String>, Failure> {
    let mut lacking = Vec::new();
    for index in route.definitions.iter().flat_map(|definitions| &definitions.indexes) {
        if !indexes::exists(cluster, &index.name)? {
            let words: Vec<_> = [&index.name].into_iter().chain(&index.words).map(|word| quoted(word)).collect();
            lacking.push(format!("the cluster lacks the index {}; send FT.CREATE {}", words[0], words.join(" ")));
        }
    }
    for source in route.definitions.iter().flat_map(|definitions| &definitions.libraries) {
        let name = Library::name_in(source).map_err(failure)?;
        if !libraries::exists(cluster, &name)? {
            lacking.push(format!("the cluster lacks the library {name}; load it again with FUNCTION LOAD"));
        }
    }
    Ok(lacking)
}

fn write(target: &Target, judge: &Judge, spool: &Spool, plan: &Plan) -> Result<Outcome, Failure> {
    let value_bytes_max = Limits::of(&mut target.connect()?)?.value_bytes_max;
    let total = Mutex::new(Outcome::default());
    for (_, tasks) in plan.tasks.iter().filter(|(action, _)| action.writes()) {
        // A batch of few slots is cheaper for the nodes, and its keys mostly have the same replicas.
        let mut tasks: Vec<&Task> = tasks.iter().collect();
        tasks.sort_by_cached_key(|(key, _)| (key.database, Slot::of_key(&key.name)));
        let describe = |task: &&Task| plan::describe(task);
        live::in_batches(target, ("Putting keys back", &tasks), describe, |cluster, batch| {
            let mut writer = Writer { cluster, judge, spool, value_bytes_max, outcome: Outcome::default() };
            writer.write(batch.to_vec())?;
            let mut total = total.lock();
            total.put_back += writer.outcome.put_back;
            total.remainders.extend(writer.outcome.remainders);
            Ok(())
        })?;
    }
    Ok(total.into_inner())
}

/// Fails if anything is left: by the plan, by the writes, or among the definitions.
fn report(plan: &Plan, mut left: Vec<(Key, Remainder)>, mut problems: Vec<String>, path: &Path) -> Result<(), Failure> {
    for (action, tasks) in &plan.tasks {
        if let Action::Left(remainder) = action {
            left.extend(tasks.iter().map(|(key, _)| (key.clone(), *remainder)));
        }
    }
    left.sort_unstable();
    left.dedup_by(|one, other| one.0 == other.0);
    let mut names = NameList::new(path, "--not-undone");
    for (key, remainder) in left {
        names.add(key.database, &key.name, remainder)?;
    }
    if let Some(summary) = names.finish()? {
        let advice = "To have their old values beside the present ones, repeat the command with --into PREFIX.";
        problems.insert(0, format!("the mistake is not undone in {summary}\n{advice}"));
    }
    if problems.is_empty() { Ok(()) } else { Err(failure(problems.join("\n"))) }
}
