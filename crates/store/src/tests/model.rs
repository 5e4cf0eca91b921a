//! The store against a model that is slow and obviously right: it remembers all that ever happened to each version and
//! frees nothing. Where the store may have forgotten, two results are right; everywhere else just one is.

use std::collections::BTreeMap;

use proptest::prelude::*;
use ringkv_base::record::Record;

use super::*;
use crate::NewValue;

const KEYS: [&str; 2] = ["a", "b"];
const NODES: u16 = 3;

/// What happened to one version.
#[derive(Clone, Default, Debug)]
struct VersionHistory {
    key: usize,
    /// When it was accepted as a new write.
    accepted_at: Option<UnixMs>,
    copied: bool,
    was_newest: bool,
    observed: bool,
    aborted_until: Option<UnixMs>,
}

struct StoreModel {
    bench: Bench,
    now: UnixMs,
    past: BTreeMap<Version, VersionHistory>,
    flush_marker: Version,
    /// Incarnation and lowest uncommitted time per node.
    watermarks: [(u64, u64); NODES as usize],
    /// Watermarks that committed enough to be worth a visit, and those among them that had to free memory.
    visits: usize,
    purges: usize,
}

/// One step of a scenario. A version is named by time and node; its key and content follow from those.
#[derive(Clone, Copy, Debug)]
enum Step {
    Write(u64, u16),
    StampAndWrite(usize, u16),
    /// [`DRAIN_BATCH_MIN`] writes of one node and some more, and a watermark that commits all but the last few.
    Burst(u16, usize, usize),
    Copy(u64, u16),
    Revert(u64, u16),
    RevertNewest(usize),
    Read(usize),
    Watermark(u16, u64),
    Restart(u16),
    Flush(u64),
    Wait(u64),
    Sweep,
    Compare,
}

fn step() -> impl Strategy<Value = Step> {
    let (hlc, node, key) = (1..14_u64, 0..NODES, 0..KEYS.len());
    prop_oneof![
        24 => (hlc.clone(), node.clone()).prop_map(|(hlc, node)| Step::Write(hlc, node)),
        6 => (key.clone(), node.clone()).prop_map(|(key, node)| Step::StampAndWrite(key, node)),
        1 => (node.clone(), 0..8_usize, 1..8_usize).prop_map(|(node, more, left)| Step::Burst(node, more, left)),
        10 => (hlc.clone(), node.clone()).prop_map(|(hlc, node)| Step::Copy(hlc, node)),
        12 => (hlc.clone(), node.clone()).prop_map(|(hlc, node)| Step::Revert(hlc, node)),
        8 => key.clone().prop_map(Step::RevertNewest),
        6 => key.prop_map(Step::Read),
        4 => (node.clone(), hlc.clone()).prop_map(|(node, hlc)| Step::Watermark(node, hlc)),
        2 => node.prop_map(Step::Restart),
        2 => (1..8_u64).prop_map(Step::Flush),
        4 => (1..COMMIT_TIMEOUT_MS).prop_map(Step::Wait),
        2 => Just(Step::Sweep),
        2 => Just(Step::Compare),
    ]
}

fn is_delete(version: Version) -> bool {
    version.hlc().0.is_multiple_of(4)
}

fn expires_at(version: Version) -> Option<UnixMs> {
    version.hlc().0.is_multiple_of(5).then_some(UnixMs(NOW.0 + 700))
}

impl StoreModel {
    fn new() -> Self {
        let (past, flush_marker) = (BTreeMap::new(), Version::default());
        Self {
            bench: Bench::new(),
            now: NOW,
            past,
            flush_marker,
            watermarks: [(0, 0); NODES as usize],
            visits: 0,
            purges: 0,
        }
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Write(hlc, node) => self.write(of_node(hlc, node)),
            Step::StampAndWrite(key, node) => drop(self.stamp_and_write(key, node)),
            Step::Burst(node, more, left) => self.burst(node, more, left),
            Step::Copy(hlc, node) => self.copy(of_node(hlc, node)),
            Step::Revert(hlc, node) => self.revert(of_node(hlc, node)),
            Step::RevertNewest(key) => {
                let newest = self.newest(key);
                self.revert(newest);
            }
            Step::Read(key) => self.read(key),
            Step::Watermark(node, lowest_uncommitted) => self.advance_watermark(node, INCARNATION, lowest_uncommitted),
            Step::Restart(node) => self.advance_watermark(node, INCARNATION + 1, 0),
            Step::Flush(hlc) => {
                self.flush_marker = self.flush_marker.max(v(hlc));
                drop(self.bench.store.flush(v(hlc)));
            }
            Step::Wait(ms) => self.now.0 += ms,
            Step::Sweep => {
                self.bench.store.sweep(self.now);
                let _ = self.bench.store.sweep_expired(ExpiryCursor::FIRST, 100, self.now);
            }
            Step::Compare => self.compare(),
        }
        self.assert_stats(step);
        for (index, key) in KEYS.iter().enumerate() {
            let newest = self.newest(index);
            let newest = (newest > self.flush_marker).then_some(newest);
            assert_eq!(self.bench.newest(key), newest, "after {step:?}");
        }
    }

    fn write(&mut self, version: Version) {
        let (key, before) = (self.key_of(version), self.past_of(version));
        let newest = self.newest(key);
        let prior = Prior { version: newest, live: self.is_live(newest) };
        let value = (!is_delete(version)).then_some(&b"v"[..]);
        let written = self.bench.store.write(
            self.bench.slot,
            Record::new(KEYS[key].as_bytes(), value, expires_at(version)),
            version,
            self.now,
        );
        if version <= self.flush_marker {
            let is_repeated = before.was_newest && matches!(written, WriteResult::Applied { .. });
            assert!(is_repeated || written == WriteResult::Stale(newest), "flushed: {written:?}");
        } else if before.aborted_until.is_some_and(|until| self.now < until) {
            assert_eq!(written, WriteResult::Aborted);
        } else if self.is_held(version) && before.was_newest && written != WriteResult::Stale(newest) {
            assert!(matches!(written, WriteResult::Applied { .. }), "repeated: {written:?}");
            // The reply to a delete counts as a read of the record below; but which one that was may be forgotten.
            self.copy_observed_flags(version);
        } else if !self.is_held(version) && version > newest {
            assert_eq!(written, WriteResult::Applied { prior });
            self.accept(version, newest);
        } else {
            assert!(!before.was_newest || !self.is_held(version) || self.may_be_forgotten(version), "forgot {version}");
            assert_eq!(written, WriteResult::Stale(newest));
            // The refused write must not appear later, so the newer record has to stay.
            if let Some(newest) = self.past.get_mut(&newest) {
                newest.observed = true;
            }
        }
    }

    fn stamp_and_write(&mut self, key: usize, node: u16) -> Version {
        let (newest, past) = (self.newest(key), &self.past);
        let draw = |given: Version| {
            let unused = |hlc: &u64| !past.contains_key(&of_node(*hlc, node)) && !hlc.is_multiple_of(4);
            let version = of_node((given.hlc().0.max(20) + 1..1000).find(unused).unwrap(), node);
            assert_eq!(given, newest);
            version
        };
        let (slot, bytes) = (self.bench.slot, KEYS[key].as_bytes());
        let (version, prior) =
            self.bench.store.stamp_and_write(slot, Record::new(bytes, Some(b"v"), None), self.now, draw);
        assert_eq!(prior, Prior { version: newest, live: self.is_live(newest) });
        self.past.insert(version, VersionHistory { key, ..VersionHistory::default() });
        self.accept(version, newest);
        version
    }

    /// A watermark that commits enough writes frees them itself, unless an uncommitted one of another node comes before
    /// them. Only memory may show the difference.
    fn burst(&mut self, node: u16, more: usize, left: usize) {
        let is_clear = self.bench.store.slots[self.bench.slot.as_usize()].lock().pending.uncommitted_records() == 0;
        let mut written: Vec<Version> =
            (0..DRAIN_BATCH_MIN + more).map(|number| self.stamp_and_write(number % KEYS.len(), node)).collect();
        written.sort();
        written.retain(|&version| !self.is_below_watermark(version));
        let Some(&lowest_uncommitted) = written.get(written.len().saturating_sub(left)) else { return };
        let uncommitted_bytes = |model: &Self| model.bench.store.uncommitted_bytes.load(Ordering::Relaxed);
        let before = uncommitted_bytes(self);
        self.advance_watermark(node, INCARNATION, lowest_uncommitted.hlc().0);
        if written.iter().filter(|&&version| self.is_below_watermark(version)).count() >= DRAIN_BATCH_MIN {
            self.visits += 1;
            self.purges += usize::from(is_clear);
            assert!(!is_clear || uncommitted_bytes(self) < before, "a mark closes what it passes");
        }
    }

    fn accept(&mut self, version: Version, replaced: Version) {
        if is_delete(version)
            && let Some(replaced) = self.past.get_mut(&replaced)
        {
            replaced.observed = true;
        }
        let key = self.key_of(version);
        let fresh = VersionHistory { key, accepted_at: Some(self.now), was_newest: true, ..VersionHistory::default() };
        self.past.insert(version, fresh);
    }

    fn copy(&mut self, version: Version) {
        let key = self.key_of(version);
        let (newest, was_held) = (self.newest(key), self.is_held(version));
        let value = (!is_delete(version)).then_some(&b"v"[..]);
        let copied = self.bench.store.copy(
            self.bench.slot,
            Record::new(KEYS[key].as_bytes(), value.map(NewValue::Copied), expires_at(version)),
            version,
            self.now,
        );
        let is_superseded = self.newest_committed(key) > version;
        let may_be_forgotten = self.may_be_forgotten(version);
        let past = self.past.entry(version).or_default();
        past.aborted_until = None;
        if version <= self.flush_marker {
            let is_flush_marker = version == self.flush_marker && version == newest;
            assert_eq!(copied, if is_flush_marker { CopyResult::Newest } else { CopyResult::Older(self.flush_marker) });
        } else if was_held {
            let expected = if past.was_newest { CopyResult::Newest } else { CopyResult::Older(newest) };
            assert!(copied == expected || may_be_forgotten && copied == CopyResult::Older(newest), "{copied:?}");
            past.copied = true;
        } else if version > newest {
            assert_eq!(copied, CopyResult::Newest);
            (past.copied, past.was_newest, past.key) = (true, true, key);
        } else {
            assert_eq!(copied, CopyResult::Older(newest));
            (past.copied, past.was_newest, past.key) = (!is_superseded, false, key);
        }
    }

    fn revert(&mut self, version: Version) {
        let (key, before) = (self.key_of(version), self.past_of(version));
        let (is_held, is_committed) = (self.is_held(version), self.is_committed(version));
        let outcome = self.bench.store.revert(self.bench.slot, KEYS[key].as_bytes(), version, self.now);
        let confirmed = outcome == RevertResult::Confirmed;
        if version <= self.flush_marker || is_held && (is_committed || before.observed) {
            assert!(!confirmed, "{version} is here to stay: {before:?}");
        } else if is_held || before.aborted_until.is_some_and(|until| self.now < until) {
            assert!(confirmed, "{version} can be taken back: {before:?}");
        } else if self.newest_committed(key) < version {
            assert_eq!(confirmed, !self.is_below_watermark(version), "{version} never came: {before:?}");
        }
        if confirmed {
            let aborted_until = Some(UnixMs(self.now.0 + COMMIT_TIMEOUT_MS));
            self.past.insert(version, VersionHistory { key, aborted_until, ..VersionHistory::default() });
            let restored = self.newest(key);
            if let Some(restored) = self.past.get_mut(&restored) {
                restored.was_newest = true;
            }
        }
    }

    fn read(&mut self, key: usize) {
        let newest = self.newest(key);
        let is_live = self.is_live(newest);
        self.bench.store.read(self.bench.slot, KEYS[key].as_bytes(), self.now, |found| {
            assert_eq!(found.version().unwrap_or_default(), newest);
            assert_eq!(found.live().is_some(), is_live);
        });
        if let Some(past) = self.past.get_mut(&newest) {
            past.observed = true;
        }
    }

    /// The digest tells what is live, and whether anything may still be reverted.
    fn compare(&self) {
        let live = (0..KEYS.len()).map(|key| self.newest(key)).filter(|&version| self.is_live(version));
        let sum = live.fold(0_u64, |sum, version| sum.wrapping_add(version.hash64()));
        let digest = self.bench.store.digest(self.bench.slot, self.now);
        let table = self.bench.store.slots[self.bench.slot.as_usize()].lock();
        assert_eq!((table.stats.digest, table.digest(self.bench.slot)), (sum, digest.sum));
        drop(table);
        let is_uncommitted = self.past.keys().any(|&version| self.is_held(version) && !self.is_committed(version));
        let is_aborted = self.past.values().any(|past| past.aborted_until.is_some_and(|until| self.now < until));
        assert!(digest.is_busy || !is_uncommitted && (!is_aborted || self.flush_marker > Version::default()));
    }

    /// The slot's statistics are those that a full count finds.
    fn assert_stats(&self, step: Step) {
        let (counts, digest) = (self.bench.store.counts(), self.bench.store.content_digest());
        let table = self.bench.store.slots[self.bench.slot.as_usize()].lock();
        assert_eq!(
            [counts.keys, counts.live_keys, counts.uncommitted_records, counts.abort_markers],
            [
                table.records.len(),
                table.stats.live as usize,
                table.pending.uncommitted_records(),
                table.pending.abort_markers()
            ],
            "after {step:?}"
        );
        assert_eq!(digest, table.digest(self.bench.slot), "after {step:?}");
        let with_value = || table.records.iter().filter(|record| !record.is_tombstone());
        let sum = with_value().fold(0_u64, |sum, record| sum.wrapping_add(record.version().hash64()));
        assert_eq!((table.stats.live as usize, table.stats.digest), (with_value().count(), sum), "after {step:?}");
        let mut live_keys = crate::listing::keys_digest::KeysDigest::default();
        with_value().for_each(|record| live_keys.toggle(record.key()));
        assert_eq!(table.records.live_keys(), live_keys, "after {step:?}");
        assert!(
            with_value().filter_map(StoredRecord::expires_at).all(|at| table.stats.may_have_expired(at)),
            "after {step:?}"
        );
    }

    fn advance_watermark(&mut self, node: u16, incarnation: u64, lowest_uncommitted: u64) {
        let watermark = &mut self.watermarks[usize::from(node)];
        *watermark = (*watermark).max((incarnation, lowest_uncommitted));
        self.bench.store.advance_watermark(
            NodeNumber(node),
            Incarnation::new(incarnation),
            Hlc(lowest_uncommitted),
            self.now,
        );
    }

    /// A repeated delete marks the record that it replaced as read, if that is still known: the store's flags tell.
    fn copy_observed_flags(&mut self, version: Version) {
        let key = self.key_of(version);
        let table = self.bench.store.slots[self.bench.slot.as_usize()].lock();
        for (&other, past) in self.past.range_mut(..version).filter(|(_, past)| past.key == key) {
            let undo = table.pending.undo_of(KEYS[key].as_bytes(), other);
            past.observed |= is_delete(version) && undo.is_some_and(StoredRecord::is_observed);
        }
    }

    fn past_of(&self, version: Version) -> VersionHistory {
        self.past.get(&version).cloned().unwrap_or_default()
    }

    fn key_of(&self, version: Version) -> usize {
        let drawn = self.past.get(&version).filter(|_| version.hlc().0 > 20).map(|past| past.key);
        drawn.unwrap_or(usize::from(version.hlc().0 & 2 != 0))
    }

    fn is_held(&self, version: Version) -> bool {
        let is_here = |past: &VersionHistory| past.accepted_at.is_some() || past.copied;
        version > self.flush_marker && self.past.get(&version).is_some_and(is_here)
    }

    fn is_below_watermark(&self, version: Version) -> bool {
        let (incarnation, lowest_uncommitted) = self.watermarks[version.node().as_usize()];
        incarnation > INCARNATION || incarnation == INCARNATION && version.hlc().0 < lowest_uncommitted
    }

    fn is_committed(&self, version: Version) -> bool {
        let past = self.past_of(version);
        let is_timed_out = past.accepted_at.is_some_and(|at| self.now.0 >= at.0 + COMMIT_TIMEOUT_MS);
        self.is_held(version) && (past.copied || is_timed_out || self.is_below_watermark(version))
    }

    /// Whether the store may have freed it: it is committed, and so is a newer one.
    fn may_be_forgotten(&self, version: Version) -> bool {
        self.is_committed(version) && self.newest_committed(self.key_of(version)) > version
    }

    fn held(&self, key: usize) -> impl Iterator<Item = Version> {
        self.past.keys().copied().filter(move |&version| self.is_held(version) && self.key_of(version) == key)
    }

    /// The version of a key's newest record, or the flush marker.
    fn newest(&self, key: usize) -> Version {
        self.held(key).max().unwrap_or(self.flush_marker)
    }

    fn newest_committed(&self, key: usize) -> Version {
        self.held(key).filter(|&version| self.is_committed(version)).max().unwrap_or_default()
    }

    fn is_live(&self, version: Version) -> bool {
        let is_expired = expires_at(version).is_some_and(|at| at <= self.now) && version.hlc().0 < 20;
        self.is_held(version) && !is_delete(version) && !is_expired
    }
}

#[test]
fn the_store_does_what_its_slow_model_does() {
    /// A quarter of the usual number.
    const VISITS_MIN: usize = 45;
    let (visits, purges) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let config = ProptestConfig { cases: 1000, ..ProptestConfig::default() };
    proptest!(config, |(steps in prop::collection::vec(step(), 1..80))| {
        let mut model = StoreModel::new();
        for step in steps {
            model.apply(step);
        }
        model.bench.store.sweep(UnixMs(model.now.0 + 2 * COMMIT_TIMEOUT_MS));
        let counts = model.bench.store.counts();
        prop_assert_eq!((counts.uncommitted_records, counts.uncommitted_bytes, counts.records), (0, 0, counts.keys));
        visits.fetch_add(model.visits, Ordering::Relaxed);
        purges.fetch_add(model.purges, Ordering::Relaxed);
    });
    let (visits, purges) = (visits.into_inner(), purges.into_inner());
    assert!(visits >= VISITS_MIN && purges > 0, "{visits}, {purges}");
}
