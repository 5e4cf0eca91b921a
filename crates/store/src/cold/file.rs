//! The files at which stubs point, and what is known of the reads from them.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::util::exit::exit_with_failure;
use ringkv_base::util::file::File;
use slab::Slab;
use tokio::time::Instant;

use super::Counts;

/// So much is read at once where values follow each other, with no more than the second number of bytes between them.
const WINDOW_BYTES: u64 = 64 << 10;
const GAP_BYTES_MAX: u64 = 512;

/// An open file with cold values. It may have been removed from its directory.
pub struct ColdFile {
    pub(super) name: String,
    pub(super) file: Arc<dyn File>,
    pub(super) counts: Arc<Counts>,
}

/// Where the bytes of a value begin.
#[derive(Clone)]
pub struct Location {
    /// The file that holds the value.
    pub file: Arc<ColdFile>,
    /// In bytes from the start of the file.
    pub offset: u64,
}

/// The reads of one node.
#[derive(Default)]
pub struct Reads {
    /// The values that were loaded.
    pub all: AtomicU64,
    /// Those of them that were loaded in the middle of other work.
    pub in_place: AtomicU64,
    /// The reads that wait for the device, each with the time for which it has been watched.
    running: Mutex<Slab<(Location, Duration)>>,
    /// The time of the longest one since that was last asked for.
    longest: Mutex<Duration>,
    ends_process: AtomicBool,
}

impl Location {
    /// Fills `buffer` from here, or stops the node.
    pub(super) fn read(&self, buffer: &mut [u8]) {
        let (reads, began) = (&self.file.counts.reads, Instant::now());
        let number = reads.running.lock().insert((self.clone(), Duration::ZERO));
        let result = self.file.file.read(self.offset, buffer);
        reads.running.lock().remove(number);
        reads.note_time(began.elapsed());
        if let Err(error) = result {
            self.stop_node(&error);
        }
    }

    /// Stops a node that cannot give a value. It could only answer wrongly, while the other replicas can answer in its place.
    pub(super) fn stop_node(&self, reason: &dyn Display) -> ! {
        let message = format!("cannot read the value at byte {} of {}: {reason}", self.offset, self.file.name);
        assert!(self.file.counts.reads.ends_process.load(Relaxed), "{message}");
        tracing::error!(
            "{message}; this node stops. Check its disk and start it again: it then fetches what is damaged from the other replicas"
        );
        exit_with_failure()
    }
}

/// Reads many values that mostly follow each other in their files, as a snapshot does, with few system calls.
#[derive(Default)]
pub(crate) struct ReadAhead {
    /// Where the window begins, and its bytes.
    begin: Option<Location>,
    window: Vec<u8>,
    /// Where the last value has ended that was not in the window.
    last_end: Option<Location>,
}

impl ReadAhead {
    /// As [`Location::read`].
    pub(super) fn read(&mut self, location: &Location, buffer: &mut [u8]) {
        let distance_from = |from: &Location| {
            location.offset.checked_sub(from.offset).filter(|_| Arc::ptr_eq(&from.file, &location.file))
        };
        let at = self.begin.as_ref().and_then(distance_from).and_then(|at| usize::try_from(at).ok());
        if let Some(bytes) = at.and_then(|at| self.window.get(at..)?.get(..buffer.len())) {
            return buffer.copy_from_slice(bytes);
        }
        let follows = self.last_end.as_ref().and_then(distance_from).is_some_and(|gap| gap <= GAP_BYTES_MAX);
        self.last_end = Some(Location { offset: location.offset + buffer.len() as u64, ..location.clone() });
        // Without the size of the file, the value is read alone, which reports any error.
        let rest =
            follows.then(|| location.file.file.size().ok()).flatten().unwrap_or(0).saturating_sub(location.offset);
        match usize::try_from(rest.min(WINDOW_BYTES)) {
            Ok(bytes) if bytes > 2 * buffer.len() => {
                self.window.resize(bytes, 0);
                location.read(&mut self.window);
                self.begin = Some(location.clone());
                buffer.copy_from_slice(&self.window[..buffer.len()]);
            }
            _ => location.read(buffer),
        }
    }
}

impl Reads {
    /// Lets a read that fails end the process. Otherwise it panics, as it has to where a test has several nodes in one process.
    pub fn end_process_at_failure(&self) {
        self.ends_process.store(true, Relaxed);
    }

    /// Notes that `interval` has passed, and stops the node if a read has hung for `limit`. Intervals are added up, since a
    /// clock would also count the time in which the whole process was stopped.
    pub fn watch(&self, interval: Duration, limit: Duration) {
        for (_, (location, watched)) in self.running.lock().iter_mut() {
            if *watched >= limit {
                location.stop_node(&format_args!("the disk has not responded for {} seconds", limit.as_secs()));
            }
            self.note_time(*watched);
            *watched += interval;
        }
    }

    fn note_time(&self, time: Duration) {
        let mut longest = self.longest.lock();
        *longest = time.max(*longest);
    }

    /// The time of the longest read since the last call.
    pub fn take_longest(&self) -> Duration {
        std::mem::take(&mut self.longest.lock())
    }
}
