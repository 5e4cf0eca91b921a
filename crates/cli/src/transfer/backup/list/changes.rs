//! What each moment of a backup has created, changed and deleted.
//!
//! An increment does not say whether a key is new, and also has keys that were written with the value they had. So the files are read
//! from a base on, with two numbers for each key.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use ringkv_base::rdb::{Entry, Item};
use ringkv_base::time::UnixMs;
use ringkv_base::util::sort;

use crate::Failure;
use crate::transfer::backup::moments::files::OpenFile;
use crate::transfer::backup::moments::groups;
use crate::transfer::backup::moments::route::Route;
use crate::transfer::backup::names::show_time;
use crate::transfer::backup::selection::Selection;
use crate::transfer::fingerprint::{Fingerprint, Fingerprints};
use crate::transfer::progress::Progress;

/// What can happen to a key, in the order of [`Moment::changes`].
pub(super) const KINDS: [&str; 3] = ["created", "changed", "deleted"];
const CREATED: usize = 0;
const CHANGED: usize = 1;
const DELETED: usize = 2;
/// So many groups are counted at most, and so many of the largest are kept for each moment.
const GROUPS_MAX: usize = 1024;
const KEPT_GROUPS: usize = 24;
/// A name counts for so many groups at most.
const LEVELS_MAX: usize = 5;
const PREFIX_BYTES_MAX: usize = 60;

/// The keys to which one thing has happened.
#[derive(Clone, Default)]
pub(super) struct Change {
    pub(super) keys: u64,
    /// The largest groups of their names, the largest first.
    pub(super) groups: Vec<Group>,
    /// The size of the largest group that is left out.
    pub(super) other_group_max: u64,
}

/// Names of one database that begin alike. A name is in one group for each of its [levels](beginnings).
#[derive(Clone)]
pub(super) struct Group {
    pub(super) database: u64,
    pub(super) beginning: Vec<u8>,
    /// The longest prefix that they have in common.
    pub(super) prefix: Vec<u8>,
    pub(super) keys: u64,
}

/// One moment, as far as the pattern matches its keys.
pub(super) struct Moment {
    pub(super) keys: u64,
    /// `None` for the first one.
    pub(super) changes: Option<[Change; 3]>,
}

/// Counts names by their groups.
#[derive(Default)]
struct Names {
    count: u64,
    /// The sum of what was counted for all groups.
    counted: u64,
    groups: BTreeMap<(u64, Vec<u8>), Group>,
}

/// The beginnings of a name: before a digit in its first part, and up to each colon. Otherwise the whole name.
fn beginnings(name: &[u8]) -> impl Iterator<Item = &[u8]> {
    let first = name.iter().position(|&byte| byte == b':' || byte.is_ascii_digit()).unwrap_or(name.len());
    let before_digit = (name.get(first) != Some(&b':')).then_some(first);
    let colons = (0..name.len()).filter(|&at| name[at] == b':').map(|at| at + 1);
    before_digit.into_iter().chain(colons).take(LEVELS_MAX).map(|end| &name[..end])
}

impl Names {
    /// Counts so many keys with this name.
    fn add(&mut self, database: u64, name: &[u8], keys: u64) {
        self.count += keys;
        let name = &name[..name.len().min(PREFIX_BYTES_MAX)];
        for beginning in beginnings(name) {
            self.counted += keys;
            if self.groups.len() >= GROUPS_MAX {
                let mean = self.counted.div_ceil(GROUPS_MAX as u64);
                self.groups.retain(|_, group| group.keys > mean);
            }
            let new = || Group { database, beginning: beginning.to_vec(), prefix: name.to_vec(), keys: 0 };
            let group = self.groups.entry((database, beginning.to_vec())).or_insert_with(new);
            group.prefix.truncate(group.prefix.iter().zip(name).take_while(|(ours, theirs)| ours == theirs).count());
            group.keys += keys;
        }
    }

    fn finish(self) -> Change {
        let mut groups: Vec<Group> = self.groups.into_values().collect();
        sort::by_key(&mut groups, |group| Reverse(group.keys));
        let other_group_max = groups.get(KEPT_GROUPS).map_or(0, |group| group.keys);
        groups.truncate(KEPT_GROUPS);
        groups.shrink_to_fit();
        for group in &mut groups {
            while group.prefix.pop_if(|byte| byte.is_ascii_digit()).is_some() {}
        }
        Change { keys: self.count, groups, other_group_max }
    }
}

/// The keys after the files that were read so far.
pub(super) struct History<'a> {
    pattern: Option<&'a Selection>,
    fingerprints: Fingerprints,
    /// By the numbers of their names.
    keys: HashMap<u64, Fingerprint>,
    pub(super) moments: BTreeMap<UnixMs, Moment>,
    progress: Progress,
}

impl<'a> History<'a> {
    pub(super) fn new(pattern: Option<&'a Selection>) -> Self {
        Self {
            pattern,
            fingerprints: Fingerprints::default(),
            keys: HashMap::new(),
            moments: BTreeMap::new(),
            progress: Progress::new(),
        }
    }

    /// Adds the moments of a route that begins with a base, and is later than those before.
    pub(super) fn add(&mut self, route: &Route) -> Result<(), Failure> {
        groups::Group::whole(route).for_each_file(&mut |file| self.add_file(file))
    }

    fn add_file(&mut self, file: &OpenFile) -> Result<(), Failure> {
        let Self { pattern, fingerprints, keys, moments, progress } = self;
        progress.show(|| format!("Counting the changes of {}", show_time(file.time)));
        let mut before_base = if file.is_base { std::mem::take(keys) } else { HashMap::new() };
        let mut names: [Names; 3] = Default::default();
        let mut parts = None;
        let mut add = |entry: &Entry| {
            parts = fingerprints.join(parts, fingerprints.of(entry, file.time));
            if entry.has_more {
                return;
            }
            let id = fingerprints.of_name(entry.database, &entry.key);
            let after = parts.take();
            let before = if after.is_some() { keys.insert(id, after) } else { keys.remove(&id) };
            match (before.or_else(|| before_base.remove(&id)).flatten(), after) {
                (before, after) if before == after => {}
                (None, _) => names[CREATED].add(entry.database, &entry.key, 1),
                (_, None) => names[DELETED].add(entry.database, &entry.key, 1),
                _ => names[CHANGED].add(entry.database, &entry.key, 1),
            }
        };
        let mut visit = |item| {
            if let Item::Entry(entry) | Item::Part(entry) = &item
                && pattern.is_none_or(|pattern| pattern.has(entry.database, &entry.key))
            {
                add(entry);
            }
            Ok(())
        };
        file.read(&mut visit)?;
        // The names are not kept, so the keys that a base lacks have no prefix.
        names[DELETED].add(0, b"", before_base.len() as u64);
        let changes = (!moments.is_empty()).then(|| names.map(Names::finish));
        moments.insert(file.time, Moment { keys: keys.len() as u64, changes });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commonest(names: impl Iterator<Item = String>) -> (String, u64) {
        let mut counted = Names::default();
        names.for_each(|name| counted.add(0, name.as_bytes(), 1));
        let Group { prefix, keys, .. } = counted.finish().groups.remove(0);
        (String::from_utf8(prefix).unwrap(), keys)
    }

    #[test]
    fn the_commonest_prefix_is_as_long_as_its_names_agree() {
        let mixed =
            (100..200).flat_map(|id| [format!("app:cart:{id}"), format!("app:cart:{id}:sum"), format!("job{id}")]);
        assert_eq!(commonest(mixed), ("app:cart:".to_owned(), 200));
        assert_eq!(commonest((0..9).map(|id| id.to_string())), (String::new(), 9));
    }

    #[test]
    fn a_name_counts_at_each_level_in_its_database() {
        let mut names = Names::default();
        for (database, name) in [(0, "shop:user:ann"), (0, "shop:user:bob"), (0, "shop:cart:1"), (3, "shop:user:ann")] {
            names.add(database, name.as_bytes(), 1);
        }
        let groups = names.finish().groups;
        let largest: Vec<_> = groups[..2].iter().map(|group| (group.database, &group.prefix[..], group.keys)).collect();
        assert_eq!(largest, [(0, &b"shop:"[..], 3), (0, b"shop:user:", 2)]);
        assert_eq!(groups.len(), 5);
    }

    #[test]
    fn a_common_prefix_is_found_among_many_rare_ones() {
        let letters = |id: u32| id.to_string().bytes().map(|digit| char::from(digit + b'a' - b'0')).collect::<String>();
        let names = (0..20_000).map(|id| if id % 4 == 0 { format!("user:{id}") } else { letters(id) });
        assert_eq!(commonest(names), ("user:".to_owned(), 5000));
    }
}
