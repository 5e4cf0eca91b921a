//! When the keys of a slot were last read, for OBJECT IDLETIME. A record has no room for that time.
//!
//! The sketch of LFU does not serve: a key that shares its cells with busy ones would never seem idle.

use std::cell::Cell;
use std::hash::BuildHasher;

use foldhash::HashMap;
use foldhash::quality::FixedState;
use ringkv_base::time::UnixMs;

/// The entries of keys that are gone are dropped when there are this many more than twice the keys.
const SPARE_ENTRIES: usize = 4;

thread_local! {
    static IS_BRIEF: Cell<bool> = const { Cell::new(false) };
}

/// While this lasts, the lookups of its thread leave their keys idle. They are those of TTL, TYPE and the like. It is no parameter,
/// since every read would have to pass it on, and only a slot that notes reads looks at it.
pub struct BriefLookups {
    before: bool,
}

impl BriefLookups {
    /// It must not be held across a wait.
    #[inline]
    #[must_use]
    pub fn begin() -> Self {
        Self { before: IS_BRIEF.replace(true) }
    }
}

impl Drop for BriefLookups {
    #[inline]
    fn drop(&mut self) {
        IS_BRIEF.set(self.before);
    }
}

/// The last reads of one slot.
pub(crate) struct LastReads {
    /// When the noting began. Earlier reads are unknown.
    since: UnixMs,
    /// By a part of the key's hash. A collision can only make a key seem less idle.
    by_hash: HashMap<u32, LastRead>,
}

/// The seconds after [`LastReads::since`], and in the lowest bit whether the sweep of cold values has yet to see the read.
#[derive(Clone, Copy)]
struct LastRead(u32);

#[expect(clippy::cast_possible_truncation, reason = "a slot has few keys")]
fn short_hash(key: &[u8]) -> u32 {
    FixedState::default().hash_one(key) as u32
}

impl LastReads {
    pub(crate) fn new(since: UnixMs) -> Self {
        Self { since, by_hash: HashMap::default() }
    }

    pub(crate) fn clear(&mut self) {
        self.by_hash = HashMap::default();
    }

    pub(crate) fn note(&mut self, key: &[u8], now: UnixMs) {
        if IS_BRIEF.get() {
            return;
        }
        let seconds = u32::try_from(now.0.saturating_sub(self.since.0).div_ceil(1000)).unwrap_or(u32::MAX);
        self.by_hash.insert(short_hash(key), LastRead(seconds.saturating_mul(2) | 1));
    }

    /// Drops the entries of all but these keys, if there are many.
    pub(crate) fn prune<'k>(&mut self, key_count: usize, keys: impl Iterator<Item = &'k [u8]>) {
        if self.by_hash.len() > 2 * key_count + SPARE_ENTRIES {
            self.by_hash = keys.map(short_hash).filter_map(|hash| Some((hash, *self.by_hash.get(&hash)?))).collect();
        }
    }

    /// A time after which the key was not read.
    pub(crate) fn read_at(&self, key: &[u8]) -> UnixMs {
        UnixMs(self.since.0 + self.by_hash.get(&short_hash(key)).map_or(0, |read| u64::from(read.0 / 2) * 1000))
    }

    /// Whether the key was read since the last call.
    pub(crate) fn take_read_since_sweep(&mut self, key: &[u8]) -> bool {
        self.by_hash.get_mut(&short_hash(key)).is_some_and(|read| {
            let was_read = read.0 & 1 == 1;
            read.0 &= !1;
            was_read
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_never_too_early_and_outlasts_the_sweep() {
        let mut reads = LastReads::new(UnixMs(10_000));
        reads.note(b"a", UnixMs(12_001));
        assert_eq!([b"a", b"a", b"b"].map(|key| reads.take_read_since_sweep(key)), [true, false, false]);
        assert_eq!([b"a", b"b"].map(|key| reads.read_at(key)), [UnixMs(13_000), UnixMs(10_000)]);
    }

    #[test]
    fn keys_that_are_gone_leave_few_entries() {
        let mut reads = LastReads::new(UnixMs(0));
        for key in (0..1000).map(u32::to_le_bytes) {
            reads.note(&key, UnixMs(5000));
            reads.prune(2, [&[0; 4][..], &key].into_iter());
            assert!(reads.by_hash.len() <= 4 + SPARE_ENTRIES);
        }
        assert_eq!(reads.read_at(&[0; 4]), UnixMs(5000));
    }
}
