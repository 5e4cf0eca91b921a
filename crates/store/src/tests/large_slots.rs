//! Slots with many keys: they hold what small ones hold, and no step looks at more than a page of them.

use std::collections::BTreeMap;

use super::*;
use crate::listing::keys_digest::KeysDigest;
use crate::records::segments::position_of;
use crate::records::slot_records::SlotRecords;

const KEYS: u64 = 20_000;
/// More records than any page of a large slot has.
const PAGE_MAX: usize = 1_500;
/// More records than any segment has.
const SEGMENT_MAX: usize = 200;

fn put(bench: &Bench, number: u64, version: Version, expires_at: Option<UnixMs>) {
    let key = number.to_string();
    bench.store.copy(bench.slot, Record::new(key.as_bytes(), Some(NewValue::Copied(b"v")), expires_at), version, NOW);
}

/// Adds committed keys whose names are the times of their versions.
fn filled(bench: Bench, expires_at: Option<UnixMs>) -> Bench {
    bench.advance_watermark(0, KEYS + 1);
    (1..=KEYS).for_each(|number| put(&bench, number, v(number), expires_at));
    bench
}

/// Sweeps once, and returns the most keys that have expired in one step.
fn sweep(store: &LocalKvStore, now: UnixMs) -> usize {
    let mut most = 0;
    let mut next = Some(ExpiryCursor::FIRST);
    while let Some(from) = next {
        let before = store.expired_keys();
        next = store.sweep_expired(from, 100, now);
        most = most.max(store.expired_keys() - before);
    }
    most.try_into().unwrap()
}

fn collect_tombstones(bench: &Bench, now: UnixMs) -> GcResult {
    let mut result = GcResult::default();
    let mut next = Some(0);
    while let Some(from) = next {
        let before = result.scanned;
        next =
            bench.store.gc_tombstones((bench.slot, from), GcPolicy { grace_ms: 0, gc_before: now }, now, &mut result);
        assert!(result.scanned - before < 2 * PAGE_MAX);
    }
    result
}

fn is_split(bench: &Bench) -> bool {
    matches!(bench.store.slots[bench.slot.as_usize()].lock().records, SlotRecords::Split(_))
}

fn after_minutes(minutes: u64) -> UnixMs {
    UnixMs(NOW.0 + minutes * 60_000)
}

#[test]
fn a_few_keys_expire_and_lose_their_tombstones_without_a_look_at_the_others() {
    let bench = filled(Bench::new(), Some(after_minutes(60)));
    (1..=5).for_each(|number| put(&bench, number, v(KEYS), Some(LATER)));
    assert!(bench.store.sweep_expired(ExpiryCursor::FIRST, 5 * SEGMENT_MAX, LATER).is_none());
    assert_eq!(bench.store.expired_keys(), 5);
    let collected = collect_tombstones(&bench, after_minutes(1));
    assert_eq!(collected.tombstones, 5);
    assert!(collected.scanned < PAGE_MAX, "{collected:?}");
}

#[test]
fn keys_that_expire_together_go_in_small_steps() {
    let bench = filled(Bench::new(), Some(LATER));
    assert!(bench.store.digest(bench.slot, LATER).is_busy);
    assert!(bench.store.counts().tombstones < SEGMENT_MAX);
    assert!(sweep(&bench.store, LATER) < 100 + SEGMENT_MAX);
    assert_eq!(bench.store.digest(bench.slot, LATER), SlotDigest { sum: 0, is_busy: false });
    assert_eq!(collect_tombstones(&bench, after_minutes(1)).tombstones as u64, KEYS);
    assert!(!is_split(&bench));
}

#[test]
fn the_digests_of_many_slots_share_a_budget_for_expiry() {
    let mut bench = Bench::unreplicated();
    let slots: Vec<Slot> = Slot::all().take(100).collect();
    for &slot in &slots {
        bench.slot = slot;
        (1..=50).for_each(|number| put(&bench, number, v(number), Some(LATER)));
    }
    let busy = || bench.store.digests(&slots, LATER).filter(|digest| digest.is_busy).count();
    assert_eq!(busy(), 96);
    assert_eq!(bench.store.expired_keys(), 200);
    sweep(&bench.store, LATER);
    assert_eq!(busy(), 0);
}

#[test]
fn many_requests_for_digests_free_few_keys_between_two_steps_of_the_sweep() {
    let bench = filled(Bench::new(), Some(LATER));
    for _ in 0..2 {
        let before = bench.store.expired_keys();
        assert!((0..1000).all(|_| bench.store.digest(bench.slot, LATER).is_busy));
        assert!((2000..2500).contains(&(bench.store.expired_keys() - before)));
        assert!(bench.store.sweep_expired(ExpiryCursor::FIRST, 100, LATER).is_some());
    }
}

#[test]
fn an_eviction_applies_to_each_key_wholly_or_not_yet() {
    let bench = filled(Bench::new(), None);
    let horizon = v(KEYS / 2);
    let mut old: Vec<String> = (1..KEYS / 2).map(|number| number.to_string()).collect();
    old.sort_by_key(|key| position_of(key.as_bytes()));
    let [first, .., last] = &old[..] else { unreachable!() };
    bench.set(first, "new", v(KEYS + 1));
    bench.set(last, "new", v(KEYS + 2));

    let mut pages = vec![bench.store.evict_page(bench.slot, horizon, NOW)];
    assert_eq!(bench.revert(first, v(KEYS + 1)), RevertResult::Confirmed);
    assert_eq!(bench.revert(last, v(KEYS + 2)), RevertResult::Confirmed);
    assert_eq!(bench.get(first), None);
    assert_eq!(bench.set(first, "late", v(KEYS / 2 - 1)), WriteResult::Stale(horizon));
    assert_eq!(bench.get(last).as_deref(), Some("v"));

    while !pages.last().unwrap().is_last {
        pages.push(bench.store.evict_page(bench.slot, horizon, NOW));
    }
    assert!(pages.iter().all(|page| page.visited < PAGE_MAX));
    assert_eq!(bench.store.live_keys(bench.slot) as u64, KEYS / 2);
    assert_eq!(bench.set(last, "late", v(KEYS / 2 - 1)), WriteResult::Stale(horizon));
}

#[test]
fn a_flush_does_not_rely_on_an_eviction_that_is_under_way() {
    let bench = filled(Bench::new(), None);
    assert!(!bench.store.evict_page(bench.slot, v(1_000), NOW).is_last);
    drop(bench.store.flush(v(500)));
    assert!(bench.list(bench.slot).iter().all(|record| record.version > v(500)));
}

#[test]
fn the_first_page_tells_where_all_others_begin() {
    let bench = filled(Bench::unreplicated(), None);
    let width = bench.store.page(bench.slot, 0, NOW).next.unwrap();
    for from in (0..=u32::MAX).step_by(width as usize) {
        assert_eq!(bench.store.page(bench.slot, from, NOW).next, from.checked_add(width));
    }
}

#[test]
fn pages_miss_and_repeat_nothing_while_segments_merge() {
    let bench = filled(Bench::unreplicated(), None);
    let mut leaving = 1_001..=KEYS;
    let mut listed = Vec::new();
    let mut next = Some(0);
    while let Some(from) = next {
        let page = bench.store.page(bench.slot, from, NOW);
        listed.extend(page.records.iter().map(|record| record.version).filter(|&version| version <= v(1_000)));
        next = page.next;
        for number in leaving.by_ref().take(6_000) {
            bench.delete(&number.to_string(), v(KEYS + 1));
        }
    }
    listed.sort_unstable();
    assert_eq!(listed, (1..=1_000).map(v).collect::<Vec<_>>());
}

#[test]
fn a_slot_that_grows_and_shrinks_holds_what_a_map_holds() {
    for bench in [Bench::new, Bench::unreplicated].into_iter().map(|new| new()) {
        let mut random = fastrand::Rng::with_seed(1);
        let mut model = BTreeMap::new();
        let mut hlc = 0;
        for (round, deleted_percent) in (0..).zip([10, 30, 95, 100, 100, 20]) {
            let now = after_minutes(3 * round);
            for _ in 0..15_000 {
                hlc += 1;
                let key = random.u32(..5_000).to_string().into_bytes();
                let value = (random.u32(..100) >= deleted_percent).then_some(b"v".as_slice());
                let expires_at = random.bool().then(|| UnixMs(now.0 + random.u64(1..400_000)));
                bench.store.stamp_and_write(bench.slot, Record::new(&key, value, expires_at), now, |_| v(hlc));
                if random.u32(..50) > 0 || bench.store.revert(bench.slot, &key, v(hlc), now) == RevertResult::Refused {
                    model.insert(key, value.map_or(now, |_| expires_at.unwrap_or(UnixMs(u64::MAX))));
                }
                bench.advance_watermark(0, hlc + 1);
            }
            let swept_at = after_minutes(3 * round + 1);
            // A segment that merges with one that was visited waits for the next sweep.
            (0..3).for_each(|_| _ = sweep(&bench.store, swept_at));
            collect_tombstones(&bench, after_minutes(3 * round + 2));
            model.retain(|_, ends_at| *ends_at > swept_at);

            assert!(bench.list(bench.slot).iter().map(|record| &record.key).eq(model.keys()), "round {round}");
            assert_eq!(bench.store.record_count(bench.slot), model.len());
            let mut live_keys = KeysDigest::default();
            for key in model.keys() {
                live_keys.toggle(key);
            }
            assert_eq!(bench.store.slots[bench.slot.as_usize()].lock().records.live_keys(), live_keys);
            assert_eq!(is_split(&bench), model.len() >= 32, "round {round}");
        }
    }
}
