//! Writes snapshots, without a fork and without stopping the store.
//!
//! 1. A new log begins.
//! 2. The slots are written one after the other, each as it is then.
//! 3. The log is synced. It holds all that changed meanwhile, so both together are the store at one moment.
//! 4. The snapshot is synced and gets its name, and the directory is synced.
//! 5. Older files are removed.
//!
//! A crash before the end of step 4 leaves the older files in force.
//!
//! A large snapshot is cut into *parts*, each of which goes through steps 3 and 4. While the logs have no gap, a part
//! may stand in for older ones with the same slots, which go at once. So the directory never holds two whole snapshots.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{SLOT_COUNT, Slot};
use ringkv_store::{CopiedValue, Entry, EntryBuffer, Location, SnapshotCursor};
use tokio::time::Instant;

use super::block::{BlockWriter, HEAD_BYTES, LargeBlock};
use super::header::{FileName, Header};
use super::schedule::{PACE, SinceSnapshot, is_snapshot_due, retry_delay};
use super::spill::Compaction;
use super::{NodeState, Writer};

/// A block ends with this many bytes, or after this many records and slots.
const BLOCK_BYTES: usize = 256 << 10;
const BLOCK_ITEMS: usize = 4096;
/// A snapshot is synced in pieces of this size, so that no sync of the log has to wait for long.
const SYNC_BYTES: u64 = 16 << 20;
/// A part has this many bytes at least, and this share of the last snapshot.
const PART_BYTES_MIN: u64 = 8 << 20;
const PARTS: u64 = 64;
/// A snapshot that is behind its [`PACE`] grows by no more blocks than these before the log gets its turn.
const STEP_BLOCKS_MAX: usize = 512;
/// Nor does it go on for longer than this, as it would where it reads cold values from a slow disk.
const STEP_TIME_MAX: Duration = Duration::from_millis(500);

/// The snapshot that is being written, and what decides about the next one.
pub(super) struct Snapshots {
    running: Option<Snapshot>,
    /// Its size so far.
    pub(super) written_bytes: u64,
    /// The number of the last one that was begun, and the slot below which its parts have replaced older ones.
    replaced: (u64, u16),
    part_bytes_min: u64,
    saved_at: Instant,
    logs: usize,
    pub(super) delta_cost: u64,
    retry_delay: Duration,
    retry_at: Instant,
}

struct Snapshot {
    /// The file that is being written, and its first slot.
    file: BlockWriter,
    first_slot: u16,
    /// The size of its entries, and at which size it ends.
    entry_bytes: u64,
    part_bytes: u64,
    /// The size of the parts before it.
    finished_bytes: u64,
    cursor: SnapshotCursor,
    /// The entries of the next block.
    payload: EntryBuffer,
    /// The block that is being written, if it takes several steps.
    large_block: Option<LargeBlock>,
    /// The slot before which the file ends with that block, if it does.
    end: Option<u16>,
    /// The entries that belong to no slot, as of the beginning. They go into the last file.
    common: Vec<u8>,
    /// The cold values that were copied since the last sync, each with the offset of its copy.
    copied: Vec<(CopiedValue, u64)>,
}

impl Snapshots {
    pub(super) fn new(instant: Instant, logs: usize) -> Self {
        Self {
            running: None,
            written_bytes: 0,
            replaced: (0, 0),
            part_bytes_min: PART_BYTES_MIN,
            saved_at: instant,
            logs,
            delta_cost: 0,
            retry_delay: Duration::ZERO,
            retry_at: instant,
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }
}

impl Snapshot {
    /// Writes a block, or a piece of a large one. Returns the slot before which the file ends, if it does.
    fn advance(&mut self, node: &NodeState<'_>) -> io::Result<Option<u16>> {
        match &mut self.large_block {
            Some(block) => block.advance(&mut self.file)?,
            None => self.begin_block(node)?,
        }
        self.large_block.take_if(|block| block.is_written());
        if self.file.written_bytes() - self.file.synced_bytes >= SYNC_BYTES {
            self.file.sync()?;
            self.relocate_stubs(node);
        }
        Ok(if self.large_block.is_some() { None } else { self.end.take() })
    }

    /// Collects the entries of a block, and writes it unless it is large.
    fn begin_block(&mut self, node: &NodeState<'_>) -> io::Result<()> {
        let payload = &mut self.payload;
        payload.clear();
        for _ in 0..BLOCK_ITEMS {
            if !self.cursor.advance(node.store, payload) {
                self.end = Some(SLOT_COUNT);
            } else if self.entry_bytes + payload.len() as u64 >= self.part_bytes {
                self.end = self.cursor.next_whole_slot().map(Slot::number);
            }
            if self.end.is_some() || payload.len() >= BLOCK_BYTES {
                break;
            }
        }
        self.entry_bytes += payload.len() as u64;
        let begin = self.file.bytes + HEAD_BYTES as u64;
        self.copied.extend(self.cursor.copied.drain(..).map(|(value, at)| (value, begin + at as u64)));
        self.large_block = payload.take_pieces().map(LargeBlock::new);
        if payload.is_empty() { Ok(()) } else { self.file.append(&payload.tail) }
    }

    /// Points stubs at the copies that are synced, so that the older files can be freed.
    fn relocate_stubs(&mut self, node: &NodeState<'_>) {
        let name = format!("the part of {} from slot {}", FileName::Snapshot(self.file.number), self.first_slot);
        let file = node.store.cold().file(name, Arc::clone(&self.file.file));
        let is_synced =
            |(value, offset): &mut (CopiedValue, u64)| *offset + value.encoded_bytes() as u64 <= self.file.synced_bytes;
        for (value, offset) in self.copied.extract_if(.., is_synced) {
            value.relocate(node.store, Location { file: Arc::clone(&file), offset });
        }
    }

    fn bytes(&self) -> u64 {
        self.finished_bytes + self.file.written_bytes()
    }
}

impl Writer {
    /// Lets parts end from this size on, so that a test needs few keys to have several.
    pub fn set_part_bytes(&mut self, bytes: u64) {
        self.snapshots.part_bytes_min = bytes;
    }

    /// Begins a snapshot if one is due, or continues it. Only errors of the log are returned: it goes on if there is
    /// merely no room for a snapshot.
    pub(super) fn step_snapshot(&mut self, node: &NodeState<'_>) -> io::Result<()> {
        if self.awaits_catch_up(node) {
            return Ok(());
        }
        let is_compaction_due = node.store.cold().is_in_use() && self.plan_compaction(node);
        let mut result = Ok(());
        if self.snapshots.is_running() {
            let due_bytes = PACE * self.log_end().map_or(0, |log| log.bytes.saturating_sub(BLOCK_BYTES as u64));
            for block in 0..STEP_BLOCKS_MAX {
                let is_due = |snapshot: &mut Snapshot| {
                    block == 0 || snapshot.bytes() < due_bytes && node.instant.elapsed() < STEP_TIME_MAX
                };
                let Some(mut snapshot) = self.snapshots.running.take_if(is_due) else { break };
                let advanced = snapshot.advance(node);
                self.snapshots.written_bytes = snapshot.bytes();
                self.disk.note_snapshot_bytes(snapshot.bytes());
                result = match advanced {
                    Ok(Some(end)) => {
                        let log_bytes = self.sync_log(node)?.unwrap_or_default().bytes;
                        match end {
                            SLOT_COUNT => self.finish_snapshot(snapshot, log_bytes, node),
                            _ => self.finish_part(snapshot, end, log_bytes, node),
                        }
                    }
                    advanced => advanced.map(|_| self.snapshots.running = Some(snapshot)),
                };
            }
        } else if self.take_due_snapshot(is_compaction_due, node) {
            let number = self.replace_log(node)?;
            result = self.begin_snapshot(number, node);
        }
        if let Err(error) = result {
            self.fail_snapshot(&error, node);
        }
        Ok(())
    }

    /// Tells the store whether a snapshot is going to free its spill file. Returns whether one has to begin for that.
    fn plan_compaction(&self, node: &NodeState<'_>) -> bool {
        let status = self.disk.status();
        let replaced_bytes = if status.is_logging { status.snapshot_bytes } else { 0 };
        let compaction = Compaction::of(node.store, replaced_bytes);
        let is_expected = status.snapshot_error.is_none() && (self.snapshots.is_running() || compaction.is_possible());
        node.store.cold().expect_snapshot(is_expected.then(|| compaction.needed_bytes(self.snapshots.written_bytes)));
        compaction.is_due()
    }

    /// Whether a snapshot is due. If so, it counts as begun.
    fn take_due_snapshot(&self, is_compaction_due: bool, node: &NodeState<'_>) -> bool {
        let (instant, cold) = (node.instant, node.store.cold());
        let Snapshots { saved_at, logs, delta_cost, retry_at, .. } = self.snapshots;
        self.disk.update(|shared| {
            let changes = self.disk.appended() - shared.status.saved_sequence;
            let since =
                SinceSnapshot { time: instant - saved_at, changes, logs, delta_cost, spill_bytes: cold.spill_bytes() };
            let is_due = std::mem::take(&mut shared.status.is_snapshot_requested)
                || instant >= retry_at
                    && (shared.must_set_aside
                        || is_compaction_due
                        || self.spill_files.is_marker_outdated(cold)
                        || is_snapshot_due(shared, since));
            shared.status.snapshots_begun += u64::from(is_due);
            is_due
        })
    }

    fn begin_snapshot(&mut self, number: u64, node: &NodeState<'_>) -> io::Result<()> {
        self.set_aside_if_needed(number)?;
        self.spill_files.replace(&*self.directory, node.store.cold())?;
        if is_on(Mutation::LogRemovedTooEarly) {
            self.remove_files(|name| name.number() < number)?;
        }
        let (file, mut common) = (self.begin_file(number, 0, node)?, Vec::new());
        for (node, position) in self.disk.read(|shared| shared.positions.clone()) {
            Entry::Position { node, position }.encode(&mut common);
        }
        let cursor = SnapshotCursor::begin(node.store, &mut common);
        let part_bytes = (self.disk.status().snapshot_bytes / PARTS).max(self.snapshots.part_bytes_min);
        self.snapshots.replaced = (number, 0);
        self.snapshots.running = Some(Snapshot {
            file,
            first_slot: 0,
            entry_bytes: 0,
            part_bytes,
            finished_bytes: 0,
            cursor,
            payload: EntryBuffer::default(),
            large_block: None,
            end: None,
            common,
            copied: Vec::new(),
        });
        Ok(())
    }

    fn begin_file(&self, number: u64, first_slot: u16, node: &NodeState<'_>) -> io::Result<BlockWriter> {
        self.create(FileName::Snapshot(number), Header { first_slot, ..node.header() })
    }

    /// Ends a file with these entries, after so much of its log was synced.
    fn finish_file(
        &self,
        name: FileName,
        file: &mut BlockWriter,
        mut entries: Vec<u8>,
        log_bytes: u64,
    ) -> io::Result<()> {
        self.set_aside_if_needed(file.number)?;
        let mut end = Vec::new();
        Entry::End { log_bytes }.encode(&mut end);
        // The intents among the entries may be megabytes, which growing by doubling would copy.
        entries.reserve_exact(end.len());
        entries.extend(end);
        file.append(&entries)?;
        self.complete(name, file)
    }

    /// Ends a part before the slot `end`, removes those that it replaces, and begins the next file.
    fn finish_part(
        &mut self,
        mut snapshot: Snapshot,
        end: u16,
        log_bytes: u64,
        node: &NodeState<'_>,
    ) -> io::Result<()> {
        let (number, first) = (snapshot.file.number, snapshot.first_slot);
        self.finish_file(FileName::Part { number, first, end }, &mut snapshot.file, Vec::new(), log_bytes)?;
        snapshot.relocate_stubs(node);
        let is_replaced = |name| matches!(name, FileName::Part { number: older, end: covered, .. } if older < number && covered <= end);
        if self.is_logging && self.directory.list()?.iter().filter_map(|name| FileName::parse(name)).any(is_replaced) {
            self.snapshots.replaced = (number, end);
            self.remove_files(is_replaced)?;
        }
        let (file, finished_bytes) = (self.begin_file(number, end, node)?, snapshot.bytes());
        self.snapshots.running = Some(Snapshot { file, first_slot: end, entry_bytes: 0, finished_bytes, ..snapshot });
        Ok(())
    }

    fn finish_snapshot(&mut self, mut snapshot: Snapshot, log_bytes: u64, node: &NodeState<'_>) -> io::Result<()> {
        let (number, common) = (snapshot.file.number, std::mem::take(&mut snapshot.common));
        self.finish_file(FileName::Snapshot(number), &mut snapshot.file, common, log_bytes)?;
        snapshot.relocate_stubs(node);
        self.is_logging = true;
        self.publish();
        let removed = self.remove_files(|name| name.number() < number);
        if let Err(error) = removed.and(self.spill_files.remove_outdated_marker(&*self.directory, node.store.cold())) {
            tracing::warn!(%error, "cannot remove the files before the snapshot");
        }
        tracing::info!(bytes = snapshot.bytes(), "wrote {}", FileName::Snapshot(number));
        node.store.cold().note_snapshot();
        self.snapshots = Snapshots { part_bytes_min: self.snapshots.part_bytes_min, ..Snapshots::new(node.instant, 1) };
        // The log has gone on meanwhile.
        let log_bytes = self.log_end().unwrap_or_default().bytes;
        self.disk.update(|shared| {
            shared.is_data_saved = true;
            let status = &mut shared.status;
            (status.snapshots_ended, status.snapshot_error) = (status.snapshots_begun, None);
            (status.saved_at, status.saved_sequence) = (node.now, self.written);
            (status.snapshot_bytes, status.log_bytes) = (snapshot.bytes(), log_bytes);
        });
        Ok(())
    }

    /// Keeps the files that were loaded if they are damaged or outdated. If a snapshot has replaced them already, the
    /// files before `number` are kept in their place.
    fn set_aside_if_needed(&self, number: u64) -> io::Result<()> {
        if self.disk.read(|shared| shared.must_set_aside) {
            let mut names = self.directory.list()?;
            let is_below = |name: &String, end| FileName::parse(name).is_some_and(|name| name.number() < end);
            let loaded_end = self.disk.loaded.last_number + 1;
            let end = if names.iter().any(|name| is_below(name, loaded_end)) { loaded_end } else { number };
            names.retain(|name| is_below(name, end));
            self.directory.set_aside(&names, &self.disk.aside_name())?;
            self.disk.update(|shared| shared.must_set_aside = false);
        }
        Ok(())
    }

    /// Ends the snapshot, if one has begun, and delays the next one.
    pub(super) fn fail_snapshot(&mut self, error: &io::Error, node: &NodeState<'_>) {
        self.remove_unfinished();
        self.snapshots.retry_delay = retry_delay(self.snapshots.retry_delay);
        self.snapshots.retry_at = node.instant + self.snapshots.retry_delay;
        self.disk.update(|shared| {
            let status = &mut shared.status;
            if status.snapshots_begun > status.snapshots_ended || !shared.config.appendonly {
                tracing::error!(%error, "cannot write a snapshot");
                (status.snapshots_ended, status.snapshot_error) = (status.snapshots_begun, Some(error.to_string()));
            }
        });
    }

    /// Removes what there is of a snapshot, except for parts that have replaced others, and a log
    /// that is of no use without it.
    pub(super) fn remove_unfinished(&mut self) {
        (self.snapshots.running, self.snapshots.written_bytes) = (None, 0);
        let useless = self.log_end().map(|log| log.number).filter(|_| !self.is_logging);
        if useless.is_some() {
            self.close_log();
        }
        let removed = self.directory.list().and_then(|names| {
            // If only the sync of the directory has failed, the snapshot is there and needs its log.
            let (begun, replaced_end) = self.snapshots.replaced;
            self.remove_files(|name| match name {
                _ if names.contains(&FileName::Snapshot(name.number()).to_string()) => false,
                FileName::Part { number, first, .. } => number == begun && first >= replaced_end,
                _ => Some(name) == useless.map(FileName::Log),
            })
        });
        if let Err(error) = removed {
            tracing::warn!(%error, "cannot remove unfinished files");
        }
    }
}
