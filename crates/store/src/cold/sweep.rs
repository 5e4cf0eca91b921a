//! Goes round the slots, moves unused values to the spill file, and frees loaded ones.
//!
//! It is the clock algorithm: a value that was used since the last round loses its mark, and stays. Values reach the file in the
//! order of their slots, so a snapshot reads them almost in sequence.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::util::prefetch::prefetch;
use ringkv_base::value::Kind;

use super::file::{ColdFile, Location};
use super::stub::{Checksum, Stub};
use super::{ColdValues, DiskRoom};
use crate::records::memory::{movable_bytes, used_bytes};
use crate::records::slot_table::SlotTable;
use crate::{LocalKvStore, StoredRecord};

/// A record that was written more recently is likely to be used or replaced soon.
const YOUNG_MS: u64 = 1000;
/// One step moves about so many bytes at most, with one sync.
const STEP_BYTES_MAX: usize = 16 << 20;
/// They are written in pieces of this size.
const PIECE_BYTES: usize = 256 << 10;

/// Which values a round takes. After one that has found little, the next takes more.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Choice {
    #[default]
    OldAndUnused,
    Unused,
    Any,
}

impl Choice {
    fn takes(self, is_young: bool, is_used: bool) -> bool {
        match self {
            Self::OldAndUnused => !is_young && !is_used,
            Self::Unused => !is_used,
            Self::Any => true,
        }
    }

    fn next(self, has_found_enough: bool) -> Self {
        match self {
            _ if has_found_enough => Self::OldAndUnused,
            Self::OldAndUnused => Self::Unused,
            Self::Unused | Self::Any => Self::Any,
        }
    }
}

/// What one step is to do.
#[derive(Clone, Copy)]
pub struct SweepGoal {
    /// The memory to free.
    pub bytes: usize,
    /// Whether it may write, or only frees loaded values.
    pub may_write: bool,
    /// Whether a search index may hold records.
    pub has_indexes: bool,
    /// The wall-clock time of the step.
    pub now: UnixMs,
}

/// How far the present round has come, and what it has found.
#[derive(Default)]
pub struct Sweep {
    slot: u16,
    position: u32,
    choice: Choice,
    found_bytes: usize,
    indexed_bytes: usize,
}

/// What a step has found so far.
struct Step {
    goal: SweepGoal,
    to_move: Vec<(Slot, StoredRecord)>,
    /// How many more bytes may become cold. The last value may exceed that.
    room: usize,
    found_bytes: usize,
}

impl Sweep {
    /// Frees memory, as far as the rest of a round has it. It blocks. False if a further step is of no use at present.
    pub fn step(&mut self, store: &LocalKvStore, mut goal: SweepGoal) -> bool {
        let cold = store.cold();
        let spill = cold.spill.lock().clone().filter(|_| goal.may_write);
        goal.bytes = goal.bytes.min(STEP_BYTES_MAX);
        let room = if spill.is_some() { cold.room() } else { 0 };
        let mut step = Step { goal, to_move: Vec::new(), room, found_bytes: 0 };
        while step.found_bytes < goal.bytes
            && let Some(slot) = Slot::new(self.slot)
        {
            self.visit_page(store, slot, &mut step);
        }
        self.found_bytes += step.found_bytes;
        let is_in_vain = Slot::new(self.slot).is_none() && self.end_round(store, goal);
        if is_in_vain {
            cold.held_bytes.store(store.coolable_bytes().saturating_sub(step.found_bytes), Relaxed);
        } else if step.found_bytes >= goal.bytes {
            cold.held_bytes.store(0, Relaxed);
        }
        let Some(spill) = spill.filter(|_| !step.to_move.is_empty()) else { return !is_in_vain };
        let moved = match has_room(cold, &spill) {
            Ok(true) => move_values(store, &spill, step.to_move),
            Ok(false) => return false,
            Err(error) => Err(error),
        };
        cold.note_attempt(moved.as_ref().err());
        moved.is_ok() && !is_in_vain
    }

    /// Begins the next round. Returns whether this one has found little, although it took any value.
    fn end_round(&mut self, store: &LocalKvStore, goal: SweepGoal) -> bool {
        store.cold().indexed_bytes.store(self.indexed_bytes, Relaxed);
        let (choice, has_found_enough) = (self.choice, self.found_bytes >= goal.bytes / 2);
        *self = Self { choice: choice.next(has_found_enough), ..Self::default() };
        choice == Choice::Any && !has_found_enough
    }

    fn visit_page(&mut self, store: &LocalKvStore, slot: Slot, step: &mut Step) {
        let table = &mut *store.lock_to_change(slot);
        let mut to_unload = Vec::new();
        let mut next = None;
        // Most records are stubs, and each look at one waits for the memory.
        let has_loaded = store.cold().loaded_bytes() > 0;
        if table.stats.live > 0 && (has_loaded || table.extras.usage().is_none_or(|usage| usage.has_movable())) {
            let page = table.records.page(self.position);
            next = page.next;
            page.records.iter().for_each(|record| prefetch(record.address()));
            for record in page.records {
                match record.stub().map(|stub| if has_loaded { stub.loaded() } else { None }) {
                    Some(Some(content)) if self.takes_loaded(record, content, step) => to_unload.push(record.clone()),
                    None if self.takes(store, table, record, step) => step.to_move.push((slot, record.clone())),
                    Some(_) | None => {}
                }
            }
        }
        for clone in to_unload {
            let record = table.records.find_mut(store.hashed(clone.key())).expect("the slot has stayed locked");
            drop(clone);
            record.edit_stub(Stub::unload);
        }
        (self.slot, self.position) = next.map_or((self.slot + 1, 0), |position| (self.slot, position));
    }

    fn takes_loaded(&self, record: &StoredRecord, content: &StoredRecord, step: &mut Step) -> bool {
        if record.is_shared() {
            return false;
        }
        let is_taken = self.choice.takes(false, content.was_read());
        content.forget_read();
        if is_taken {
            step.found_bytes += used_bytes(content);
        }
        is_taken
    }

    fn takes(&mut self, store: &LocalKvStore, table: &SlotTable, record: &StoredRecord, step: &mut Step) -> bool {
        let bytes @ 1.. = movable_bytes(record, used_bytes(record)) else { return false };
        let SweepGoal { now, has_indexes, .. } = step.goal;
        let is_young = record.version().hlc().wall().0.abs_diff(now.0) < YOUNG_MS;
        if record.is_shared() {
            // Other owners than an index soon let go of it. One is the log, which also gets old records when they are copied.
            if has_indexes
                && !is_young
                && record.info().is_some_and(|info| matches!(info.kind, Kind::Hash | Kind::Json))
                && store.observers().is_followed_by_index(record.key())
            {
                self.indexed_bytes += bytes;
            }
            return false;
        }
        if step.room == 0 || step.found_bytes >= 2 * STEP_BYTES_MAX {
            return false;
        }
        let is_used = match (table.extras.frequencies(), table.extras.last_reads()) {
            (Some(sketch), _) => sketch.borrow().is_read_often(record.key(), now),
            (None, Some(reads)) => reads.borrow_mut().take_read_since_sweep(record.key()),
            (None, None) => record.was_read_since_sweep(),
        };
        if !self.choice.takes(is_young, is_used) {
            record.note_sweep();
            return false;
        }
        step.room = step.room.saturating_sub(record.value_bytes());
        step.found_bytes += bytes;
        true
    }
}

impl LocalKvStore {
    /// The memory that the sweep is expected to free on demand: the loaded values, and those for which the disk has room.
    pub fn coolable_bytes(&self) -> usize {
        let cold = self.cold();
        let movable = if cold.has_failed() { 0 } else { self.footprint().movable_within(cold.bytes_max()) };
        movable + cold.loaded_bytes()
    }

    /// Replaces the value of a key by one in memory, if it is an edit. It blocks.
    pub fn replace_edit(&self, key: &[u8]) {
        if let Some(record) = self.newest_record(key)
            && let Some(whole) = record.without_edit()
        {
            exchange(self, Slot::of_key(key), &record, || whole);
        }
    }
}

impl ColdValues {
    /// Tries whether a disk that has failed can be written again. It blocks.
    pub fn probe_disk(&self) {
        let Some(spill) = self.spill.lock().clone() else { return };
        let write = || {
            has_room(self, &spill)?;
            spill.file.append(&vec![0; PIECE_BYTES])?;
            spill.file.sync()
        };
        self.note_attempt(write().err().as_ref());
    }
}

/// Whether values may be written now. Fails if the disk is full for good.
fn has_room(cold: &ColdValues, spill: &ColdFile) -> io::Result<bool> {
    let cold_bytes = cold.bytes() as u64;
    // It is read first, since a snapshot frees its room before it ends.
    let snapshot_bytes = *cold.snapshot_bytes.lock();
    match DiskRoom::of(spill.file.free_bytes()?, cold_bytes, snapshot_bytes) {
        DiskRoom::Enough => Ok(true),
        DiskRoom::AfterSnapshot => Ok(false),
        DiskRoom::Full => Err(io::Error::other(format!(
            "less than {} MiB are free, which the log and the snapshots need",
            ColdValues::disk_reserve(cold_bytes) >> 20
        ))),
    }
}

/// Writes the values of these records to the spill file, and puts stubs in their places.
fn move_values(store: &LocalKvStore, spill: &Arc<ColdFile>, records: Vec<(Slot, StoredRecord)>) -> io::Result<()> {
    let (cold, file) = (store.cold(), &spill.file);
    // A write that has failed may have left some bytes.
    let mut end = file.size()?;
    let (mut piece, mut written) = (Vec::new(), Vec::with_capacity(records.len()));
    for (_, record) in &records {
        let at = piece.len();
        record.value().expect("no tombstone is moved").encode(&mut piece);
        written.push((end + at as u64, Checksum::of(&piece[at..])));
        if piece.len() >= PIECE_BYTES || written.len() == records.len() {
            file.append(&piece)?;
            end += piece.len() as u64;
            piece.clear();
        }
    }
    if !is_on(Mutation::StubBeforeSync) {
        file.sync()?;
    }
    // A snapshot that has begun meanwhile may have passed these keys. Their stubs would keep the whole old file open.
    let present = cold.spill.lock();
    if present.as_ref().is_some_and(|present| Arc::ptr_eq(present, spill)) {
        cold.spill_bytes.store(end, Relaxed);
        for ((slot, record), (offset, checksum)) in records.into_iter().zip(written) {
            exchange(store, slot, &record, || record.to_stub(Location { file: Arc::clone(spill), offset }, checksum));
        }
    }
    Ok(())
}

/// Puts another form of `record` in its place, if it is still the newest of its key. This is no change, so no observer is told.
fn exchange(store: &LocalKvStore, slot: Slot, record: &StoredRecord, make: impl FnOnce() -> StoredRecord) {
    let SlotTable { records, extras, .. } = &mut *store.lock_to_change(slot);
    let Some(newest) = records.find_mut(store.hashed(record.key())) else { return };
    if newest.address() == record.address() || is_on(Mutation::MoveOverwritesNewer) {
        let replacement = make();
        if let Some(usage) = extras.usage() {
            usage.remove(newest);
            usage.add(&replacement);
        }
        *newest = replacement;
    }
}
