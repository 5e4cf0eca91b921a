//! The listings that a source gives to new followers. Those that run at the same time share one walk through the store.
//!
//! A question makes the source walk one page. Each listing that has come as far keeps its keys of that page, until its follower asks for them.
//! Its place in the log is older than that walk, so the log has each key that the walk has missed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use ringkv_base::version::Version;
use ringkv_store::{BATCH_KEY_BYTES, BATCH_KEYS, Position, PrefixMap, Prefixes};

/// The keys that one listing keeps, and all together. One that has no room stays behind, and walks again later.
const LISTING_BYTES_MAX: usize = 1 << 20;
const BYTES_MAX: usize = 16 << 20;
/// What a kept key takes beside its name.
const KEY_BYTES: usize = 100;
/// A page ends early when its keys have met so many listings, as they do if thousands have the same prefix.
const MATCHES_MAX: usize = 16 * BATCH_KEYS;

/// Returns some keys with these prefixes from a position on, in order, and the position up to which they are complete.
type Page<'a> = &'a dyn Fn(Position, &PrefixMap<Version>) -> (Vec<(Position, Bytes)>, Position);

/// The listings by the ids of their followers.
#[derive(Default)]
pub(super) struct Listings {
    all: BTreeMap<Version, Listing>,
    by_prefix: PrefixMap<Version>,
    bytes: usize,
}

struct Listing {
    prefixes: Prefixes,
    /// It keeps its keys between these positions.
    told: Position,
    walked: Position,
    keys: VecDeque<(Position, Bytes)>,
    bytes: usize,
    /// Whether it takes the further keys of the page that is being walked.
    takes_keys: bool,
}

impl Listings {
    pub(super) fn memory(&self) -> usize {
        self.bytes
    }

    /// Begins the listing of a follower at a position, unless it is there.
    pub(super) fn seek(&mut self, reader: Version, prefixes: &Prefixes, from: Position) {
        if self.all.get(&reader).is_none_or(|listing| listing.told != from) {
            self.end(reader);
            self.by_prefix.insert(prefixes, &reader);
            let (prefixes, keys) = (prefixes.clone(), VecDeque::new());
            self.all.insert(reader, Listing { prefixes, told: from, walked: from, keys, bytes: 0, takes_keys: false });
        }
    }

    pub(super) fn end(&mut self, reader: Version) {
        if let Some(listing) = self.all.remove(&reader) {
            self.by_prefix.remove(&listing.prefixes, |&other| other == reader);
            self.bytes -= listing.bytes;
        }
    }

    pub(super) fn keep_only(&mut self, readers: &BTreeSet<Version>) {
        for gone in self.all.keys().copied().filter(|reader| !readers.contains(reader)).collect::<Vec<_>>() {
            self.end(gone);
        }
    }

    /// The next keys of a listing that has begun, a batch divided by `divisor`, and the position up to which they are complete.
    pub(super) fn next(&mut self, page: Page<'_>, reader: Version, divisor: usize) -> (Vec<Bytes>, Position) {
        let Listing { told, walked, ref keys, .. } = self.all[&reader];
        // Walking ahead spares all followers questions, as long as there is room for what it finds.
        if walked < Position::END && (told == walked || keys.len() < BATCH_KEYS && self.bytes < BYTES_MAX / 2) {
            self.walk(page, reader, walked);
        }
        let listing = self.all.get_mut(&reader).expect("it has begun");
        let (mut keys, mut key_bytes, mut last) = (Vec::new(), 0, None);
        // Keys at one position stay together.
        while let Some((position, key)) = listing.keys.pop_front_if(|(next, _)| {
            keys.len() < BATCH_KEYS / divisor && key_bytes < BATCH_KEY_BYTES / divisor || last == Some(*next)
        }) {
            (key_bytes, last) = (key_bytes + key.len(), Some(position));
            keys.push(key);
        }
        listing.keys.shrink_to(2 * listing.keys.len());
        listing.told = listing.keys.front().map_or(listing.walked, |&(next, _)| next);
        let (told, freed) = (listing.told, key_bytes + keys.len() * KEY_BYTES);
        listing.bytes -= freed;
        self.bytes -= freed;
        if told == Position::END {
            self.end(reader);
        }
        (keys, told)
    }

    /// Walks one page for the follower that asks, and for all others that have come as far.
    fn walk(&mut self, page: Page<'_>, asking: Version, from: Position) {
        let (found, mut end) = page(from, &self.by_prefix);
        for listing in self.all.values_mut() {
            listing.takes_keys = listing.walked >= from;
        }
        let (mut matches, mut last) = (0, from);
        for (position, key) in found {
            if matches >= MATCHES_MAX && position > last {
                end = position;
                break;
            }
            last = position;
            self.by_prefix.visit(&key, |reader| {
                matches += 1;
                let Some(listing) = self.all.get_mut(reader).filter(|it| it.takes_keys && it.walked <= position) else {
                    return;
                };
                listing.walked = position;
                listing.takes_keys = *reader == asking || listing.bytes < LISTING_BYTES_MAX && self.bytes < BYTES_MAX;
                if listing.takes_keys {
                    listing.keys.push_back((position, key.clone()));
                    listing.bytes += KEY_BYTES + key.len();
                    self.bytes += KEY_BYTES + key.len();
                }
            });
        }
        for listing in self.all.values_mut().filter(|listing| listing.takes_keys) {
            listing.walked = listing.walked.max(end);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use ringkv_base::version::Hlc;

    use super::*;

    const KEYS: usize = 30_000;
    const PAGE_KEYS: usize = 1000;

    /// Lists keys that are numbers, of which two share each position, in a random order of questions. Checks what each follower
    /// is told, and returns how many pages were walked.
    fn pages_for(prefixes: &[String], lost_percent: u8) -> usize {
        let keys: Vec<(Position, Bytes)> =
            (0..KEYS).map(|at| (Position(at as u64 / 2), format!("{:05}", at * 7919 % KEYS).into())).collect();
        let pages = Cell::new(0);
        let page = |from: Position, wanted: &PrefixMap<Version>| {
            pages.set(pages.get() + 1);
            let rest = &keys[keys.partition_point(|(position, _)| *position < from)..];
            let found = rest.iter().take(PAGE_KEYS).filter(|(_, key)| wanted.has(key));
            (found.cloned().collect(), rest.get(PAGE_KEYS).map_or(Position::END, |next| next.0))
        };
        let (mut listings, mut rng, mut followers) = (Listings::default(), fastrand::Rng::with_seed(1), Vec::new());
        for (prefix, number) in prefixes.iter().zip(1..) {
            let (id, prefixes) = (Version::of_writer(Hlc(number), 1), Prefixes(vec![prefix.clone().into()]));
            listings.seek(id, &prefixes, Position(0));
            followers.push((id, prefixes, Position(0), BTreeSet::new()));
        }
        while let Some(turn) = rng.choice(0..followers.len()) {
            let (id, prefixes, from, told) = &mut followers[turn];
            listings.seek(*id, prefixes, *from);
            let (found, next) = listings.next(&page, *id, 1);
            if rng.u8(..100) >= lost_percent {
                told.extend(found);
                *from = next;
            }
            if *from == Position::END {
                assert!(
                    *told
                        == keys
                            .iter()
                            .map(|(_, key)| key)
                            .filter(|key| key.starts_with(&prefixes.0[0]))
                            .cloned()
                            .collect()
                );
                followers.swap_remove(turn);
            }
        }
        assert!(listings.all.is_empty() && listings.memory() == 0);
        pages.get()
    }

    fn tenants() -> Vec<String> {
        (0..300).map(|tenant| format!("{tenant:03}")).collect()
    }

    #[test]
    fn the_listings_of_many_tenants_take_one_walk() {
        assert_eq!(pages_for(&tenants(), 0), KEYS / PAGE_KEYS);
    }

    #[test]
    fn listings_are_whole_although_they_lack_room_and_answers_are_lost() {
        assert!(pages_for(&[tenants(), vec![String::new(); 20]].concat(), 5) > KEYS / PAGE_KEYS);
    }
}
