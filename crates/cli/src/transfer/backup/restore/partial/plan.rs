//! Decides what becomes of each key that matches. It knows only fingerprints.

use std::collections::BTreeMap;
use std::fmt;

use ringkv_base::rdb::Entry;

use crate::Failure;
use crate::transfer::describe_key;
use crate::transfer::fingerprint::Fingerprint;
use crate::transfer::summary::keys;

/// So many names are shown for each action.
const SHOWN_NAMES: usize = 3;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Key {
    pub(super) database: u64,
    pub(super) name: Vec<u8>,
}

impl Key {
    pub(super) fn of(entry: &Entry) -> Self {
        Self { database: entry.database, name: entry.key.clone() }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&describe_key(self.database, &self.name))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Action {
    Replace,
    Create,
    Delete,
    /// It is as it should be.
    Keep,
    /// It was written again after the later moment.
    LeaveAlone,
}

/// What is known of one key.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct States {
    /// At the moment to which it goes back.
    pub(super) wanted: Fingerprint,
    /// At the later moment, or without one, in the cluster. It is written only while it has this state.
    pub(super) expected: Fingerprint,
    /// In the cluster, when the plan was made.
    found: Fingerprint,
}

impl States {
    pub(super) fn action(self) -> Action {
        match (self.found, self.wanted) {
            (found, wanted) if found == wanted => Action::Keep,
            (found, _) if found != self.expected => Action::LeaveAlone,
            (None, _) => Action::Create,
            (_, None) => Action::Delete,
            _ => Action::Replace,
        }
    }

    fn is_written(self) -> bool {
        !matches!(self.action(), Action::Keep | Action::LeaveAlone)
    }
}

/// Returns the states that the cluster has of these keys.
pub(super) type ReadKeys<'a> = &'a mut dyn FnMut(&[&Key]) -> Result<Vec<Fingerprint>, Failure>;

#[derive(Default)]
pub(super) struct Plan {
    keys: BTreeMap<Key, States>,
    has_later_moment: bool,
}

impl Plan {
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(super) fn note_wanted(&mut self, key: Key, wanted: Fingerprint) {
        self.keys.insert(key, States { wanted, ..States::default() });
    }

    /// Notes a key of the cluster, which the backup may lack.
    pub(super) fn note_name(&mut self, key: Key) {
        self.keys.entry(key).or_default();
    }

    /// From now on, the keys of the later moment are noted: all if it `has_base`, and otherwise those that were written in between.
    pub(super) fn begin_later_moment(&mut self, has_base: bool) {
        self.has_later_moment = true;
        for states in self.keys.values_mut().filter(|_| !has_base) {
            states.expected = states.wanted;
        }
    }

    pub(super) fn note_later(&mut self, key: Key, state: Fingerprint) {
        self.keys.entry(key).or_default().expected = state;
    }

    /// Completes the plan with the states that the cluster has.
    pub(super) fn compare(&mut self, read: ReadKeys<'_>) -> Result<(), Failure> {
        if self.has_later_moment {
            self.keys.retain(|_, states| states.expected != states.wanted);
        }
        let found = read(&self.keys.keys().collect::<Vec<_>>())?;
        for (states, found) in self.keys.values_mut().zip(found) {
            states.found = found;
            if !self.has_later_moment {
                states.expected = found;
            }
        }
        self.keys.retain(|_, states| states.wanted.or(states.expected).is_some());
        Ok(())
    }

    /// The keys that have to be written.
    pub(super) fn writes(&self) -> impl Iterator<Item = (&Key, States)> {
        self.keys.iter().map(|(key, &states)| (key, states)).filter(|(_, states)| states.is_written())
    }

    /// The states of a key, if it has to be written.
    pub(super) fn write_of(&self, key: &Key) -> Option<States> {
        self.keys.get(key).copied().filter(|states| states.is_written())
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (action, label) in [
            (Action::Replace, "to replace"),
            (Action::Create, "to create again"),
            (Action::Delete, "to delete"),
            (Action::Keep, "already as then"),
            (Action::LeaveAlone, "written again later, and left alone"),
        ] {
            let chosen = || self.keys.iter().filter(|(_, states)| states.action() == action);
            let count = chosen().count() as u64;
            if count == 0 {
                continue;
            }
            writeln!(f, "  {label}: {}", keys(count))?;
            for (key, _) in chosen().take(if action == Action::Keep { 0 } else { SHOWN_NAMES }) {
                writeln!(f, "    {key}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use super::*;

    /// The action for a key with these states, where 0 stands for a missing key.
    fn action(wanted: u64, later: Option<u64>, found: u64) -> Option<Action> {
        let key = Key { database: 0, name: b"k".to_vec() };
        let mut plan = Plan::default();
        plan.note_wanted(key.clone(), NonZeroU64::new(wanted));
        if let Some(later) = later {
            plan.begin_later_moment(false);
            plan.note_later(key.clone(), NonZeroU64::new(later));
        }
        plan.compare(&mut |keys| Ok(vec![NonZeroU64::new(found); keys.len()])).unwrap();
        plan.keys.get(&key).map(|states| states.action())
    }

    #[test]
    fn a_key_becomes_what_it_was() {
        let actions = [(1, 2), (1, 0), (0, 2), (1, 1)].map(|(wanted, found)| action(wanted, None, found));
        assert_eq!(actions, [Action::Replace, Action::Create, Action::Delete, Action::Keep].map(Some));
        assert_eq!(action(0, None, 0), None);
    }

    #[test]
    fn with_a_later_moment_only_what_changed_until_then_is_undone() {
        for (wanted, later, found, expected) in [
            (1, 2, 2, Some(Action::Replace)),
            (1, 0, 0, Some(Action::Create)),
            (0, 2, 2, Some(Action::Delete)),
            (1, 2, 1, Some(Action::Keep)),
            (1, 2, 3, Some(Action::LeaveAlone)),
            (1, 2, 0, Some(Action::LeaveAlone)),
            (1, 0, 3, Some(Action::LeaveAlone)),
            (1, 1, 3, None),
        ] {
            assert_eq!(action(wanted, Some(later), found), expected, "{wanted} {later} {found}");
        }
    }
}
