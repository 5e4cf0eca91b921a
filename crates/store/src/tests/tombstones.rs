//! Tombstone GC, and what a slot remembers of it.

use ringkv_base::record::Record;

use super::*;
use crate::NewValue;

const GRACE_MS: u64 = 5_000;

/// The `number`th version that node 0 could stamp at [`NOW`].
fn now_v(number: u64) -> Version {
    v(Hlc::first_of(NOW).0 + number)
}

fn after(ms: u64) -> UnixMs {
    UnixMs(NOW.0 + ms)
}

impl Bench {
    fn gc_until(&self, until: UnixMs) -> GcResult {
        let policy = GcPolicy { grace_ms: GRACE_MS, gc_before: until };
        let mut result = GcResult::default();
        assert_eq!(self.store.gc_tombstones((self.slot, 0), policy, until, &mut result), None);
        result
    }

    fn with_dropped(version: Version) -> Self {
        let bench = Self::new();
        bench.delete("k", version);
        assert_eq!(bench.gc_until(after(GRACE_MS)).tombstones, 1);
        assert_eq!(bench.store.counts().keys, 0);
        bench
    }
}

#[test]
fn a_tombstone_is_deleted_after_its_grace_period_and_not_before() {
    let bench = Bench::new();
    bench.delete("gone", now_v(1));
    bench.copy("stays", "v", now_v(2));
    let end = after(GRACE_MS);
    let early = bench.gc_until(UnixMs(end.0 - 1));
    assert_eq!(early, GcResult { tombstones: 0, next: Some(end), is_busy: false, scanned: 2 });
    assert_eq!(bench.store.counts().tombstones, 1);
    let dropped = bench.gc_until(end);
    assert_eq!((dropped.tombstones, dropped.next), (1, None));
    assert_eq!((bench.store.counts().tombstones, bench.store.counts().live_keys), (0, 1));
}

#[test]
fn the_grace_period_of_a_late_tombstone_begins_when_it_arrives() {
    let bench = Bench::new();
    bench.store.copy(bench.slot, Record::new(b"k", None, None), now_v(1), after(3_000));
    assert_eq!(bench.gc_until(after(3_000 + COMMIT_TIMEOUT_MS)).next, Some(after(3_000 + GRACE_MS)));
}

#[test]
fn a_tombstone_stamped_years_ahead_is_kept_no_longer() {
    let bench = Bench::new();
    bench.delete("k", v(Hlc::first_of(after(1 << 40)).0));
    assert_eq!(bench.gc_until(UnixMs(after(GRACE_MS).0 - 1)).tombstones, 0);
    assert_eq!(bench.gc_until(after(GRACE_MS)).tombstones, 1);
}

#[test]
fn the_grace_period_of_an_expired_record_begins_when_it_is_found_expired() {
    let bench = Bench::new();
    bench.store.copy(bench.slot, Record::new(b"k", Some(NewValue::Copied(b"v")), Some(after(2_000))), now_v(1), NOW);
    let _ = bench.store.digest(bench.slot, after(2_500));
    assert_eq!(bench.gc_until(after(GRACE_MS)).next, Some(after(2_500 + GRACE_MS)));
    assert_eq!(bench.gc_until(after(2_500 + GRACE_MS)).tombstones, 1);
}

#[test]
fn no_tombstone_is_deleted_while_a_write_in_the_slot_may_be_reverted() {
    let bench = Bench::new();
    bench.delete("k", now_v(1));
    let end = after(GRACE_MS);
    bench.store.write(bench.slot, Record::new(b"other", Some(b"v"), None), of_node(Hlc::first_of(end).0, 1), end);
    assert!(bench.gc_until(end).is_busy);
    assert_eq!(bench.store.counts().tombstones, 1);
    assert_eq!(bench.gc_until(UnixMs(end.0 + COMMIT_TIMEOUT_MS)).tombstones, 1);
}

#[test]
fn what_is_older_than_a_dropped_tombstone_is_refused_when_it_is_sent_late() {
    let bench = Bench::with_dropped(now_v(5));
    assert_eq!(bench.set("k", "late", now_v(4)), WriteResult::Stale(now_v(5)));
    assert_eq!(bench.copy("k", "late", now_v(4)), CopyResult::Older(now_v(5)));
    assert_eq!(bench.get("k"), None);
    assert_eq!(bench.set("k", "newer", now_v(6)), applied(Version::default(), false));
    assert_eq!(bench.get("k").as_deref(), Some("newer"));
}

#[test]
fn what_another_replica_has_is_kept_however_old() {
    let bench = Bench::with_dropped(now_v(5));
    let copied =
        bench.store.copy_fetched(bench.slot, Record::new(b"other", Some(NewValue::Copied(b"v")), None), now_v(4), NOW);
    assert_eq!((copied, bench.get("other").as_deref()), (CopyResult::Newest, Some("v")));
}

#[test]
fn a_dropped_tombstone_that_is_written_back_is_acknowledged_and_not_kept() {
    let bench = Bench::with_dropped(now_v(5));
    assert_eq!(bench.store.copy(bench.slot, Record::new(b"k", None, None), now_v(5), NOW), CopyResult::Newest);
    assert_eq!(bench.store.counts().keys, 0);
}

#[test]
fn this_nodes_own_writes_are_stamped_above_what_it_has_dropped() {
    let bench = Bench::with_dropped(now_v(5));
    let next = |shown: Version| Version::new(shown.hlc().next(), NodeNumber(0), Incarnation::new(INCARNATION));
    let (version, prior) = bench.store.stamp_and_write(bench.slot, Record::new(b"k", Some(b"v"), None), NOW, next);
    assert_eq!((version, prior), (now_v(6), Prior::default()));
}

#[test]
fn a_dropped_delete_is_not_reverted() {
    let bench = Bench::with_dropped(now_v(5));
    assert_eq!(bench.revert("k", now_v(5)), RevertResult::Refused);
}
