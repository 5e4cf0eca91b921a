//! The hash table of a slot or of one of its segments, which finds the newest record of a key.
//!
//! A request finds its key through three places of memory: the slot, the table's entry, the record. Among millions of
//! keys each is a cache miss of its own, and together they are half of what a request costs. So the entry costs a
//! single miss: seven thin pointers and a tag byte for each of them fill one cache line, and the hash alone tells which
//! line that is, before anything of the table is read. [`prefetch`](super::prefetch) requests the lines of a whole
//! batch that way.
//!
//! It is an open-addressed table of such groups, as in Facebook's F14: a group counts the items that found no room in
//! it and went on to the next, so a search ends at the first group whose count is 0, and removing leaves no tombstones.
//! Items are found by hash and predicate; the table never hashes by itself.
//!
//! An operation on all items, such as growing, needs the memory that each points to, so items are prefetched some
//! groups ahead: waiting for one after the other took a fifth of a node's time while ten million keys were loaded.

use std::mem;

use crate::listing::keys_digest::KeysDigest;

/// An item of a table: a pointer to memory that tells its hash.
pub(crate) trait TableItem {
    /// Prefetches the memory that this points to.
    fn prefetch(&self);
}

/// How many groups ahead items are prefetched: up to 14 items, about as many lines as a processor waits for at a time.
const PREFETCH_GROUPS: usize = 2;
/// Items of a group: with their tags and the count they fill 64 bytes.
const GROUP_ITEMS: usize = 7;
/// The byte behind the tags: how many items went on from this group to the next.
const OVERFLOW: usize = GROUP_ITEMS;
/// A count that has reached this is not exact any more, and stays until the table is rebuilt.
const OVERFLOW_MAX: u8 = u8::MAX;
/// The highest bit of each tag byte, which only the tags of items have.
const TAG_HIGH_BITS: u64 = 0x0080_8080_8080_8080;
const LOW_BITS: u64 = 0x0101_0101_0101_0101;

/// A cache line of items.
#[repr(align(64))]
struct Group<T> {
    /// 0 at a free place.
    tags: [u8; GROUP_ITEMS + 1],
    items: [Option<T>; GROUP_ITEMS],
}

/// Average size of an item in a table: three places in four are taken.
pub(crate) const ITEM_BYTES: usize = size_of::<Group<std::num::NonZero<usize>>>() * 4 / (GROUP_ITEMS * 3);
/// How many positions the order of a table has: a position is the upper half of a hash.
pub(crate) const POSITIONS: u64 = 1 << 32;

/// Items of a slot, each found by its hash.
pub(crate) struct HashTable<T> {
    /// Grown only when the single group is full, or seven eighths of several groups.
    groups: Box<[Group<T>]>,
    len: u32,
    /// Kept by the slot, and here because a slot has to fit into a cache line and these four bytes are free.
    pub(crate) live_keys: KeysDigest,
}

/// Where an item is, until the table changes.
#[derive(Clone, Copy)]
pub(crate) struct ItemPosition {
    group: usize,
    place: usize,
}

impl<T: TableItem> HashTable<T> {
    /// A table of these items.
    pub(super) fn of(items: Vec<T>, hash_of: impl Fn(&T) -> u64) -> Self {
        let mut table = Self::default();
        table.resize(groups_for(items.len()), &hash_of);
        for item in items {
            table.insert_no_grow(hash_of(&item), item);
        }
        table
    }

    /// All items, which are prefetched.
    pub(super) fn into_items(self) -> impl Iterator<Item = T> {
        let mut groups = self.groups;
        (0..groups.len()).flat_map(move |group| {
            prefetch_ahead(&groups, group);
            mem::take(&mut groups[group].items).into_iter().flatten()
        })
    }

    pub(crate) fn len(&self) -> usize {
        self.len as usize
    }

    /// The position of the item with this hash for which `is_it` is true.
    #[inline(always)]
    #[allow(clippy::inline_always, reason = "a call takes as long as the search in a group")]
    pub(crate) fn position(&self, hash: u64, is_it: impl Fn(&T) -> bool) -> Option<ItemPosition> {
        let mut group = self.first_group(hash)?;
        for _ in 0..self.groups.len() {
            let Group { tags, items } = &self.groups[group];
            let mut matches = match_tag(*tags, tag(hash));
            while let Some(place) = next_place(&mut matches) {
                if items[place].as_ref().is_some_and(&is_it) {
                    return Some(ItemPosition { group, place });
                }
            }
            if tags[OVERFLOW] == 0 {
                return None;
            }
            group = self.next_group(group);
        }
        None
    }

    /// The item with this hash for which `is_it` is true.
    #[inline(always)]
    #[allow(clippy::inline_always, reason = "a call takes as long as the search in a group")]
    pub(crate) fn find(&self, hash: u64, is_it: impl Fn(&T) -> bool) -> Option<&T> {
        let at = self.position(hash, is_it)?;
        self.groups[at.group].items[at.place].as_ref()
    }

    /// The item with this hash for which `is_it` is true, to change or replace by one of the same hash.
    #[inline(always)]
    #[allow(clippy::inline_always, reason = "a call takes as long as the search in a group")]
    pub(crate) fn find_mut(&mut self, hash: u64, is_it: impl Fn(&T) -> bool) -> Option<&mut T> {
        let at = self.position(hash, is_it)?;
        self.groups[at.group].items[at.place].as_mut()
    }

    /// Adds an item; `hash_of` returns the hashes of those that have to move.
    #[inline]
    pub(crate) fn insert(&mut self, hash: u64, item: T, hash_of: impl Fn(&T) -> u64) {
        if self.len() >= capacity(self.groups.len()) {
            self.resize(grown(self.groups.len()), hash_of);
        }
        self.insert_no_grow(hash, item);
    }

    /// Removes the item with this hash for which `is_it` is true.
    pub(crate) fn remove(&mut self, hash: u64, is_it: impl Fn(&T) -> bool) -> Option<T> {
        let at = self.position(hash, is_it)?;
        self.remove_at(hash, at)
    }

    /// Removes the items for which `keep` is false; it may replace those that stay by others of the same hash.
    pub(crate) fn retain(&mut self, hash_of: impl Fn(&T) -> u64, mut keep: impl FnMut(&mut T) -> bool) {
        self.extract(hash_of, |item| !keep(item), drop);
    }

    /// Removes the items for which `unwanted` is true and passes them to `taken`.
    pub(super) fn extract(
        &mut self,
        hash_of: impl Fn(&T) -> u64,
        mut unwanted: impl FnMut(&mut T) -> bool,
        mut taken: impl FnMut(T),
    ) {
        for group in 0..self.groups.len() {
            prefetch_ahead(&self.groups, group);
            for place in 0..GROUP_ITEMS {
                let Some(item) = &mut self.groups[group].items[place] else { continue };
                if unwanted(item) {
                    let hash = hash_of(item);
                    self.remove_at(hash, ItemPosition { group, place }).into_iter().for_each(&mut taken);
                }
            }
        }
    }

    /// Gives memory back if far more is held than the items need.
    pub(crate) fn shrink(&mut self, hash_of: impl Fn(&T) -> u64) {
        if self.len == 0 {
            self.groups = Box::default();
        } else if self.len() < capacity(self.groups.len()) / 8 {
            self.resize(groups_for(2 * self.len()), hash_of);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.groups.iter().enumerate().flat_map(|(number, group)| {
            prefetch_ahead(&self.groups, number);
            group.items.iter().flatten()
        })
    }

    /// All items whose hashes' upper halves lie from `from` on and below `end`, and a few others.
    ///
    /// Items stand in the order of these halves, except those that went on to another group. So the cost depends on the
    /// items in the range, not on the size of the table.
    pub(crate) fn approx_range(&self, from: u64, end: u64) -> impl Iterator<Item = &T> {
        let group_of = |half: u64| self.first_group(half.min(u32::MAX.into()) << 32).unwrap_or_default();
        let (first, last) = (group_of(from), group_of(end.saturating_sub(1)));
        let behind = (last..self.groups.len()).chain(0..first);
        let over = behind.take_while(|&group| self.groups[group].tags[OVERFLOW] > 0).count();
        let all = (first..self.groups.len()).chain(0..first);
        all.take(last + 1 - first + over).flat_map(|group| self.groups[group].items.iter().flatten())
    }

    /// The address of the group where a search for this hash begins, without accessing it.
    #[inline]
    pub(super) fn group_address(&self, hash: u64) -> Option<*const u8> {
        self.first_group(hash).map(|group| std::ptr::from_ref(&self.groups[group]).cast())
    }

    /// Passes the items of that group which may have this hash to `candidate`, without accessing their memory.
    #[inline]
    pub(super) fn for_candidates(&self, hash: u64, candidate: impl Fn(&T)) {
        let Some(group) = self.first_group(hash) else { return };
        let Group { tags, items } = &self.groups[group];
        let mut matches = match_tag(*tags, tag(hash));
        while let Some(place) = next_place(&mut matches) {
            items[place].iter().for_each(&candidate);
        }
    }

    /// The group that an item of this hash goes to first.
    #[inline]
    fn first_group(&self, hash: u64) -> Option<usize> {
        // The upper half of the hash, scaled to the number of groups: this needs no division and allows any number.
        let group = usize::try_from(((hash >> 32) * self.groups.len() as u64) >> 32).ok()?;
        // This is false only without groups. In this form it saves the callers a check of the index.
        (group < self.groups.len()).then_some(group)
    }

    fn next_group(&self, group: usize) -> usize {
        if group + 1 == self.groups.len() { 0 } else { group + 1 }
    }

    /// Adds an item, for which there is room.
    fn insert_no_grow(&mut self, hash: u64, item: T) {
        let Some(mut group) = self.first_group(hash) else { return };
        loop {
            let Group { tags, items } = &mut self.groups[group];
            if let Some(place) = next_place(&mut free_places(*tags)) {
                tags[place] = tag(hash);
                items[place] = Some(item);
                self.len += 1;
                return;
            }
            tags[OVERFLOW] = tags[OVERFLOW].saturating_add(1);
            group = self.next_group(group);
        }
    }

    fn remove_at(&mut self, hash: u64, at: ItemPosition) -> Option<T> {
        let mut group = self.first_group(hash)?;
        while group != at.group {
            let overflow = &mut self.groups[group].tags[OVERFLOW];
            *overflow -= u8::from(*overflow < OVERFLOW_MAX);
            group = self.next_group(group);
        }
        let Group { tags, items } = &mut self.groups[at.group];
        tags[at.place] = 0;
        self.len -= 1;
        items[at.place].take()
    }

    fn resize(&mut self, groups: usize, hash_of: impl Fn(&T) -> u64) {
        let fresh = (0..groups).map(|_| Group::default()).collect();
        let mut old = mem::replace(self, Self { groups: fresh, len: 0, live_keys: self.live_keys }).groups;
        for group in 0..old.len() {
            prefetch_ahead(&old, group);
            for item in old[group].items.iter_mut().filter_map(Option::take) {
                self.insert_no_grow(hash_of(&item), item);
            }
        }
    }
}

impl<T> Default for HashTable<T> {
    fn default() -> Self {
        Self { groups: Box::default(), len: 0, live_keys: KeysDigest::default() }
    }
}

impl<T> Default for Group<T> {
    fn default() -> Self {
        Self { tags: [0; GROUP_ITEMS + 1], items: [const { None }; GROUP_ITEMS] }
    }
}

/// Prefetches the items some groups after this one, and at the first group those before them, too.
#[inline]
fn prefetch_ahead<T: TableItem>(groups: &[Group<T>], group: usize) {
    let from = if group == 0 { 0 } else { group + PREFETCH_GROUPS };
    let wanted = groups.iter().take(group + PREFETCH_GROUPS + 1).skip(from);
    wanted.flat_map(|group| group.items.iter().flatten()).for_each(TableItem::prefetch);
}

/// How many items this many groups may hold. A single group uses all places; otherwise one in eight stays free, so that
/// few items have to go on to another group.
fn capacity(groups: usize) -> usize {
    let places = groups * GROUP_ITEMS;
    places - places / 8 * usize::from(groups > 1)
}

/// Grows by half, so that at most a third of the capacity is unused, and an item moves twice in its life.
fn grown(groups: usize) -> usize {
    groups + groups.div_ceil(2).max(1)
}

fn groups_for(items: usize) -> usize {
    let mut groups = 1;
    while capacity(groups) < items {
        groups = grown(groups);
    }
    groups
}

/// Tells most items of a group apart, by the half of the hash that does not choose the group. Never 0.
fn tag(hash: u64) -> u8 {
    hash.to_le_bytes()[0] | 0x80
}

/// The places with this tag, each as the highest bit of its byte. Sometimes one too many, above a true match.
fn match_tag(tags: [u8; GROUP_ITEMS + 1], tag: u8) -> u64 {
    let differing = u64::from_le_bytes(tags) ^ (LOW_BITS * u64::from(tag));
    differing.wrapping_sub(LOW_BITS) & !differing & TAG_HIGH_BITS
}

/// The places without an item, in the same form.
fn free_places(tags: [u8; GROUP_ITEMS + 1]) -> u64 {
    !u64::from_le_bytes(tags) & TAG_HIGH_BITS
}

fn next_place(places: &mut u64) -> Option<usize> {
    if *places == 0 {
        return None;
    }
    let place = places.trailing_zeros() as usize / 8;
    *places &= *places - 1;
    Some(place)
}

#[cfg(test)]
#[path = "table_tests.rs"]
mod tests;
