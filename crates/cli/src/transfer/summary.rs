//! What a transfer has done and what it has left out.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ringkv_base::rdb::{Item, Unsupported};
use ringkv_base::value::Kind;

use super::indexes::Copied;
use super::{describe_key, failure};
use crate::Failure;

/// How many different omissions are listed one by one.
const OMISSIONS_MAX: usize = 100;

/// How many keys are named for each of them.
const NAMED_KEYS_MAX: usize = 10;

/// Counts of keys, and names of libraries and indexes.
#[derive(Clone, Default, Debug)]
pub(super) struct Summary {
    by_type: BTreeMap<&'static str, u64>,
    pub(super) existing: u64,
    pub(super) expired: u64,
    /// The libraries of functions that were transferred. Every shard of a Redis Cluster has the same ones.
    pub(super) libraries: BTreeSet<String>,
    pub(super) existing_libraries: BTreeSet<String>,
    /// The same for search indexes.
    pub(super) indexes: Copied,
    pub(super) existing_indexes: BTreeSet<Vec<u8>>,
}

impl Summary {
    /// How many keys were transferred.
    pub(super) fn keys(&self) -> u64 {
        self.by_type.values().sum()
    }

    /// Counts a key that was transferred.
    pub(super) fn add(&mut self, kind: Kind) {
        *self.by_type.entry(kind.name()).or_default() += 1;
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (name, count) in &other.by_type {
            *self.by_type.entry(name).or_default() += count;
        }
        self.existing += other.existing;
        self.expired += other.expired;
        self.libraries.extend(other.libraries.iter().cloned());
        self.existing_libraries.extend(other.existing_libraries.iter().cloned());
        self.indexes.extend(other.indexes.clone());
        self.existing_indexes.extend(other.existing_indexes.iter().cloned());
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", keys(self.keys()))?;
        for (name, count) in &self.by_type {
            writeln!(f, "  {name:<9} {count:>7}")?;
        }
        if !self.libraries.is_empty() {
            writeln!(f, "and {}", libraries(self.libraries.len()))?;
        }
        if !self.indexes.is_empty() {
            writeln!(f, "and {}", indexes(self.indexes.len()))?;
        }
        if let kept @ 1.. = self.existing_indexes.iter().filter(|name| !self.indexes.contains_key(*name)).count() {
            writeln!(f, "Kept {} that the cluster already had (--replace overwrites)", indexes(kept))?;
        }
        if let kept @ 1.. = self.existing_libraries.difference(&self.libraries).count() {
            writeln!(f, "Kept {} that the cluster already had (--replace overwrites)", libraries(kept))?;
        }
        if self.existing > 0 {
            writeln!(f, "Kept {} that the cluster already had (--replace overwrites)", keys(self.existing))?;
        }
        if self.expired > 0 {
            writeln!(f, "Left out {} that had expired", keys(self.expired))?;
        }
        Ok(())
    }
}

pub(super) fn keys(count: u64) -> String {
    format!("{count} key{}", if count == 1 { "" } else { "s" })
}

pub(super) fn libraries(count: usize) -> String {
    format!("{count} function librar{}", if count == 1 { "y" } else { "ies" })
}

fn indexes(count: usize) -> String {
    format!("{count} search index{}", if count == 1 { "" } else { "es" })
}

/// What the source holds and ringkv cannot keep.
#[derive(Clone, Default, Debug)]
pub(super) struct Omissions {
    /// What needs the user's consent: how often each thing was met, and at which keys first.
    unsupported: BTreeMap<String, (u64, Vec<String>)>,
    /// The module types that have data outside of keys. Modules write these even if they were never used.
    modules: BTreeSet<String>,
}

impl Omissions {
    pub(super) fn add(&mut self, what: String, key: Option<(u64, &[u8])>) {
        let is_listed = self.unsupported.len() < OMISSIONS_MAX || self.unsupported.contains_key(&what);
        let what = if is_listed { what } else { "other things".to_owned() };
        let (count, keys) = self.unsupported.entry(what).or_default();
        *count += 1;
        keys.extend(key.filter(|_| keys.len() < NAMED_KEYS_MAX).map(|(database, key)| describe_key(database, key)));
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.modules.extend(other.modules.iter().cloned());
        for (what, (count, keys)) in &other.unsupported {
            self.unsupported.entry(what.clone()).or_insert_with(|| (0, keys.clone())).0 += count;
        }
    }

    /// Adds whatever a cluster with so many databases cannot keep of `item`.
    pub(super) fn inspect(&mut self, item: &Item, databases: u64) {
        self.note_module_data(item);
        let key = if let Item::Entry(entry) = item { Some((entry.database, entry.key.as_slice())) } else { None };
        for what in unsupported_parts(item, databases) {
            self.add(what, key);
        }
    }

    /// Notes the type of an item that holds data of a module outside of keys.
    pub(super) fn note_module_data(&mut self, item: &Item) {
        if let Item::Unsupported(Unsupported::ModuleData(name)) = item
            && self.modules.len() < OMISSIONS_MAX
        {
            self.modules.insert(name.clone());
        }
    }

    /// The list for the end of an import; empty if nothing was left out.
    pub(super) fn report(&self) -> String {
        let list = (!self.unsupported.is_empty()).then(|| format!("Left out as unsupported:\n{self}"));
        let note = (!self.modules.is_empty()).then(|| {
            let names = self.modules.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
            format!("Note: passed over the data of modules outside of keys, such as definitions of indexes: {names}\n")
        });
        list.into_iter().chain(note).collect()
    }

    /// Fails if anything needs the consent of the user, who has not given it.
    pub(super) fn check(&self, are_allowed: bool) -> Result<(), Failure> {
        if are_allowed || self.unsupported.is_empty() {
            return Ok(());
        }
        Err(failure(format!(
            "the source holds what ringkv cannot keep:\n{self}Add --skip-unsupported to import all the rest, or --dry-run to see every key."
        )))
    }
}

/// What a cluster with so many databases cannot keep of `item`, as far as that needs the user's consent.
pub(super) fn unsupported_parts(item: &Item, databases: u64) -> Vec<String> {
    match item {
        // The last part stands for its key.
        Item::Part(_) | Item::Unsupported(Unsupported::ModuleData(_)) => Vec::new(),
        Item::Unsupported(what) => vec![what.to_string()],
        Item::Library(source) => super::libraries::check(source).err().into_iter().collect(),
        Item::Index(index) => super::indexes::check(index).err().into_iter().collect(),
        Item::Entry(entry) => {
            let beyond = (entry.database >= databases)
                .then(|| format!("a key in a database above {}", databases.saturating_sub(1)));
            beyond.into_iter().chain(entry.content.unsupported.iter().map(ToString::to_string)).collect()
        }
    }
}

impl fmt::Display for Omissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.unsupported.iter().try_for_each(|(what, (count, keys))| match (count, &keys[..]) {
            (1, []) => writeln!(f, "  {what}"),
            (1, [key, ..]) => writeln!(f, "  {what}: {key}"),
            (count, []) => writeln!(f, "  {what}: {count} times"),
            (count, keys) => writeln!(f, "  {what}: {count} times, first in {}", keys.join(", ")),
        })
    }
}
