//! Sets of prefixes, and a table that finds the sets of a key without a look at the others.

use bytes::Bytes;
use foldhash::HashMap;
use ringkv_base::database::{Database, name_of};
use ringkv_base::util::vec_map::VecMap;

/// The keys of database 0 whose names begin with one of these.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Prefixes(pub Vec<Bytes>);

impl Prefixes {
    /// Those that begin with no other one. So a key has one of them at most.
    fn shortest(&self) -> Vec<&Bytes> {
        let mut prefixes = Vec::from_iter(&self.0);
        ringkv_base::util::sort::ascending(&mut prefixes);
        prefixes.dedup_by(|later, earlier| later.starts_with(earlier));
        prefixes
    }
}

/// Values by their prefixes. A key takes one lookup for each length that the prefixes with its first byte have.
pub struct PrefixMap<T> {
    /// Those with the empty prefix.
    of_all: Vec<T>,
    by_prefix: HashMap<Bytes, Vec<T>>,
    /// For each first byte, the lengths of its prefixes, and how many values have each.
    lengths: Vec<VecMap<usize, usize>>,
}

impl<T> Default for PrefixMap<T> {
    fn default() -> Self {
        Self { of_all: Vec::new(), by_prefix: HashMap::default(), lengths: Vec::new() }
    }
}

impl<T: Clone> PrefixMap<T> {
    /// Adds `value` for all keys that begin with one of `prefixes`.
    pub fn insert(&mut self, prefixes: &Prefixes, value: &T) {
        self.lengths.resize_with(1 << u8::BITS, VecMap::new);
        for prefix in prefixes.shortest() {
            let Some(&first) = prefix.first() else { return self.of_all.push(value.clone()) };
            self.by_prefix.entry(prefix.clone()).or_default().push(value.clone());
            *self.lengths[usize::from(first)].get_or_insert_default(prefix.len()) += 1;
        }
    }

    /// Removes a value that was inserted with these prefixes.
    pub fn remove(&mut self, prefixes: &Prefixes, is_it: impl Fn(&T) -> bool) {
        for prefix in prefixes.shortest() {
            let Some(&first) = prefix.first() else { return self.of_all.retain(|value| !is_it(value)) };
            let Some(values) = self.by_prefix.get_mut(prefix) else { continue };
            let lengths = &mut self.lengths[usize::from(first)];
            *lengths.get_or_insert_default(prefix.len()) -= values.extract_if(.., |value| is_it(value)).count();
            lengths.retain(|_, count| *count > 0);
            if values.is_empty() {
                self.by_prefix.remove(prefix);
            }
        }
    }

    /// Calls `visit` once with each value whose prefixes contain this key.
    #[inline]
    pub fn visit(&self, key: &[u8], mut visit: impl FnMut(&T)) {
        let name = name_of(key);
        let lengths = name.first().and_then(|&first| self.lengths.get(usize::from(first))).filter(|it| !it.is_empty());
        if lengths.is_none() && self.of_all.is_empty() || Database::of(key) != Database::DEFAULT {
            return;
        }
        self.of_all.iter().for_each(&mut visit);
        let Some(lengths) = lengths else { return };
        for prefix in lengths.keys().map_while(|&length| name.get(..length)) {
            if let Some(values) = self.by_prefix.get(prefix) {
                values.iter().for_each(&mut visit);
            }
        }
    }

    /// Whether `key` begins with a prefix of any value.
    #[inline]
    #[must_use]
    pub fn has(&self, key: &[u8]) -> bool {
        let mut is_found = false;
        self.visit(key, |_| is_found = true);
        is_found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_finds_what_a_look_at_all_prefixes_finds() {
        let rng = &mut fastrand::Rng::with_seed(1);
        let text = |rng: &mut fastrand::Rng| (0..rng.u8(..6)).map(|_| rng.u8(..3)).collect::<Bytes>();
        let (mut map, mut all) = (PrefixMap::default(), Vec::new());
        for number in 0..2000 {
            if all.len() > 12 {
                let (prefixes, number) = all.remove(rng.usize(..12));
                map.remove(&prefixes, |&other| other == number);
            }
            let prefixes = Prefixes(vec![text(rng), text(rng)]);
            map.insert(&prefixes, &number);
            all.push((prefixes, number));
            let (key, mut found) = (text(rng), Vec::new());
            map.visit(&key, |&number| found.push(number));
            found.sort_unstable();
            assert!(
                all.iter()
                    .filter(|(prefixes, _)| prefixes.0.iter().any(|it| key.starts_with(it)))
                    .map(|it| it.1)
                    .eq(found)
            );
        }
    }

    #[test]
    fn prefixes_are_those_of_names_in_database_0() {
        let (mut map, elsewhere) = (PrefixMap::default(), Database::new(1).unwrap().qualify(b"a:1"));
        for prefix in ["a:", ""] {
            map.insert(&Prefixes(vec![prefix.into()]), &());
            assert!(map.has(b"a:1") && !map.has(&elsewhere));
        }
        assert!(map.has(b"") && map.has(&Database::DEFAULT.qualify(&elsewhere)));
    }
}
