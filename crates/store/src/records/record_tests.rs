//! Tests of [`StoredRecord`]: its parts, its block, and random steps against a model that keeps each part by itself.

use proptest::prelude::*;
use ringkv_base::record::Record;
use ringkv_base::ring::NodeNumber;
use ringkv_base::version::{Hlc, Incarnation};

use super::*;

fn version(hlc: u64) -> Version {
    Version::new(Hlc(hlc), NodeNumber(1), Incarnation::new(1))
}

/// A version of the one writer that gets no index in any table.
fn uninterned(hlc: u64) -> Version {
    Version::new(Hlc(hlc), NodeNumber(u16::MAX), Incarnation::new(u64::MAX))
}

#[test]
fn a_record_gives_back_what_it_was_made_of() {
    for (key, value) in [(&b""[..], Some(&b""[..])), (b"k", Some(b"")), (b"", Some(b"v")), (b"key", None)] {
        let record = StoredRecord::committed(Record { key, value, expires_at: Some(UnixMs(5)) }, version(7));
        assert_eq!((record.key(), record.string()), (key, value));
        assert_eq!((record.version(), record.expires_at()), (version(7), value.map(|_| UnixMs(5))));
    }
}

#[test]
fn a_record_made_without_a_version_has_the_one_it_is_stamped_with() {
    let content = Record { key: b"k", value: Some(b"v".as_slice()), expires_at: Some(UnixMs(5)) };
    for (stamp, is_uncommitted) in
        [(version(7), true), (uninterned(7), true), (version(8), false), (uninterned(8), false)]
    {
        let record = StoredRecord::unstamped(content, is_uncommitted).stamped(stamp);
        assert_eq!((record.key(), record.string(), record.version()), (&b"k"[..], Some(&b"v"[..]), stamp));
        assert_eq!(
            (record.expires_at(), record.arrived_uncommitted(), record.is_observed()),
            (Some(UnixMs(5)), is_uncommitted, !is_uncommitted)
        );
    }
}

#[test]
fn a_recycled_block_becomes_the_next_record_of_its_size() {
    let content = |value| Record { key: b"k", value: Some(value), expires_at: None };
    let make = |value, hlc| StoredRecord::uncommitted(content(value), version(hlc));
    let first = make(b"one".as_slice(), 1);
    first.mark_observed();
    let (block, kept) = (first.address(), make(b"kept", 2));
    first.recycle();
    kept.clone().recycle();

    let second = make(b"two", 3);
    assert_eq!((second.address(), second.string(), second.version()), (block, Some(b"two".as_slice()), version(3)));
    assert!(!second.is_observed() && second.arrived_uncommitted(), "nothing is left of the first");
    assert_eq!(kept.string(), Some(b"kept".as_slice()), "what somebody holds is left alone");
    second.recycle();
    assert_eq!(make(b"three", 4).string(), Some(b"three".as_slice()));
}

#[test]
fn a_tombstone_and_an_expired_record_are_not_live() {
    let content = Record { key: b"k", value: Some(b"v".as_slice()), expires_at: Some(UnixMs(5)) };
    let record = StoredRecord::committed(content, version(1));
    assert!(record.is_live(UnixMs(4)));
    assert!(!record.is_live(UnixMs(5)));
    let tombstone = record.to_tombstone(UnixMs(7));
    assert!(!tombstone.is_live(UnixMs(4)));
    assert_eq!((tombstone.version(), tombstone.expires_at()), (version(1), None));
    assert_eq!(tombstone.received_at(), UnixMs(7));
}

#[test]
fn an_expiry_at_the_epoch_is_long_past_and_not_never() {
    let record =
        StoredRecord::committed(Record { key: b"k", value: Some(b"v"), expires_at: Some(UnixMs(0)) }, version(1));
    assert!(!record.is_live(UnixMs(1)));
}

#[test]
fn a_large_value_is_shared_and_a_small_one_is_not() {
    let value = vec![7; LARGE_BYTES];
    let record = StoredRecord::committed(Record { key: b"k", value: Some(&value), expires_at: None }, version(1));
    let Some(Value::String(shared)) = record.large_value() else { panic!("it is not shared") };
    assert_eq!(shared.as_ptr(), record.string().unwrap().as_ptr());
    drop(record);
    assert_eq!(shared, value, "it outlives the record's place in the store");
    for value in [Some(&value[1..]), None] {
        let record = StoredRecord::committed(Record { key: b"k", value, expires_at: None }, version(1));
        assert!(record.large_value().is_none());
    }
}

#[test]
fn an_external_value_is_never_copied() {
    let (content, value) = (Record { key: b"k", value: None, expires_at: None }, Bytes::from(vec![7; LARGE_BYTES]));
    let record = StoredRecord::unstamped(content, true).with_external_value(value.clone().into()).stamped(version(3));
    assert_eq!(record.string().unwrap().as_ptr(), value.as_ptr());
    assert!(matches!(record.large_value(), Some(Value::String(shared)) if shared.as_ptr() == value.as_ptr()));
    assert!(record.heap_bytes() > LARGE_BYTES, "it counts as the record's memory");
    let stamped = record.stamped(uninterned(4));
    assert_eq!((stamped.string().unwrap().as_ptr(), stamped.version()), (value.as_ptr(), uninterned(4)));
    stamped.recycle();
    assert!(value.is_unique(), "nobody keeps it when the record is gone, nor does the block that is left");
}

#[test]
fn debug_output_holds_no_value() {
    let record =
        StoredRecord::uncommitted(Record { key: b"key", value: Some(b"secret"), expires_at: None }, version(1));
    assert!(!format!("{record:?}").contains("secret"));
}

#[test]
fn a_small_record_has_a_small_block() {
    assert_eq!((size_of::<BlockHeader>(), size_of::<Option<StoredRecord>>()), (16, 8));
    let block_bytes = |expires_at, version| {
        let record = StoredRecord::committed(Record { key: &[7; 16], value: Some(&[8; 64]), expires_at }, version);
        HEAD_BYTES + record.0.slice.len()
    };
    assert_eq!(block_bytes(None, version(1)), 112, "a size that allocators have");
    assert_eq!(block_bytes(Some(UnixMs(5)), version(1)), 120);
    assert_eq!(block_bytes(None, uninterned(1)), 120);
    assert_eq!(block_bytes(Some(UnixMs(5)), uninterned(1)), 128);
}

#[test]
fn heap_bytes_do_not_depend_on_the_writers_that_came_before() {
    let counted = |version| StoredRecord::committed(Record { key: b"k", value: Some(b"v"), expires_at: None }, version);
    assert_eq!(counted(version(1)).heap_bytes(), counted(uninterned(1)).heap_bytes());
}

#[test]
fn an_uninterned_writer_sorts_as_any_other() {
    let content = Record { key: b"k", value: Some(b"v".as_slice()), expires_at: Some(UnixMs(9)) };
    let record = StoredRecord::uncommitted(content, Version::default()).stamped(uninterned(3));
    assert_eq!((record.version(), record.expires_at()), (uninterned(3), Some(UnixMs(9))));
    assert!(record.arrived_uncommitted() && version(3) < record.version() && record.version() < version(4));
    let record = record.stamped(version(4));
    assert_eq!((record.version(), record.key(), record.string()), (version(4), &b"k"[..], Some(&b"v"[..])));
}

#[test]
fn a_record_is_overwritten_in_place_where_the_block_has_room_for_all() {
    let content = |value, expires_at| Record { key: b"k", value, expires_at };
    let (one, other, at) = (Some(&b"one"[..]), Some(&b"two"[..]), Some(UnixMs(5)));
    let is_overwritten = |before: Record<'_>, make_version: fn(u64) -> Version, after: Record<'_>, version| {
        let mut record = StoredRecord::committed(before, make_version(1));
        let done = record.overwrite(after, make_version(1), version);
        let expected = if done { (after, version) } else { (before, make_version(1)) };
        assert_eq!((record.string(), record.expires_at()), (expected.0.value, expected.0.expires_at));
        assert_eq!((record.key(), record.version()), (&b"k"[..], expected.1));
        done
    };
    assert!(is_overwritten(content(one, None), version, content(other, None), version(2)));
    assert!(is_overwritten(content(one, at), version, content(other, Some(UnixMs(6))), version(2)));
    assert!(is_overwritten(content(one, at), uninterned, content(other, at), version(2)));
    assert!(is_overwritten(content(one, None), uninterned, content(other, None), uninterned(2)));
    assert!(!is_overwritten(content(one, None), version, content(other, at), version(2)), "an expiry appears");
    assert!(!is_overwritten(content(one, at), version, content(other, None), version(2)), "an expiry goes");
    assert!(!is_overwritten(content(one, None), version, content(other, None), uninterned(2)), "no room for the run");
    assert!(!is_overwritten(content(one, None), version, content(Some(b"three"), None), version(2)), "another length");
    assert!(!is_overwritten(content(one, None), version, content(None, None), version(2)), "a tombstone");
}

/// What happens to a record.
#[derive(Clone, Debug)]
enum Step {
    Replace(Parts),
    ReplaceRecycled(Parts),
    Overwrite(Parts),
    Stamp(Version),
    Expire(UnixMs),
    Observe,
    InsertBelow,
    Restore,
    Hold,
}

/// What a record is made of, each part by itself.
#[derive(Clone, PartialEq, Debug)]
struct Parts {
    key: Vec<u8>,
    value: Option<Vec<u8>>,
    expires_at: Option<UnixMs>,
    version: Version,
    is_uncommitted: bool,
    /// Whether the value, if there is one, lies outside the block.
    is_external: bool,
}

impl Parts {
    fn content(&self) -> Record<'_> {
        Record { key: &self.key, value: self.value.as_deref(), expires_at: self.expires_at }
    }

    fn to_record(&self) -> StoredRecord {
        let make = if self.is_uncommitted { StoredRecord::uncommitted } else { StoredRecord::committed };
        match &self.value {
            Some(value) if self.is_external => {
                let record = make(Record { value: None, ..self.content() }, self.version);
                record.with_external_value(Bytes::copy_from_slice(value).into())
            }
            _ => make(self.content(), self.version),
        }
    }

    fn assert_match(&self, record: &StoredRecord) {
        assert_eq!(
            (record.key(), record.string(), record.version()),
            (&*self.key, self.value.as_deref(), self.version)
        );
        let expires_at = self.expires_at.filter(|_| self.value.is_some());
        assert_eq!((record.expires_at(), record.received_at()), (expires_at, self.expires_at.unwrap_or_default()));
        assert_eq!((record.is_tombstone(), record.arrived_uncommitted()), (self.value.is_none(), self.is_uncommitted));
        let is_live = |now| self.value.is_some() && expires_at.is_none_or(|at| now < at);
        assert!([UnixMs(0), UnixMs(1), UnixMs(9)].into_iter().all(|now| record.is_live(now) == is_live(now)));
    }
}

fn versions() -> impl Strategy<Value = Version> {
    let functions = prop_oneof![Just(version as fn(u64) -> Version), Just(uninterned as fn(u64) -> Version)];
    prop_oneof![1 => Just(Version::default()), 9 => (functions, 1..100_u64).prop_map(|(make_version, hlc)| make_version(hlc))]
}

fn expiries() -> impl Strategy<Value = UnixMs> {
    prop_oneof![Just(UnixMs(0)), Just(UnixMs(5)), any::<u64>().prop_map(UnixMs)]
}

fn parts() -> impl Strategy<Value = Parts> {
    let bytes = || prop::collection::vec(any::<u8>(), 0..4);
    let content = (bytes(), prop::option::weighted(0.8, bytes()), prop::option::of(expiries()));
    let ways = (any::<bool>(), prop::bool::weighted(0.2));
    (content, versions(), ways).prop_map(|((key, value, expires_at), version, (is_uncommitted, is_external))| Parts {
        key,
        value,
        expires_at,
        version,
        is_uncommitted,
        is_external,
    })
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        1 => parts().prop_map(Step::Replace),
        3 => parts().prop_map(Step::ReplaceRecycled),
        4 => parts().prop_map(Step::Overwrite),
        2 => versions().prop_map(Step::Stamp),
        1 => expiries().prop_map(Step::Expire),
        1 => Just(Step::Observe),
        1 => Just(Step::InsertBelow),
        1 => Just(Step::Restore),
        1 => Just(Step::Hold),
    ]
}

proptest! {
    #[test]
    fn a_record_matches_its_parts_after_any_steps(first in parts(), steps in prop::collection::vec(step(), 1..40)) {
        let (mut record, mut model) = (first.to_record(), first);
        let (mut is_observed, mut was_never_newest) = (!model.is_uncommitted, false);
        let mut held: Vec<(StoredRecord, Parts)> = Vec::new();
        for step in steps {
            match step {
                Step::Replace(parts) => {
                    (record, is_observed, was_never_newest) = (parts.to_record(), !parts.is_uncommitted, false);
                    model = parts;
                }
                Step::ReplaceRecycled(parts) => {
                    record.recycle();
                    (record, is_observed, was_never_newest) = (parts.to_record(), !parts.is_uncommitted, false);
                    model = parts;
                }
                Step::Overwrite(mut parts) => {
                    parts.key.clone_from(&model.key);
                    (parts.is_uncommitted, parts.is_external) = (model.is_uncommitted, false);
                    let is_held = held.iter().any(|(held, _)| held.address() == record.address());
                    let lengths = [&model, &parts].map(|parts| parts.value.as_ref().map(Vec::len));
                    let fits = lengths[0].is_some() && lengths[0] == lengths[1]
                        && model.expires_at.is_some() == parts.expires_at.is_some();
                    let has_room = record.header().writer == WRITER_IN_BLOCK || parts.version.writer_id() != uninterned(1).writer_id();
                    let done = record.overwrite(parts.content(), model.version, parts.version);
                    prop_assert_eq!(done, fits && has_room && !is_held && !model.is_external);
                    if done {
                        model = parts;
                    }
                }
                Step::Stamp(version) if held.iter().all(|(held, _)| held.address() != record.address()) => {
                    (record, model.version) = (record.stamped(version), version);
                }
                Step::Stamp(_) => {}
                Step::Expire(now) => {
                    record = record.to_tombstone(now);
                    (model.value, model.expires_at) = (None, Some(now));
                }
                Step::Observe => {
                    record.mark_observed();
                    is_observed = true;
                }
                Step::InsertBelow => {
                    record.mark_never_newest();
                    was_never_newest = true;
                }
                Step::Restore => {
                    record.mark_restored();
                    was_never_newest = false;
                }
                Step::Hold => held.push((record.clone(), model.clone())),
            }
            model.assert_match(&record);
            prop_assert_eq!((record.is_observed(), record.was_never_newest()), (is_observed, was_never_newest));
            for (record, parts) in &held {
                parts.assert_match(record);
            }
        }
    }
}
