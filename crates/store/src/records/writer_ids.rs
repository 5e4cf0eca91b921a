//! Writer IDs in two bytes: which process wrote a record.
//!
//! A version names its writer (node and incarnation) in eight bytes, and these are the same in millions of records: a
//! process meets its own writer ID, one per peer, and another one whenever a peer restarts. So each ID has an index in
//! one table of the process, and a record holds that index.
//!
//! The table neither grows nor reuses an index, because records may refer to it as long as the process lives. An ID
//! that finds its entries taken, because thousands have come before it, is stored in its records themselves
//! (`record.rs`), which are eight bytes larger and otherwise the same. A peer that makes up writer IDs can do no more
//! harm than that.
//!
//! An entry is written once, and a reader got its index from a record that was made later. So there is no lock and no
//! memory order to keep, and a lookup is one load.

use std::sync::atomic::{AtomicU64, Ordering};

/// How many writer IDs have an index: 16 KB of them.
const CAPACITY: u16 = 1 << 11;
/// How many entries are tried for an ID. With fewer, IDs would be refused while most of the table is free.
const PROBES_MAX: u16 = 8;
/// A free entry. Node 65535 would have to start in the year 10889 to have this ID; it gets no index.
const FREE: u64 = u64::MAX;

/// The writer IDs that this process has met.
pub(super) static WRITER_IDS: WriterIds = WriterIds::new();

/// Writer IDs, each at an index of its own.
pub(super) struct WriterIds {
    ids: [AtomicU64; CAPACITY as usize],
}

impl WriterIds {
    const fn new() -> Self {
        Self { ids: [const { AtomicU64::new(FREE) }; CAPACITY as usize] }
    }

    /// The index of a writer ID, which is added if it is new; `None` if there is no room for it.
    #[inline]
    pub(super) fn intern(&self, writer: u64) -> Option<u16> {
        let first = first_probe(writer);
        if self.get(first) == Some(writer) && writer != FREE { Some(first) } else { self.find_or_insert(writer, first) }
    }

    /// The writer ID at an index; `None` if the table has no such index.
    #[inline]
    pub(crate) fn get(&self, index: u16) -> Option<u64> {
        self.ids.get(usize::from(index)).map(|writer| writer.load(Ordering::Relaxed))
    }

    #[cold]
    fn find_or_insert(&self, writer: u64, first: u16) -> Option<u16> {
        let mut probes = (0..PROBES_MAX).map(|step| (first + step) % CAPACITY).filter(|_| writer != FREE);
        probes.find(|&index| match self.get(index) {
            Some(FREE) => self.try_insert(index, writer),
            taken => taken == Some(writer),
        })
    }

    /// Writes an ID to a free entry; false if another thread has written another ID there first.
    fn try_insert(&self, index: u16, writer: u64) -> bool {
        let taken = self.ids[usize::from(index)].compare_exchange(FREE, writer, Ordering::Relaxed, Ordering::Relaxed);
        taken.is_ok() || taken == Err(writer)
    }
}

/// The entry that is tried first. Incarnations are times and nodes are few, so all bits have to take part.
fn first_probe(writer: u64) -> u16 {
    let [high, low, ..] = writer.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_be_bytes();
    u16::from_be_bytes([high, low]) % CAPACITY
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::thread;

    use super::*;

    /// Writer IDs as they occur: some nodes, each started now and then.
    fn writer_id(number: u64) -> u64 {
        (number % 9) << 48 | (1_800_000_000_000 + number * 3_600_000)
    }

    #[test]
    fn a_writer_keeps_its_index_and_shares_it_with_none() {
        let writer_ids = WriterIds::new();
        let all: Vec<u64> = [0, 1, FREE - 1].into_iter().chain((0..300).map(writer_id)).collect();
        let indexes: Vec<u16> =
            all.iter().map(|&writer| writer_ids.intern(writer).expect("most of the table is free")).collect();
        for (&writer, &index) in all.iter().zip(&indexes) {
            assert_eq!((writer_ids.get(index), writer_ids.intern(writer)), (Some(writer), Some(index)));
        }
        assert_eq!(indexes.iter().collect::<BTreeSet<_>>().len(), all.len());
    }

    #[test]
    fn a_full_table_refuses_new_writers_and_keeps_the_old_ones() {
        let writer_ids = WriterIds::new();
        let of_first: Vec<_> =
            (0..100_000).map(|number| (writer_id(number), writer_ids.intern(writer_id(number)))).collect();
        assert!(writer_ids.ids.iter().all(|entry| entry.load(Ordering::Relaxed) != FREE));
        assert_eq!(of_first.iter().filter(|(_, index)| index.is_some()).count(), usize::from(CAPACITY));
        assert!((100_000..101_000).all(|number| writer_ids.intern(writer_id(number)).is_none()));
        assert!(of_first.iter().all(|&(writer, index)| writer_ids.intern(writer) == index));
    }

    #[test]
    fn the_value_of_a_free_entry_is_no_writer() {
        let writer_ids = WriterIds::new();
        assert_eq!(writer_ids.intern(FREE), None);
        assert_eq!((writer_ids.get(CAPACITY), writer_ids.get(u16::MAX)), (None, None));
    }

    #[test]
    fn threads_that_intern_the_same_writers_agree_on_their_indexes() {
        let writer_ids = WriterIds::new();
        let all =
            |from: u64| (0..300).map(|number| writer_ids.intern(writer_id((from + number) % 300))).collect::<Vec<_>>();
        thread::scope(|scope| {
            let threads: Vec<_> = (0..4).map(|thread| scope.spawn(move || all(thread * 75))).collect();
            for (from, found) in threads.into_iter().enumerate() {
                let found = found.join().unwrap();
                for (number, index) in found.into_iter().enumerate() {
                    let writer = writer_id((from as u64 * 75 + number as u64) % 300);
                    assert_eq!((index, writer_ids.get(index.unwrap())), (writer_ids.intern(writer), Some(writer)));
                }
            }
        });
    }
}
