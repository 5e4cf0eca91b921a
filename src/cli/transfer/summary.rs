//! What a transfer has done and what it has left out.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{describe_key, failure};
use crate::cli::Failure;
use crate::rdb::Item;
use crate::value::Kind;

/// How many different omissions are listed one by one.
const OMISSIONS_MAX: usize = 100;

/// How many keys are named for each of them.
const NAMED_KEYS_MAX: usize = 10;

/// Counts of keys, and names of libraries.
#[derive(Clone, Default, Debug)]
pub(super) struct Summary {
    by_type: BTreeMap<&'static str, u64>,
    pub(super) existing: u64,
    pub(super) expired: u64,
    /// The libraries of functions that were transferred. Every shard of a Redis Cluster has the same ones.
    pub(super) libraries: BTreeSet<String>,
    pub(super) existing_libraries: BTreeSet<String>,
}

impl Summary {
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
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", keys(self.by_type.values().sum()))?;
        for (name, count) in &self.by_type {
            writeln!(f, "  {name:<6} {count:>10}")?;
        }
        if !self.libraries.is_empty() {
            writeln!(f, "and {}", libraries(self.libraries.len()))?;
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

/// What the source holds and ringkv cannot keep: how often each thing was met, and at which keys first.
#[derive(Clone, Default, Debug)]
pub(super) struct Omissions(BTreeMap<String, (u64, Vec<String>)>);

impl Omissions {
    pub(super) fn add(&mut self, what: String, key: Option<(u64, &[u8])>) {
        let is_listed = self.0.len() < OMISSIONS_MAX || self.0.contains_key(&what);
        let what = if is_listed { what } else { "other things".to_owned() };
        let (count, keys) = self.0.entry(what).or_default();
        *count += 1;
        keys.extend(key.filter(|_| keys.len() < NAMED_KEYS_MAX).map(|(database, key)| describe_key(database, key)));
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (what, (count, keys)) in &other.0 {
            self.0.entry(what.clone()).or_insert_with(|| (0, keys.clone())).0 += count;
        }
    }

    /// Adds whatever a cluster with so many databases cannot keep of `item`.
    pub(super) fn inspect(&mut self, item: &Item, databases: u64) {
        let key = if let Item::Entry(entry) = item { Some((entry.database, entry.key.as_slice())) } else { None };
        for what in unsupported_parts(item, databases) {
            self.add(what, key);
        }
    }

    /// The list for the end of an import; empty if nothing was left out.
    pub(super) fn report(&self) -> String {
        if self.is_empty() { String::new() } else { format!("Left out as unsupported:\n{self}") }
    }

    /// Fails if there are any and the user has not allowed them.
    pub(super) fn check(&self, are_allowed: bool) -> Result<(), Failure> {
        if are_allowed || self.is_empty() {
            return Ok(());
        }
        Err(failure(format!(
            "the source holds what ringkv cannot keep:\n{self}Add --skip-unsupported to import all the rest, or --dry-run to see every key."
        )))
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Whatever a cluster with so many databases cannot keep of `item`.
pub(super) fn unsupported_parts(item: &Item, databases: u64) -> Vec<String> {
    match item {
        Item::Unsupported(what) => vec![what.to_string()],
        Item::Library(source) => super::libraries::check(source).err().into_iter().collect(),
        Item::Entry(entry) => {
            let beyond = (entry.database >= databases)
                .then(|| format!("a key in a database above {}", databases.saturating_sub(1)));
            beyond.into_iter().chain(entry.content.unsupported.iter().map(ToString::to_string)).collect()
        }
    }
}

impl fmt::Display for Omissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(what, (count, keys))| match (count, &keys[..]) {
            (1, []) => writeln!(f, "  {what}"),
            (1, [key, ..]) => writeln!(f, "  {what}: {key}"),
            (count, []) => writeln!(f, "  {what}: {count} times"),
            (count, keys) => writeln!(f, "  {what}: {count} times, first in {}", keys.join(", ")),
        })
    }
}
