//! The keys of an intent, and the index from keys to intents. A large transaction has a million, so neither allocates for a key.

use std::collections::hash_map::Entry;

use bytes::Bytes;
use ringkv_base::value::wire::put_bytes;
use ringkv_base::version::Version;
use smallvec::SmallVec;
use triomphe::Arc;

use super::FixedMap;
use crate::changes::entry::Names;

/// The room that is made for a name of unknown length.
const USUAL_NAME_BYTES: usize = 32;
/// An index with room for more keys gives it back when most of them have left.
const CAPACITY_KEPT: usize = 1 << 16;

/// The keys of one transaction.
#[derive(Default)]
pub(super) struct IntentKeys {
    /// They are sorted once all keys are here.
    pub(super) hashes: Vec<u64>,
    /// Each name behind its length, in the order of arrival.
    names: Vec<u8>,
}

impl IntentKeys {
    pub(super) fn new(names: impl Iterator<Item = impl AsRef<[u8]>>, hash: impl Fn(&[u8]) -> u64) -> Self {
        let count = names.size_hint().0;
        let mut keys = Self { hashes: Vec::with_capacity(count), names: Vec::with_capacity(count * USUAL_NAME_BYTES) };
        for name in names {
            keys.hashes.push(hash(name.as_ref()));
            put_bytes(&mut keys.names, name.as_ref());
        }
        keys.hashes.sort_unstable();
        keys
    }

    /// Adds the keys of a further part.
    pub(super) fn append(&mut self, part: &Self) {
        self.hashes.extend_from_slice(&part.hashes);
        self.names.extend_from_slice(&part.names);
    }

    pub(super) fn len(&self) -> usize {
        self.hashes.len()
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.encoded().iter()
    }

    /// The names as the disk has them.
    pub(super) fn encoded(&self) -> Names<'_> {
        Names { count: self.len(), encoded: &self.names }
    }

    /// Copies of the names, which share one allocation.
    pub(super) fn to_vec(&self) -> Vec<Bytes> {
        let copy = Bytes::copy_from_slice(&self.names);
        Names { count: self.len(), encoded: &copy }.iter().map(|name| copy.slice_ref(name)).collect()
    }
}

/// Ballots in the order in which their intents have got a key. Keys with the same intents mostly share them.
type Ballots = Arc<SmallVec<[Version; 1]>>;

/// By the hash of a key, the ballots of all intents that have it.
#[derive(Default)]
pub(super) struct IntentIndex(FixedMap<u64, Ballots>);

impl IntentIndex {
    /// How many keys have an intent.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn ballots(&self, hash: u64) -> &[Version] {
        self.0.get(&hash).map_or(&[], |ballots| ballots)
    }

    /// Notes that the transaction under `ballot` has the keys with these hashes.
    pub(super) fn add(&mut self, ballot: Version, hashes: &[u64]) {
        let alone = Ballots::new([ballot].into());
        let mut last = None;
        for &hash in hashes {
            let ballots = self.0.entry(hash).or_insert_with(|| alone.clone());
            if !ballots.contains(&ballot) {
                *ballots = share(ballots.iter().copied().chain([ballot]), &mut last);
            }
        }
    }

    /// Notes that it has them no more.
    pub(super) fn remove(&mut self, ballot: Version, hashes: &[u64]) {
        let mut last = None;
        for &hash in hashes {
            match self.0.entry(hash) {
                Entry::Occupied(entry) if entry.get()[..] == [ballot] => drop(entry.remove()),
                Entry::Occupied(mut entry) => {
                    entry.insert(share(entry.get().iter().copied().filter(|&other| other != ballot), &mut last));
                }
                Entry::Vacant(_) => {}
            }
        }
        if self.0.capacity() > CAPACITY_KEPT.max(4 * self.0.len()) {
            self.0.shrink_to_fit();
        }
    }
}

/// These ballots, in the memory of the `last` ones if they are the same.
fn share(ballots: impl Iterator<Item = Version> + Clone, last: &mut Option<Ballots>) -> Ballots {
    last.take_if(|last| !last.iter().copied().eq(ballots.clone()));
    last.get_or_insert_with(|| Ballots::new(ballots.collect())).clone()
}

#[cfg(test)]
mod tests {
    use ringkv_base::version::Hlc;

    use super::*;

    #[test]
    fn names_of_any_length_are_read_back() {
        let names = [vec![7; 300], Vec::new(), vec![0]];
        let hash = |name: &[u8]| name.len() as u64;
        let mut keys = IntentKeys::new(names[..2].iter(), hash);
        keys.append(&IntentKeys::new(names[2..].iter(), hash));
        assert_eq!(keys.to_vec(), names);
    }

    #[test]
    fn the_index_agrees_with_a_list_for_each_key() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut index = IntentIndex::default();
        let mut lists = FixedMap::<u64, Vec<Version>>::default();
        for _ in 0..2000 {
            let ballot = Version::of_writer(Hlc(random.u64(..4)), 1);
            let hashes: Vec<u64> = (0..5).map(|_| random.u64(..8)).collect();
            let adds = random.bool();
            if adds {
                index.add(ballot, &hashes);
            } else {
                index.remove(ballot, &hashes);
            }
            for hash in hashes {
                let list = lists.entry(hash).or_default();
                list.retain(|&other| adds || other != ballot);
                list.extend((adds && !list.contains(&ballot)).then_some(ballot));
            }
            assert!(lists.iter().all(|(&hash, list)| index.ballots(hash) == list));
            assert_eq!(index.len(), lists.values().filter(|list| !list.is_empty()).count());
        }
    }
}
