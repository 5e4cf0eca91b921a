//! Captures beside every kind of change.

use std::cell::Cell;

use bytes::Bytes;
use ringkv_base::record::Record;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Hlc, Incarnation, Version};

use super::{Capture, CaptureReader, Position, Prefixes, TransactionWrite};
use crate::{LocalKvStore, RevertResult, StoreOptions, StoredRecord};

const NOW: UnixMs = UnixMs(1000);
const WRITER: NodeNumber = NodeNumber(1);

struct Bench {
    store: LocalKvStore,
    clock: Cell<u64>,
}

impl Bench {
    fn new(replicated: bool) -> Self {
        let options = StoreOptions { nodes: 3, replicated, commit_timeout_ms: 2000, uncommitted_bytes_max: 1 << 14 };
        Self { store: LocalKvStore::new(options), clock: Cell::new(0) }
    }

    fn reader(&self) -> CaptureReader<'_> {
        CaptureReader(&self.store)
    }

    fn tick(&self) -> Version {
        self.clock.set(self.clock.get() + 1);
        Version::new(Hlc(self.clock.get()), WRITER, Incarnation::new(1))
    }

    fn write(&self, key: &str, value: Option<&str>) -> Version {
        let record = Record::new(key.as_bytes(), value.map(str::as_bytes), None);
        self.store.stamp_and_write(Slot::of_key(record.key), record, NOW, |_| self.tick()).0
    }

    /// The keys and versions of all pages, after each of which `meanwhile` runs.
    fn read(&self, capture: &Capture, mut meanwhile: impl FnMut()) -> Vec<(Vec<u8>, Version)> {
        let mut all = Vec::new();
        let mut position = Position::default();
        while position < Position::END {
            let (records, next) = self.reader().page(capture, position).unwrap();
            all.extend(records.iter().map(|record| (record.key().to_vec(), record.version())));
            position = next;
            meanwhile();
        }
        all.sort();
        all
    }
}

#[test]
fn a_snapshot_shows_its_moment_whatever_is_written_flushed_or_evicted_meanwhile() {
    for seed in 0..6 {
        let bench = Bench::new(seed % 2 == 0);
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut write_some = |count| {
            for _ in 0..count {
                let key = format!("{}{}", ["", "{large}", "{large}"][rng.usize(..3)], rng.u32(..6000));
                bench.write(&key, [None, Some("a"), Some("b"), Some("longer")][rng.usize(..4)]);
            }
        };
        write_some(8000);
        let expected = bench.read(&bench.reader().open_live(), || ());
        assert!(expected.len() > 4000);
        let snapshot = bench.reader().open_snapshot().unwrap();
        let marker = bench.tick();
        match seed / 2 {
            0 => drop(bench.store.flush(marker)),
            1 => while !bench.store.evict_page(Slot::of_key(b"large"), marker, NOW).is_last {},
            _ => {}
        }
        assert!(bench.read(&snapshot, || write_some(300)) == expected, "seed {seed}");
        assert!(!snapshot.is_lost() && snapshot.has_only_writes_of(&[WRITER]) && !snapshot.has_only_writes_of(&[]));
        assert!(bench.reader().page(&snapshot, Position::default()).is_none(), "the first page is freed");
    }
}

#[test]
fn a_snapshot_has_no_reverted_write_and_a_live_capture_notes_the_revert() {
    let bench = Bench::new(true);
    let kept = bench.write("k", Some("kept"));
    let reverted = bench.write("k", Some("reverted"));
    let snapshot = bench.reader().open_snapshot().unwrap();
    let live = bench.reader().open_live();
    assert_eq!(bench.store.revert(Slot::of_key(b"k"), b"k", reverted, NOW), RevertResult::Confirmed);
    assert_eq!(bench.read(&snapshot, || ()), [(b"k".to_vec(), kept)]);
    assert_eq!(live.take_changed(), Some((vec![Bytes::from("k")], 0)));
}

#[test]
fn a_snapshot_keeps_a_tombstone_that_is_dropped() {
    let bench = Bench::new(true);
    let slot = Slot::of_key(b"k");
    let deleted = bench.write("k", None);
    let snapshot = bench.reader().open_snapshot().unwrap();
    bench.store.drop_tombstones(slot, [(&b"k"[..], deleted)].into_iter(), UnixMs(1_000_000));
    assert_eq!(bench.store.version_of(slot, b"k"), None);
    assert_eq!(bench.read(&snapshot, || ()), [(b"k".to_vec(), deleted)]);
}

#[test]
fn a_live_capture_names_a_key_once_until_it_is_taken() {
    let bench = Bench::new(false);
    let live = bench.reader().open_live();
    for _ in 0..2 {
        for key in ["a", "b", "a"] {
            bench.write(key, Some("v"));
        }
        assert_eq!(live.take_changed(), Some((vec!["a".into(), "b".into()], 0)));
    }
    bench.reader().close(&live);
    bench.write("a", None);
    assert_eq!(live.take_changed(), Some((Vec::new(), 0)));
}

#[tokio::test]
async fn old_records_count_until_they_are_read_and_the_younger_capture_gives_way() {
    const ROOM: usize = 150_000;
    let bench = Bench::new(false);
    let value = "v".repeat(10_000);
    let write_all = || {
        for key in 0..10 {
            bench.write(&key.to_string(), Some(&value));
        }
    };
    let kept_bytes = || bench.store.observers().set_capture_room(ROOM);
    write_all();
    let [older, younger] = [(); 2].map(|()| bench.reader().open_snapshot().unwrap());
    assert_eq!(kept_bytes(), 0);
    write_all();
    write_all();
    assert!(!older.is_lost() && younger.is_lost());
    assert!((100_000..110_000).contains(&kept_bytes()), "{}", kept_bytes());
    bench.reader().page(&older, Position::END);
    assert_eq!(kept_bytes(), 0);
}

#[test]
fn a_flush_of_very_many_keys_loses_the_captures() {
    let bench = Bench::new(false);
    for number in 0..=crate::removal::flush::CAPTURED_RECORDS_MAX {
        bench.write(&number.to_string(), Some("v"));
    }
    let live = bench.reader().open_live();
    drop(bench.store.flush(bench.tick()));
    assert!(live.is_lost());
}

#[test]
fn a_log_has_the_versions_of_the_writes_whose_keys_have_intents() {
    let bench = Bench::new(true);
    let log = bench.reader().open_log(Prefixes(vec![Bytes::new()]));
    let ballot = bench.tick();
    bench.store.begin_transaction(ballot, ["a", "b"].iter(), false, NOW);
    bench.store.copy_fetched(Slot::of_key(b"a"), Record::new(b"a", None, None), ballot, NOW);
    let overtaking = bench.write("b", Some("2"));
    bench.write("c", Some("3"));
    let batch = log.with_log(|log| log.read(0, 1)).flatten().unwrap();
    assert_eq!(batch.keys, ["a", "b", "c"]);
    let own = TransactionWrite { version: ballot, is_ballot: true };
    let other = TransactionWrite { version: overtaking, is_ballot: false };
    assert_eq!(batch.transaction_writes, [("a".into(), own), ("b".into(), other)]);
}

#[test]
fn changed_keys_are_read_at_one_moment_while_another_thread_writes_them() {
    const KEYS: [&[u8]; 2] = [b"a", b"b"];
    let bench = Bench::new(false);
    let (store, reader) = (&bench.store, bench.reader());
    let log = reader.open_log(Prefixes(vec![Bytes::new()]));
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for number in 1..=20_000 {
                let version = Version::new(Hlc(number), WRITER, Incarnation::new(1));
                store.write_at_once(&KEYS.map(|key| (key, Some(&b"v"[..]))), NOW, || true, |_| version);
            }
        });
        let mut has_ended = false;
        while !has_ended {
            let was_finished = writer.is_finished();
            let Some(versions) = reader.changed_at_once(&log, 0, NOW, |found| found.live().map(StoredRecord::version))
            else {
                continue;
            };
            assert_eq!(versions.get(KEYS[0]), versions.get(KEYS[1]));
            assert!(!was_finished || versions.len() == KEYS.len());
            has_ended = was_finished;
        }
    });
}
