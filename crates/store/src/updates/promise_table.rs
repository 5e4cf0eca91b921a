//! A table of promises by the hashes of their keys. `promise.rs` has the rules.
//!
//! The keys of a transaction get nearly the same promise, so what they have in common is stored once.

use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;
use slab::Slab;

use super::FixedMap;

/// A table that has room for more promises than this gives it back once they have ended.
const CAPACITY_KEPT: usize = 2048;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Promise {
    pub(crate) ballot: Version,
    /// The key's newest version at that time.
    pub(crate) newest: Version,
    pub(super) slot: Slot,
    pub(super) made_at: UnixMs,
    pub(super) timeout_ms: u64,
    /// Whether it is for a large transaction. Then it outlasts its timeout, until a sweep finds that transaction ended.
    pub(super) is_held: bool,
    /// Whether its transaction has only read the key, and is accepted. It then refuses older writes, and is in no update's way.
    pub(super) is_fulfilled: bool,
}

#[derive(Default)]
pub(super) struct PromiseTable {
    rows: FixedMap<u64, Row>,
    templates: Slab<Template>,
    /// The template of the last row that was added.
    last: u32,
}

/// In what the promise for one key differs from its template.
#[derive(Clone, Copy)]
struct Row {
    newest: Version,
    slot: Slot,
    template: u32,
}

/// A promise, and the number of rows that refer to it.
struct Template {
    promise: Promise,
    rows: usize,
}

impl Row {
    fn promise(self, templates: &Slab<Template>) -> Promise {
        Promise { newest: self.newest, slot: self.slot, ..templates[self.template as usize].promise }
    }

    /// Ends its use of the template, and returns its promise.
    fn release(self, templates: &mut Slab<Template>) -> Promise {
        let promise = self.promise(templates);
        let template = &mut templates[self.template as usize];
        template.rows -= 1;
        if template.rows == 0 {
            templates.remove(self.template as usize);
        }
        promise
    }
}

impl PromiseTable {
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    #[inline]
    pub(super) fn get(&self, hash: u64) -> Option<Promise> {
        Some(self.rows.get(&hash)?.promise(&self.templates))
    }

    pub(super) fn promises(&self) -> impl Iterator<Item = Promise> {
        self.rows.values().map(|row| row.promise(&self.templates))
    }

    /// Adds a promise, and returns the one that the key has had.
    pub(super) fn insert(&mut self, hash: u64, promise: Promise) -> Option<Promise> {
        let Promise { newest, slot, .. } = promise;
        match self.templates.get_mut(self.last as usize) {
            Some(last) if Promise { newest, slot, ..last.promise } == promise => last.rows += 1,
            _ => {
                let position = self.templates.insert(Template { promise, rows: 1 });
                self.last = u32::try_from(position).expect("a table holds some thousand promises");
            }
        }
        let replaced = self.rows.insert(hash, Row { newest, slot, template: self.last })?;
        Some(replaced.release(&mut self.templates))
    }

    pub(super) fn remove(&mut self, hash: u64) {
        if self.rows.remove(&hash).is_some_and(|row| row.release(&mut self.templates).is_held) {
            self.shrink();
        }
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(u64, &Promise) -> bool) {
        self.rows.retain(|&hash, row| {
            let is_kept = is_kept(hash, &row.promise(&self.templates));
            if !is_kept {
                row.release(&mut self.templates);
            }
            is_kept
        });
        self.shrink();
        if self.templates.capacity() > CAPACITY_KEPT.max(4 * self.templates.len()) {
            self.templates.shrink_to_fit();
        }
    }

    fn shrink(&mut self) {
        if self.rows.capacity() > CAPACITY_KEPT.max(4 * self.rows.len()) {
            self.rows.shrink_to(CAPACITY_KEPT / 2);
        }
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::version::Hlc;

    use super::*;

    fn promise(ballot: u64, key: u16) -> Promise {
        Promise {
            ballot: Version::of_writer(Hlc(ballot), 1),
            newest: Version::of_writer(Hlc(key.into()), 2),
            slot: Slot::new(key).unwrap(),
            made_at: UnixMs(5),
            timeout_ms: 2000,
            is_held: false,
            is_fulfilled: false,
        }
    }

    #[test]
    fn the_promises_of_a_transaction_share_a_template() {
        let mut table = PromiseTable::default();
        for key in 0..100 {
            table.insert(key.into(), promise(7, key));
        }
        assert_eq!((table.len(), table.templates.len()), (100, 1));
    }

    #[test]
    fn it_agrees_with_a_map_and_leaves_no_template_behind() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut table = PromiseTable::default();
        let mut map = FixedMap::default();
        for _ in 0..5000 {
            let hash = random.u64(..16);
            let new = Promise { is_held: random.bool(), ..promise(random.u64(..2), random.u16(..100)) };
            match random.u8(..8) {
                0 => {
                    table.retain(|_, old| old.ballot == new.ballot);
                    map.retain(|_, old: &mut Promise| old.ballot == new.ballot);
                }
                1 | 2 => {
                    table.remove(hash);
                    map.remove(&hash);
                }
                _ => assert_eq!(table.insert(hash, new), map.insert(hash, new)),
            }
            assert!((0..16).all(|hash| table.get(hash) == map.get(&hash).copied()));
        }
        table.retain(|_, _| false);
        assert!(table.templates.is_empty());
    }
}
