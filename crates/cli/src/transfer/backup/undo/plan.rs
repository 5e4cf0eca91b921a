//! What the undo is going to do, as the cluster is now. Each key is decided once more when it is written.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use parking_lot::Mutex;
use ringkv_base::time::WallClock;

use super::changes::Change;
use super::decision::{Content, Decision, Judge, Remainder, Write};
use super::live::{self, Key};
use super::members::Members;
use super::spool::Spool;
use crate::Failure;
use crate::transfer::backup::selection::quoted;
use crate::transfer::client::Target;
use crate::transfer::summary::keys;

/// So many names are shown for each action.
const SHOWN_NAMES: usize = 3;
/// So many different fields of hashes are counted, and the commonest few of them are shown.
const COUNTED_FIELDS_MAX: usize = 1000;
const SHOWN_FIELDS: usize = 5;
const SHOWN_FIELD_BYTES_MAX: usize = 100;

/// A key of the cluster, and the change that is to be undone there.
pub(super) type Task = (Key, Change);

/// What happens to a key. Deletions come first, since the cluster may have no room for the old keys and the new ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Action {
    Delete,
    Replace,
    Create,
    Merge,
    Left(Remainder),
    /// It was only created, and the user has not asked for its deletion.
    KeepCreated,
    Gone,
    Right,
}

#[derive(Default)]
pub(super) struct Plan {
    /// The tasks of each action, in the order of their keys. A key that is mended only in part has two actions.
    pub(super) tasks: BTreeMap<Action, Vec<Task>>,
    /// How many hashes have each changed field.
    fields: BTreeMap<Vec<u8>, u64>,
}

impl Action {
    pub(super) fn writes(self) -> bool {
        matches!(self, Self::Delete | Self::Replace | Self::Create | Self::Merge)
    }

    /// The action of a write, or else why there is none.
    fn of(decision: &Decision, live: Option<&Content>) -> Option<Self> {
        Some(match &decision.write {
            Some(Write::Delete) => Self::Delete,
            Some(Write::Put(_)) if live.is_some() => Self::Replace,
            Some(Write::Put(_)) => Self::Create,
            Some(Write::Members { .. }) => Self::Merge,
            None if decision.remainder.is_some() => return None,
            None if decision.is_gone => Self::Gone,
            None => Self::Right,
        })
    }
}

impl Plan {
    /// Compares the tasks, which are sorted by their databases, with the cluster.
    pub(super) fn new(target: &Target, judge: &Judge, spool: &Spool, tasks: &[Task]) -> Result<Self, Failure> {
        let plan = Mutex::new(Self::default());
        live::in_batches(target, ("Comparing", tasks), describe, |cluster, batch| {
            let keys: Vec<&Key> = batch.iter().map(|(key, _)| key).collect();
            live::read(cluster, &keys, &mut |position, live| {
                let task @ (_, change) = &batch[position];
                let (before, after) = (spool.get(change.before)?, spool.get(change.after)?);
                let decision = judge.decide([before.as_ref(), after.as_ref(), live.as_ref()], WallClock::System.now());
                let mut plan = plan.lock();
                for action in
                    Action::of(&decision, live.as_ref()).into_iter().chain(decision.remainder.map(Action::Left))
                {
                    plan.tasks.entry(action).or_default().push(task.clone());
                }
                if let Some((before, after)) = before.zip(after) {
                    plan.count_fields(judge, &before, &after);
                }
                Ok(())
            })
        })?;
        let mut plan = plan.into_inner();
        for tasks in plan.tasks.values_mut() {
            tasks.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        }
        Ok(plan)
    }

    /// How many keys are written.
    pub(super) fn writes(&self) -> u64 {
        self.tasks.iter().filter(|(action, _)| action.writes()).map(|(_, tasks)| tasks.len() as u64).sum()
    }

    /// A field that the mistake has written stands out among those that the application writes.
    fn count_fields(&mut self, judge: &Judge, before: &Content, after: &Content) {
        let (Some(before @ Members::Hash(_)), Some(after @ Members::Hash(_))) =
            (Members::open(before.value.as_ref()), Members::open(after.value.as_ref()))
        else {
            return;
        };
        for name in judge.changed_names(Some(&before), Some(&after)) {
            if let Some(count) = self.fields.get_mut(name) {
                *count += 1;
            } else if self.fields.len() < COUNTED_FIELDS_MAX && name.len() <= SHOWN_FIELD_BYTES_MAX {
                self.fields.insert(name.to_vec(), 1);
            }
        }
    }
}

/// The database of a task, and about how many bytes are read and written for it.
pub(super) fn describe((key, Change { before, after }): &Task) -> (u64, usize) {
    (key.database, before.iter().chain(after).map(|state| state.value.len).sum())
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (action, tasks) in &self.tasks {
            let label = match action {
                Action::Delete => "to delete",
                Action::Replace => "to replace",
                Action::Create => "to create again",
                Action::Merge => "to mend member by member",
                Action::Left(remainder) => &remainder.to_string(),
                Action::KeepCreated => "only created, and kept (--delete-created)",
                Action::Gone => "deleted later, or expired by now",
                Action::Right => "already as then",
            };
            writeln!(f, "  {label}: {}", keys(tasks.len() as u64))?;
            for (key, _) in tasks.iter().take(if *action == Action::Right { 0 } else { SHOWN_NAMES }) {
                writeln!(f, "    {key}")?;
            }
        }
        let mut fields: Vec<_> = self.fields.iter().collect();
        fields.sort_by_key(|(_, count)| Reverse(**count));
        let shown =
            fields.iter().take(SHOWN_FIELDS).map(|(name, count)| format!("{} in {}", quoted(name), keys(**count)));
        if !fields.is_empty() {
            writeln!(f, "  changed fields (--field): {}", shown.collect::<Vec<_>>().join(", "))?;
        }
        Ok(())
    }
}
