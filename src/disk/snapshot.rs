//! Writes snapshots, without a fork and without stopping the store.
//!
//! 1. A new log begins.
//! 2. The slots are written one after the other, each as it is then.
//! 3. The log is synced. It holds all that changed meanwhile, so both together are the store at one moment.
//! 4. The snapshot is synced and gets its name, and the directory is synced.
//! 5. Older files are removed.
//!
//! A crash before the end of step 4 leaves the older files in force.

use std::io;
use std::time::Duration;

use tokio::time::Instant;

use super::block::BlockWriter;
use super::header::{FileName, Header};
use super::schedule::{SinceSnapshot, is_snapshot_due, retry_delay};
use super::{NodeState, Writer};
use crate::mutation::{Mutation, is_on};
use crate::store::{Entry, SnapshotCursor};

/// A block ends with this many bytes, or after this many records and slots.
const BLOCK_BYTES: usize = 256 << 10;
const BLOCK_ITEMS: usize = 4096;
/// A snapshot is synced in pieces of this size, so that no sync of the log has to wait for long.
const SYNC_BYTES: u64 = 16 << 20;

/// The snapshot that is being written, and what decides about the next one.
pub(super) struct Snapshots {
    running: Option<Snapshot>,
    saved_at: Instant,
    logs: usize,
    pub(super) delta_cost: u64,
    retry_delay: Duration,
    retry_at: Instant,
}

struct Snapshot {
    file: BlockWriter,
    cursor: SnapshotCursor,
}

impl Snapshots {
    pub(super) fn new(instant: Instant, logs: usize) -> Self {
        Self { running: None, saved_at: instant, logs, delta_cost: 0, retry_delay: Duration::ZERO, retry_at: instant }
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }
}

impl Snapshot {
    /// Writes so many blocks. Returns whether all records are written.
    fn advance(&mut self, blocks: usize, payload: &mut Vec<u8>, node: &NodeState<'_>) -> io::Result<bool> {
        for _ in 0..blocks {
            payload.clear();
            let has_more =
                (0..BLOCK_ITEMS).all(|_| payload.len() >= BLOCK_BYTES || self.cursor.advance(node.store, payload));
            if !payload.is_empty() {
                self.file.append(payload)?;
            }
            if self.file.bytes - self.file.synced_bytes >= SYNC_BYTES {
                self.file.sync()?;
            }
            if !has_more {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Writer {
    /// Begins a snapshot if one is due, or continues it, faster than the log has just grown. Only errors of the log are
    /// returned: it goes on if there is merely no room for a snapshot.
    pub(super) fn step_snapshot(&mut self, logged_bytes: usize, node: &NodeState<'_>) -> io::Result<()> {
        let result = match self.snapshots.running.take() {
            None if self.take_due_snapshot(node.instant) => {
                let previous = self.sync_log(node)?;
                let number = self.begin_log(previous, node)?;
                self.begin_snapshot(number, node)
            }
            None => Ok(()),
            Some(mut snapshot) => match snapshot.advance(1 + 2 * logged_bytes / BLOCK_BYTES, &mut self.payload, node) {
                Ok(true) => {
                    let log_bytes = self.sync_log(node)?.unwrap_or_default().bytes;
                    self.finish_snapshot(snapshot.file, log_bytes, node)
                }
                advanced => advanced.map(|_| self.snapshots.running = Some(snapshot)),
            },
        };
        if let Err(error) = result {
            self.fail_snapshot(&error, node);
        }
        Ok(())
    }

    /// Whether a snapshot is due. If so, it counts as begun.
    fn take_due_snapshot(&self, instant: Instant) -> bool {
        let Snapshots { saved_at, logs, delta_cost, retry_at, .. } = self.snapshots;
        self.disk.update(|shared| {
            let changes = self.disk.appended() - shared.status.saved_sequence;
            let since = SinceSnapshot { time: instant - saved_at, changes, logs, delta_cost };
            let is_due = std::mem::take(&mut shared.status.is_snapshot_requested)
                || instant >= retry_at
                    && (shared.must_set_aside || is_snapshot_due(&shared.config, &shared.status, since));
            shared.status.snapshots_begun += u64::from(is_due);
            is_due
        })
    }

    fn begin_snapshot(&mut self, number: u64, node: &NodeState<'_>) -> io::Result<()> {
        self.set_aside_if_needed(number)?;
        if is_on(Mutation::LogRemovedTooEarly) {
            self.remove_files(|name| name.number() < number)?;
        }
        let mut file =
            self.create(FileName::Snapshot(number), Header { incarnation: node.incarnation, previous: None })?;
        self.payload.clear();
        for (node, position) in self.disk.read(|shared| shared.positions.clone()) {
            Entry::Position { node, position }.encode(&mut self.payload);
        }
        let cursor = SnapshotCursor::begin(node.store, &mut self.payload);
        file.append(&self.payload)?;
        self.snapshots.running = Some(Snapshot { file, cursor });
        Ok(())
    }

    fn finish_snapshot(&mut self, mut file: BlockWriter, log_bytes: u64, node: &NodeState<'_>) -> io::Result<()> {
        let number = file.number;
        self.set_aside_if_needed(number)?;
        self.payload.clear();
        Entry::End { log_bytes }.encode(&mut self.payload);
        file.append(&self.payload)?;
        self.complete(FileName::Snapshot(number), &mut file)?;
        self.is_logging = true;
        self.publish();
        if let Err(error) = self.remove_files(|name| name.number() < number) {
            tracing::warn!(%error, "cannot remove the files before the snapshot");
        }
        tracing::info!(bytes = file.bytes, "wrote {}", FileName::Snapshot(number));
        self.snapshots = Snapshots::new(node.instant, 1);
        self.disk.update(|shared| {
            let status = &mut shared.status;
            (status.snapshots_ended, status.snapshot_error) = (status.snapshots_begun, None);
            (status.saved_at, status.saved_sequence) = (node.now, self.written);
            (status.snapshot_bytes, status.log_bytes) = (file.bytes, log_bytes);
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

    /// Removes what there is of a snapshot, and a log that is of no use without it.
    pub(super) fn remove_unfinished(&mut self) {
        self.snapshots.running = None;
        let useless = self.log.as_ref().map(|log| log.number).filter(|_| !self.is_logging);
        if useless.is_some() {
            self.close_log();
        }
        let removed = self.directory.list().and_then(|names| {
            // If only the sync of the directory has failed, the snapshot is there and needs its log.
            let useless = useless.filter(|&number| !names.contains(&FileName::Snapshot(number).to_string()));
            self.remove_files(|name| Some(name) == useless.map(FileName::Log))
        });
        if let Err(error) = removed {
            tracing::warn!(%error, "cannot remove unfinished files");
        }
    }
}
