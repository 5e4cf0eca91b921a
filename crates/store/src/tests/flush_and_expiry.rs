//! Flushes and expiry.

use ringkv_base::database::Database;
use ringkv_base::flush::FlushMarker;
use ringkv_base::record::Record;

use super::*;
use crate::NewValue;

impl Bench {
    fn set_until(&self, key: &str, expires_at: UnixMs, version: Version) {
        self.store.write(self.slot, Record::new(key.as_bytes(), Some(b"v"), Some(expires_at)), version, NOW);
    }

    fn look_up(&self, key: &str, now: UnixMs) -> String {
        self.store.read(self.slot, key.as_bytes(), now, |found| match found {
            Lookup::Missing => "missing".to_owned(),
            Lookup::Tombstone { version } => format!("tombstone {version}"),
            Lookup::Live(record) => format!("live {}", record.version()),
        })
    }
}

#[test]
fn a_flush_drops_what_is_older_and_refuses_it_later() {
    let bench = Bench::new();
    bench.copy("decided", "v", v(1));
    bench.set("open", "v", v(2));
    bench.set("newer", "below", v(3));
    bench.set("newer", "above", v(30));
    drop(bench.store.flush(v(20)));
    assert_eq!(bench.store.flush_marker(), v(20));
    for key in ["decided", "open", "unheard of"] {
        assert_eq!(bench.look_up(key, NOW), format!("tombstone {}", v(20)));
    }
    assert_eq!(bench.set("open", "v", v(5)), WriteResult::Stale(v(20)));
    assert_eq!(bench.set("newer", "v", v(19)), WriteResult::Stale(v(30)));
    assert_eq!(bench.copy("decided", "v", v(1)), CopyResult::Older(v(20)));
    assert_eq!(bench.copy("newer", "v", v(4)), CopyResult::Older(v(20)));
    assert_eq!(bench.revert("open", v(2)), RevertResult::Refused, "it may have been read before");
    assert_eq!(bench.revert("newer", v(30)), RevertResult::Confirmed);
    assert_eq!(bench.look_up("newer", NOW), format!("tombstone {}", v(20)));
    assert_eq!(bench.set("open", "v", v(40)), applied(v(20), false));
}

#[test]
fn a_flush_marker_counts_as_a_tombstone_of_its_version() {
    let bench = Bench::new();
    drop(bench.store.flush(v(20)));
    let write_back = |version| bench.store.copy(bench.slot, Record::new(b"k", None, None), version, NOW);
    assert_eq!(write_back(v(20)), CopyResult::Newest);
    assert_eq!(write_back(v(19)), CopyResult::Older(v(20)));
    bench.set("k", "v", v(30));
    assert_eq!(write_back(v(20)), CopyResult::Older(v(20)), "the write is newer");
}

#[test]
fn an_older_flush_changes_nothing() {
    let bench = Bench::new();
    drop(bench.store.flush(v(20)));
    bench.set("k", "v", v(30));
    drop(bench.store.flush(v(10)));
    assert_eq!(bench.store.flush_marker(), v(20));
    assert_eq!(bench.get("k").as_deref(), Some("v"));
}

#[test]
fn a_flush_gives_all_memory_back() {
    let bench = Bench::new();
    for hlc in 1..=50 {
        bench.set(&hlc.to_string(), "a", v(hlc));
        bench.set(&hlc.to_string(), "b", v(100 + hlc));
    }
    drop(bench.store.flush(v(1000)));
    assert_eq!(bench.store.counts().records, 0);
    bench.advance_watermark(0, 1000);
    assert_eq!(bench.store.counts(), StoreCounts::default(), "nor does anything stay of what was open");
}

/// A reader's copy, then a flush, then the write itself: it took effect before the flush, and must not be written again.
#[test]
fn a_write_that_was_here_before_a_flush_is_not_stale_after_it() {
    let bench = Bench::new();
    bench.copy("k", "v", v(10));
    drop(bench.store.flush(v(20)));
    assert!(matches!(bench.set("k", "v", v(10)), WriteResult::Applied { .. }));
    assert_eq!(bench.set("k", "w", v(11)), WriteResult::Stale(v(20)), "that one never was");
    assert_eq!(bench.get("k"), None);
}

#[test]
fn a_flush_keeps_the_counts_right_when_something_newer_stays() {
    let bench = Bench::new();
    bench.set("old", "v", v(1));
    bench.set("new", "v", v(10));
    bench.delete("gone", v(11));
    drop(bench.store.flush(v(5)));
    let counts = bench.store.counts();
    assert_eq!((counts.keys, counts.live_keys, counts.tombstones, counts.uncommitted_records), (2, 1, 1, 3));
}

#[test]
fn an_expired_record_reads_as_a_tombstone_of_its_version() {
    let bench = Bench::new();
    bench.set_until("k", UnixMs(NOW.0 + 5), v(1));
    assert_eq!(bench.look_up("k", UnixMs(NOW.0 + 4)), format!("live {}", v(1)));
    assert_eq!(bench.look_up("k", UnixMs(NOW.0 + 5)), format!("tombstone {}", v(1)));
    let late = UnixMs(NOW.0 + 5);
    let deleted = bench.store.write(bench.slot, Record::new(b"k", None, None), v(2), late);
    assert_eq!(deleted, applied(v(1), false), "DEL counts no expired key");
}

#[test]
fn the_sweep_turns_expired_records_into_tombstones() {
    let bench = Bench::new();
    bench.set_until("short", UnixMs(NOW.0 + 5), v(1));
    bench.set_until("long", UnixMs(NOW.0 + 500), v(2));
    let next = bench.store.sweep_expired(ExpiryCursor::FIRST, 100_000, UnixMs(NOW.0 + 5));
    assert!(next.is_none(), "all slots were visited once");
    assert_eq!(bench.store.live_keys(bench.slot), 1);
    assert_eq!(bench.newest("short"), Some(v(1)));
    assert_eq!(bench.revert("short", v(1)), RevertResult::Confirmed, "open and unseen as before");
}

#[test]
fn the_sweep_removes_expired_records_where_there_are_no_replicas() {
    let bench = Bench::unreplicated();
    for number in 0..100 {
        bench.set_until(&number.to_string(), UnixMs(NOW.0 + 5), v(1));
    }
    bench.set("stays", "v", v(1));
    let _ = bench.store.sweep_expired(ExpiryCursor::FIRST, 1000, LATER);
    let counts = bench.store.counts();
    assert_eq!((counts.keys, counts.live_keys), (1, 1));
    assert_eq!(bench.get("stays").as_deref(), Some("v"));
}

#[test]
fn the_sweep_looks_only_where_something_may_have_expired() {
    let bench = Bench::new();
    let put = |number: u16, expires_at| {
        let slot = Slot::new(number).unwrap();
        let _ = bench.store.write(slot, Record::new(b"k", Some(b"v"), expires_at), v(1), NOW);
    };
    put(3, Some(UnixMs(NOW.0 + 1)));
    put(500, Some(UnixMs(NOW.0 + 60_000)));
    put(16_383, None);
    // Hardly any slot has to be visited, so a small budget suffices for all.
    assert!(bench.store.sweep_expired(ExpiryCursor::FIRST, 100, LATER).is_none());
    assert_eq!(bench.store.counts().live_keys, 2);
    // Later expiries are found in their time, also new ones in a group that was visited.
    put(4, Some(UnixMs(NOW.0 + 30_000)));
    for (ms, left) in [(29_000, 3), (31_000, 2), (59_000, 2), (61_000, 1)] {
        assert!(bench.store.sweep_expired(ExpiryCursor::FIRST, 100, UnixMs(NOW.0 + ms)).is_none());
        assert_eq!(bench.store.counts().live_keys, left, "after {ms} ms");
    }
}

#[test]
fn the_sweep_finds_records_whose_expiry_was_moved_forward() {
    let bench = Bench::unreplicated();
    let written = [(60_000, v(1)), (1_000, v(2))];
    for (ms, version) in written {
        let expires_at = Some(UnixMs(NOW.0 + ms));
        assert_eq!(
            bench.store.stamp_and_write(bench.slot, Record::new(b"k", Some(b"v"), expires_at), NOW, |_| version).0,
            version
        );
    }
    let _ = bench.store.sweep_expired(ExpiryCursor::FIRST, 100, UnixMs(NOW.0 + 2_000));
    assert_eq!(bench.store.counts().keys, 0);
}

#[test]
fn the_sweep_stops_at_its_budget_and_goes_on_there() {
    let bench = Bench::new();
    for slot in [3, 5] {
        let slot = Slot::new(slot).unwrap();
        bench.store.write(slot, Record::new(b"k", Some(b"v"), Some(UnixMs(NOW.0 + 1))), v(1), NOW);
    }
    let next = bench.store.sweep_expired(ExpiryCursor::FIRST, 4, LATER);
    let next = next.expect("slots without anything count as well if something near is due: each is looked at");
    assert_eq!(bench.store.counts().live_keys, 1);
    let _ = bench.store.sweep_expired(next, 2, LATER);
    assert_eq!(bench.store.counts().live_keys, 0);
}

/// A value and the tombstone that its expiry leaves have one version, and digests have to become equal whatever has
/// happened before.
#[test]
fn what_has_expired_by_a_clock_that_was_ahead_comes_back_with_a_copy() {
    const STEPS: usize = 5;
    let (end, ahead) = (UnixMs(NOW.0 + 60_000), UnixMs(NOW.0 + 3_600_000));
    let copy = |bench: &Bench, value: Option<&[u8]>, now| {
        bench.store.copy(bench.slot, Record::new(b"k", value.map(NewValue::Copied), Some(end)), v(1), now)
    };
    let untouched = Bench::new();
    copy(&untouched, Some(b"v"), NOW);
    for scenario in 0..STEPS.pow(4) {
        let bench = Bench::new();
        for place in 0..4 {
            match scenario / STEPS.pow(place) % STEPS {
                0 => bench.set_until("k", end, v(1)),
                1 => drop(copy(&bench, Some(b"v"), NOW)),
                2 => drop(copy(&bench, None, NOW)),
                3 => assert!(bench.store.sweep_expired(ExpiryCursor::FIRST, 1000, ahead).is_none()),
                _ => drop(bench.get("k")),
            }
        }
        copy(&bench, Some(b"v"), ahead);
        let is_gone = bench.get("k").is_none();
        assert_eq!(bench.store.expired_at(bench.slot, b"k", v(1)).is_some(), is_gone, "{scenario}");
        assert_eq!(copy(&bench, Some(b"v"), NOW), CopyResult::Newest, "{scenario}");
        assert_eq!(bench.get("k").as_deref(), Some("v"), "{scenario}");
        assert_eq!(bench.store.live_keys(bench.slot), 1, "{scenario}");
        let sum = |bench: &Bench| bench.store.digest(bench.slot, NOW).sum;
        assert_eq!(sum(&bench), sum(&untouched), "{scenario}");
    }
}

#[test]
fn what_was_deleted_or_overwritten_does_not_come_back_with_a_copy() {
    let (bench, end) = (Bench::new(), UnixMs(NOW.0 + 60_000));
    let copy = || bench.store.copy(bench.slot, Record::new(b"k", Some(NewValue::Copied(b"v")), Some(end)), v(1), NOW);
    copy();
    bench.delete("k", v(2));
    copy();
    assert_eq!((bench.get("k"), bench.newest("k")), (None, Some(v(2))));
    bench.set_until("k", UnixMs(NOW.0 + 5), v(3));
    let _ = bench.store.sweep_expired(ExpiryCursor::FIRST, 1000, LATER);
    copy();
    assert_eq!((bench.get("k"), bench.newest("k")), (None, Some(v(3))));
}

#[test]
fn a_flush_of_one_database_leaves_the_records_and_reverts_of_the_others() {
    for (flushed, other) in [(0, 1), (1, 0), (1, 2)] {
        let (bench, [flushed, other]) = (Bench::new(), [flushed, other].map(|number| Database::new(number).unwrap()));
        let write = |database: Database, name: &[u8], value, version| {
            bench.store.write(bench.slot, Record::new(&database.qualify(name), value, None), version, NOW)
        };
        let revert = |database: Database, name: &[u8], version| {
            bench.store.revert(bench.slot, &database.qualify(name), version, NOW)
        };
        let newest = |database: Database, name: &[u8]| bench.store.version_of(bench.slot, &database.qualify(name));
        for database in [flushed, other] {
            write(database, b"deleted", None, v(1));
            write(database, b"open", Some(b"v"), v(2));
            write(database, b"newer", Some(b"below"), v(3));
            write(database, b"newer", Some(b"above"), v(30));
            assert_eq!(revert(database, b"late", v(4)), RevertResult::Confirmed);
        }
        drop(bench.store.flush(FlushMarker { database: Some(flushed), version: v(20) }));

        let live_keys = [flushed, other].map(|database| bench.store.live_keys_in(bench.slot, database));
        assert_eq!(live_keys, [1, 2]);
        assert_eq!([newest(flushed, b"deleted"), newest(other, b"deleted")], [None, Some(v(1))]);
        assert_eq!(write(flushed, b"open", Some(b"v"), v(5)), WriteResult::Stale(v(20)));
        assert_eq!(write(other, b"late", Some(b"v"), v(4)), WriteResult::Aborted);
        assert_eq!(write(other, b"new", Some(b"v"), v(5)), applied(Version::default(), false));
        assert_eq!(
            [flushed, other].map(|database| revert(database, b"open", v(2))),
            [RevertResult::Refused, RevertResult::Confirmed]
        );
        assert_eq!([flushed, other].map(|database| revert(database, b"newer", v(30))), [RevertResult::Confirmed; 2]);
        assert_eq!([newest(flushed, b"newer"), newest(other, b"newer")], [None, Some(v(3))]);
    }
}
