//! Copies all keys of a live capture to the target, and then those that change.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use super::destination::Destination;
use super::large_keys::LargeKeys;
use crate::transfer::capture::{Capture, CaptureError, Captured};
use crate::transfer::client::Client;
use crate::transfer::progress::{Progress, bar};
use crate::transfer::summary::keys;
use crate::transfer::{indexes, libraries};

/// A pass takes at most so many batches of changes. Further ones wait at the nodes.
const PASS_BATCHES_MAX: usize = 64;
/// The first copy is interrupted for a pass so often, or changes would pile up at the nodes.
const COPY_INTERVAL: Duration = Duration::from_secs(1);
/// How often the libraries of functions and the search indexes are compared.
const DEFINITIONS_INTERVAL: Duration = Duration::from_secs(1);

/// How a pass has ended, from the furthest behind on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Pass {
    /// The nodes have more changes.
    Behind,
    /// All changes from before the pass were copied, unless they are of large keys that rest.
    Copied,
    /// There were none, but a transaction has not ended.
    Waiting,
    /// The target is equal to the cluster.
    Equal,
}

pub(super) struct Follower<'a> {
    cluster: &'a mut Client,
    capture: &'a mut Capture,
    destination: &'a mut Destination,
    /// The keys that the next pass copies.
    due: HashSet<Vec<u8>>,
    large_keys: LargeKeys,
    /// Whether the export is about to end, so that no key rests.
    pub(super) is_finishing: bool,
    /// The target has all writes from before this time, except those of the large keys that wait.
    complete_at: Instant,
    definitions_due_at: Instant,
    /// How many changed keys were copied.
    pub(super) changes: u64,
}

impl<'a> Follower<'a> {
    pub(super) fn new(cluster: &'a mut Client, capture: &'a mut Capture, destination: &'a mut Destination) -> Self {
        let now = Instant::now();
        Self {
            cluster,
            capture,
            destination,
            due: HashSet::new(),
            large_keys: LargeKeys::default(),
            is_finishing: false,
            complete_at: now,
            definitions_due_at: now,
            changes: 0,
        }
    }

    /// Copies every key once, and returns how many there were. `total` is an estimate of that.
    pub(super) fn copy_all(&mut self, total: u64) -> Result<u64, CaptureError> {
        self.copy_definitions()?;
        let mut progress = Progress::new();
        let mut passed_at = Instant::now();
        let mut done = 0;
        while let Some(page) = self.capture.next_page(self.cluster, None)? {
            done += page.iter().filter(|entry| entry.payload_len() > 0).count() as u64;
            self.write(page)?;
            progress.show(|| format!("Copying {} {}", bar(done, total), keys(done)));
            if passed_at.elapsed() >= COPY_INTERVAL {
                self.take_changes()?;
                self.copy_due(|_| ())?;
                passed_at = Instant::now();
            }
        }
        Ok(done)
    }

    /// Copies the keys that have changed.
    pub(super) fn pass(&mut self, progress: &mut Progress) -> Result<Pass, CaptureError> {
        let began = Instant::now();
        let mut pass = self.take_changes()?;
        self.copy_due(|follower| progress.show(|| follower.lag_line()))?;
        if began >= self.definitions_due_at && self.copy_definitions()? {
            pass = pass.min(Pass::Copied);
        }
        self.destination.check(false)?;
        if pass != Pass::Behind {
            self.complete_at = began;
        }
        Ok(pass)
    }

    /// Fails unless the target still has what it was given, and takes writes.
    pub(super) fn verify_at_end(&mut self) -> Result<(), CaptureError> {
        self.destination.check(true)
    }

    /// Returns whether the libraries or the search indexes had changed.
    pub(super) fn copy_definitions(&mut self) -> Result<bool, CaptureError> {
        self.definitions_due_at = Instant::now() + DEFINITIONS_INTERVAL;
        let has_new_libraries = self.destination.set_libraries(libraries::require(self.cluster)?)?;
        Ok(self.destination.set_indexes(indexes::of_cluster(self.cluster)?)? || has_new_libraries)
    }

    pub(super) fn lag_line(&self) -> String {
        let complete_at = self.large_keys.complete_at().unwrap_or(self.complete_at);
        format!("Lag: {:.1} s; {} changes copied", complete_at.elapsed().as_secs_f64(), self.changes)
    }

    /// Makes the changed keys due, and says how the pass ends once they are copied.
    fn take_changes(&mut self) -> Result<Pass, CaptureError> {
        self.due.extend(self.large_keys.take_rested((!self.is_finishing).then(Instant::now)));
        for _ in 0..PASS_BATCHES_MAX {
            let changes = self.capture.next_changes(self.cluster)?;
            self.due.extend(changes.keys);
            if changes.is_last {
                return Ok(
                    match (self.due.is_empty() && self.large_keys.complete_at().is_none(), changes.has_intents) {
                        (false, _) => Pass::Copied,
                        (true, true) => Pass::Waiting,
                        (true, false) => Pass::Equal,
                    },
                );
            }
        }
        Ok(Pass::Behind)
    }

    fn copy_due(&mut self, mut report: impl FnMut(&Self)) -> Result<(), CaptureError> {
        let due: Vec<_> = self.due.drain().filter(|key| !self.large_keys.holds_back(key, self.complete_at)).collect();
        let mut left = due.as_slice();
        while !left.is_empty() {
            let entries = self.capture.read(self.cluster, left, None)?;
            left = &left[entries.len()..];
            self.changes += entries.len() as u64;
            self.write(entries)?;
            report(self);
        }
        Ok(())
    }

    fn write(&mut self, entries: Vec<Captured>) -> Result<(), CaptureError> {
        self.destination.write(&entries)?;
        for entry in &entries {
            self.large_keys.note_copy(&entry.key, entry.payload_len(), Instant::now());
        }
        self.due.extend(entries.into_iter().filter(|entry| !entry.is_stable).map(|entry| entry.key));
        Ok(())
    }
}
