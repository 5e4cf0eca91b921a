//! The open log. The writer appends to it in each of its steps, and another thread whenever a reply waits.
//!
//! The log is locked while a block is written, but not while it is synced. So no reply waits for a sync that it does not
//! need, nor for a snapshot. All that is unusual is left to the writer: errors, another format, a new log.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use ringkv_store::{Changes, EntryBuffer};

use super::Disk;
use super::block::{BlockWriter, HEAD_BYTES};

/// Between blocks each buffer keeps memory for the largest recent block, within these bounds.
const SPARE_BYTES_MIN: usize = 512 << 10;
const SPARE_BYTES_MAX: usize = 16 << 20;
/// With each block, and each step of an idle writer, that block counts less by this fraction.
const SPARE_DECAY_DIVISOR: usize = 32;
/// A thread that serves clients writes no more than this at once.
const QUICK_BYTES_MAX: usize = 256 << 10;

/// The file, and the changes on their way into it.
#[derive(Default)]
pub(super) struct Log {
    /// The journal keeps changes as long as there is one.
    pub(super) file: Option<BlockWriter>,
    /// Whether other threads than the writer may append: not after an error, nor once the next log has been told this one's length.
    pub(super) is_shared: bool,
    /// What one of them has met, until the writer takes it.
    pub(super) error: Option<io::Error>,
    /// Whether no block has been written since the last sync.
    pub(super) needs_seal: bool,
    /// How much longer than their size the latest blocks take to load, until the writer takes it.
    pub(super) delta_cost: u64,
    /// The entries of the next block.
    pub(super) payload: EntryBuffer,
    changes: Changes,
    /// The size of the largest recent block.
    recent_bytes: usize,
}

impl Log {
    /// Moves the journal to the payload. Returns the sequence number of its last change, unless it has dropped some.
    pub(super) fn take_changes(&mut self, disk: &Disk) -> Option<u64> {
        self.recent_bytes = self.recent_bytes.max(disk.backlog_bytes()).min(SPARE_BYTES_MAX);
        let last = disk.journal.take(&mut self.changes)?;
        let spare_bytes = self.spare_bytes();
        self.delta_cost += self.changes.drain_into(&mut self.payload, spare_bytes) as u64;
        Some(last)
    }

    /// Hands the payload to the operating system, and releases the replies that rest on changes up to `last`.
    pub(super) fn append(&mut self, last: u64, disk: &Disk) -> io::Result<()> {
        if !self.payload.is_empty() {
            // The changes count as log from the moment they are no backlog, however long the write takes.
            disk.note_log_growth((HEAD_BYTES + self.payload.len()) as u64);
            self.write_block()?;
        }
        disk.set_written(last);
        self.payload.clear();
        self.payload.tail.shrink_to(self.spare_bytes());
        self.recent_bytes -= self.recent_bytes / SPARE_DECAY_DIVISOR;
        Ok(())
    }

    /// Writes an empty block. Without one behind them, damage to the last synced blocks would pass for a torn tail.
    pub(super) fn seal(&mut self) -> io::Result<()> {
        self.check()?;
        if self.needs_seal { self.write_block() } else { Ok(()) }
    }

    /// Fails if another thread has.
    pub(super) fn check(&mut self) -> io::Result<()> {
        self.error.take().map_or(Ok(()), Err)
    }

    fn write_block(&mut self) -> io::Result<()> {
        let written = self.file.as_mut().map_or(Ok(()), |file| file.append_entries(&mut self.payload));
        self.needs_seal = false;
        self.is_shared &= written.is_ok();
        written
    }

    fn spare_bytes(&self) -> usize {
        self.recent_bytes.next_power_of_two().clamp(SPARE_BYTES_MIN, SPARE_BYTES_MAX)
    }
}

impl Disk {
    /// Appends all changes so far to the log, or else asks the writer to. It blocks, and may run beside a step of the writer.
    pub fn write_log(&self) {
        self.append_to(&mut self.log.lock());
    }

    /// The same on a thread that serves clients, unless the changes are large or another thread has the log.
    pub(super) fn try_write_log(&self) {
        if self.backlog_bytes() <= QUICK_BYTES_MAX
            && let Some(mut log) = self.log.try_lock()
        {
            self.append_to(&mut log);
        }
    }

    fn append_to(&self, log: &mut Log) {
        if log.is_shared && self.has_log_room() {
            let append = AssertUnwindSafe(|| log.take_changes(self).map(|last| log.append(last, self)));
            match catch_unwind(append).unwrap_or_else(|_| Some(Err(io::Error::other("a panic, which is a bug")))) {
                Some(Ok(())) => return,
                Some(Err(error)) => (log.error, log.is_shared) = (Some(error), false),
                None => {}
            }
        }
        self.wake_writer();
    }
}
