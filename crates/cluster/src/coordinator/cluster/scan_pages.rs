//! Merges the replicas' replies to a scan: which keys exist, and up to which position they are complete.
//!
//! A single replica may have missed a write, a delete or a FLUSHALL; of any N-W+1 that are in sync, one has not. So the
//! keys of each slot come from so many replicas, and the newest record of a key determines whether it exists. Replicas
//! stop at different positions; the result is complete only up to the first of these.

use std::cmp::Reverse;

use bytes::Bytes;
use ringkv_base::database::Database;
use ringkv_base::flush::MarkerSet;
use ringkv_base::ring::{NodeNumber, SLOT_COUNT, ScanPosition, Slot};
use ringkv_base::topology::Quorum;
use ringkv_base::version::Version;
use ringkv_peer::{PeerScanReply, ScannedKey};

/// All keys between two positions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ScannedKeys {
    /// Each key once, in the order of their positions.
    pub keys: Vec<Bytes>,
    /// The position up to which the keys are complete; `None` if nothing is left.
    pub next: Option<ScanPosition>,
    /// The expired or deleted keys that were passed over. They are collected only while expiries have events.
    pub gone: Vec<Bytes>,
    /// About how many keys the replicas have left out because of a filter.
    pub left_out: usize,
}

/// The same, each key with its newest version.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ScannedVersions {
    pub keys: Vec<(Bytes, Version)>,
    pub next: Option<ScanPosition>,
    pub gone: Vec<Bytes>,
    pub left_out: usize,
}

impl From<ScannedVersions> for ScannedKeys {
    fn from(ScannedVersions { keys, next, gone, left_out }: ScannedVersions) -> Self {
        Self { keys: keys.into_iter().map(|(key, _)| key).collect(), next, gone, left_out }
    }
}

/// A range of keys: from a position on, up to a slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ScanRange {
    /// Where to begin.
    pub from: ScanPosition,
    /// The number of the slot before which to stop.
    pub until: u16,
    /// The database of the keys, if not any.
    pub database: Option<Database>,
}

impl ScanRange {
    /// Every key.
    pub const ALL: Self = Self { from: ScanPosition::FIRST, until: SLOT_COUNT, database: None };

    /// Every key of one slot.
    #[must_use]
    pub fn slot(slot: Slot) -> Self {
        Self { from: ScanPosition::new(slot, 0), until: slot.number() + 1, database: None }
    }

    /// The keys of the range that are in one database.
    #[must_use]
    pub fn in_database(self, database: Database) -> Self {
        Self { database: Some(database), ..self }
    }

    /// How many hashes share a position where a SCAN call can stop: a client's cursor has room for 32 bits of a hash.
    pub const HASHES_PER_PLACE: u64 = ScanPosition::HASHES >> 32;

    /// The last position at or before this one where a SCAN call can stop.
    #[must_use]
    pub fn stop_before(place: ScanPosition) -> ScanPosition {
        ScanPosition::new(place.slot(), place.hash() - place.hash() % Self::HASHES_PER_PLACE)
    }

    /// The rest of the range, from `place` on.
    #[must_use]
    pub fn from(self, place: ScanPosition) -> Self {
        Self { from: self.from.max(place), ..self }
    }

    /// Whether no slot is left.
    #[must_use]
    pub fn is_over(self) -> bool {
        self.from.slot().number() >= self.until
    }
}

impl ScannedKeys {
    /// About how many keys the scan has passed, wanted or not.
    #[must_use]
    pub fn passed(&self) -> usize {
        self.keys.len() + self.left_out
    }

    /// Leaves the keys after the last position where a call can stop to the next call.
    pub(super) fn truncate_to_cursor(&mut self) {
        let Some(next) = self.next.map(ScanRange::stop_before) else { return };
        self.next = Some(next);
        while self.keys.pop_if(|key| ScanPosition::of_key(key) >= next).is_some() {}
    }
}

/// The keys that exist according to all nodes, up to the position that all have reached, and at most up to `limit`.
/// `pass_over` gets each key whose newest record has expired or is a tombstone.
pub(super) fn merge(
    parts: Vec<PeerScanReply>,
    limit: Option<ScanPosition>,
    pass_over: impl FnMut(&Bytes),
) -> ScannedVersions {
    let next = parts.iter().filter_map(|part| part.stop).chain(limit).min();
    let mut flush_markers = MarkerSet::default();
    flush_markers.extend(parts.iter().flat_map(|part| part.flush_markers.iter()));
    let records = parts.into_iter().flat_map(|part| part.keys);
    let mut records: Vec<_> = records.map(|told| (ScanPosition::of_key(&told.key), told)).collect();
    records.retain(|(place, _)| next.is_none_or(|next| *place < next));
    records.sort_unstable_by(|(place, one), (other_place, other)| {
        let by_key = (place, &one.key).cmp(&(other_place, &other.key));
        by_key.then_with(|| (Reverse(one.version), !one.is_gone).cmp(&(Reverse(other.version), !other.is_gone)))
    });
    records.dedup_by(|(_, other), (_, newest)| other.key == newest.key);
    records.iter().filter(|(_, told)| told.is_gone).map(|(_, told)| &told.key).for_each(pass_over);
    let exists = |record: &ScannedKey| !record.is_gone && record.version > flush_markers.of_key(&record.key);
    let keys = records.into_iter().filter(|(_, told)| exists(told)).map(|(_, told)| (told.key, told.version)).collect();
    ScannedVersions { keys, next, ..ScannedVersions::default() }
}

/// How many keys to request from each of `nodes` nodes, so that they return about `count` different ones together. Each
/// key comes from `copies` nodes. This is a quarter more than the average, since no two nodes have the same share.
pub(super) fn keys_per_node(count: usize, copies: u16, nodes: usize) -> usize {
    let average = count.saturating_mul(copies.into()).div_ceil(nodes.max(1));
    average.saturating_add(average / 4 + 2)
}

/// Whether a call that has found so many of `count` keys may end: the count is only a hint.
pub(super) fn is_enough(found: usize, count: usize) -> bool {
    found >= count - count / 4
}

/// The first slot of `slots` of which fewer than N-W+1 replicas are among `nodes`, and how many.
pub(super) fn uncovered<'a>(
    slots: impl Iterator<Item = Slot>,
    replicas: impl Fn(Slot) -> &'a [NodeNumber],
    nodes: &[NodeNumber],
    quorum: Quorum,
) -> Option<(Slot, u16)> {
    let needed = quorum.stale_limit();
    let covering = |slot| replicas(slot).iter().map(|node| u16::from(nodes.contains(node))).sum::<u16>();
    slots.map(|slot| (slot, covering(slot))).find(|&(_, covering)| covering < needed)
}

#[cfg(test)]
mod tests {
    use ringkv_base::version::{Hlc, Incarnation};

    use super::*;

    fn version(hlc: u64) -> Version {
        Version::new(Hlc(hlc), NodeNumber(0), Incarnation::FIRST)
    }

    /// A key at a version; deleted if that is negative.
    fn scanned_key((key, hlc): (&str, i64)) -> ScannedKey {
        ScannedKey { key: Bytes::from(key.to_owned()), version: version(hlc.unsigned_abs()), is_gone: hlc < 0 }
    }

    fn part(keys: &[(&str, i64)], stop: Option<ScanPosition>) -> PeerScanReply {
        PeerScanReply {
            flush_markers: MarkerSet::default(),
            stop,
            keys: keys.iter().copied().map(scanned_key).collect(),
            left_out: 0,
        }
    }

    fn names(scanned: &ScannedVersions) -> Vec<&str> {
        let mut names: Vec<_> = scanned.keys.iter().map(|(key, _)| std::str::from_utf8(key).unwrap()).collect();
        names.sort_unstable();
        names
    }

    #[test]
    fn the_newest_record_of_a_key_determines_whether_it_exists() {
        let one = part(&[("both", 1), ("deleted", 1), ("recreated", -2), ("missed", 3), ("expired", 4)], None);
        let other = part(&[("both", 1), ("deleted", -2), ("recreated", 3), ("expired", -4)], None);
        for parts in [vec![one.clone(), other.clone()], vec![other, one]] {
            let merged = merge(parts, None, |_| ());
            assert_eq!((names(&merged), merged.next), (vec!["both", "missed", "recreated"], None));
            assert!(merged.keys.is_sorted_by_key(|(key, _)| ScanPosition::of_key(key)));
            assert!(merged.keys.contains(&(Bytes::from("recreated"), version(3))));
        }
    }

    #[test]
    fn a_key_that_one_node_has_flushed_is_gone_although_another_has_it() {
        let (missed, mut knows) = (part(&[("old", 4), ("new", 6)], None), part(&[], None));
        knows.flush_markers = version(5).into();
        assert_eq!(names(&merge(vec![missed, knows], None, |_| ())), ["new"]);
    }

    #[test]
    fn keys_end_where_the_first_node_stopped_or_at_the_limit() {
        let mut keys = ["a", "b", "c", "d", "e", "f"].map(|key| (ScanPosition::of_key(key.as_bytes()), key));
        keys.sort_unstable();
        let all: Vec<_> = keys.iter().map(|&(_, key)| (key, 1)).collect();
        let (third, fifth) = (keys[2].0, keys[4].0);
        for (stops, limit, expected) in [
            ([None, None], None, 6),
            ([Some(fifth), None], None, 4),
            ([Some(fifth), Some(third)], None, 2),
            ([Some(fifth), None], Some(third), 2),
        ] {
            let merged = merge(stops.map(|stop| part(&all, stop)).into(), limit, |_| ());
            assert_eq!(merged.keys.len(), expected);
            assert_eq!(merged.next, stops.into_iter().flatten().chain(limit).min());
        }
    }

    #[test]
    fn a_call_ends_at_a_cursor_position_and_leaves_the_rest_to_the_next() {
        let mut keys = (0..100).map(|number| Bytes::from(format!("{{tag}}{number}"))).collect::<Vec<_>>();
        keys.sort_by_key(|key| ScanPosition::of_key(key));
        let place = ScanPosition::of_key(&keys[50]);
        let behind = ScanPosition::new(place.slot(), place.hash() + 1);
        let mut scanned = ScannedKeys { keys: keys[..=50].to_vec(), next: Some(behind), ..ScannedKeys::default() };
        scanned.truncate_to_cursor();
        assert_eq!(scanned.keys, keys[..50], "the last shares the place of what comes next");
        assert_eq!(scanned.next, Some(ScanRange::stop_before(place)));
        let mut ended = ScannedKeys { keys: keys.clone(), ..ScannedKeys::default() };
        ended.truncate_to_cursor();
        assert_eq!(ended, ScannedKeys { keys, ..ScannedKeys::default() });
    }

    #[test]
    fn nodes_are_asked_for_a_quarter_more_than_their_average_share() {
        let table =
            [((10, 1, 1), 14), ((10, 2, 3), 10), ((10, 1, 3), 7), ((1000, 2, 3), 835), ((1, 3, 3), 3), ((10, 2, 5), 7)];
        for ((count, copies, nodes), expected) in table {
            assert_eq!(keys_per_node(count, copies, nodes), expected, "{count} {copies} {nodes}");
        }
        assert!(keys_per_node(usize::MAX, 2, 3) > 0);
        assert!(is_enough(8, 10) && !is_enough(7, 10) && is_enough(1, 1) && !is_enough(0, 1));
    }

    #[test]
    fn a_slot_is_covered_by_as_many_replicas_as_meet_every_write_quorum() {
        let lists = [[0, 1, 2], [1, 2, 3], [2, 3, 4]].map(|list| list.map(NodeNumber));
        let quorum = Quorum { replicas: 3, write: 2, read: 1 };
        let uncovered = |nodes: &[u16]| {
            let nodes: Vec<_> = nodes.iter().copied().map(NodeNumber).collect();
            let slots = Slot::all().take(3);
            uncovered(slots, |slot| lists[slot.as_usize()].as_slice(), &nodes, quorum)
                .map(|(slot, count)| (slot.number(), count))
        };
        assert_eq!(uncovered(&[0, 1, 2, 3, 4]), None);
        assert_eq!(uncovered(&[1, 2, 3]), None);
        assert_eq!(uncovered(&[0, 1, 2]), Some((2, 1)));
        assert_eq!(uncovered(&[3, 4]), Some((0, 0)));
    }
}
