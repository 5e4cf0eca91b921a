//! The recent deltas of each key, and which of them are dropped.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::time::UnixMs;
use ringkv_base::value::ValueInfo;
use ringkv_base::version::Version;
use ringkv_peer::VersionDelta;
use ringkv_store::StoredRecord;

/// The most memory of the deltas that are not pinned. Under a `maxmemory` it is less.
const BYTES_MAX: usize = 32 << 20;
/// The base of a write that has removed or overwritten more than this is not kept.
const REPLACED_BYTES_MAX: usize = 64 << 10;
/// A full log frees this fraction of that at once, because it looks at all keys then.
const FREED_DIVISOR: usize = 4;

/// The deltas that a node has sent or received lately.
pub(super) struct DeltaLog {
    keys: BTreeMap<Bytes, KeyDeltas>,
    bytes: usize,
    bytes_max: usize,
    /// The part of `bytes` that was pinned at the last trim.
    pinned_bytes: usize,
}

#[derive(Default)]
struct KeyDeltas {
    /// By their versions, each with the memory that it counts for.
    deltas: VecDeque<(VersionDelta, usize)>,
    bytes: usize,
    /// Set while a peer copies the key: it needs the deltas above this version.
    pinned_above: Option<Version>,
    /// The base of the latest write. If that write has lost to another one, the deltas of the other replicas go on from here.
    last_base: Option<StoredRecord>,
}

impl Default for DeltaLog {
    fn default() -> Self {
        Self { keys: BTreeMap::new(), bytes: 0, bytes_max: BYTES_MAX, pinned_bytes: 0 }
    }
}

impl DeltaLog {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a delta. A key keeps no more of them than `value_bytes`, since a copy would then cost less. A pinned key has the
    /// room of the whole log in addition.
    pub(super) fn insert(
        &mut self,
        key: &[u8],
        delta: VersionDelta,
        value_bytes: Option<usize>,
        base: Option<StoredRecord>,
    ) {
        let of_key = match self.keys.get_mut(key) {
            Some(known) => known,
            None => self.keys.entry(Bytes::copy_from_slice(key)).or_default(),
        };
        of_key.last_base = base.or(of_key.last_base.take());
        let Err(position) = of_key.position(delta.version) else { return };
        let bytes = size_of::<(VersionDelta, usize)>() + key.len() + delta.bytes.len();
        of_key.deltas.insert(position, (delta, bytes));
        of_key.bytes += bytes;
        self.bytes += bytes;
        let room = value_bytes.unwrap_or(self.bytes_max) + of_key.pinned_above.map_or(0, |_| self.bytes_max);
        self.bytes -= of_key.drop_while(|_, left| left > room);
        if self.bytes > self.pinned_bytes + self.bytes_max {
            self.trim();
        }
    }

    /// The deltas that lead from one of the `known` versions to `target`, oldest first, unless they are more than `count_max`.
    pub(super) fn chain(
        &self,
        key: &[u8],
        known: &[Version],
        mut target: Version,
        count_max: usize,
    ) -> Option<impl Iterator<Item = &VersionDelta> + use<'_>> {
        let of_key = self.keys.get(key);
        let mut chain = Vec::new();
        while !known.contains(&target) {
            let delta = match of_key?.position(target) {
                Ok(position) => &of_key?.deltas[position].0,
                Err(_) if is_on(Mutation::BacklogSkipsGap) => break,
                Err(_) => return None,
            };
            if chain.len() == count_max || delta.base >= target {
                return None;
            }
            chain.push(delta);
            target = delta.base;
        }
        Some(chain.into_iter().rev())
    }

    /// The base of the latest write of a key, if it was kept.
    pub(super) fn last_base(&self, key: &[u8]) -> Option<StoredRecord> {
        self.keys.get(key)?.last_base.clone()
    }

    /// Drops the bases that do not share nearly all their memory with the `newest` record of their key.
    pub(super) fn sweep_bases(&mut self, newest: impl Fn(&[u8]) -> Option<StoredRecord>) {
        for (key, of_key) in &mut self.keys {
            if let Some(base) = &of_key.last_base
                && !newest(key).is_some_and(|newest| of_key.is_small_step(base, &newest))
            {
                of_key.last_base = None;
            }
        }
    }

    /// Keeps the deltas of a key above this version until the next sweep.
    pub(super) fn pin(&mut self, key: &Bytes, above: Version) {
        let pinned = self.keys.entry(key.clone()).or_default().pinned_above.get_or_insert(above);
        *pinned = above.min(*pinned);
    }

    /// Replaces the pins and the limit, and drops the deltas from before `oldest` that are not pinned.
    pub(super) fn sweep<'k>(
        &mut self,
        pins: impl Iterator<Item = (&'k Bytes, Version)>,
        bytes_max: usize,
        oldest: UnixMs,
    ) {
        self.bytes_max = bytes_max.min(BYTES_MAX);
        for of_key in self.keys.values_mut() {
            of_key.pinned_above = None;
        }
        for (key, above) in pins {
            self.pin(key, above);
        }
        for of_key in self.keys.values_mut() {
            self.bytes -= match of_key.pinned_above {
                Some(above) => of_key.drop_while(|version, _| version <= above),
                None => of_key.drop_while(|version, _| version.hlc().wall() < oldest),
            };
            of_key.deltas.shrink_to(2 * of_key.deltas.len());
        }
        self.trim();
    }

    /// Makes room for further deltas. Each key that is not pinned loses the same share of its own.
    fn trim(&mut self) {
        let pinned = self.keys.values().filter(|of_key| of_key.pinned_above.is_some());
        self.pinned_bytes = pinned.map(|of_key| of_key.bytes).sum();
        while self.bytes - self.pinned_bytes > self.bytes_max - self.bytes_max / FREED_DIVISOR {
            for of_key in self.keys.values_mut().filter(|of_key| of_key.pinned_above.is_none()) {
                let room = of_key.bytes - of_key.bytes / FREED_DIVISOR;
                self.bytes -= of_key.drop_while(|_, left| left > room);
            }
        }
        self.keys.retain(|_, of_key| of_key.bytes > 0 || of_key.pinned_above.is_some());
    }
}

impl KeyDeltas {
    /// Whether `newest` is `base`, or was made from it by one small change of its trees.
    fn is_small_step(&self, base: &StoredRecord, newest: &StoredRecord) -> bool {
        let (Some(before @ ValueInfo { is_tree: true, .. }), Some(after)) = (base.info(), newest.info()) else {
            return false;
        };
        let Ok(position) = self.position(newest.version()) else { return newest.version() == base.version() };
        let (delta, bytes) = &self.deltas[position];
        let replaced_bytes = (before.bytes + bytes).saturating_sub(after.bytes);
        [delta.base, delta.version].contains(&base.version()) && replaced_bytes <= REPLACED_BYTES_MAX
    }

    fn position(&self, version: Version) -> Result<usize, usize> {
        self.deltas.binary_search_by_key(&version, |(delta, _)| delta.version)
    }

    /// Drops the oldest delta as long as its version and the bytes that are left say so. Returns the bytes that were freed.
    fn drop_while(&mut self, is_dropped: impl Fn(Version, usize) -> bool) -> usize {
        let before = self.bytes;
        while let Some((delta, bytes)) = self.deltas.front()
            && is_dropped(delta.version, self.bytes)
        {
            self.bytes -= bytes;
            self.deltas.pop_front();
        }
        before - self.bytes
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::version::Hlc;

    use super::*;

    fn at(time: u64) -> Version {
        Version::of_writer(Hlc(time), 1)
    }

    fn add(log: &mut DeltaLog, key: &[u8], base: u64, version: u64) {
        let delta = VersionDelta { base: at(base), version: at(version), expires_at: None, bytes: vec![0; 900].into() };
        log.insert(key, delta, Some(100_000), None);
    }

    fn chain(log: &DeltaLog, key: &[u8], from: u64, to: u64) -> Option<Vec<u64>> {
        Some(log.chain(key, &[at(from)], at(to), usize::MAX)?.map(|delta| delta.version.hlc().0).collect())
    }

    #[test]
    fn a_chain_follows_the_bases_and_has_no_gap() {
        let mut log = DeltaLog::default();
        for (base, version) in [(1, 2), (2, 4), (2, 3), (4, 5), (4, 5), (6, 7), (8, 8)] {
            add(&mut log, b"k", base, version);
        }
        assert_eq!(chain(&log, b"k", 1, 5), Some(vec![2, 4, 5]));
        assert_eq!(chain(&log, b"other", 5, 5), Some(Vec::new()));
        for (from, to) in [(3, 5), (1, 7), (5, 4), (7, 8)] {
            assert_eq!(chain(&log, b"k", from, to), None, "from {from} to {to}");
        }
    }

    #[test]
    fn a_pinned_key_outlasts_the_limit_of_the_log_and_has_one_of_its_own() {
        let mut log = DeltaLog::default();
        log.sweep([(&Bytes::from("pinned"), at(0))].into_iter(), 20_000, UnixMs(0));
        for version in 1..=200 {
            add(&mut log, b"pinned", version - 1, version);
            add(&mut log, b"other", version - 1, version);
            assert!(version > 100 || chain(&log, b"pinned", 0, version).is_some());
            assert!(version < 21 || chain(&log, b"other", version - 21, version).is_none());
            assert!(log.bytes() <= 140_000);
        }
        log.sweep(std::iter::empty(), 20_000, UnixMs(1));
        assert_eq!((log.bytes(), log.keys.len()), (0, 0));
    }
}
