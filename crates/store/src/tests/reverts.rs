//! Reverts: what may be confirmed, and what must not.

use std::sync::Arc;

use ringkv_base::record::Record;
use ringkv_base::time::{AgreedClock, SimulatedClock, WallClock};
use tokio::time::Instant;

use super::*;

#[test]
fn an_uncommitted_record_that_was_not_observed_is_reverted() {
    let bench = Bench::new();
    bench.copy("k", "decided", of_node(1, 1));
    bench.set("k", "open", v(2));
    assert_eq!(bench.revert("k", v(2)), RevertResult::Confirmed);
    assert_eq!(bench.get("k").as_deref(), Some("decided"));
    assert_eq!(bench.revert("k", v(2)), RevertResult::Confirmed, "asked again, confirmed again");
}

#[test]
fn a_revert_in_the_middle_leaves_the_newer_ones() {
    let bench = Bench::new();
    for hlc in 1..=3 {
        bench.set("k", &hlc.to_string(), v(hlc));
    }
    assert_eq!(bench.revert("k", v(2)), RevertResult::Confirmed);
    assert_eq!(bench.newest("k"), Some(v(3)));
    assert_eq!(bench.revert("k", v(3)), RevertResult::Confirmed);
    assert_eq!(bench.get("k").as_deref(), Some("1"));
    assert_eq!(bench.revert("k", v(1)), RevertResult::Refused, "the read showed it");
}

#[test]
fn a_reverted_first_write_leaves_no_key() {
    let bench = Bench::new();
    bench.set("k", "open", v(2));
    assert_eq!(bench.revert("k", v(2)), RevertResult::Confirmed);
    assert!(bench.store.read(bench.slot, b"k", NOW, |found| matches!(found, Lookup::Missing)));
    assert_eq!(bench.store.live_keys(bench.slot), 0);
}

#[test]
fn what_was_read_is_kept_even_when_it_is_superseded() {
    let bench = Bench::new();
    bench.set("k", "seen", v(1));
    assert_eq!(bench.get("k").as_deref(), Some("seen"));
    bench.set("k", "unseen", v(2));
    assert_eq!(bench.revert("k", v(1)), RevertResult::Refused);
    assert_eq!(bench.revert("k", v(2)), RevertResult::Confirmed);
    assert_eq!(bench.get("k").as_deref(), Some("seen"));
}

#[test]
fn a_delete_counts_as_a_read_of_what_it_replaced() {
    let bench = Bench::new();
    bench.set("k", "told", v(1));
    bench.set("other", "covered", v(1));
    assert_eq!(bench.delete("k", v(2)), applied(v(1), true));
    assert_eq!(bench.set("other", "new", v(2)), applied(v(1), true));
    assert_eq!(bench.revert("k", v(1)), RevertResult::Refused);
    assert_eq!(bench.revert("other", v(1)), RevertResult::Confirmed, "a SET tells its client nothing");
}

#[test]
fn a_copy_of_an_uncommitted_version_commits_it() {
    let bench = Bench::new();
    bench.set("k", "a", v(1));
    bench.set("k", "b", v(2));
    assert_eq!(bench.copy("k", "b", v(2)), CopyResult::Newest);
    assert_eq!(bench.copy("k", "a", v(1)), CopyResult::Newest, "it once was");
    assert_eq!(bench.revert("k", v(2)), RevertResult::Refused);
    assert_eq!(bench.revert("k", v(1)), RevertResult::Refused);
}

#[test]
fn a_watermark_commits_what_lies_below_it() {
    let bench = Bench::new();
    bench.set("k", "passed", v(1));
    bench.set("k", "open", v(2));
    bench.advance_watermark(0, 2);
    assert_eq!(bench.revert("k", v(1)), RevertResult::Refused);
    assert_eq!(bench.revert("k", v(2)), RevertResult::Confirmed);
}

#[test]
fn a_new_incarnation_of_the_coordinator_commits_all_that_it_left() {
    let bench = Bench::new();
    bench.set("k", "orphan", v(1));
    bench.store.advance_watermark(NodeNumber(0), Incarnation::new(INCARNATION + 1), Hlc(0), NOW);
    assert_eq!(bench.revert("k", v(1)), RevertResult::Refused);
}

#[test]
fn a_write_below_its_own_watermark_is_committed_on_arrival() {
    let bench = Bench::new();
    bench.advance_watermark(0, 10);
    bench.set("k", "late", v(3));
    assert_eq!(bench.store.counts().uncommitted_records, 0);
    assert_eq!(bench.revert("k", v(3)), RevertResult::Refused);
}

#[test]
fn a_timeout_commits_when_the_coordinator_is_silent() {
    let bench = Bench::new();
    bench.set("k", "v", v(1));
    let just_before = UnixMs(LATER.0 - 1);
    bench.set("other", "v", v(2));
    assert_eq!(bench.store.revert(bench.slot, b"other", v(2), just_before), RevertResult::Confirmed);
    assert_eq!(bench.store.revert(bench.slot, b"k", v(1), LATER), RevertResult::Refused);
}

#[test]
fn a_revert_that_overtakes_its_write_stops_it() {
    let bench = Bench::new();
    bench.copy("k", "base", of_node(1, 1));
    assert_eq!(bench.revert("k", v(5)), RevertResult::Confirmed);
    assert_eq!(bench.set("k", "too late", v(5)), WriteResult::Aborted);
    assert_eq!(bench.revert("never there", v(6)), RevertResult::Confirmed);
    assert_eq!(bench.set("never there", "too late", v(6)), WriteResult::Aborted);
    assert_eq!(bench.get("k").as_deref(), Some("base"));
}

#[test]
fn an_abort_marker_never_refuses_what_another_replica_shows() {
    let bench = Bench::new();
    assert_eq!(bench.revert("k", v(5)), RevertResult::Confirmed);
    assert_eq!(bench.copy("k", "shown elsewhere", v(5)), CopyResult::Newest);
    assert_eq!(bench.revert("k", v(5)), RevertResult::Refused);
    assert!(matches!(bench.set("k", "shown elsewhere", v(5)), WriteResult::Applied { .. }));
    assert_eq!(bench.get("k").as_deref(), Some("shown elsewhere"));
}

#[test]
fn a_version_that_was_here_and_is_superseded_is_not_confirmed() {
    // The version was read at the start, so its revert must not be confirmed, whatever was forgotten in between.
    let bench = Bench::new();
    bench.set("k", "read", v(3));
    assert_eq!(bench.get("k").as_deref(), Some("read"));
    bench.copy("k", "newer", of_node(5, 1));
    bench.store.sweep(LATER);
    assert_eq!(bench.store.counts().uncommitted_records, 0);
    assert_eq!(
        bench.store.write(bench.slot, Record::new(b"k", Some(b"read"), None), v(3), LATER),
        WriteResult::Stale(of_node(5, 1))
    );
    assert_eq!(bench.store.revert(bench.slot, b"k", v(3), LATER), RevertResult::Refused);
}

#[test]
fn a_version_refused_by_something_committed_is_confirmed() {
    let bench = Bench::new();
    bench.copy("k", "ahead", of_node(9, 1));
    assert_eq!(bench.set("k", "slow clock", v(3)), WriteResult::Stale(of_node(9, 1)));
    assert_eq!(bench.revert("k", v(3)), RevertResult::Confirmed);
    assert_eq!(bench.set("k", "slow clock", v(3)), WriteResult::Aborted);
}

#[test]
fn a_version_refused_by_something_uncommitted_is_confirmed() {
    let bench = Bench::new();
    bench.set("k", "ahead", of_node(9, 1));
    assert_eq!(bench.set("k", "slow clock", v(3)), WriteResult::Stale(of_node(9, 1)));
    assert_eq!(bench.revert("k", v(3)), RevertResult::Confirmed);
    assert_eq!(bench.revert("k", of_node(9, 1)), RevertResult::Refused, "it was refused for this one");
    assert_eq!(bench.set("k", "slow clock", v(3)), WriteResult::Aborted);
}

#[test]
fn a_reverted_tombstone_brings_the_value_back() {
    let bench = Bench::new();
    bench.copy("k", "value", of_node(1, 1));
    assert_eq!(bench.delete("k", v(2)), applied(of_node(1, 1), true));
    assert_eq!(bench.revert("k", v(2)), RevertResult::Confirmed);
    assert_eq!(bench.get("k").as_deref(), Some("value"));
    assert_eq!(bench.store.live_keys(bench.slot), 1);
}

/// Only a clock tells when the write cannot arrive any more, and that was set; perhaps by too little to be noticed.
#[test]
fn what_was_reverted_stays_aborted_though_the_clock_is_set() {
    const HOUR_MS: u64 = 3_600_000;
    const UNNOTICED_MS: u64 = 2_000;
    for set_to in [NOW.0 + HOUR_MS, NOW.0 - HOUR_MS / 10, NOW.0 + 999, NOW.0 - 999] {
        let machine = SimulatedClock::new(NOW, Instant::now());
        let agreed = AgreedClock::new(WallClock::Simulated(machine.clone()), 60_000);
        let last_step = agreed.last_step().clone();
        let clock = WallClock::Agreed(Arc::new(agreed));
        let bench = Bench { store: LocalKvStore::new(OPTIONS).with_clock(last_step), slot: Slot::new(7).unwrap() };
        assert_eq!(bench.revert("k", v(1)), RevertResult::Confirmed);
        machine.set(UnixMs(set_to));
        let now = clock.now();
        let late = |now| bench.store.write(bench.slot, Record::new(b"k", Some(b"late"), None), v(1), now);
        assert_eq!(late(now), WriteResult::Aborted);
        assert_eq!(late(UnixMs(now.0 + COMMIT_TIMEOUT_MS - 1)), WriteResult::Aborted, "{set_to}");
        let end = UnixMs(now.0 + COMMIT_TIMEOUT_MS + 2 * UNNOTICED_MS);
        assert!(matches!(late(end), WriteResult::Applied { .. }), "marks end all the same");
    }
}
