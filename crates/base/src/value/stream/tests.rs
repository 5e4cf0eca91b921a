//! Tests of the layout of streams, and of their operations against a model. The conformance suite covers the commands.

use std::collections::BTreeMap;

use super::layout::{ENTRIES, PENDING, PENDING_BY_CONSUMER};
use super::*;
use crate::time::UnixMs;
use crate::value::delta;

fn id(ms: u64) -> StreamId {
    StreamId::new(ms, 0)
}

fn with_entries(count: u64, value: &str) -> Stream<'static> {
    let mut stream = Stream::default();
    assert!((1..=count).all(|ms| stream.append(id(ms), [("f", value)])));
    stream
}

fn deliver(stream: &mut Stream<'_>, group: &[u8], consumer: &[u8], id: StreamId) {
    let group = stream.put_group(group, Progress { last_delivered: id, entries_read: None });
    let consumer = stream.put_consumer(group, consumer, super::ConsumerTimes::active(UnixMs(7)));
    stream.put_pending(Pending { id, consumer, delivered_at: UnixMs(8), deliveries: 9 });
}

/// A stream with one record of each kind.
fn sample() -> Stream<'static> {
    let mut stream = with_entries(1, "");
    assert!(stream.append(StreamId::new(5, 6), [("f", "vw")]) && stream.remove(id(1)));
    deliver(&mut stream, b"g", b"c", StreamId::new(5, 6));
    stream
}

fn is_decoded(stream: &Stream<'_>) -> bool {
    let (value, mut bytes) = (stream.clone().into_value().unwrap(), Vec::new());
    value.as_ref().encode(&mut bytes);
    Value::decode_collection(bytes.into()) == Ok(value)
}

#[test]
fn the_layout_is_the_documented_one() {
    let bytes = |numbers: &[u64], rest: &str| -> Vec<u8> {
        numbers.iter().flat_map(|number| number.to_be_bytes()).chain(rest.bytes()).collect()
    };
    let stream = sample();
    let records = |tree| stream.tree(tree).iter().map(move |(key, value)| (tree, key.to_vec(), value.to_vec()));
    let expected = [
        (0, bytes(&[5, 6], ""), bytes(&[], "\x01f\x02vw")),
        (1, bytes(&[0], ""), bytes(&[5, 6, 1, 0, 2], "")),
        (1, bytes(&[1], ""), bytes(&[2], "")),
        (1, bytes(&[2], "g"), bytes(&[0, 5, 6, u64::MAX], "")),
        (1, bytes(&[3, 0], "c"), bytes(&[1, 7], "")),
        (1, bytes(&[4, 1], ""), bytes(&[], "c")),
        (2, bytes(&[0, 5, 6], ""), bytes(&[1, 8, 9], "")),
        (3, bytes(&[1, 5, 6], ""), bytes(&[], "")),
    ];
    assert_eq!((0..TREES).flat_map(records).collect::<Vec<_>>(), expected);
    assert!(is_decoded(&stream) && is_decoded(&Stream::default()));
}

#[test]
fn pending_entries_agree_with_a_model_and_leave_nothing_behind() {
    const NAMES: [&[u8]; 4] = [b"", b"a", b"a\0", &[0xff; 300]];
    let (mut random, mut stream, mut model) = (fastrand::Rng::with_seed(1), Stream::default(), BTreeMap::new());
    for _ in 0..1000 {
        let (name, consumer, id) = (NAMES[random.usize(..4)], NAMES[random.usize(..4)], id(random.u64(..60)));
        match (random.u8(..100), stream.group(name)) {
            (0, group) => {
                assert_eq!(stream.remove_group(name), group.is_some());
                model.retain(|&(group, _), _| group != name);
            }
            (1..4, Some((group, _))) => {
                let before = model.len();
                model.retain(|&(group, _), owner| (group, *owner) != (name, consumer));
                assert_eq!(stream.remove_consumer(group, consumer), before - model.len());
            }
            (4..30, Some((group, _))) => {
                assert_eq!(stream.remove_pending(group, id), model.remove(&(name, id)).is_some());
            }
            _ => {
                deliver(&mut stream, name, consumer, id);
                model.insert((name, id), consumer);
            }
        }
        let stream = &stream;
        let pending = stream.groups().flat_map(|(name, group, _)| {
            stream
                .pending(group, StreamId::ALL)
                .map(move |entry| ((name, entry.id), stream.consumer_name(entry.consumer)))
        });
        assert!(pending.eq(model.clone()) && is_decoded(stream));
    }
    for name in NAMES {
        stream.remove_group(name);
    }
    assert_eq!(stream.0.trees.iter().map(Tree::len).sum::<usize>(), 1, "only the counter remains");
}

#[test]
fn a_change_of_a_long_stream_makes_a_short_delta() {
    let mut stream = with_entries(5000, "value");
    (1..=5000).for_each(|ms| deliver(&mut stream, b"g", b"c", id(ms)));
    let base = stream.clone().into_value().unwrap();
    assert!(stream.append(id(5001), [("f", "v")]));
    assert_eq!(stream.trim(Trim { threshold: Threshold::MaxLen(4000), is_approximate: true, limit: 10_000 }), 1000);
    deliver(&mut stream, b"g", b"d", id(2500));
    let new = stream.into_value().unwrap();
    let delta = delta::diff(base.as_ref(), new.as_ref()).unwrap();
    assert!(delta.len() < 1000, "{} bytes", delta.len());
    assert_eq!(delta::apply(base.as_ref(), &delta), Ok(new));
}

#[test]
fn operations_without_effect_leave_the_stream_unchanged() {
    let value = sample().into_value().unwrap();
    let mut stream = Stream::open(Some(value.as_ref())).unwrap();
    let (group, _) = stream.group(b"g").unwrap();
    assert!(!stream.append(id(5), [("f", "v")]) && !stream.remove(id(1)));
    assert!(!stream.remove_pending(group, id(1)) && !stream.remove_group(b"h"));
    assert_eq!(stream.trim(Trim { threshold: Threshold::MinId(id(5)), is_approximate: false, limit: 1 }), 0);
    deliver(&mut stream, b"g", b"c", StreamId::new(5, 6));
    assert!(!stream.is_changed());
}

#[test]
fn approximate_trimming_keeps_fewer_extra_entries_the_larger_they_are() {
    let trim = Trim { threshold: Threshold::MaxLen(11), is_approximate: true, limit: usize::MAX };
    for (bytes, removed) in [(1, 100), (1000, 136), (5000, 139)] {
        assert_eq!(with_entries(150, &"x".repeat(bytes)).trim(trim), removed);
    }
}

#[test]
fn a_search_that_goes_on_finds_the_same_block_as_a_new_one() {
    let start_at = |stream: &Stream<'_>, position| super::blocks::block_at(stream, position).map(|block| block.start);
    for (bytes, removed) in [(1, 0), (1, 30), (33, 0), (33, 7), (100, 0), (3000, 0)] {
        let new_stream = || {
            let mut stream = with_entries(250, &"x".repeat(bytes));
            stream.trim(Trim { threshold: Threshold::MaxLen(250 - removed), is_approximate: false, limit: usize::MAX });
            stream
        };
        let searched_before = new_stream();
        let positions = || (0..120).chain([3, 50, 110]);
        let resumed: Vec<_> = positions().map(|position| start_at(&searched_before, position)).collect();
        let fresh: Vec<_> = positions().map(|position| start_at(&new_stream(), position)).collect();
        assert_eq!(resumed, fresh, "{bytes} bytes, {removed} removed");
    }
}

#[test]
fn missing_trees_and_records_are_refused() {
    assert!(!is_decoded(&Stream(Cow::Owned(Arc::new(TreeValue::new(Kind::Stream, TREES - 1))))));
    let directory = (1..5).map(|position| (DIRECTORY, position));
    for (tree, position) in directory.chain([(PENDING, 0), (PENDING_BY_CONSUMER, 0)]) {
        let mut stream = sample();
        stream.remove_range(tree, position..position + 1);
        assert!(!is_decoded(&stream), "{tree} {position}");
    }
}

#[test]
fn truncated_records_are_refused_and_cause_no_panic() {
    let intact = sample();
    for tree in 0..TREES {
        for (position, (key, value)) in intact.tree(tree).iter().enumerate() {
            let short_keys = (0..key.len()).map(|len| (&key[..len], value));
            for (key, value) in short_keys.chain((0..value.len()).map(|len| (key, &value[..len]))) {
                let mut stream = intact.clone();
                stream.tree_mut(tree).replace_at(position, key, value);
                // An entry may have no fields, and the name of a group may be empty.
                let is_harmless = (tree == ENTRIES && value.is_empty()) || key == layout::GROUP.to_be_bytes();
                assert_eq!(is_decoded(&stream), is_harmless, "{key:?} {value:?}");
                assert!(stream.range(StreamId::ALL).flat_map(Entry::fields).count() <= stream.blocks());
                for (_, group, _) in stream.clone().groups() {
                    assert!(stream.remove_consumer(group, b"c") <= 1);
                }
                deliver(&mut stream, b"g", b"d", StreamId::new(5, 6));
                stream.remove_group(b"g");
            }
        }
    }
}

#[test]
fn a_consumer_that_polls_seldom_changes_its_stream() {
    let mut stream = Stream::default();
    let group = stream.put_group(b"g", Progress::default());
    stream.touch_consumer(group, b"c", UnixMs(1000));
    let value = stream.into_value().unwrap();
    for (now, is_changed) in [(900, false), (1099, false), (1100, true)] {
        let mut stream = Stream::open(Some(value.as_ref())).unwrap();
        stream.touch_consumer(group, b"c", UnixMs(now));
        assert_eq!(stream.is_changed(), is_changed, "at {now}");
        assert_eq!(stream.consumers(group).next().unwrap().2.active_at, None);
    }
}

#[test]
fn a_consumer_that_gets_nothing_stays_inactive() {
    let mut stream = Stream::default();
    let group = stream.put_group(b"g", Progress::default());
    stream.put_consumer(group, b"c", super::ConsumerTimes::active(UnixMs(1000)));
    stream.touch_consumer(group, b"c", UnixMs(5000));
    let (_, _, times) = stream.consumers(group).next().unwrap();
    assert_eq!((times.seen_at, times.active_at), (UnixMs(5000), Some(UnixMs(1000))));
}
