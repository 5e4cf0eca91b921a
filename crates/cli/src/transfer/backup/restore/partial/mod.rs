//! `ringkv restore --match`: puts some keys back in a cluster that keeps serving.
//!
//! It reads the backup twice. The first pass and a look at the cluster make a plan, which has a name and two fingerprints for each key.
//! The second pass brings the values. The cluster notes nothing, so a run that is repeated simply finds less to do.

mod live;
mod plan;
mod writer;

use std::io::{self, BufRead};

use ringkv_base::rdb::Entry;
use ringkv_base::time::WallClock;

use super::arguments::Consent;
use crate::transfer::backup::moments::groups::Group;
use crate::transfer::backup::moments::route::Route;
use crate::transfer::backup::names::show_time;
use crate::transfer::backup::pattern::Pattern;
use crate::transfer::client::Target;
use crate::transfer::durability::Durability;
use crate::transfer::fingerprint::Fingerprints;
use crate::transfer::progress::{self, Progress, bar};
use crate::transfer::summary::keys;
use crate::transfer::upload::Joined;
use crate::transfer::{failure, with_advice};
use crate::{Failure, print};
use live::LiveKeys;
use plan::{Action, Key, Plan};
use writer::{Write, Writer};

const UNCHANGED: &str = "Nothing was changed.";
const REPEAT: &str = "Some keys may have been put back. To continue, repeat the command.";

/// Gives the keys that match the state at the end of `route`. With `onward`, it takes only those that this further route changes.
pub(super) fn run(
    target: &Target,
    pattern: Pattern<'_>,
    (route, onward): (&Route, Option<&Route>),
    consent: Consent,
) -> Result<(), Failure> {
    let mut durability = Durability::watch(target)?;
    let mut cluster = durability.target().connect()?;
    cluster.raise_read_quorum()?;
    let mut live = LiveKeys { cluster, fingerprints: Fingerprints::default(), now: WallClock::System.now() };
    let plan = make_plan(&mut live, pattern, route, onward).map_err(|failure| with_advice(failure, UNCHANGED))?;
    let changed = onward.map(|onward| format!(" and had changed by {}", show_time(onward.time()))).unwrap_or_default();
    print(&format!(
        "To go back to the moment {}, of the keys that match {pattern}{changed}:\n{plan}",
        show_time(route.time())
    ))?;
    let total = plan.writes().count() as u64;
    if total == 0 {
        return print("There is nothing to put back.\n");
    }
    match consent {
        Consent::DryRun => return print("Nothing was changed, since this is a dry run.\n"),
        Consent::Asked => confirm(total, &mut io::stdin().lock())?,
        Consent::Given => {}
    }
    let left_alone = write(&mut live, &plan, route, total).map_err(|failure| with_advice(failure, REPEAT))?;
    if !durability.sync().map_err(|failure| with_advice(failure, REPEAT))? {
        return Err(with_advice(failure("nodes have restarted, and may have lost the last writes"), REPEAT));
    }
    print(&format!("Put back {}\n", keys(total - left_alone.len() as u64)))?;
    let Some(first) = left_alone.first() else { return Ok(()) };
    let text = format!(
        "{} changed meanwhile, and stayed as others wrote them, such as {first}",
        keys(left_alone.len() as u64)
    );
    match onward {
        Some(_) => print(&format!("{text}\n")),
        None => Err(with_advice(failure(text), "To put these back as well, repeat the command.")),
    }
}

fn make_plan(
    live: &mut LiveKeys,
    pattern: Pattern<'_>,
    route: &Route,
    onward: Option<&Route>,
) -> Result<Plan, Failure> {
    let mut plan = Plan::default();
    let is_wanted = |entry: &Entry| pattern.matches(&entry.key);
    for_each_key(route, &is_wanted, &mut |entry| {
        plan.note_wanted(Key::of(&entry), live.fingerprint_of(&entry));
        Ok(())
    })?;
    if let Some(onward) = onward {
        plan.begin_later_moment(onward.base.is_some());
        for_each_key(onward, &is_wanted, &mut |entry| {
            plan.note_later(Key::of(&entry), live.fingerprint_of(&entry));
            Ok(())
        })?;
    } else {
        live.for_each_name(pattern, &mut |key| plan.note_name(key))?;
    }
    if plan.is_empty() {
        let later = onward.map_or_else(|| "now".to_owned(), |onward| format!("up to {}", show_time(onward.time())));
        let reason = format!("no key matches {pattern}, neither at {} nor {later}", show_time(route.time()));
        return Err(with_advice(failure(reason), pattern.advice()));
    }
    plan.compare(&mut |keys| live.read(keys))?;
    Ok(plan)
}

/// Visits the newest entry of each wanted key of a route, with its whole value.
fn for_each_key(
    route: &Route,
    is_wanted: &dyn Fn(&Entry) -> bool,
    visit: &mut dyn FnMut(Entry) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let files = Group::whole(route);
    let mut progress = Progress::new();
    let mut done = 0;
    let mut choose = |entry: &Entry| {
        done += u64::from(!entry.has_more);
        progress.show(|| format!("Reading the backup {}", bar(done, files.keys())));
        is_wanted(entry)
    };
    let mut parts = Joined::default();
    files.for_each_newest(&mut choose, &mut |entry| parts.add(entry)?.map_or(Ok(()), &mut *visit))
}

fn confirm(total: u64, answers: &mut dyn BufRead) -> Result<(), Failure> {
    progress::note(format!("Put back {}? Type yes to go on.", keys(total)));
    let mut answer = String::new();
    answers.read_line(&mut answer).map_err(|error| failure(format!("cannot read the answer: {error}")))?;
    if ["y", "yes"].iter().any(|word| answer.trim().eq_ignore_ascii_case(word)) {
        return Ok(());
    }
    Err(with_advice(failure("the answer was not yes; a script has to add --yes"), UNCHANGED))
}

/// Returns the keys that others have changed since the plan was made.
fn write(live: &mut LiveKeys, plan: &Plan, route: &Route, total: u64) -> Result<Vec<Key>, Failure> {
    let mut writer = Writer::new(live, total)?;
    // Deletions come first, since the cluster may have no room for the old keys and the new ones.
    for (key, states) in plan.writes().filter(|(_, states)| states.action() == Action::Delete) {
        writer.add(Write { key: key.clone(), states, value: None })?;
    }
    let states_of = |entry: &Entry| plan.write_of(&Key::of(entry)).filter(|states| states.action() != Action::Delete);
    for_each_key(route, &|entry| states_of(entry).is_some(), &mut |entry| {
        states_of(&entry).map_or(Ok(()), |states| writer.add(Write::of(&entry, states)))
    })?;
    writer.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_yes_lets_the_keys_be_written() {
        let is_confirmed = |answer: &str| confirm(1, &mut answer.as_bytes()).is_ok();
        assert_eq!(
            ["yes\n", " Y\r\n", "", "\n", "no\n", "yes please\n"].map(is_confirmed),
            [true, true, false, false, false, false]
        );
    }
}
