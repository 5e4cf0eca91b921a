//! The keys of which this replica is known to *lag*: it has passed on the reply of an update, but has refused or missed the
//! write. Until its copy has reached that version, its clients read such a key from a quorum, whatever R is.
//!
//! The reply of an update names the versions of its keys. Nearly always the replica has them, since the write came on the
//! same link before; then there is no entry, and a read pays one comparison.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use foldhash::fast::RandomState;
use parking_lot::Mutex;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;

/// With more keys than this, or bytes of keys, all keys count as lagging for `request_timeout`.
const KEYS_MAX: usize = 1 << 14;
const BYTES_MAX: usize = 16 << 20;
/// An entry is dropped after so many `request_timeout`s, by when hints and anti-entropy have had their turns.
const TIMEOUTS_MAX: u64 = 60;

/// The keys whose copies here are behind what this node's clients were told.
#[derive(Default)]
pub(in crate::replica) struct LaggingKeys {
    may_exist: AtomicBool,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    /// The version that each key has to reach, and when that was noted.
    keys: HashMap<Bytes, (Version, UnixMs), RandomState>,
    bytes: usize,
    /// When a key has last found no room.
    overflowed_at: Option<UnixMs>,
}

impl LaggingKeys {
    /// Notes that the copy of `key` has to reach this version.
    pub(in crate::replica) fn insert(&self, key: &[u8], version: Version, now: UnixMs) {
        let mut table = self.table.lock();
        if let Some(known) = table.keys.get_mut(key) {
            *known = (known.0.max(version), now);
        } else if table.keys.len() < KEYS_MAX && table.bytes + key.len() <= BYTES_MAX {
            table.bytes += key.len();
            table.keys.insert(Bytes::copy_from_slice(key), (version, now));
        } else {
            table.overflowed_at = Some(now);
        }
        self.may_exist.store(true, Ordering::Release);
    }

    /// Whether any key may lag.
    #[inline]
    pub(super) fn may_exist(&self) -> bool {
        self.may_exist.load(Ordering::Acquire)
    }

    /// Whether a key lags, given whether its copy `has_reached` a version.
    pub(crate) fn contains(&self, key: &[u8], has_reached: impl FnOnce(Version) -> bool) -> bool {
        let table = self.table.lock();
        let (has_overflowed, expected) = (table.overflowed_at.is_some(), table.keys.get(key).copied());
        drop(table);
        has_overflowed || expected.is_some_and(|(version, _)| !has_reached(version))
    }

    /// Drops the entries of the keys that have reached their versions, and those that are too old.
    pub(in crate::replica) fn sweep(
        &self,
        request_timeout_ms: u64,
        now: UnixMs,
        has_reached: impl Fn(&[u8], Version) -> bool,
    ) {
        let mut table = self.table.lock();
        let is_recent = |at: UnixMs, timeouts: u64| now.0.abs_diff(at.0) < timeouts * request_timeout_ms;
        table.keys.retain(|key, &mut (version, at)| is_recent(at, TIMEOUTS_MAX) && !has_reached(key, version));
        table.keys.shrink_to_fit();
        table.bytes = table.keys.keys().map(Bytes::len).sum();
        table.overflowed_at = table.overflowed_at.filter(|&at| is_recent(at, 1));
        let may_exist = !table.keys.is_empty() || table.overflowed_at.is_some();
        self.may_exist.store(may_exist, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn beyond_the_limit_all_keys_lag_for_a_while_and_no_entry_stays_for_ever() {
        let (lagging, lags) =
            (LaggingKeys::default(), |lagging: &LaggingKeys, key: &str| lagging.contains(key.as_bytes(), |_| false));
        for number in 0..KEYS_MAX {
            lagging.insert(number.to_string().as_bytes(), Version::default(), UnixMs(0));
        }
        assert!(lags(&lagging, "0") && !lags(&lagging, "other") && !lagging.contains(b"0", |_| true));
        lagging.insert(b"one more", Version::default(), UnixMs(0));
        assert!(lags(&lagging, "other"));
        lagging.sweep(1000, UnixMs(1000), |key, _| key == b"0");
        assert!(lags(&lagging, "1") && !lags(&lagging, "0") && !lags(&lagging, "other"));
        lagging.sweep(1000, UnixMs(TIMEOUTS_MAX * 1000), |_, _| false);
        assert!(!lagging.may_exist());
    }
}
