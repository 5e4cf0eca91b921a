//! Memory: undo logs and abort markers are bounded and give their memory back.

use ringkv_base::record::Record;

use super::*;
use crate::writes::abort_markers::ABORT_MARKERS_MAX;

#[test]
fn memory_returns_when_idle_slots_are_swept() {
    let bench = Bench::new();
    for hlc in 1..=500 {
        bench.set("hot", "value", v(hlc));
    }
    bench.revert("other", v(1000));
    assert_eq!(bench.store.counts().uncommitted_records, 500);
    bench.store.sweep(LATER);
    let counts = bench.store.counts();
    assert_eq!((counts.uncommitted_records, counts.abort_markers, counts.uncommitted_bytes), (0, 0, 0));
    assert_eq!((counts.records, counts.keys), (1, 1));
    bench.store.sweep(LATER);
    assert_eq!(bench.store.dirty.iter().count(), 0);
}

#[test]
fn a_write_purges_what_lies_below_a_watermark() {
    let bench = Bench::new();
    for hlc in 1..=800 {
        bench.set("hot", "value", v(hlc));
        bench.advance_watermark(0, hlc.saturating_sub(10));
    }
    assert!(bench.store.counts().uncommitted_records <= 12);
}

/// Writes two versions of a key to each of `slots` slots, commits all of them, and returns what is left.
fn left_after_watermark(slots: u64, uncommitted_bytes_max: usize) -> (usize, usize) {
    let store = LocalKvStore::new(StoreOptions { uncommitted_bytes_max, ..OPTIONS });
    for (slot, hlc) in Slot::all().zip((1..=2 * slots).step_by(2)) {
        for version in [v(hlc), v(hlc + 1)] {
            let _ = store.write(slot, Record::new(b"key", Some(b"value"), None), version, NOW);
        }
    }
    store.advance_watermark(NodeNumber(0), Incarnation::new(INCARNATION), Hlc(2 * slots + 1), NOW);
    (store.counts().uncommitted_records, store.uncommitted_bytes())
}

#[test]
fn a_watermark_frees_what_lies_below_it_in_all_slots() {
    for slots in [16, 100, 1000] {
        assert_eq!(left_after_watermark(slots, 1 << 30), (0, 0), "{slots} slots");
    }
}

#[test]
fn a_watermark_leaves_small_batches_unless_memory_is_short() {
    let (records, bytes) = left_after_watermark(10, 1 << 30);
    assert_eq!(records, 20);
    assert_eq!(left_after_watermark(10, 7 * bytes), (0, 0));
}

#[test]
fn the_memory_bound_commits_the_oldest_of_the_slot_being_written() {
    // A version that is committed early can no longer be reverted, but nothing is lost.
    let options = StoreOptions { uncommitted_bytes_max: 2000, ..OPTIONS };
    let bench = Bench::with(options);
    for hlc in 1..=100 {
        bench.set("k", "value", v(hlc));
        assert!(bench.store.uncommitted_bytes() <= 2000);
    }
    assert!(bench.store.counts().committed_early > 0);
    assert_eq!(bench.revert("k", v(1)), RevertResult::Refused);
    assert_eq!(bench.revert("k", v(100)), RevertResult::Confirmed);
    assert_eq!(bench.get("k").as_deref(), Some("value"));
}

#[test]
fn after_an_early_commit_a_revert_of_something_absent_is_not_confirmed() {
    // v(1) was read, committed early, superseded and freed: that it may have been here is enough to refuse.
    let options = StoreOptions { uncommitted_bytes_max: 0, ..OPTIONS };
    let bench = Bench::with(options);
    bench.set("k", "read", v(1));
    assert_eq!(bench.get("k").as_deref(), Some("read"));
    bench.set("k", "newer", of_node(5, 1));
    assert_eq!(bench.set("k", "read", v(1)), WriteResult::Stale(of_node(5, 1)));
    assert_eq!(bench.revert("k", v(1)), RevertResult::Refused);
}

#[test]
fn a_revert_without_room_for_its_abort_marker_is_refused() {
    let bench = Bench::new();
    for hlc in 1..=ABORT_MARKERS_MAX as u64 {
        assert_eq!(bench.revert("k", v(hlc)), RevertResult::Confirmed);
    }
    bench.set("k", "open", v(5000));
    assert_eq!(bench.revert("k", v(5000)), RevertResult::Refused);
    assert_eq!(bench.revert("k", v(1)), RevertResult::Confirmed, "it has its mark already");
    assert_eq!(bench.get("k").as_deref(), Some("open"));
    assert_eq!(bench.store.revert(bench.slot, b"k", v(6000), LATER), RevertResult::Confirmed, "marks end");
}

#[test]
fn the_tables_are_small_while_nothing_is_pending() {
    assert!(size_of::<Mutex<SlotTable>>() <= 80);
}
