//! Promises: what a replica accepts while an update is under way, and what it does not.

use ringkv_base::record::Record;

use super::*;

#[expect(clippy::redundant_closure_for_method_calls, reason = "the method is not general enough in its lifetime")]
fn prepare(bench: &Bench, ballot: Version, now: UnixMs) -> PrepareResult<Option<Version>> {
    bench.store.prepare(bench.slot, b"k", (ballot, true), now, |lookup| lookup.version())
}

fn accept(bench: &Bench, value: &str, ballot: Version, base: Version, now: UnixMs) -> AcceptResult {
    let value = Some(NewValue::Copied(value.as_bytes()));
    bench.store.accept(
        &UpdateWrite { slot: bench.slot, record: Record::new(b"k", value, None), base, entry: &[] },
        ballot,
        now,
    )
}

/// The smallest version above the minimum ballot that `v(hlc)` has become.
fn min_ballot(hlc: u64) -> Version {
    Version::new(Hlc(hlc + 1), NodeNumber(0), Incarnation::default())
}

#[test]
fn an_update_writes_over_what_it_has_seen() {
    let bench = Bench::new();
    bench.set("k", "a", v(5));
    assert_eq!(prepare(&bench, v(10), NOW), PrepareResult::Granted(Some(v(5))));
    assert_eq!(accept(&bench, "b", v(10), v(5), NOW), AcceptResult::Written(applied(v(5), true)));
    assert_eq!(bench.get("k").as_deref(), Some("b"));
}

/// The proposer takes a refusal for proof that the write was never here, and may execute the update once more.
#[test]
fn an_updates_write_that_comes_twice_is_not_refused() {
    let accepted = AcceptResult::Written(applied(Version::default(), false));
    let bench = Bench::new();
    prepare(&bench, v(10), NOW);
    assert_eq!([(); 2].map(|()| accept(&bench, "b", v(10), Version::default(), NOW)), [accepted; 2]);
    bench.set("k", "newer", v(20));
    assert_eq!(accept(&bench, "b", v(10), Version::default(), NOW), accepted, "something covers it");
    assert_eq!(bench.revert("k", v(10)), RevertResult::Confirmed);
    assert!(
        matches!(accept(&bench, "b", v(10), Version::default(), NOW), AcceptResult::Refused(_)),
        "it was taken back"
    );

    prepare(&bench, v(30), NOW);
    bench.set("k", "newest", v(40));
    assert_eq!([(); 2].map(|()| accept(&bench, "c", v(30), v(20), NOW)), [accepted; 2], "it comes below");
}

/// A read has found the write at its proposer, and copies it here before the write itself arrives.
#[test]
fn a_copy_below_another_update_is_no_ack_of_an_updates_write() {
    for is_promised_last in [false, true] {
        let bench = Bench::new();
        bench.set("k", "base", v(5));
        if !is_promised_last {
            prepare(&bench, v(10), NOW);
        }
        prepare(&bench, v(20), NOW);
        assert_eq!(accept(&bench, "winner", v(20), v(5), NOW), AcceptResult::Written(applied(v(5), true)));
        assert_eq!(bench.copy("k", "loser", v(10)), CopyResult::Older(v(20)));
        if is_promised_last {
            prepare(&bench, v(10), NOW);
        }
        let result = accept(&bench, "loser", v(10), v(5), NOW);
        assert!(
            matches!(result, AcceptResult::Refused(_) | AcceptResult::Written(WriteResult::Stale(_))),
            "{result:?}"
        );
    }
}

/// A large value may still be under way when its write is reverted.
#[test]
fn an_updates_write_that_was_reverted_before_it_came_does_not_come_below_a_newer_one() {
    let bench = Bench::new();
    prepare(&bench, v(10), NOW);
    assert_eq!(bench.revert("k", v(10)), RevertResult::Confirmed);
    bench.set("k", "newer", v(20));
    assert_eq!(accept(&bench, "b", v(10), Version::default(), NOW), AcceptResult::Written(WriteResult::Aborted));
    assert_eq!(bench.revert("k", v(20)), RevertResult::Confirmed);
    assert_eq!(bench.get("k"), None);
}

#[test]
fn a_tentative_prepare_does_not_see_uncommitted_writes_of_other_nodes() {
    let bench = Bench::new();
    let prepare_tentatively = |ballot| {
        bench.store.prepare(bench.slot, b"k", (ballot, false), NOW, |lookup| lookup.version().unwrap_or_default())
    };
    bench.copy("k", "decided", of_node(3, 1));
    assert_eq!(prepare_tentatively(v(4)), PrepareResult::Granted(of_node(3, 1)));
    bench.set("k", "own", v(5));
    assert_eq!(prepare_tentatively(v(6)), PrepareResult::Granted(v(5)), "who asks knows what becomes of it");

    bench.set("k", "uncertain", of_node(10, 1));
    assert_eq!(prepare_tentatively(v(12)), PrepareResult::Unstable(of_node(10, 1)));
    assert_eq!(bench.set("k", "late", of_node(11, 2)), WriteResult::Conflict(v(12)), "it is promised all the same");
    assert_eq!(accept(&bench, "b", v(12), v(5), NOW), AcceptResult::Refused(of_node(10, 1)));
    assert_eq!(bench.revert("k", of_node(10, 1)), RevertResult::Confirmed, "nobody has seen it");

    bench.set("k", "uncertain", of_node(20, 1));
    assert_eq!(prepare(&bench, v(21), NOW), PrepareResult::Granted(Some(of_node(20, 1))), "who insists sees it");
    assert_eq!(prepare_tentatively(v(22)), PrepareResult::Granted(of_node(20, 1)), "so others may");
    bench.set("k", "uncertain", of_node(30, 1));
    assert_eq!(prepare_tentatively(v(31)), PrepareResult::Unstable(of_node(30, 1)));
    bench.advance_watermark(1, 31);
    assert_eq!(prepare_tentatively(v(32)), PrepareResult::Granted(of_node(30, 1)), "it is decided");
}

#[test]
fn nothing_new_is_accepted_below_a_promised_ballot() {
    let bench = Bench::new();
    bench.set("k", "a", v(5));
    assert_eq!(prepare(&bench, v(10), NOW), PrepareResult::Granted(Some(v(5))));

    assert_eq!(bench.set("k", "late", v(7)), WriteResult::Conflict(v(10)));
    assert_eq!(bench.copy("k", "late", v(7)), CopyResult::Conflict(v(10)));
    assert_eq!(bench.set("k", "a", v(5)), applied(Version::default(), false), "a repetition changes nothing");
    assert_eq!(bench.set("other", "x", v(6)), applied(Version::default(), false), "it is of one key alone");
}

/// A client that writes the key all the time does not block updates.
#[test]
fn an_update_comes_right_before_the_writes_that_have_come_since_its_promise() {
    let bench = Bench::new();
    let accepted = AcceptResult::Written(applied(Version::default(), false));
    bench.set("k", "a", v(5));
    assert_eq!(prepare(&bench, v(10), NOW), PrepareResult::Granted(Some(v(5))));
    assert_eq!(bench.set("k", "newer", v(11)), applied(v(5), true));
    assert_eq!(accept(&bench, "b", v(10), v(5), NOW), accepted);
    assert_eq!(bench.get("k").as_deref(), Some("newer"));
    assert_eq!(bench.set("k", "late", v(9)), WriteResult::Stale(v(11)));

    assert_eq!(prepare(&bench, v(20), NOW), PrepareResult::Granted(Some(v(11))));
    bench.set("k", "taken back", v(21));
    assert_eq!(accept(&bench, "c", v(20), v(11), NOW), accepted);
    assert_eq!(bench.revert("k", v(21)), RevertResult::Confirmed);
    assert_eq!(bench.get("k").as_deref(), Some("c"));
}

/// A refused update reads the key again, so no newer record has to stay for it.
#[test]
fn an_update_that_missed_a_write_is_refused_and_leaves_newer_records_revertible() {
    let bench = Bench::new();
    bench.set("k", "unseen", v(7));
    assert_eq!(prepare(&bench, v(10), NOW), PrepareResult::Granted(Some(v(7))));
    bench.set("k", "newer", v(11));
    assert_eq!(accept(&bench, "b", v(10), v(5), NOW), AcceptResult::Written(WriteResult::Stale(v(11))));
    assert_eq!(bench.revert("k", v(11)), RevertResult::Confirmed);

    assert_eq!(prepare(&bench, v(12), NOW), PrepareResult::Granted(Some(v(7))));
    bench.set("k", "newer", v(14));
    assert_eq!(prepare(&bench, v(13), NOW), PrepareResult::Granted(Some(v(14))), "its ballot is below what it sees");
    assert_eq!(accept(&bench, "b", v(13), v(14), NOW), AcceptResult::Written(WriteResult::Stale(v(14))));
}

/// Two simultaneous updates do not take the promises from each other.
#[test]
fn a_tentative_prepare_leaves_another_nodes_update_alone_for_a_moment() {
    let bench = Bench::new();
    let prepare_tentatively = |ballot, now| bench.store.prepare(bench.slot, b"k", (ballot, false), now, |_| ());
    assert_eq!(prepare_tentatively(of_node(10, 1), NOW), PrepareResult::Granted(()));
    assert_eq!(prepare_tentatively(of_node(11, 1), NOW), PrepareResult::Granted(()), "its own node has given it up");
    assert_eq!(prepare_tentatively(of_node(12, 2), NOW), PrepareResult::Conflict(of_node(11, 1)));
    assert_eq!(
        prepare_tentatively(of_node(13, 2), UnixMs(NOW.0 + 500)),
        PrepareResult::Granted(()),
        "it may have died"
    );
    assert_eq!(
        prepare(&bench, of_node(14, 1), UnixMs(NOW.0 + 500)),
        PrepareResult::Granted(None),
        "who insists is not held up"
    );
}

#[test]
fn an_update_is_accepted_only_under_the_ballot_that_was_promised_last() {
    let bench = Bench::new();
    assert_eq!(accept(&bench, "b", v(10), Version::default(), NOW), AcceptResult::Refused(Version::default()));
    assert_eq!(prepare(&bench, v(10), NOW), PrepareResult::Granted(None));
    assert_eq!(prepare(&bench, v(20), NOW), PrepareResult::Granted(None));
    assert_eq!(prepare(&bench, v(15), NOW), PrepareResult::Conflict(v(20)));
    assert_eq!(accept(&bench, "b", v(10), Version::default(), NOW), AcceptResult::Refused(v(20)));
    assert_eq!(
        accept(&bench, "c", v(20), Version::default(), NOW),
        AcceptResult::Written(applied(Version::default(), false))
    );
    assert_eq!(bench.get("k").as_deref(), Some("c"));
}

/// The update did not wait for this replica's reply.
#[test]
fn an_update_does_not_overwrite_what_it_has_not_seen() {
    let bench = Bench::new();
    bench.set("k", "unseen", v(7));
    assert_eq!(prepare(&bench, v(10), NOW), PrepareResult::Granted(Some(v(7))));
    assert_eq!(accept(&bench, "b", v(10), v(5), NOW), AcceptResult::Refused(v(7)));
    assert_eq!(bench.get("k").as_deref(), Some("unseen"));
    assert_eq!(
        bench.set("k", "late", v(8)),
        WriteResult::Conflict(min_ballot(10)),
        "others may have taken the update's write"
    );
    assert_eq!(bench.set("k", "later", v(12)), applied(v(7), true), "the promise is over");
}

#[test]
fn what_an_update_is_based_on_may_come_while_it_is_under_way() {
    let bench = Bench::new();
    assert_eq!(prepare(&bench, v(10), NOW), PrepareResult::Granted(None));
    let base = |ballot| {
        bench.store.copy_base(bench.slot, Record::new(b"k", Some(NewValue::Copied(b"seen")), None), (v(5), ballot), NOW)
    };
    assert_eq!(base(v(9)), CopyResult::Conflict(v(10)));
    assert_eq!(base(v(10)), CopyResult::Newest);
    assert_eq!(accept(&bench, "b", v(10), v(5), NOW), AcceptResult::Written(applied(v(5), true)));
    assert_eq!(bench.set("k", "seen", v(5)), applied(Version::default(), false), "it was the newest here");
}

#[test]
fn an_unused_promise_times_out() {
    let bench = Bench::new();
    prepare(&bench, v(10), NOW);
    assert_eq!(accept(&bench, "b", v(10), Version::default(), LATER), AcceptResult::Refused(Version::default()));
    bench.store.sweep(LATER);
    assert_eq!(bench.store.promises.active_ballot(bench.store.hashed(b"k").hash, NOW), None);
}

/// Another replica may have the update's write.
#[test]
fn a_promised_ballot_binds_new_writes_after_the_promise_has_ended() {
    let bench = Bench::new();
    bench.set("k", "a", v(5));
    prepare(&bench, v(10), NOW);
    let write = |version| bench.store.write(bench.slot, Record::new(b"k", Some(b"v"), None), version, LATER);
    assert_eq!(write(v(7)), WriteResult::Conflict(v(10)));
    assert_eq!(write(v(5)), applied(Version::default(), false), "a repetition changes nothing");
    bench.store.sweep(LATER);
    assert_eq!(write(v(7)), WriteResult::Conflict(min_ballot(10)));
    assert_eq!(
        prepare(&bench, v(8), LATER),
        PrepareResult::Conflict(min_ballot(10)),
        "updates are refused like writes"
    );
    assert_eq!(write(v(12)), applied(v(5), true));
    assert_eq!(prepare(&bench, v(13), LATER), PrepareResult::Granted(Some(v(12))));
}

#[test]
fn a_reverted_update_may_have_been_accepted_elsewhere() {
    let bench = Bench::new();
    bench.set("k", "a", v(5));
    prepare(&bench, v(10), NOW);
    accept(&bench, "b", v(10), v(5), NOW);
    assert_eq!(bench.revert("k", v(10)), RevertResult::Confirmed);
    assert_eq!(bench.set("k", "late", v(7)), WriteResult::Conflict(min_ballot(10)));
    assert_eq!(bench.copy("k", "unfinished", v(7)), CopyResult::NeedsRefresh(min_ballot(10)));
    assert_eq!(bench.copy("k", "a", v(5)), CopyResult::Newest, "it is shown");
    assert_eq!(
        bench.copy("k", "b", v(10)),
        CopyResult::NeedsRefresh(min_ballot(10)),
        "it was taken elsewhere: it is written anew"
    );
    assert_eq!(bench.copy("k", "settled", v(11)), CopyResult::Newest);
}

#[test]
fn a_reverted_plain_write_blocks_nothing() {
    let bench = Bench::new();
    bench.set("k", "a", v(10));
    assert_eq!(bench.revert("k", v(10)), RevertResult::Confirmed);
    assert_eq!(bench.set("k", "b", v(7)), applied(Version::default(), false));
}

/// Many clients delete missing keys: nothing is written under these promises, so nothing ends them.
#[test]
fn the_oldest_of_too_many_promises_are_evicted() {
    let bench = Bench::new();
    let prepare_key = |number: u64| {
        let key = format!("missing-{number}");
        let ballot = (v(10 + number), true);
        bench.store.prepare(bench.slot, key.as_bytes(), ballot, NOW, |lookup| lookup.live().is_some())
    };
    prepare(&bench, v(5), NOW);
    for number in 0..1_500_000 {
        assert_eq!(prepare_key(number), PrepareResult::Granted(false), "{number}");
    }
    assert!(bench.store.promises.count.load(Ordering::Relaxed) <= 64 * 20_480);
    assert_eq!(accept(&bench, "late", v(5), Version::default(), NOW), AcceptResult::Refused(Version::default()));
    assert!(matches!(bench.set("k", "late", v(4)), WriteResult::Conflict(_)), "what was promised holds");
    assert_eq!(prepare(&bench, v(1_600_000), NOW), PrepareResult::Granted(None), "it begins again");
}

/// The record that an update has read is stored wherever the update's write may be.
#[test]
fn the_base_of_an_update_is_kept_below_a_min_ballot() {
    let bench = Bench::new();
    prepare(&bench, v(10), NOW);
    bench.store.sweep(LATER);
    assert_eq!(prepare(&bench, v(20), LATER), PrepareResult::Granted(None));
    let base = bench.store.copy_base(
        bench.slot,
        Record::new(b"k", Some(NewValue::Copied(b"seen")), None),
        (v(5), v(20)),
        LATER,
    );
    assert_eq!(base, CopyResult::Newest);
}

#[test]
fn a_new_incarnation_keeps_the_promises_of_the_one_before() {
    let bench = Bench::new();
    bench.store.raise_min_ballot(v(10).hlc());
    assert_eq!(bench.set("k", "late", v(7)), WriteResult::Conflict(min_ballot(10)));
    assert_eq!(prepare(&bench, v(7), NOW), PrepareResult::Conflict(min_ballot(10)));
    assert_eq!(bench.copy("k", "missed", v(7)), CopyResult::Newest, "it is catching up");
    assert_eq!(bench.set("k", "newer", v(12)), applied(v(7), true));
}

#[test]
fn an_updates_write_can_be_reverted() {
    let bench = Bench::new();
    bench.set("k", "a", v(5));
    prepare(&bench, v(10), NOW);
    accept(&bench, "b", v(10), v(5), NOW);
    assert_eq!(bench.revert("k", v(10)), RevertResult::Confirmed);
    assert_eq!(bench.get("k").as_deref(), Some("a"));
}

/// Another replica may have accepted the write in time.
#[test]
fn a_write_that_comes_after_its_promise_has_timed_out_leaves_a_minimum_ballot() {
    let late = UnixMs(NOW.0 + OPTIONS.commit_timeout_ms);
    for serve in [LocalKvStore::accept, LocalKvStore::refuse] {
        let bench = Bench::new();
        prepare(&bench, v(10), NOW);
        let write = UpdateWrite {
            slot: bench.slot,
            record: Record::new(b"k", None, None),
            base: Version::default(),
            entry: &[],
        };
        assert!(matches!(serve(&bench.store, &write, v(10), late), AcceptResult::Refused(_)));
        assert_eq!(bench.set("k", "older", v(7)), WriteResult::Conflict(min_ballot(10)));
    }
}
