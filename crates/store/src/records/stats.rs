//! Statistics of a slot's newest records, updated with every change.
//!
//! They tell two replicas quickly whether they hold the same. A hash tree would have to be built and rebuilt; a sum
//! follows each change: the new record is added, the replaced one subtracted.

use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;

use super::extras::Extras;
use super::record::StoredRecord;

/// No record has an expiry.
pub(crate) const NEVER: u32 = u32::MAX;

/// Statistics of a slot's newest records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SlotStats {
    /// Records with a value, expired or not.
    pub(crate) live: u32,
    /// No record with a value, and no field of one, expires before this second of Unix time. May be too early after a record was removed.
    earliest_expiry: u32,
    /// The wrapping sum of [`Version::hash64`] over the records with a value, expired or not. Versions are equal only
    /// for the same write or transaction, so values are not hashed. Tombstones do not count: replicas delete them at
    /// different times.
    pub(crate) digest: u64,
}

impl Default for SlotStats {
    fn default() -> Self {
        Self { live: 0, earliest_expiry: NEVER, digest: 0 }
    }
}

impl SlotStats {
    /// Adds a record, and returns whether it has a value. `version` is its version, which the caller already has.
    #[inline(always)]
    #[allow(clippy::inline_always, reason = "each write calls it, and it does little for a plain string")]
    pub(crate) fn add(&mut self, record: &StoredRecord, version: Version, extras: &mut Extras) -> bool {
        if !record.is_plain() && !extras.count(record, 1) {
            return false;
        }
        if let Some(usage) = extras.usage() {
            usage.add(record);
        }
        self.live += 1;
        self.digest = self.digest.wrapping_add(version.hash64());
        true
    }

    /// Subtracts a record, and returns whether it has a value. `version` is its version.
    #[inline]
    pub(crate) fn remove(&mut self, record: &StoredRecord, version: Version, extras: &mut Extras) -> bool {
        if !record.is_plain() && !extras.count(record, -1) {
            return false;
        }
        if let Some(usage) = extras.usage() {
            usage.remove(record);
        }
        self.live -= 1;
        self.digest = self.digest.wrapping_sub(version.hash64());
        true
    }

    /// Updates the statistics for a record that was overwritten in place.
    #[inline]
    pub(crate) fn overwrite(&mut self, before: Version, after: Version) {
        self.digest = self.digest.wrapping_sub(before.hash64()).wrapping_add(after.hash64());
    }

    /// Whether a record with a value may have expired at `now`.
    #[inline]
    pub(crate) fn may_have_expired(&self, now: UnixMs) -> bool {
        self.earliest_expiry != NEVER && self.earliest_expiry <= unix_second(now)
    }

    /// The second before which no record with a value expires.
    #[inline]
    pub(crate) fn earliest_expiry(&self) -> u32 {
        self.earliest_expiry
    }

    /// Whether a record with a value may have an expiry.
    #[inline]
    pub(crate) fn has_expiries(&self) -> bool {
        self.earliest_expiry != NEVER
    }

    /// Sets the earliest expiry of all records.
    pub(super) fn set_earliest_expiry(&mut self, at: Option<UnixMs>) {
        self.earliest_expiry = at.map_or(NEVER, unix_second);
    }

    /// Notes that a record with a value, or a field of one, expires at this time.
    #[inline]
    pub(super) fn add_expiry(&mut self, at: UnixMs) {
        self.earliest_expiry = self.earliest_expiry.min(unix_second(at));
    }
}

/// The Unix second of a time, always below [`NEVER`].
pub(crate) fn unix_second(at: UnixMs) -> u32 {
    u32::try_from(at.0 / 1000).unwrap_or(NEVER).min(NEVER - 1)
}

#[cfg(test)]
mod tests {
    use ringkv_base::record::Record;
    use ringkv_base::ring::NodeNumber;
    use ringkv_base::version::{Hlc, Incarnation};

    use super::*;

    fn record(hlc: u64, value: Option<&[u8]>, expires_at: Option<u64>) -> StoredRecord {
        let version = Version::new(Hlc(hlc), NodeNumber(0), Incarnation::FIRST);
        StoredRecord::committed(Record { key: b"k", value, expires_at: expires_at.map(UnixMs) }, version)
    }

    #[test]
    fn what_is_removed_leaves_no_trace_and_the_order_does_not_matter() {
        let (one, other, gone) = (record(1, Some(b"a"), None), record(2, Some(b"b"), None), record(3, None, Some(1)));
        let (mut forth, mut back) = (SlotStats::default(), SlotStats::default());
        for (first, last) in [(&one, &gone), (&other, &other), (&gone, &one)] {
            forth.add(first, first.version(), &mut Extras::default());
            back.add(last, last.version(), &mut Extras::default());
        }
        assert_eq!(forth, back);
        assert_ne!(forth.digest, 0);
        for record in [&one, &gone, &other] {
            forth.remove(record, record.version(), &mut Extras::default());
        }
        assert_eq!(forth, SlotStats::default());
    }

    #[test]
    fn a_record_that_is_overwritten_counts_as_what_it_became() {
        let (one, other) = (record(1, Some(b"a"), Some(9_500)), record(2, Some(b"b"), Some(7_900)));
        let (mut overwritten, mut replaced) = (SlotStats::default(), SlotStats::default());
        overwritten.add(&one, one.version(), &mut Extras::default());
        overwritten.overwrite(one.version(), other.version());
        replaced.add(&other, other.version(), &mut Extras::default());
        assert_eq!(overwritten, replaced);
    }

    #[test]
    fn a_slot_is_swept_from_the_second_of_its_first_expiry_on() {
        let mut stats = SlotStats::default();
        assert!(!stats.may_have_expired(UnixMs(u64::MAX)));
        stats.add_expiry(UnixMs(9_500));
        stats.add_expiry(UnixMs(7_900));
        assert!(!stats.may_have_expired(UnixMs(6_999)) && stats.may_have_expired(UnixMs(7_000)));
        stats.set_earliest_expiry(Some(UnixMs(9_500)));
        assert!(!stats.may_have_expired(UnixMs(8_999)) && stats.may_have_expired(UnixMs(9_000)));
        stats.set_earliest_expiry(Some(UnixMs(u64::MAX)));
        assert!(!stats.may_have_expired(UnixMs(9_000)));
    }
}
