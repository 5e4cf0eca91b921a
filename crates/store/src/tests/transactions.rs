//! Transactions: a replica accepts and reverts the writes of all keys or none, and nobody passes an undecided one.

use ringkv_base::record::Record;

use super::*;

/// Keys of two slots.
const KEYS: [&[u8]; 2] = [b"a", b"b"];

fn slot(key: &[u8]) -> Slot {
    Slot::of_key(key)
}

fn store() -> LocalKvStore {
    LocalKvStore::new(OPTIONS)
}

fn begin(store: &LocalKvStore, ballot: Version, keys: &[&[u8]], settles: bool) {
    store.begin_transaction(ballot, keys.iter().map(|key| bytes::Bytes::copy_from_slice(key)), settles, NOW);
}

fn is_promised(store: &LocalKvStore, key: &[u8], ballot: Version) -> bool {
    matches!(store.prepare(slot(key), key, (ballot, true), NOW, |_| ()), PrepareResult::Granted(()))
}

/// Writes both keys under `ballot`, from nothing.
fn accept(store: &LocalKvStore, ballot: Version) -> AcceptResult {
    let write = |key: &'static [u8]| {
        let value = Some(NewValue::Copied(b"new"));
        UpdateWrite { slot: slot(key), record: Record::new(key, value, None), base: Version::default(), entry: &[] }
    };
    store.accept_all(&KEYS.map(write), ballot, NOW)
}

fn versions(store: &LocalKvStore) -> [Option<Version>; 2] {
    KEYS.map(|key| store.version_of(slot(key), key))
}

fn revert(store: &LocalKvStore, ballot: Version) -> RevertResult {
    store.revert_all(&KEYS.map(|key| (slot(key), key)), ballot, NOW)
}

/// Whether the promises for all [`KEYS`] are given.
fn are_promised(store: &LocalKvStore, ballot: Version) -> bool {
    KEYS.iter().all(|key| is_promised(store, key, ballot))
}

#[test]
fn all_writes_are_accepted_or_none() {
    let store = store();
    assert!(is_promised(&store, KEYS[0], v(10)));
    assert!(matches!(accept(&store, v(10)), AcceptResult::Refused(_)), "one key was not promised");
    assert_eq!(versions(&store), [None, None]);

    assert!(are_promised(&store, v(20)));
    assert_eq!(accept(&store, v(20)), AcceptResult::Written(applied(Version::default(), false)));
    assert_eq!(versions(&store), [Some(v(20)); 2]);
    assert_eq!(accept(&store, v(20)), AcceptResult::Written(applied(Version::default(), false)), "it came twice");
}

#[test]
fn all_writes_are_reverted_or_none() {
    let store = store();
    assert!(are_promised(&store, v(10)));
    accept(&store, v(10));
    assert_eq!(revert(&store, v(10)), RevertResult::Confirmed);
    assert_eq!(versions(&store), [None, None]);

    assert!(are_promised(&store, v(20)));
    accept(&store, v(20));
    store.read(slot(KEYS[1]), KEYS[1], NOW, |_| ());
    assert_eq!(revert(&store, v(20)), RevertResult::Refused, "one of them was read");
    assert_eq!(versions(&store), [Some(v(20)); 2]);
}

#[test]
fn an_undecided_transaction_keeps_its_keys_from_others_until_it_is_resolved() {
    let store = store();
    begin(&store, v(10), &KEYS, false);
    assert!(is_promised(&store, KEYS[0], v(10)), "it may have them itself");
    assert!(!is_promised(&store, KEYS[1], v(20)));
    assert!(is_promised(&store, b"other", v(20)));
    store.resolve_transaction(v(10), false);
    assert!(is_promised(&store, KEYS[1], v(20)));
}

/// Otherwise a pipeline on these keys would take quadratic time.
#[test]
fn many_keys_of_an_abandoned_transaction_are_not_returned_for_each_request() {
    let store = store();
    let names: Vec<_> = (0..400).map(|number| format!("k{number}")).collect();
    let many: Vec<_> = names.iter().map(String::as_bytes).collect();
    begin(&store, v(10), &many, false);
    begin(&store, v(11), &KEYS, false);
    let count = |key, after_ms| {
        store.keys_to_settle(key, v(20), |_, _, _| true, UnixMs(NOW.0 + after_ms)).map(|keys| keys.len())
    };
    assert_eq!(count(many[0], 0), Some(many.len()));
    assert_eq!([count(many[1], 0), count(many[2], 99)], [None, None]);
    assert!(store.needs_settling(many[1], |_, _, _| true));
    assert_eq!(count(many[3], 100), Some(many.len()));
    assert_eq!(count(KEYS[0], 0), Some(2));
}

/// Settling writes the keys, which has caching clients read them again.
#[test]
fn the_keys_of_an_intent_that_stays_are_returned_less_and_less_often() {
    let store = store();
    begin(&store, v(10), &KEYS, false);
    let is_returned = |ms: &u64| store.keys_to_settle(KEYS[0], v(20), |_, _, _| true, UnixMs(NOW.0 + ms)).is_some();
    let times: Vec<u64> = (0..100).flat_map(|ms| [ms; 2]).filter(is_returned).collect();
    assert_eq!(times, [0, 1, 3, 7, 15, 31, 63, 95]);
}

#[test]
fn only_a_transaction_that_settles_all_of_its_keys_may_override_it() {
    let store = store();
    begin(&store, v(10), &KEYS, false);
    begin(&store, v(20), &KEYS[..1], true);
    assert!(!is_promised(&store, KEYS[0], v(20)), "it lacks a key");
    let wanted = store.keys_to_settle(KEYS[0], v(20), |_, _, _| true, NOW).unwrap();
    assert!(KEYS.iter().all(|key| wanted.iter().any(|wanted| wanted == *key)));
    assert_eq!(store.keys_to_settle(KEYS[0], v(20), |_, _, _| false, NOW), None, "its proposer may be at work");

    store.resolve_transaction(v(20), false);
    begin(&store, v(30), &KEYS, true);
    assert!(are_promised(&store, v(30)));
    accept(&store, v(30));
    assert!(!is_promised(&store, KEYS[0], v(40)), "it is not decided itself");
    store.resolve_transaction(v(30), true);
    assert!(is_promised(&store, KEYS[0], v(40)), "it has ended the one before");
    assert!(store.undecided_transactions().is_empty());
}

#[test]
fn what_an_undecided_transaction_has_written_is_not_given_away() {
    let store = store();
    begin(&store, v(10), &KEYS, false);
    assert!(are_promised(&store, v(10)));
    #[expect(clippy::redundant_closure_for_method_calls, reason = "the method is not general enough over lifetimes")]
    let read = || store.read_decided(slot(KEYS[0]), KEYS[0], true, NOW, |lookup| lookup.version());
    assert_eq!(read(), Ok(None), "it has written nothing yet");
    accept(&store, v(10));
    assert_eq!(read(), Err(v(10)));
    assert_eq!(revert(&store, v(10)), RevertResult::Confirmed, "so it was not read");
    store.resolve_transaction(v(10), false);
    assert_eq!(read(), Ok(None));
}

#[test]
fn a_transaction_is_left_to_the_one_that_is_settling_it() {
    let store = store();
    let to_settle = |up_to| store.abandoned_transactions(|ballot, _, _| ballot <= v(up_to), NOW).len();
    begin(&store, v(10), &KEYS, false);
    assert_eq!(to_settle(10), 1);
    begin(&store, v(20), &KEYS, true);
    assert_eq!((to_settle(10), to_settle(20)), (0, 2));
}

#[test]
fn a_transaction_that_meets_an_intent_gets_no_promise_and_keeps_nobody_from_settling() {
    let store = store();
    begin(&store, v(10), &KEYS, false);
    begin(&store, v(20), &[b"b", b"c"], false);
    assert!(!is_promised(&store, b"c", v(20)));
    begin(&store, v(30), &KEYS, true);
    assert!(are_promised(&store, v(30)));
    store.resolve_transaction(v(30), true);
    begin(&store, v(20), &[b"b", b"c"], false);
    assert!(!is_promised(&store, b"c", v(20)), "others may have passed its intent meanwhile");

    store.restore_transaction(v(20), ["b", "c"].map(bytes::Bytes::from).into_iter(), false, NOW);
    assert!(!is_promised(&store, b"c", v(40)), "an earlier process may have promised it");
}

/// A peer may send any request at any time: twice, too late, with a key named twice, or with parts that do not fit together.
#[test]
fn no_sequence_of_requests_breaks_an_asserted_rule() {
    for replicated in [true, false] {
        let store = LocalKvStore::new(StoreOptions { replicated, ..OPTIONS });
        let mut random = fastrand::Rng::with_seed(1);
        for step in 0..30_000 {
            let oldest = 1 + step / 16;
            store.resolve_transaction(v(oldest - 1), false);
            let ballot = v(oldest + random.u64(..3));
            let now = UnixMs(NOW.0 + random.u64(..OPTIONS.commit_timeout_ms * 3 / 2));
            serve_random_request(&store, ballot, now, &mut random);
        }
    }
}

fn serve_random_request(store: &LocalKvStore, ballot: Version, now: UnixMs, random: &mut fastrand::Rng) {
    let keys: Vec<_> = (0..random.usize(1..4)).map(|_| KEYS[random.usize(..2)]).collect();
    let names = keys.iter().map(|key| bytes::Bytes::from_static(key));
    let write = |&key: &&'static [u8]| {
        let value = random.bool().then_some(NewValue::Copied(b"new"));
        let base = v((ballot.hlc().0 + 1).saturating_sub(random.u64(..6)));
        UpdateWrite { slot: slot(key), record: Record::new(key, value, None), base, entry: &[] }
    };
    let writes: Vec<_> = keys.iter().map(write).collect();
    let key = keys[0];
    match random.u8(..18) {
        0 => store.begin_transaction(ballot, names, random.bool(), now),
        1 => store.restore_transaction(ballot, names, random.bool(), now),
        2 | 3 => {
            let part =
                IntentPart { ballot, settles: random.bool(), before: random.usize(..3), total: random.usize(..5) };
            store.large_intents().add_part(part, names, now);
        }
        4..=6 => store.resolve_transaction(ballot, random.bool()),
        7 => store.release_keys(ballot, keys.iter().copied()),
        8 => _ = store.accept(&writes[0], ballot, now),
        9 => _ = store.accept_all(&writes, ballot, now),
        10 => _ = store.refuse(&writes[0], ballot, now),
        11 => {
            let conditional = writes.iter().map(|&UpdateWrite { slot, record, .. }| crate::ConditionalKey {
                slot,
                record,
                base: store.base(slot, record.key, now).0,
                is_written: record.key == key || random.bool(),
            });
            store.write_if(&conditional.collect::<Vec<_>>(), ballot, &[], now);
        }
        12 => _ = revert(store, ballot),
        13 => store.promises.sweep(&store.intents.large_ballots(), now),
        _ => _ = store.prepare(slot(key), key, (ballot, random.bool()), now, |_| ()),
    }
}

#[test]
fn abandoned_transactions_of_many_keys_take_turns_to_be_returned() {
    let store = store();
    for ballot in 1..=4 {
        store.begin_transaction(v(ballot), (0..3000).map(|key| format!("{ballot}:{key}")), false, NOW);
    }
    for (after_ms, expected) in [(0, ["1:0", "2:0"]), (1, ["3:0", "4:0"]), (2, ["1:0", "2:0"])] {
        let found = store.abandoned_transactions(|_, _, _| true, UnixMs(NOW.0 + after_ms));
        assert_eq!(found.iter().map(|keys| keys[0].clone()).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn only_the_commit_record_of_a_large_transaction_can_be_reverted() {
    let record = ringkv_base::database::Database::INTERNAL.qualify(b"large:1");
    for (key, expected) in [(&record[..], RevertResult::Confirmed), (KEYS[0], RevertResult::Refused)] {
        let store = store();
        begin(&store, v(10), &[&record, KEYS[0]], false);
        assert!(is_promised(&store, key, v(10)));
        let record = Record::new(key, Some(NewValue::Copied(b"new")), None);
        store.accept(&UpdateWrite { slot: slot(key), record, base: Version::default(), entry: &[] }, v(10), NOW);
        assert_eq!(store.revert_all(&[(slot(key), key)], v(10), NOW), expected);
    }
}
