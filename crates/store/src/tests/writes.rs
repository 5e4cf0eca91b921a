//! New writes and copies.

use ringkv_base::record::Record;

use super::*;

#[test]
fn the_larger_version_wins_and_returns_what_it_replaced() {
    let bench = Bench::new();
    assert_eq!(bench.set("k", "a", v(1)), applied(Version::default(), false));
    assert_eq!(bench.set("k", "b", v(2)), applied(v(1), true));
    assert_eq!(bench.delete("k", v(3)), applied(v(2), true));
    assert_eq!(bench.delete("k", v(4)), applied(v(3), false));
    assert_eq!(bench.get("k"), None);
    assert_eq!(bench.newest("k"), Some(v(4)));
}

#[test]
fn a_smaller_version_is_stale_and_what_it_is_refused_for_stays() {
    let bench = Bench::new();
    bench.set("k", "new", v(5));
    assert_eq!(bench.set("k", "old", v(3)), WriteResult::Stale(v(5)));
    assert_eq!(bench.revert("k", v(5)), RevertResult::Refused, "or a copy of the old one would be read");
    assert_eq!(bench.copy("k", "old", v(3)), CopyResult::Older(v(5)));
    assert_eq!(bench.set("k", "old", v(3)), WriteResult::Stale(v(5)));
    assert_eq!(bench.get("k").as_deref(), Some("new"));
}

/// The flush marker goes on refusing it, so no record has to stay.
#[test]
fn a_write_refused_for_a_flush_leaves_newer_records_revertible() {
    let bench = Bench::new();
    drop(bench.store.flush(v(5)));
    bench.set("k", "new", v(9));
    assert_eq!(bench.set("k", "flushed", v(3)), WriteResult::Stale(v(9)));
    assert_eq!(bench.revert("k", v(9)), RevertResult::Confirmed);
    assert_eq!(bench.copy("k", "flushed", v(3)), CopyResult::Older(v(5)));
}

#[test]
fn a_repeated_write_is_applied_once() {
    let bench = Bench::new();
    bench.set("k", "a", v(1));
    bench.set("k", "b", v(2));
    assert_eq!(bench.set("k", "b", v(2)), applied(v(1), true));
    assert_eq!(bench.set("k", "a", v(1)), applied(Version::default(), false), "it was the newest once");
    assert_eq!(bench.get("k").as_deref(), Some("b"));
}

#[test]
fn a_write_that_came_as_a_copy_below_a_newer_one_is_stale() {
    // It never was the newest here, so an ack would count a replica that never served it.
    let bench = Bench::new();
    bench.set("k", "new", of_node(5, 1));
    assert_eq!(bench.copy("k", "old", v(3)), CopyResult::Older(of_node(5, 1)));
    assert_eq!(bench.set("k", "old", v(3)), WriteResult::Stale(of_node(5, 1)));
}

#[test]
fn a_write_that_came_as_the_newest_copy_is_applied_even_when_superseded() {
    let bench = Bench::new();
    assert_eq!(bench.copy("k", "mine", v(3)), CopyResult::Newest);
    assert_eq!(bench.copy("k", "later", of_node(5, 1)), CopyResult::Newest);
    assert!(matches!(bench.set("k", "mine", v(3)), WriteResult::Applied { .. }));
    assert_eq!(bench.copy("k", "mine", v(3)), CopyResult::Newest);
    assert_eq!(bench.get("k").as_deref(), Some("later"));
}

#[test]
fn a_copy_below_an_uncommitted_record_is_newest_when_that_is_reverted() {
    let bench = Bench::new();
    bench.set("k", "base", v(1));
    bench.set("k", "open", v(9));
    assert_eq!(bench.copy("k", "copied", of_node(5, 1)), CopyResult::Older(v(9)));
    assert_eq!(bench.copy("k", "older", of_node(4, 1)), CopyResult::Older(v(9)), "outranked, not kept");
    assert_eq!(bench.revert("k", v(9)), RevertResult::Confirmed);
    assert_eq!(bench.get("k").as_deref(), Some("copied"));
    assert_eq!(bench.copy("k", "copied", of_node(5, 1)), CopyResult::Newest);
    assert_eq!(bench.copy("k", "older", of_node(4, 1)), CopyResult::Older(of_node(5, 1)));
}

#[test]
fn copies_between_several_uncommitted_records_find_their_places() {
    let bench = Bench::new();
    for hlc in [2, 4, 6, 8] {
        bench.set("k", &hlc.to_string(), v(hlc));
    }
    for hlc in [3, 7] {
        assert_eq!(bench.copy("k", &hlc.to_string(), v(hlc)), CopyResult::Older(v(8)));
    }
    assert_eq!(bench.revert("k", v(4)), RevertResult::Confirmed, "open still, although outranked");
    assert_eq!(bench.revert("k", v(8)), RevertResult::Confirmed);
    assert_eq!(bench.get("k").as_deref(), Some("7"));
    assert_eq!(bench.revert("k", v(7)), RevertResult::Refused);
    assert_eq!(bench.revert("k", v(6)), RevertResult::Confirmed);
    assert_eq!(bench.revert("k", v(2)), RevertResult::Confirmed);
}

#[test]
fn a_local_write_is_stamped_above_the_newest_record() {
    let bench = Bench::new();
    let write = |clock: &dyn Fn(Version) -> Version| {
        bench.store.stamp_and_write(bench.slot, Record::new(b"k", Some(b"mine"), None), NOW, clock)
    };
    let first = write(&|shown| {
        assert_eq!(shown, Version::default());
        v(1)
    });
    assert_eq!(first, (v(1), Prior::default()));
    bench.set("k", "from afar", of_node(50, 2));
    let next = write(&|shown| Version::new(shown.hlc().next(), NodeNumber(0), Incarnation::new(INCARNATION)));
    assert_eq!(next, (v(51), Prior { version: of_node(50, 2), live: true }));
    assert_eq!(bench.revert("k", v(51)), RevertResult::Confirmed);
    assert_eq!(bench.get("k").as_deref(), Some("from afar"));
}

#[test]
fn listing_versions_does_not_count_as_a_read() {
    let bench = Bench::new();
    bench.set("b", "1", v(1));
    bench.delete("a", v(2));
    let listed = |key: &'static str, version, (is_gone, value_bytes)| RecordMeta {
        key: key.into(),
        version,
        is_gone,
        value_bytes,
    };
    assert_eq!(bench.list(bench.slot), [listed("a", v(2), (true, 0)), listed("b", v(1), (false, 1))]);
    assert_eq!(bench.revert("b", v(1)), RevertResult::Confirmed);
}

#[test]
fn without_replicas_writes_are_committed_and_deletes_leave_nothing() {
    let bench = Bench::unreplicated();
    bench.set("k", "a", v(1));
    bench.set("k", "b", v(2));
    assert_eq!(bench.revert("k", v(2)), RevertResult::Refused);
    assert_eq!(bench.revert("k", v(9)), RevertResult::Refused, "nothing would remember that it was deleted");
    assert_eq!(bench.set("k", "late", v(1)), WriteResult::Stale(v(2)));
    assert_eq!(bench.delete("k", v(3)), applied(v(2), true));
    assert_eq!(bench.delete("k", v(4)), applied(Version::default(), false));
    bench.copy("k", "c", v(5));
    bench.store.copy(bench.slot, Record::new(b"k", None, None), v(6), NOW);
    assert_eq!(bench.store.counts(), StoreCounts::default());
}

#[test]
fn a_version_of_an_unknown_node_is_accepted_and_commits_with_time() {
    let bench = Bench::new();
    let unknown = of_node(5, 999);
    bench.set("k", "v", unknown);
    bench.store.sweep(LATER);
    assert_eq!(bench.store.counts().uncommitted_records, 0);
    assert_eq!(bench.store.revert(bench.slot, b"k", unknown, LATER), RevertResult::Refused);
}

#[test]
fn counts_follow_what_is_held() {
    let bench = Bench::new();
    bench.set("a", "1", v(1));
    bench.set("a", "2", v(2));
    bench.set("b", "1", v(3));
    bench.delete("b", v(4));
    let counts = bench.store.counts();
    assert_eq!((counts.keys, counts.live_keys, counts.tombstones), (2, 1, 1));
    assert_eq!((counts.records, counts.uncommitted_records), (4, 4));
    assert_eq!(bench.store.live_keys(bench.slot), 1);
    assert!(bench.store.uncommitted_bytes() > 0);
}

#[test]
fn a_write_of_the_same_length_happens_in_place_unless_the_record_has_other_owners() {
    let bench = Bench::unreplicated();
    let address = |bench: &Bench| {
        bench.store.read(bench.slot, b"k", NOW, |found| found.live().map(|record| record.string().unwrap().as_ptr()))
    };
    let set = |value: &str, expires_at, hlc| {
        bench.store.stamp_and_write(bench.slot, Record::new(b"k", Some(value.as_bytes()), expires_at), NOW, |_| v(hlc))
    };
    set("first", None, 1);
    let first = address(&bench);
    assert_eq!(set("again", None, 2), (v(2), Prior { version: v(1), live: true }));
    assert_eq!((bench.get("k").as_deref(), address(&bench)), (Some("again"), first));

    let held = bench.store.read(bench.slot, b"k", NOW, |found| found.live().cloned()).unwrap();
    set("third", None, 3);
    assert_eq!((held.string(), bench.get("k").as_deref()), (Some(&b"again"[..]), Some("third")));
    set("longer", None, 4);
    assert_eq!(bench.get_at("k", LATER).as_deref(), Some("longer"));
    assert_eq!((bench.store.counts().live_keys, bench.store.counts().records), (1, 1));
}

fn set_again(bench: &Bench, value: &str, version: Version) -> WriteResult {
    bench.store.write_again(bench.slot, Record::new(b"k", value.as_bytes(), None), version, NOW)
}

#[test]
fn a_write_that_comes_again_is_like_a_fresh_one_if_it_is_the_newest() {
    let bench = Bench::new();
    bench.set("k", "old", v(5));
    assert_eq!(set_again(&bench, "new", v(9)), applied(v(5), true));
    assert_eq!(bench.revert("k", v(9)), RevertResult::Confirmed);
    assert_eq!(bench.get("k").as_deref(), Some("old"));
}

#[test]
fn a_write_that_comes_again_lies_below_newer_ones_and_is_newest_when_they_are_reverted() {
    let bench = Bench::new();
    bench.set("k", "newer", v(10));
    bench.set("k", "newest", v(12));
    assert_eq!(set_again(&bench, "v", v(9)), applied(Version::default(), false));
    assert_eq!(set_again(&bench, "v", v(9)), applied(Version::default(), false), "a repetition changes nothing");
    assert_eq!(bench.revert("k", v(9)), RevertResult::Refused, "it counts as acknowledged here");
    assert_eq!(bench.newest("k"), Some(v(12)));
    for newer in [10, 12] {
        assert_eq!(bench.revert("k", v(newer)), RevertResult::Confirmed);
    }
    assert_eq!(bench.get("k").as_deref(), Some("v"));
}

#[test]
fn a_write_that_comes_again_is_refused_where_it_was_reverted_or_a_flush_or_an_update_is_above() {
    let bench = Bench::new();
    bench.set("k", "newer", v(10));
    bench.revert("k", v(8));
    assert_eq!(set_again(&bench, "v", v(8)), WriteResult::Aborted);

    let prepared = bench.store.prepare(bench.slot, b"k", (v(20), true), NOW, |_| ());
    assert_eq!(prepared, PrepareResult::Granted(()));
    let value = Some(NewValue::Copied(b"updated"));
    let write = UpdateWrite { slot: bench.slot, record: Record::new(b"k", value, None), base: v(10), entry: &[] };
    let accepted = bench.store.accept(&write, v(20), NOW);
    assert_eq!(accepted, AcceptResult::Written(applied(v(10), true)));
    assert_eq!(set_again(&bench, "v", v(15)), WriteResult::Stale(v(20)), "the update has not seen it");
    bench.set("k", "newest", v(30));
    assert_eq!(set_again(&bench, "v", v(25)), applied(Version::default(), false), "this one is above the update");

    drop(bench.store.flush(v(40)));
    assert_eq!(set_again(&bench, "v", v(35)), WriteResult::Stale(v(40)));
}

/// An update that an earlier incarnation promised has not seen it; what is above it here may still be reverted.
#[test]
fn a_write_that_comes_again_is_refused_below_what_an_earlier_incarnation_may_have_promised() {
    let bench = Bench::new();
    bench.store.raise_min_ballot(Hlc(20));
    bench.set("k", "newest", v(30));
    assert_eq!(set_again(&bench, "v", v(15)), WriteResult::Stale(v(30)));
    assert_eq!(set_again(&bench, "v", v(25)), applied(Version::default(), false));
}

/// The coordinator writes again above this version, and that write may go below all that is newer.
#[test]
fn a_write_refused_for_a_flush_returns_the_newest_version_since() {
    let bench = Bench::new();
    drop(bench.store.flush(v(50)));
    assert_eq!(bench.set("k", "late", v(40)), WriteResult::Stale(v(50)));
    bench.set("k", "newer", v(100));
    assert_eq!(bench.set("k", "late", v(40)), WriteResult::Stale(v(100)));
}

#[test]
fn an_expiry_holds_and_goes_whether_the_block_has_room_for_it_or_not() {
    let bench = Bench::unreplicated();
    let (slot, soon) = (bench.slot, UnixMs(NOW.0 + 1));
    let set = |value: &str, expires_at, hlc| {
        let written =
            bench.store.stamp_and_write(slot, Record::new(b"k", Some(value.as_bytes()), expires_at), NOW, |_| v(hlc));
        assert_eq!(bench.get("k").as_deref(), Some(value));
        written
    };
    set("never", None, 1);
    assert_eq!(set("later", Some(LATER), 2), (v(2), Prior { version: v(1), live: true }));
    assert_eq!((bench.get_at("k", soon).as_deref(), bench.get_at("k", LATER)), (Some("later"), None));
    set("sooner", Some(LATER), 3);
    set("soones", Some(soon), 4);
    assert_eq!(bench.get_at("k", soon), None);
    set("again.", None, 5);
    assert_eq!(bench.get_at("k", LATER).as_deref(), Some("again."));
    assert_eq!((bench.store.counts().live_keys, bench.store.counts().records), (1, 1));
}

#[test]
fn a_version_of_an_uninterned_writer_is_kept_as_any_other() {
    // Every writer but this one has an index while few have come.
    let uninterned = |hlc| Version::new(Hlc(hlc), NodeNumber(u16::MAX), Incarnation::new(u64::MAX));
    let alone = Bench::unreplicated();
    for (hlc, draw) in [(1, v as fn(u64) -> Version), (2, uninterned), (3, uninterned), (4, v)] {
        let value = hlc.to_string();
        let write = |_| draw(hlc);
        let (version, _) =
            alone.store.stamp_and_write(alone.slot, Record::new(b"k", Some(value.as_bytes()), None), NOW, write);
        assert_eq!((alone.newest("k"), alone.get("k")), (Some(version), Some(value)));
        assert_eq!(alone.store.slots[alone.slot.as_usize()].lock().stats.digest, draw(hlc).hash64());
    }

    let bench = Bench::new();
    bench.set("k", "one", uninterned(1));
    assert_eq!(bench.set("k", "two", v(2)), applied(uninterned(1), true));
    assert_eq!(bench.set("k", "three", uninterned(3)), applied(v(2), true));
    assert_eq!(bench.revert("k", uninterned(3)), RevertResult::Confirmed);
    assert_eq!(bench.revert("k", v(2)), RevertResult::Confirmed);
    assert_eq!((bench.newest("k"), bench.get("k").as_deref()), (Some(uninterned(1)), Some("one")));
}
