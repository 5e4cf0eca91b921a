//! The cluster as one chain sees it: a connection, the live capture, and the names that are due.

use std::collections::BTreeSet;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use ringkv_base::time::UnixMs;

use super::Options;
use super::chain::Chain;
use crate::Failure;
use crate::connection::Reply;
use crate::transfer::backup::increment::Definitions;
use crate::transfer::backup::setup::Setup;
use crate::transfer::capture::{Capture, CaptureError, Captured};
use crate::transfer::client::Client;
use crate::transfer::{failure, indexes};

/// Names are taken so often whatever else goes on. Otherwise they would fill the memory of the nodes, or the capture would end.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// With more names than this, a new base costs hardly more than an increment.
const DUE_BYTES_MAX: usize = 512 << 20;

/// A snapshot, which its user has to close.
pub(super) struct Moment {
    pub(super) snapshot: Capture,
    pub(super) time: UnixMs,
    pub(super) definitions: Definitions,
}

pub(super) struct Source {
    pub(super) cluster: Client,
    pub(super) chain: Chain,
    pub(super) live: Capture,
    /// The id of the cluster's data.
    pub(super) id: u64,
    /// The databases in which keys have been seen.
    databases: BTreeSet<u64>,
    polled_at: Instant,
}

impl Source {
    pub(super) fn open(options: &Options<'_>) -> Result<Self, Failure> {
        let mut cluster = options.connect()?;
        let (live, id) = Capture::chain(&mut cluster)?;
        Ok(Self { cluster, chain: Chain::default(), live, id, databases: BTreeSet::new(), polled_at: Instant::now() })
    }

    /// Takes all names that the nodes have.
    pub(super) fn take_names(&mut self) -> Result<(), CaptureError> {
        let began = Instant::now();
        loop {
            self.polled_at = Instant::now();
            let changes = self.live.next_changes(&mut self.cluster)?;
            self.chain.add_names(changes.keys, changes.is_last);
            if self.chain.due_bytes() > DUE_BYTES_MAX {
                return Err(CaptureError::Lost("too many keys have changed since the last stored moment".to_owned()));
            } else if changes.is_last {
                return Ok(());
            } else if began.elapsed() > self.cluster.retry_period().max(POLL_INTERVAL) {
                return Err(failure(
                    "keys change faster than their names can be read; run the backup nearer to the nodes",
                )
                .into());
            }
        }
    }

    /// Takes them if that is due.
    pub(super) fn poll(&mut self) -> Result<(), CaptureError> {
        if self.polled_at.elapsed() >= POLL_INTERVAL { self.take_names() } else { Ok(()) }
    }

    /// Does `work`, which may wait for the store for minutes, and keeps polling.
    pub(super) fn poll_during<T: Send>(&mut self, work: impl FnOnce() -> T + Send) -> T {
        thread::scope(|scope| {
            let (running, ended) = mpsc::sync_channel::<()>(0);
            let worker = scope.spawn(move || {
                let _running = running;
                work()
            });
            // An error that lasts is met again by the next round.
            while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) && self.take_names().is_ok() {}
            worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Makes one attempt. Definitions are read first, so that a moment never shows a mistake that came after it.
    pub(super) fn mark(&mut self, options: &Options<'_>) -> Result<Moment, Failure> {
        let setup = Setup::read_or_warn(&mut self.cluster, &options.warnings)?;
        let indexes = indexes::of_cluster(&mut self.cluster)?;
        let (snapshot, time, libraries) = Capture::moment(&mut self.cluster, options.pause_ms_max)?;
        Ok(Moment { snapshot, time, definitions: Definitions { libraries, indexes, setup } })
    }

    pub(super) fn note_read(&mut self, entry: Captured) {
        self.databases.insert(entry.database());
        self.chain.note_read(entry.key, entry.is_stable);
    }

    /// How many keys the cluster has now.
    pub(super) fn count_keys(&mut self) -> Result<u64, Failure> {
        let mut count = 0;
        for &database in &self.databases {
            // The setting `databases` may have been lowered.
            if self.cluster.has_database(database)? {
                match self.cluster.call(database, &[b"DBSIZE"])? {
                    Reply::Integer(size) => count += size.unsigned_abs(),
                    other => return Err(self.cluster.unexpected("DBSIZE", &other)),
                }
            }
        }
        Ok(count)
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        self.live.close(&mut self.cluster);
    }
}
