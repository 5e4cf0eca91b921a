//! The keys of a route, each as the newest file has it. So a key that has changed a thousand times is checked and written once.

use ringkv_base::rdb::{Entry, Item};

use super::files::{self, Checked, OpenFile};
use super::route::Route;
use crate::Failure;
use crate::transfer::seen::Seen;

/// Increments are read in groups of about so many keys, each of which takes some 40 bytes of memory.
pub(in crate::transfer::backup) const GROUP_KEYS: u64 = 4_000_000;

/// Files of a route that follow each other.
#[derive(Clone, Copy)]
pub(in crate::transfer::backup) struct Group<'a> {
    pub(in crate::transfer::backup) base: Option<&'a Checked>,
    increments: &'a [Checked],
}

impl<'a> Group<'a> {
    /// All files of a route.
    pub(in crate::transfer::backup) fn whole(route: &'a Route) -> Self {
        Self { base: route.base.as_ref(), increments: &route.increments }
    }

    /// Its files in groups of [`GROUP_KEYS`], the oldest first.
    pub(in crate::transfer::backup) fn split(mut self) -> Vec<Self> {
        let mut groups = Vec::new();
        while self.base.is_some() || !self.increments.is_empty() {
            let mut sum = 0;
            let last = self.increments.iter().position(|file| {
                sum += file.keys;
                sum >= GROUP_KEYS
            });
            let (increments, left) = self.increments.split_at(last.map_or(self.increments.len(), |last| last + 1));
            groups.push(Self { base: self.base.take(), increments });
            self.increments = left;
        }
        groups
    }

    /// How many keys its increments write or delete.
    pub(in crate::transfer::backup) fn changes(self) -> u64 {
        self.increments.iter().map(|file| file.keys).sum()
    }

    /// The same with the keys of its base.
    pub(in crate::transfer::backup) fn keys(self) -> u64 {
        self.base.map_or(0, |base| base.keys) + self.changes()
    }

    /// Visits the newest entry of each key, also of a deleted one, and a large value part by part.
    /// `is_wanted` is asked for every entry, and has to go by its key alone.
    pub(in crate::transfer::backup) fn for_each_newest(
        self,
        is_wanted: &mut dyn FnMut(&Entry) -> bool,
        visit: &mut dyn FnMut(Entry) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut seen = Seen::default();
        files::for_each(self.increments.iter().rev().chain(self.base), &mut |file| {
            file.read(&mut |item| {
                let (Item::Entry(entry) | Item::Part(entry)) = &item else { return Ok(()) };
                let is_newest = is_wanted(entry)
                    && match file.is_base {
                        true => self.increments.is_empty() || !seen.has(entry.database, &entry.key),
                        false => seen.is_new_item(&item),
                    };
                match item {
                    Item::Entry(entry) | Item::Part(entry) if is_newest => visit(entry),
                    _ => Ok(()),
                }
            })
        })
    }

    /// Visits its files, the oldest first.
    pub(in crate::transfer::backup) fn for_each_file(
        self,
        visit: &mut dyn FnMut(&OpenFile) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        files::for_each(self.base.into_iter().chain(self.increments), visit)
    }
}
